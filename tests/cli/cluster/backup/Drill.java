import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.*;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.generic.*;
import org.apache.flink.formats.avro.registry.confluent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/**
 * "fill BROKERS REGISTRY" creates 50 topics with records, and three groups that have read some of them.
 * "resume BROKERS REGISTRY" prints the records that each group has yet to read, and commits nothing.
 */
public class Drill {
    static final List<String> KINDS = List.of("plain", "compacted", "transactional", "empty", "avro");
    static final List<String> CODECS = List.of("none", "gzip", "snappy", "lz4", "zstd");
    static final List<String> GROUPS = List.of("early", "middle", "late");
    static final int PARTITIONS = 2;
    static final int RECORDS = 4000;

    public static void main(String[] arguments) throws Exception {
        if (arguments[0].equals("fill")) {
            fill(arguments[1], arguments[2]);
        } else {
            for (String group : GROUPS) resume(arguments[1], arguments[2], group);
        }
    }

    static List<String> topics() {
        List<String> topics = new ArrayList<>();
        for (String kind : KINDS) for (int n = 0; n < 10; n++) topics.add(kind + n);
        return topics;
    }

    /** Each topic has its own schema, so a wrong id cannot decode. */
    static Schema schemaOf(String topic) {
        return new Schema.Parser().parse(
                "{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"" + topic + "\",\"type\":\"string\"}]}");
    }

    static void fill(String brokers, String registry) throws Exception {
        try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", brokers))) {
            for (String topic : topics()) {
                String policy = topic.startsWith("compacted") ? "compact" : "delete";
                NewTopic wanted = new NewTopic(topic, PARTITIONS, (short) 1).configs(Map.of("cleanup.policy", policy));
                admin.createTopics(List.of(wanted)).all().get();
                if (!topic.startsWith("empty")) produce(brokers, registry, topic);
            }
            for (String group : GROUPS) {
                Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
                for (String topic : topics()) {
                    for (int partition = 0; partition < PARTITIONS; partition++) {
                        int offset = topic.startsWith("empty") ? 0 : GROUPS.indexOf(group) * 777 + partition * 201;
                        offsets.put(new TopicPartition(topic, partition), new OffsetAndMetadata(offset));
                    }
                }
                admin.alterConsumerGroupOffsets(group, offsets).all().get();
            }
        }
    }

    static void produce(String brokers, String registry, String topic) {
        boolean isTransactional = topic.startsWith("transactional");
        String codec = CODECS.get((topic.charAt(topic.length() - 1) - '0') % CODECS.size());
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", brokers, "compression.type", codec));
        if (isTransactional) settings.put("transactional.id", topic);
        var avro = ConfluentRegistryAvroSerializationSchema.forGeneric(topic + "-value", schemaOf(topic), registry);
        Random random = new Random(topic.hashCode());

        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer())) {
            if (isTransactional) producer.initTransactions();
            for (int first = 0; first < RECORDS; first += 400) {
                if (isTransactional) producer.beginTransaction();
                for (int n = first; n < first + 400; n++) {
                    String text = "{\"n\":" + n + ",\"page\":\"/products/" + random.nextInt(5000) + "\",\"agent\":\"Mozilla/5.0\"}";
                    byte[] value = text.getBytes(StandardCharsets.UTF_8);
                    String key = "k" + n;
                    if (topic.startsWith("avro")) {
                        value = avro.serialize(new GenericRecordBuilder(schemaOf(topic)).set(topic, text).build());
                    } else if (topic.startsWith("compacted")) {
                        key = "k" + n % 500;
                        if (n % 37 == 0) value = null;
                    }
                    producer.send(new ProducerRecord<>(topic, n % PARTITIONS, key, value));
                }
                producer.flush();
                if (isTransactional && first % 1200 == 400) producer.abortTransaction();
                else if (isTransactional) producer.commitTransaction();
            }
        }
    }

    static void resume(String brokers, String registry, String group) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "group.id", group, "enable.auto.commit", false,
                "auto.offset.reset", "none", "isolation.level", "read_committed", "max.poll.records", 10000);
        Map<String, ConfluentRegistryAvroDeserializationSchema<GenericRecord>> decoders = new HashMap<>();
        StringBuilder lines = new StringBuilder();

        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(topics());
            long deadline = System.nanoTime() + Duration.ofMinutes(2).toNanos();
            while (!hasReadAll(consumer)) {
                if (System.nanoTime() > deadline) throw new AssertionError(group + " does not reach the end");
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    Object value = record.value() == null ? null : new String(record.value(), StandardCharsets.UTF_8);
                    if (record.topic().startsWith("avro")) {
                        value = decoders.computeIfAbsent(record.topic(),
                                topic -> ConfluentRegistryAvroDeserializationSchema.forGeneric(schemaOf(topic), registry))
                                .deserialize(record.value());
                    }
                    lines.append(String.format("%s %s-%d %s\t%d %s%n",
                            group, record.topic(), record.partition(), record.key(), record.timestamp(), value));
                }
            }
        }
        System.out.print(lines);
    }

    static boolean hasReadAll(Consumer<?, ?> consumer) {
        var ends = consumer.endOffsets(consumer.assignment());
        return ends.size() == topics().size() * PARTITIONS
                && ends.entrySet().stream().allMatch(end -> consumer.position(end.getKey()) >= end.getValue());
    }
}
