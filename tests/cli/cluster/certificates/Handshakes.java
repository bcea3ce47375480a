import java.io.FileReader;
import java.io.Reader;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;

/** Connects with each file of properties, and prints one line for each: {@code accepted}, or the cause. */
public final class Handshakes {
  private Handshakes() {}

  public static void main(String[] files) throws Exception {
    for (String file : files) {
      Properties properties = new Properties();
      try (Reader reader = new FileReader(file)) {
        properties.load(reader);
      }
      properties.put("default.api.timeout.ms", "8000");
      properties.put("request.timeout.ms", "8000");

      try (Admin admin = Admin.create(properties)) {
        admin.listTopics().names().get();
        System.out.println("accepted");
      } catch (ExecutionException refusal) {
        System.out.println(refusal.getCause().toString().replace('\n', ' '));
      }
    }
  }
}
