import java.util.Arrays;
import java.util.List;
import org.apache.hadoop.hive.metastore.api.FieldSchema;
import org.apache.hadoop.hive.metastore.api.GetTableRequest;
import org.apache.hadoop.hive.metastore.api.Partition;
import org.apache.hadoop.hive.metastore.api.Table;
import org.apache.hadoop.hive.metastore.api.ThriftHiveMetastore;
import org.apache.thrift.protocol.TBinaryProtocol;
import org.apache.thrift.transport.TSocket;

/** Reads and changes tables of the database "default" as somebody else would. Fields: port, command, table, more. */
public final class MetastoreHelper {
    private static final String DATABASE = "default";

    private MetastoreHelper() {}

    public static void main(String[] unused) throws Exception {
        CommandLoop.run(arguments -> {
            try (TSocket socket = new TSocket("127.0.0.1", Integer.parseInt(arguments.get(0)), 60_000)) {
                socket.open();
                ThriftHiveMetastore.Client client = new ThriftHiveMetastore.Client(new TBinaryProtocol(socket));
                run(client, arguments.get(1), arguments.get(2), arguments.subList(3, arguments.size()));
            }
            return 0;
        });
    }

    private static void run(ThriftHiveMetastore.Client client, String command, String name, List<String> more)
            throws Exception {
        Table table = client.get_table_req(new GetTableRequest(DATABASE, name)).getTable();
        switch (command) {
            case "columns":
                for (FieldSchema column : table.getSd().getCols()) {
                    System.out.println(column.getName() + " " + column.getType());
                }
                break;
            case "property": // key
                System.out.println(table.getParameters().get(more.get(0)));
                break;
            case "partitions":
                client.get_partition_names(DATABASE, name, (short) -1).forEach(System.out::println);
                break;
            case "add-partition": // values separated by commas, location
                Partition partition = new Partition();
                partition.setDbName(DATABASE);
                partition.setTableName(name);
                partition.setValues(Arrays.asList(more.get(0).split(",")));
                partition.setSd(table.getSd());
                partition.getSd().setLocation(more.get(1));
                client.add_partition(partition);
                break;
            case "drop-partition":
                client.drop_partition_by_name(DATABASE, name, more.get(0), false);
                break;
            case "drop":
                client.drop_table(DATABASE, name, true);
                break;
            case "copy": // new name, then the difference
                copy(table, more.get(0), more.get(1));
                client.create_table(table);
                break;
            default:
                throw new IllegalArgumentException("unknown command " + command);
        }
    }

    private static void copy(Table table, String name, String difference) {
        table.setTableName(name);
        table.unsetId();
        table.getParameters().remove("created_by");
        switch (difference) {
            case "keys": table.getPartitionKeys().remove(0); break;
            case "type": table.getSd().getCols().get(0).setType("string"); break;
            case "format": table.getSd().setInputFormat("org.apache.hadoop.mapred.TextInputFormat"); break;
            case "location": table.getSd().setLocation(table.getSd().getLocation() + "-other"); break;
            case "managed": table.setTableType("MANAGED_TABLE"); table.getParameters().remove("EXTERNAL"); break;
            case "fewer-columns": table.getSd().getCols().remove(1); break;
            case "verbatim":
                table.getParameters().remove("avro.schema.literal");
                table.getSd().getCols().get(0).setName("user-agent");
                table.getSd().getCols().get(1).setType("timestamp");
                break;
            default: throw new IllegalArgumentException("unknown difference " + difference);
        }
    }
}
