import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.DescribeConfigsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.config.ConfigResource;

/**
 * Makes the change on each line of a file, as in {@code broker SET log.retention.ms=5}, and prints its outcome and all
 * settings after it. The columns are the step, the resource, the name, the value, the source and the dynamic synonyms.
 */
public final class Settings {
  private Settings() {}

  public static void main(String[] arguments) throws Exception {
    try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", arguments[0]))) {
      admin.createTopics(List.of(new NewTopic("described", 1, (short) 1))).all().get();
      String id = admin.describeCluster().nodes().get().iterator().next().idString();
      Map<String, ConfigResource> resources =
          Map.of(
              "topic", new ConfigResource(ConfigResource.Type.TOPIC, "described"),
              "broker", new ConfigResource(ConfigResource.Type.BROKER, id),
              "cluster", new ConfigResource(ConfigResource.Type.BROKER, ""));

      int step = 0;
      for (String line : Files.readAllLines(Path.of(arguments[1]))) {
        String[] words = line.split(" ");
        System.out.println(++step + "\toutcome\t" + line + "\t" + change(admin, resources.get(words[0]), words));

        // Kafka's broker learns of a change after its controller has answered.
        Thread.sleep(700);
        for (Map.Entry<String, ConfigResource> resource : resources.entrySet()) {
          describe(admin, step + "\t" + resource.getKey(), resource.getValue());
        }
      }
    }
  }

  private static String change(Admin admin, ConfigResource resource, String[] words) throws InterruptedException {
    List<AlterConfigOp> changes = new ArrayList<>();
    for (int at = 2; at < words.length; at++) {
      String[] pair = words[at].split("=", 2);
      ConfigEntry entry = new ConfigEntry(pair[0], pair.length == 2 ? pair[1] : null);
      changes.add(new AlterConfigOp(entry, AlterConfigOp.OpType.valueOf(words[1])));
    }
    try {
      admin.incrementalAlterConfigs(Map.of(resource, changes)).all().get();
      return "done";
    } catch (ExecutionException refusal) {
      return refusal.getCause().getClass().getSimpleName();
    }
  }

  private static void describe(Admin admin, String start, ConfigResource resource) throws Exception {
    DescribeConfigsOptions options = new DescribeConfigsOptions().includeSynonyms(true);
    for (ConfigEntry entry : admin.describeConfigs(List.of(resource), options).all().get().get(resource).entries()) {
      List<String> synonyms =
          entry.synonyms().stream()
              .filter(synonym -> synonym.source().name().startsWith("DYNAMIC"))
              .map(synonym -> synonym.source() + ":" + synonym.name() + "=" + synonym.value())
              .toList();
      System.out.println(start + "\t" + entry.name() + "\t" + entry.value() + "\t" + entry.source() + "\t" + synonyms);
    }
  }
}
