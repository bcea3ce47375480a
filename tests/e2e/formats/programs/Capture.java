import io.apicurio.registry.utils.converter.avro.AvroData;
import io.debezium.embedded.Connect;
import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.transforms.ExtractNewRecordState;
import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.source.SourceRecord;

/**
 * Runs Debezium with the prefix `shop`, and writes each event once for each format, which takes the prefix's place in its topic.
 * Arguments: the brokers, the registry's URL, the formats, and the connector's settings as NAME=VALUE.
 * The formats are `json`, `schemaless`, `avro` and `flat`. The table `items` has topics with just those names.
 * Prints "sent" for each event, with its table and its `source.snapshot`.
 */
public final class Capture {
    private static final AvroData AVRO = new AvroData(100);
    private static final ExtractNewRecordState<SourceRecord> FLATTENING = new ExtractNewRecordState<>();
    private static final Set<String> TOPICS = new HashSet<>();
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    private Capture() {}

    public static void main(String[] arguments) throws IOException {
        Map<String, Object> brokers = Map.of("bootstrap.servers", arguments[0]);
        FLATTENING.configure(Map.of());
        try (var producer = new KafkaProducer<>(brokers, new ByteArraySerializer(), new ByteArraySerializer());
                var admin = Admin.create(brokers);
                var engine = DebeziumEngine.create(Connect.class).using(settings(arguments))
                        .notifying((ChangeEvent<SourceRecord, SourceRecord> event) -> send(event.value(), producer, admin, arguments))
                        .build()) {
            engine.run();
        }
    }

    private static Properties settings(String[] arguments) {
        var settings = new Properties();
        settings.put("name", "shop");
        settings.put("topic.prefix", "shop");
        settings.put("offset.storage", "org.apache.kafka.connect.storage.MemoryOffsetBackingStore");
        settings.put("skipped.operations", "none");
        for (int at = 3; at < arguments.length; at++) {
            var pair = arguments[at].split("=", 2);
            settings.put(pair[0], pair[1]);
        }
        return settings;
    }

    private static void send(SourceRecord event, KafkaProducer<byte[], byte[]> producer, Admin admin, String[] arguments) {
        var table = event.topic().substring(event.topic().lastIndexOf('.') + 1);
        try {
            for (var format : arguments[2].split(",")) {
                var topic = table.equals("items") ? format : event.topic().replaceFirst("shop", format);
                if (!table.equals("items") && TOPICS.add(topic)) {
                    admin.createTopics(List.of(new NewTopic(topic, 2, (short) 1))).all().get();
                }
                var record = format.equals("flat") ? FLATTENING.apply(event) : event;
                if (record != null) {
                    var key = convert(topic, "key", record.keySchema(), record.key(), arguments[1]);
                    var value = convert(topic, "value", record.valueSchema(), record.value(), arguments[1]);
                    producer.send(new ProducerRecord<>(topic, key, value)).get();
                }
            }
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
        var source = event.value() instanceof Struct value && value.schema().field("op") != null ? value.getStruct("source") : null;
        System.out.println("sent " + table + " " + (source == null ? null : source.get("snapshot")));
    }

    private static byte[] convert(String topic, String part, Schema schema, Object value, String registry)
            throws IOException, InterruptedException {
        if (!topic.startsWith("avro")) {
            try (var converter = new JsonConverter()) {
                converter.configure(Map.of("schemas.enable", !topic.startsWith("schemaless")), part.equals("key"));
                return converter.fromConnectData(topic, schema, value);
            }
        }
        if (value == null) {
            return null;
        }
        var avro = AVRO.fromConnectSchema(schema);
        var body = HttpRequest.BodyPublishers.ofString(JSON.writeValueAsString(Map.of("schema", avro.toString())));
        var request = HttpRequest.newBuilder(URI.create(registry + "/subjects/" + topic + "-" + part + "/versions")).POST(body);
        var answer = JSON.readTree(HTTP.send(request.build(), HttpResponse.BodyHandlers.ofString()).body());
        var bytes = new ByteArrayOutputStream();
        bytes.write(0);
        new DataOutputStream(bytes).writeInt(answer.required("id").intValue());
        var encoder = EncoderFactory.get().directBinaryEncoder(bytes, null);
        new GenericDatumWriter<>(avro).write(AVRO.fromConnectData(schema, value), encoder);
        return bytes.toByteArray();
    }
}
