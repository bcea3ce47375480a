import io.apicurio.registry.utils.converter.avro.AvroData;
import io.debezium.embedded.Connect;
import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.Map;
import java.util.Properties;
import com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.source.SourceRecord;

/**
 * Runs Debezium on the table `items`, and writes each event to the topics `json`, `schemaless` and `avro`.
 * Arguments: PostgreSQL's port, the brokers, the registry's URL. Prints "sent" for each event.
 */
public final class Capture {
    private static final AvroData AVRO = new AvroData(100);
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    private Capture() {}

    public static void main(String[] arguments) throws IOException {
        Map<String, Object> brokers = Map.of("bootstrap.servers", arguments[1]);
        try (var producer = new KafkaProducer<>(brokers, new ByteArraySerializer(), new ByteArraySerializer());
                var engine = DebeziumEngine.create(Connect.class).using(settings(arguments[0]))
                        .notifying((ChangeEvent<SourceRecord, SourceRecord> event) -> send(event.value(), producer, arguments[2]))
                        .build()) {
            engine.run();
        }
    }

    private static Properties settings(String port) {
        var settings = new Properties();
        settings.put("name", "shop");
        settings.put("topic.prefix", "shop");
        settings.put("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
        settings.put("offset.storage", "org.apache.kafka.connect.storage.MemoryOffsetBackingStore");
        settings.put("plugin.name", "pgoutput");
        settings.put("database.hostname", "127.0.0.1");
        settings.put("database.port", port);
        settings.put("database.user", "postgres");
        settings.put("database.dbname", "postgres");
        settings.put("table.include.list", "public.items");
        settings.put("signal.data.collection", "public.signals");
        settings.put("skipped.operations", "none");
        return settings;
    }

    private static void send(SourceRecord event, KafkaProducer<byte[], byte[]> producer, String registry) {
        if (!event.topic().endsWith(".items")) {
            return;
        }
        try {
            for (var topic : new String[] {"json", "schemaless", "avro"}) {
                var key = convert(topic, "key", event.keySchema(), event.key(), registry);
                var value = convert(topic, "value", event.valueSchema(), event.value(), registry);
                producer.send(new ProducerRecord<>(topic, key, value)).get();
            }
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
        System.out.println("sent");
    }

    private static byte[] convert(String topic, String part, Schema schema, Object value, String registry)
            throws IOException, InterruptedException {
        if (value == null) {
            return null;
        }
        if (!topic.equals("avro")) {
            try (var converter = new JsonConverter()) {
                converter.configure(Map.of("schemas.enable", topic.equals("json")), part.equals("key"));
                return converter.fromConnectData(topic, schema, value);
            }
        }
        var avro = AVRO.fromConnectSchema(schema);
        var body = HttpRequest.BodyPublishers.ofString(JSON.writeValueAsString(Map.of("schema", avro.toString())));
        var request = HttpRequest.newBuilder(URI.create(registry + "/subjects/avro-" + part + "/versions")).POST(body);
        var answer = JSON.readTree(HTTP.send(request.build(), HttpResponse.BodyHandlers.ofString()).body());
        var bytes = new ByteArrayOutputStream();
        bytes.write(0);
        new DataOutputStream(bytes).writeInt(answer.required("id").intValue());
        var encoder = EncoderFactory.get().directBinaryEncoder(bytes, null);
        new GenericDatumWriter<>(avro).write(AVRO.fromConnectData(schema, value), encoder);
        return bytes.toByteArray();
    }
}
