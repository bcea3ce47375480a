import java.io.*;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.util.*;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.*;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.requests.RegisterSchemaRequest;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.generic.*;
import org.apache.flink.avro.shaded.org.apache.avro.io.*;
import org.apache.flink.formats.avro.registry.confluent.ConfluentRegistryAvroSerializationSchema;

/**
 * Confluent's Java client, as Apache Flink ships it. "manage URL" registers, evolves and deletes;
 * "serialize URL SUBJECT SCHEMA JSON ..." prints the values that Flink's serializer makes, in hex;
 * "write URL SUBJECT ID ..." prints a value of each schema as the client resolves it, in hex and as JSON;
 * "guid JSON" prints the digest of a schema with its metadata and rules.
 */
public class RegistryClient {
    public static void main(String[] a) throws Exception {
        if (a[0].equals("manage")) {
            manage(a[1]);
            return;
        }
        if (a[0].equals("write")) {
            for (int at = 2; at < a.length; at += 2) write(a[1], a[at], Integer.parseInt(a[at + 1]));
            return;
        }
        if (a[0].equals("guid")) {
            MessageDigest digest = MessageDigest.getInstance("MD5");
            new org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.Schema(
                    "s", RegisterSchemaRequest.fromJson(a[1])).updateHash(digest);
            ByteBuffer bytes = ByteBuffer.wrap(digest.digest());
            System.out.println(new UUID(bytes.getLong(), bytes.getLong()));
            return;
        }
        for (int at = 3; at < a.length; at += 2) {
            Schema schema = new Schema.Parser().parse(a[at]);
            var record = new GenericDatumReader<GenericRecord>(schema).read(null, DecoderFactory.get().jsonDecoder(schema, a[at + 1]));
            var serializer = ConfluentRegistryAvroSerializationSchema.forGeneric(a[2], schema, a[1]);
            System.out.println(HexFormat.of().formatHex(serializer.serialize(record)));
        }
    }

    static void write(String url, String subject, int id) throws Exception {
        // By id, version 7.5 forgets the schema's subject, and seeks its references in the default context.
        SchemaRegistryClient client = new CachedSchemaRegistryClient(url, 10);
        var version = client.getByVersion(subject, 1, false);
        same(version.getId(), id);
        Schema schema = (Schema) client.parseSchema(version).orElseThrow().rawSchema();
        Object value = numbered(schema, new long[1]);
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        out.write(ByteBuffer.allocate(5).put((byte) 0).putInt(id).array());
        new GenericDatumWriter<Object>(schema).write(value, EncoderFactory.get().directBinaryEncoder(out, null));
        System.out.println(HexFormat.of().formatHex(out.toByteArray()) + " " + value);
    }

    /** A value of records and longs in which no number repeats. */
    static Object numbered(Schema schema, long[] last) {
        if (schema.getType() != Schema.Type.RECORD) return ++last[0];
        GenericRecord record = new GenericData.Record(schema);
        for (Schema.Field field : schema.getFields()) record.put(field.pos(), numbered(field.schema(), last));
        return record;
    }

    static AvroSchema record(String moreFields) {
        return new AvroSchema("{\"type\":\"record\",\"name\":\"J\",\"fields\":[{\"name\":\"a\",\"type\":\"int\"}" + moreFields + "]}");
    }

    static void manage(String url) throws Exception {
        SchemaRegistryClient client = new CachedSchemaRegistryClient(url, 10);
        AvroSchema one = record(""), two = record(",{\"name\":\"b\",\"type\":\"int\",\"default\":0}");
        AvroSchema breaking = record(",{\"name\":\"c\",\"type\":\"int\"}");
        int first = client.register("java/value", one), second = client.register("java/value", two, true);
        client.reset();
        same(client.getSchemaById(first), one);
        same(client.getId("java/value", two), second);
        same(client.getVersion("java/value", one), 1);
        same(client.getLatestSchemaMetadata("java/value").getId(), second);
        same(client.testCompatibility("java/value", breaking), false);
        refused(409, () -> client.register("java/value", breaking));
        same(client.updateCompatibility("java/value", "FORWARD"), "FORWARD");
        same(client.getCompatibility("java/value"), "FORWARD");
        client.register("java/value", breaking);
        same(client.getAllVersions("java/value"), List.of(1, 2, 3));

        var references = List.of(new SchemaReference("J", "java/value", 1));
        int user = client.register("java-user", new AvroSchema("[\"null\",\"J\"]", references, Map.of("J", one.canonicalString()), null));
        client.reset();
        same(client.getSchemaById(user).references(), references);
        // A generated class has its references inlined.
        AvroSchema inlined = new AvroSchema((Schema) client.getSchemaById(user).rawSchema());
        same(client.getId("java-user", inlined), user);
        same(client.register("java-user", inlined), user);
        refused(42206, () -> client.deleteSubject("java/value"));
        client.deleteSubject("java-user");
        client.deleteSubject("java-user", true);

        same(client.setMode("READONLY", "java/value"), "READONLY");
        refused(42205, () -> client.deleteSubject("java/value"));
        client.deleteMode("java/value");
        same(client.deleteSchemaVersion("java/value", "3"), 3);
        same(client.deleteSubject("java/value"), List.of(1, 2));
        same(client.getAllSubjects().contains("java/value"), false);
        same(client.deleteSubject("java/value", true), List.of(1, 2, 3));
        client.reset();
        refused(40403, () -> client.getSchemaById(first));
    }

    static void same(Object found, Object expected) {
        if (!found.equals(expected)) throw new AssertionError(found + " is not " + expected);
    }

    static void refused(int code, java.util.concurrent.Callable<?> call) throws Exception {
        try {
            throw new AssertionError("expected " + code + ", got " + call.call());
        } catch (RestClientException refusal) {
            same(refusal.getErrorCode(), code);
        }
    }
}
