import java.io.BufferedOutputStream;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Waits until no transaction is open, and prints the state that the transactions have left.
 *
 * <p>Arguments: BROKERS TOPIC PATIENCE_SECONDS NAME...
 *
 * <p>Lines: "record PARTITION OFFSET VALUE" for each committed record, "stored COUNT" for all records,
 * "offset NAME OFFSET" for each group, and "version LEVEL" for transaction.version.
 */
public final class Inspector {
    private static final PrintStream OUT = new PrintStream(new BufferedOutputStream(System.out));
    private static final Set<TransactionState> ENDED =
        Set.of(TransactionState.EMPTY, TransactionState.COMPLETE_COMMIT, TransactionState.COMPLETE_ABORT);

    private static long deadline;

    public static void main(String[] arguments) throws Exception {
        String brokers = arguments[0];
        String topic = arguments[1];
        deadline = System.nanoTime() + Duration.ofSeconds(Long.parseLong(arguments[2])).toNanos();
        List<String> names = List.of(arguments).subList(3, arguments.length);
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", brokers));
             var committed = consumer(brokers, "read_committed", names.get(0));
             var all = consumer(brokers, "read_uncommitted", names.get(0))) {
            List<TopicPartition> partitions = partitions(all, topic);
            List<TopicPartition> written = new ArrayList<>(partitions);
            written.addAll(partitions(all, "__consumer_offsets"));
            for (List<String> open; !(open = open(admin, names, written)).isEmpty(); Thread.sleep(200)) {
                checkTime("transactions stay open: " + open);
            }
            Map<TopicPartition, Long> ends = all.endOffsets(partitions);
            read(committed, ends, true);
            OUT.println("stored " + read(all, ends, false));
            for (String name : names) {
                try (var member = consumer(brokers, "read_committed", name)) {
                    TopicPartition source = new TopicPartition(topic, 0);
                    var offset = member.committed(Set.of(source)).get(source);
                    OUT.println("offset " + name + " " + (offset == null ? -1 : offset.offset()));
                }
            }
            var version = admin.describeFeatures().featureMetadata().get().finalizedFeatures().get("transaction.version");
            OUT.println("version " + (version == null ? 0 : version.maxVersionLevel()));
        }
        OUT.flush();
    }

    /** Returns the transactions that their coordinator or a partition holds open. */
    private static List<String> open(Admin admin, List<String> names, List<TopicPartition> partitions) throws Exception {
        List<String> open = new ArrayList<>();
        admin.describeTransactions(names).all().get().forEach((name, transaction) -> {
            if (!ENDED.contains(transaction.state())) {
                open.add(name + ": " + transaction);
            }
        });
        admin.describeProducers(partitions).all().get().forEach((partition, state) -> {
            for (var producer : state.activeProducers()) {
                if (producer.currentTransactionStartOffset().isPresent()) {
                    open.add(partition + ": " + producer);
                }
            }
        });
        return open;
    }

    /** Reads each partition up to its high watermark, and returns the number of records. */
    private static long read(KafkaConsumer<String, String> consumer, Map<TopicPartition, Long> ends, boolean print) {
        consumer.assign(ends.keySet());
        consumer.seekToBeginning(ends.keySet());
        long count = 0;
        for (var end : ends.entrySet()) {
            while (consumer.position(end.getKey()) < end.getValue()) {
                checkTime("the reader stays at " + consumer.position(end.getKey()) + " before the end " + end);
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    count++;
                    if (print) {
                        OUT.println("record " + record.partition() + " " + record.offset() + " " + record.value());
                    }
                }
            }
        }
        return count;
    }

    private static List<TopicPartition> partitions(KafkaConsumer<String, String> consumer, String topic) {
        return consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
    }

    private static KafkaConsumer<String, String> consumer(String brokers, String isolation, String group) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", brokers,
            "isolation.level", isolation,
            "group.id", group,
            "enable.auto.commit", false,
            "fetch.max.wait.ms", 50);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private static void checkTime(String trouble) {
        if (System.nanoTime() - deadline > 0) {
            throw new IllegalStateException(trouble);
        }
    }
}
