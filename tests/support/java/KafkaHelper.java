import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.errors.UnsupportedVersionException;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The Java client's admin and producer for tests; the first program argument is the bootstrap list. */
public final class KafkaHelper {
    private static String bootstrap;
    private static Admin admin;
    /** A producer with an open transaction: closing it would abort that. */
    private record Open(String topic, String id, KafkaProducer<byte[], byte[]> producer) {}

    private static final List<Open> OPEN = new ArrayList<>();

    private KafkaHelper() {}

    public static void main(String[] programArguments) throws Exception {
        bootstrap = programArguments[0];
        Properties properties = new Properties();
        properties.put("bootstrap.servers", bootstrap);
        properties.put("default.api.timeout.ms", "60000");
        properties.put("request.timeout.ms", "20000");
        admin = Admin.create(properties);
        CommandLoop.run(KafkaHelper::run);
    }

    private static int run(List<String> a) throws Exception {
        switch (a.get(0)) {
            case "create-topic": createTopic(a); break;
            case "create-partitions":
                admin.createPartitions(Map.of(a.get(1), NewPartitions.increaseTo(Integer.parseInt(a.get(2)))))
                        .all().get();
                awaitLeaders(a.get(1), Integer.parseInt(a.get(2)));
                break;
            case "delete-topic": deleteTopic(a.get(1)); break;
            case "delete-records":
                admin.deleteRecords(Map.of(partition(a), RecordsToDelete.beforeOffset(Long.parseLong(a.get(3)))))
                        .all().get();
                break;
            case "offsets": offsets(partition(a)); break;
            case "leader": leader(partition(a)); break;
            case "produce": produce(a, null); break;
            case "transaction": produce(a, a.get(4)); break;
            case "finish-transactions": finish(a.get(1), a.get(2)); break;
            default: throw new IllegalArgumentException("unknown command " + a.get(0));
        }
        return 0;
    }

    private static TopicPartition partition(List<String> a) {
        return new TopicPartition(a.get(1), Integer.parseInt(a.get(2)));
    }

    /** create-topic TOPIC PARTITIONS REPLICATION [KEY=VALUE]... */
    private static void createTopic(List<String> a) throws Exception {
        Map<String, String> configs = new HashMap<>();
        for (String pair : a.subList(4, a.size())) {
            int equals = pair.indexOf('=');
            configs.put(pair.substring(0, equals), pair.substring(equals + 1));
        }
        int partitions = Integer.parseInt(a.get(2));
        NewTopic topic = new NewTopic(a.get(1), partitions, Short.parseShort(a.get(3))).configs(configs);
        long deadline = System.nanoTime() + 30_000_000_000L;
        while (true) {
            try {
                admin.createTopics(List.of(topic)).all().get();
                break;
            } catch (ExecutionException e) {
                // With ZooKeeper, a deleted topic keeps its name for a while after it is no longer listed.
                if (!(e.getCause() instanceof TopicExistsException) || System.nanoTime() > deadline
                        || admin.listTopics().names().get().contains(topic.name())) {
                    throw e;
                }
                Thread.sleep(50);
            }
        }
        awaitLeaders(a.get(1), partitions);
    }

    /** A topic's creation is acknowledged before its leaders serve it; a produce then would have to be retried. */
    private static void awaitLeaders(String topic, int partitions) throws Exception {
        long deadline = System.nanoTime() + 30_000_000_000L;
        while (true) {
            try {
                Map<TopicPartition, OffsetSpec> all = new HashMap<>();
                for (int partition = 0; partition < partitions; partition++) {
                    all.put(new TopicPartition(topic, partition), OffsetSpec.latest());
                }
                admin.listOffsets(all).all().get();
                return;
            } catch (Exception e) {
                if (System.nanoTime() > deadline) {
                    throw e;
                }
                Thread.sleep(50);
            }
        }
    }

    private static void deleteTopic(String topic) throws Exception {
        admin.deleteTopics(List.of(topic)).all().get();
        long deadline = System.nanoTime() + 30_000_000_000L;
        while (admin.listTopics().names().get().contains(topic)) {
            if (System.nanoTime() > deadline) {
                throw new IllegalStateException(topic + " is still listed");
            }
            Thread.sleep(50);
        }
    }

    /** offsets TOPIC PARTITION prints "EARLIEST LATEST". */
    private static void offsets(TopicPartition partition) throws Exception {
        long earliest = offset(partition, OffsetSpec.earliest());
        System.out.print(earliest + " " + offset(partition, OffsetSpec.latest()));
    }

