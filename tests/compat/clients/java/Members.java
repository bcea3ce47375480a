import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.FileOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Runs many members of one group with kafka-clients. ../../churn/group.rs describes the arguments and the files. */
public final class Members {
    private static final Set<String> LEAVING = ConcurrentHashMap.newKeySet();

    private static String brokers;
    private static String name;
    private static FileOutputStream journal;

    private Members() {}

    public static void main(String[] arguments) throws Exception {
        brokers = arguments[0];
        name = arguments[1];
        journal = new FileOutputStream(arguments[3], true);
        Admin admin = Admin.create(Map.of("bootstrap.servers", brokers));
        note("0 ready");
        for (int done = 0; ; Thread.sleep(20)) {
            // The last piece is empty or half written.
            String[] lines = Files.readString(Path.of(arguments[2])).split("\n", -1);
            for (; done < lines.length - 1; done++) {
                String[] words = lines[done].split(" ");
                if (words[0].equals("java")) {
                    switch (words[2]) {
                        case "leave" -> LEAVING.add(words[1]);
                        case "describe" -> describe(admin);
                        default -> new Thread(() -> run(words[1], words[2])).start();
                    }
                }
            }
        }
    }

    private static void note(String event) {
        try {
            journal.write((event + "\n").getBytes(UTF_8));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private static void describe(Admin admin) throws Exception {
        ConsumerGroupDescription group = admin.describeConsumerGroups(List.of(name)).all().get().get(name);
        long upgraded = group.members().stream().filter(member -> member.upgraded().orElse(false)).count();
        note("0 described " + group.type() + " " + group.groupState() + " " + group.members().size() + " " + upgraded);
    }

    private static void run(String member, String protocol) {
        Map<String, Object> settings =
                Map.of("bootstrap.servers", brokers, "group.id", name, "group.protocol", protocol, "auto.offset.reset", "earliest");
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(name), new Listener(member));
            while (!LEAVING.contains(member)) {
                consumer.poll(Duration.ofMillis(200)).forEach(record -> note(member + " read " + record.partition() + " " + record.value()));
            }
        } catch (RuntimeException e) {
            note(member + " failed " + e.toString().replace('\n', ' '));
        }
        note(member + " left");
    }

    private record Listener(String member) implements ConsumerRebalanceListener {
        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            changed("assigned", partitions);
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            changed("revoked", partitions);
        }

        @Override
        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            changed("lost", partitions);
        }

        private void changed(String event, Collection<TopicPartition> partitions) {
            note(member + " " + event + partitions.stream().map(one -> " " + one.partition()).collect(Collectors.joining()));
        }
    }
}
