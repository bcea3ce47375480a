import java.io.File;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.apache.hadoop.hive.conf.HiveConf;
import org.apache.hadoop.hive.ql.DriverFactory;
import org.apache.hadoop.hive.ql.IDriver;
import org.apache.hadoop.hive.ql.session.SessionState;

/**
 * Runs statements in the engine of Hive 3 or 4, and prints their rows with tabs between the values.
 *
 * <p>Arguments: {@code thrift://127.0.0.1:PORT SCRATCH_DIRECTORY STATEMENT...}. A statement that fails prints a line
 * that begins with {@code failed:}. {@code set KEY=VALUE} changes the configuration.
 *
 * <p>Hive needs a Metastore of its own version, Hadoop's jars before its own on the class path, and
 * {@code --add-opens} for {@code java.net}, {@code java.util} and {@code java.util.concurrent.atomic}. A filter on a
 * partition column also needs {@code hive-exec} and its {@code PartitionExpressionForMetastore} in the Metastore.
 */
public final class HiveSql {
    private HiveSql() {}

    public static void main(String[] arguments) {
        // Hive 3 casts its class loader to the kind that Java 8 had.
        try (URLClassLoader loader = new URLClassLoader(classPath(), ClassLoader.getPlatformClassLoader())) {
            Thread.currentThread().setContextClassLoader(loader);
            loader.loadClass("HiveSql").getMethod("run", String[].class).invoke(null, (Object) arguments);
            // Hive leaves threads running.
            System.exit(0);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private static URL[] classPath() throws Exception {
        List<URL> urls = new ArrayList<>();
        for (String entry : System.getProperty("java.class.path").split(File.pathSeparator)) {
            urls.add(Path.of(entry).toUri().toURL());
        }
        return urls.toArray(URL[]::new);
    }

    public static void run(String[] arguments) {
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
        // The cache would lie in /tmp/hive, which all runs share.
        conf.set("hive.query.results.cache.enabled", "false");
        SessionState.start(conf);
        for (String statement : List.of(arguments).subList(2, arguments.length)) {
            if (statement.startsWith("set ")) {
                String[] setting = statement.substring("set ".length()).split("=", 2);
                conf.set(setting[0], setting[1]);
                continue;
            }
            try {
                execute(DriverFactory.newDriver(conf), statement);
            } catch (Exception | LinkageError error) {
                error.printStackTrace();
                System.out.println("failed: " + (statement + ": " + error).replace('\n', ' '));
            }
        }
    }

    private static void execute(IDriver driver, String statement) throws Exception {
        // Hive 4 throws a failure. Hive 3 returns it, and its response is an exception.
        Object response = driver.run(statement);
        if (response instanceof Exception failure
                && !response.getClass().getMethod("getResponseCode").invoke(response).equals(0)) {
            throw failure;
        }
        List<String> rows = new ArrayList<>();
        while (driver.getResults(rows)) {
            rows.forEach(System.out::println);
            rows.clear();
        }
    }
}
