import java.io.File;
import java.lang.reflect.Field;
import java.net.URL;
import java.net.URLClassLoader;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.HdfsConfiguration;

/** Prints the settings that Hadoop reads from configuration directories, as tab-separated subject, key and value. */
public final class ReadSite {
    private ReadSite() {}

    public static void main(String[] directories) throws Exception {
        HdfsConfiguration.init();
        Object context = ((AtomicReference<?>) field(new Configuration(false), "deprecationContext")).get();
        for (Map.Entry<?, ?> old : new TreeMap<>((Map<?, ?>) field(context, "deprecatedKeyMap")).entrySet()) {
            print("deprecated", (String) old.getKey(), String.join(",", (String[]) field(old.getValue(), "newKeys")));
        }
        for (String directory : directories) {
            try {
                read(directory);
            } catch (RuntimeException refused) {
                print(directory, "refused", "");
            }
        }
    }

    /** Finds the files on the class path, as Hadoop's commands do. */
    private static void read(String directory) throws Exception {
        Configuration conf = new Configuration(false);
        conf.setClassLoader(new URLClassLoader(new URL[] {new File(directory).toURI().toURL()}, null));
        conf.addResource("core-site.xml");
        conf.addResource("hdfs-site.xml");
        for (Map.Entry<String, String> property : conf) {
            if (!Configuration.isDeprecated(property.getKey())) {
                print(directory, property.getKey(), value(conf, property.getKey()));
            }
        }
    }

    /** Reads keys that begin with "list." or "umask." as such, and all others as text. */
    private static String value(Configuration conf, String key) {
        if (key.startsWith("list.")) {
            return String.join("|", conf.getTrimmedStringCollection(key));
        }
        if (key.startsWith("umask.")) {
            Configuration one = new Configuration(false);
            one.set(FsPermission.UMASK_LABEL, conf.get(key));
            return Integer.toOctalString(FsPermission.getUMask(one).toShort());
        }
        return conf.getTrimmed(key);
    }

    private static Object field(Object owner, String name) throws Exception {
        Field field = owner.getClass().getDeclaredField(name);
        field.setAccessible(true);
        return field.get(owner);
    }

    private static void print(String subject, String key, String value) {
        System.out.println(subject + "\t" + key + "\t" + value.replace("\n", "\\n"));
    }
}