    private static long offset(TopicPartition partition, OffsetSpec spec) throws Exception {
        return admin.listOffsets(Map.of(partition, spec)).partitionResult(partition).get().offset();
    }

    /** leader TOPIC PARTITION prints the node id. */
    private static void leader(TopicPartition partition) throws Exception {
        System.out.print(admin.describeTopics(List.of(partition.topic())).allTopicNames().get()
                .get(partition.topic()).partitions().get(partition.partition()).leader().id());
    }

    /**
     * produce TOPIC PARTITION FILE COMPRESSION [TIMESTAMP-MS] and transaction TOPIC PARTITION FILE commit|abort|open;
     * each line of the file is a value. Prints "FIRST LAST", the first and last offset, nothing for no records.
     */
    private static void produce(List<String> a, String end) throws Exception {
        Properties p = producerProperties();
        // Linger until the flush, so that the records of one call form one batch.
        p.put(ProducerConfig.LINGER_MS_CONFIG, "10000");
        String id = "test-" + UUID.randomUUID();
        if (end == null) {
            p.put(ProducerConfig.COMPRESSION_TYPE_CONFIG, a.get(4));
        } else {
            p.put(ProducerConfig.TRANSACTIONAL_ID_CONFIG, id);
            p.put(ProducerConfig.TRANSACTION_TIMEOUT_CONFIG, "600000");
        }
        Long timestamp = a.size() > 5 ? Long.valueOf(a.get(5)) : null;
        KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(p);
        boolean keep = "open".equals(end);
        try {
            if (end != null) {
                producer.initTransactions();
                producer.beginTransaction();
            }
            List<Future<RecordMetadata>> sent = new ArrayList<>();
            // The file holds each value after its length.
            ByteBuffer values = ByteBuffer.wrap(Files.readAllBytes(Path.of(a.get(3))));
            while (values.hasRemaining()) {
                byte[] value = new byte[values.getInt()];
                values.get(value);
                sent.add(producer.send(new ProducerRecord<>(a.get(1), Integer.parseInt(a.get(2)), timestamp, null,
                        value)));
            }
            producer.flush();
            if (end != null && !keep) {
                end(producer, id, end);
            }
            if (!sent.isEmpty()) {
                System.out.print(sent.get(0).get().offset() + " " + sent.get(sent.size() - 1).get().offset());
            }
            if (keep) {
                OPEN.add(new Open(a.get(1), id, producer));
            }
        } finally {
            if (!keep) {
                producer.close();
            }
        }
    }

    private static Properties producerProperties() {
        Properties p = new Properties();
        p.put("bootstrap.servers", bootstrap);
        p.put(ProducerConfig.KEY_SERIALIZER_CLASS_CONFIG, ByteArraySerializer.class.getName());
        p.put(ProducerConfig.VALUE_SERIALIZER_CLASS_CONFIG, ByteArraySerializer.class.getName());
        return p;
    }

    /** finish-transactions TOPIC commit|abort ends all open ones of a topic. */
    private static void finish(String topic, String end) throws Exception {
        for (Open open : OPEN) {
            if (open.topic().equals(topic)) {
                end(open.producer(), open.id(), end);
                open.producer().close();
            }
        }
        OPEN.removeIf(open -> open.topic().equals(topic));
    }

    /** Returns once the markers are in the logs: the broker responds before that. */
    private static void end(KafkaProducer<byte[], byte[]> producer, String id, String end) throws Exception {
        if ("commit".equals(end)) {
            producer.commitTransaction();
        } else {
            producer.abortTransaction();
        }
        try {
            awaitCompletion(id);
        } catch (ExecutionException e) {
            if (!(e.getCause() instanceof UnsupportedVersionException)) {
                throw e;
            }
            // An old broker describes no transactions, but lets a successor start only after the markers.
            Properties p = producerProperties();
            p.put(ProducerConfig.TRANSACTIONAL_ID_CONFIG, id);
            try (KafkaProducer<byte[], byte[]> successor = new KafkaProducer<>(p)) {
                successor.initTransactions();
            }
        }
    }

    private static void awaitCompletion(String id) throws Exception {
        long deadline = System.nanoTime() + 30_000_000_000L;
        while (true) {
            TransactionState state = admin.describeTransactions(List.of(id)).description(id).get().state();
            if (state == TransactionState.COMPLETE_COMMIT || state == TransactionState.COMPLETE_ABORT) {
                return;
            }
            if (System.nanoTime() > deadline) {
                throw new IllegalStateException("transaction " + id + " is still in state " + state);
            }
            Thread.sleep(10);
        }
    }
}
