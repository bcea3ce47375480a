import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.crypto.key.KeyShell;
import org.apache.hadoop.fs.FsShell;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.tools.CryptoAdmin;
import org.apache.hadoop.hdfs.tools.DFSAdmin;
import org.apache.hadoop.hdfs.tools.DFSHAAdmin;
import org.apache.hadoop.hdfs.tools.ECAdmin;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.token.DtUtilShell;
import org.apache.hadoop.util.Tool;
import org.apache.hadoop.util.ToolRunner;

/** Hadoop's file system shell and admin tools in one JVM: the first field names the tool. */
public final class HdfsHelper {
    private HdfsHelper() {}

    public static void main(String[] unused) throws Exception {
        Configuration conf = new HdfsConfiguration();
        String keytab = System.getProperty("logferry.keytab");
        if (keytab != null) {
            UserGroupInformation.loginUserFromKeytab(conf.get("dfs.namenode.kerberos.principal"), keytab);
        }
        CommandLoop.run(arguments -> {
            List<String> rest = arguments.subList(1, arguments.size());
            Tool tool;
            switch (arguments.get(0)) {
                case "dfs": tool = new FsShell(); break;
                case "dfsadmin": tool = new DFSAdmin(); break;
                case "ec": tool = new ECAdmin(conf); break;
                case "haadmin": tool = new DFSHAAdmin(); break;
                case "dtutil": tool = new DtUtilShell(); break;
                case "key": tool = new KeyShell(); break;
                case "crypto": tool = new CryptoAdmin(conf); break;
                default: throw new IllegalArgumentException("unknown command " + arguments.get(0));
            }
            return ToolRunner.run(new Configuration(conf), tool, rest.toArray(new String[0]));
        });
    }
}
