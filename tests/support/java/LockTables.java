import org.apache.hadoop.hive.metastore.conf.MetastoreConf;
import org.apache.hadoop.hive.metastore.txn.TxnDbUtil;

/** Creates the tables in which Hive 3's Metastore keeps its locks. */
public final class LockTables {
    private LockTables() {}

    public static void main(String[] arguments) throws Exception {
        TxnDbUtil.prepDb(MetastoreConf.newMetastoreConf());
    }
}
