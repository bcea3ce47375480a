import java.net.InetSocketAddress;
import java.util.HashMap;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.CatalogUtil;
import org.apache.iceberg.catalog.Catalog;
import org.apache.iceberg.catalog.Namespace;
import org.apache.iceberg.catalog.SupportsNamespaces;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.ee10.servlet.ServletHolder;
import org.eclipse.jetty.server.Server;

/** Serves Iceberg's reference REST catalog with the namespace db. Arguments: a port, and a directory for its files. */
public final class RestCatalog {
    private RestCatalog() {}

    public static void main(String[] arguments) throws Exception {
        Map<String, String> defaults = Map.of(
                "uri", "jdbc:sqlite:" + arguments[1] + "/catalog.db",
                "warehouse", "file://" + arguments[1] + "/warehouse",
                "jdbc.schema-version", "V1",
                "clients", "1");
        Map<String, String> settings = new HashMap<>(defaults);
        // Further arguments are the names and values of properties.
        for (int at = 2; at < arguments.length; at += 2) {
          settings.put(arguments[at], arguments[at + 1]);
        }
        Catalog catalog =
                CatalogUtil.loadCatalog("org.apache.iceberg.jdbc.JdbcCatalog", "test", settings, new Configuration());
        ((SupportsNamespaces) catalog).createNamespace(Namespace.of("db"));
        ServletContextHandler handler = new ServletContextHandler();
        handler.addServlet(new ServletHolder(new RESTCatalogServlet(new RESTCatalogAdapter(catalog))), "/*");
        Server server = new Server(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])));
        server.setHandler(handler);
        server.start();
        server.join();
    }
}
