import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.apache.hadoop.hive.conf.HiveConf;
import org.apache.hadoop.hive.ql.DriverFactory;
import org.apache.hadoop.hive.ql.IDriver;
import org.apache.hadoop.hive.ql.session.SessionState;

/**
 * Runs statements in Hive's own engine, and prints their rows with tabs between the values.
 *
 * <p>Arguments: {@code thrift://127.0.0.1:PORT SCRATCH_DIRECTORY STATEMENT...}. The first failure ends the program
 * with exit code 1.
 *
 * <p>Hive 4.0.1 needs a Metastore of its own version, Hadoop's jars before its own on the class path, and
 * {@code --add-opens} for {@code java.net}, {@code java.util} and {@code java.util.concurrent.atomic}. A filter on a
 * partition column also needs {@code hive-exec} and its {@code PartitionExpressionForMetastore} in the Metastore.
 */
public final class HiveSql {
    public static void main(String[] arguments) {
        try {
            run(arguments);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
        // Hive leaves threads running.
        System.exit(0);
    }

    private static void run(String[] arguments) throws Exception {
        Path scratch = Path.of(arguments[1]).toAbsolutePath();
        HiveConf conf = new HiveConf();
        conf.set("hive.metastore.uris", arguments[0]);
        conf.set("hive.exec.scratchdir", "file://" + scratch.resolve("shared"));
        conf.set("hive.exec.local.scratchdir", scratch.resolve("local").toString());
        conf.set("hive.downloaded.resources.dir", scratch.resolve("resources").toString());
        conf.set("hadoop.tmp.dir", scratch.resolve("hadoop").toString());
        conf.set("hive.execution.engine", "mr");
        conf.set("mapreduce.framework.name", "local");
        conf.set("hive.exec.submit.local.task.via.child", "false");
        SessionState.start(conf);
        IDriver driver = DriverFactory.newDriver(conf);
        for (int i = 2; i < arguments.length; i++) {
            driver.run(arguments[i]);
            List<String> rows = new ArrayList<>();
            while (driver.getResults(rows)) {
                rows.forEach(System.out::println);
                rows.clear();
            }
        }
    }
}
