import com.fasterxml.jackson.databind.*;
import java.io.*;
import java.math.*;
import java.nio.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.avro.*;
import org.apache.avro.file.DataFileReader;
import org.apache.avro.generic.*;
import org.apache.avro.io.*;
import org.apache.avro.util.Utf8;

/**
 * Java Avro's answers, as JSON. "matrix TYPES" writes every value of every type and reads it with every type;
 * "dump FILE..." reads container files. Cells have the form that cells.py gives to Parquet's.
 */
public class Oracle {
    static final ObjectMapper JSON = new ObjectMapper();
    static final GenericData DATA = new GenericData().setFastReaderEnabled(false);

    public static void main(String[] a) throws Exception {
        JSON.writeValue(System.out, a[0].equals("matrix") ? matrix(JSON.readTree(new File(a[1]))) : dump(a));
    }

    static Schema record(String fields) {
        return new Schema.Parser().parse("{\"type\": \"record\", \"name\": \"R\", \"fields\": [" + fields + "]}");
    }

    static Object matrix(JsonNode types) throws Exception {
        List<Schema> writers = new ArrayList<>();
        List<Object> written = new ArrayList<>(), read = new ArrayList<>();
        List<Map.Entry<Schema, byte[]>> datums = new ArrayList<>();
        for (JsonNode type : types) {
            Schema writer = record("""
                {"name": "dropped", "type": {"type": "array", "items": "string"}}, {"name": "f", "type": %s},
                {"name": "last", "type": "int"}""".formatted(type.get("type")));
            List<byte[]> own = new ArrayList<>();
            for (JsonNode value : type.get("values")) {
                own.add(encode(writer, "{\"dropped\": [\"x\"], \"f\": " + value + ", \"last\": " + datums.size() + "}"));
                datums.add(Map.entry(writer, own.get(own.size() - 1)));
            }
            writers.add(writer);
            List<String> hex = own.stream().map(HexFormat.of()::formatHex).toList();
            String fingerprint = Long.toUnsignedString(SchemaNormalization.parsingFingerprint64(writer));
            written.add(Map.of("schema", writer.toString(), "fingerprint", fingerprint, "datums", hex));
        }
        for (JsonNode type : types) {
            // The field with the default is a second use of a named type, so it stands in another namespace.
            Schema reader = record("""
                {"name": "last", "type": "long"}, {"name": "g", "aliases": ["f"], "type": %1$s},
                {"name": "added", "default": {}, "type": {"type": "record", "name": "other.Added", "fields": [
                    {"name": "value", "type": %1$s, "default": %2$s}]}}""".formatted(type.get("type"), type.get("default")));
            List<Object> rows = new ArrayList<>(), verdicts = new ArrayList<>();
            for (var datum : datums) rows.add(resolve(datum.getKey(), reader, datum.getValue()));
            for (Schema writer : writers) {
                var verdict = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType();
                verdicts.add(verdict == SchemaCompatibility.SchemaCompatibilityType.COMPATIBLE);
            }
            read.add(Map.of("schema", reader.toString(), "rows", rows, "verdicts", verdicts));
        }
        return Map.of("writers", written, "readers", read);
    }

    static byte[] encode(Schema schema, String json) throws IOException {
        Decoder from = DecoderFactory.get().jsonDecoder(schema, json);
        Object value = new GenericDatumReader<>(schema, schema, DATA).read(null, from);
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        // This encoder gives arrays and maps negative counts and sizes.
        Encoder to = EncoderFactory.get().blockingBinaryEncoder(bytes, null);
        new GenericDatumWriter<>(schema, DATA).write(value, to);
        to.flush();
        return bytes.toByteArray();
    }

    /** Returns the row, null if Java refuses the datum, or "differs" where logferry differs on purpose. */
    static Object resolve(Schema writer, Schema reader, byte[] datum) {
        String from = meaning(writer.getField("f").schema()), to = meaning(reader.getField("g").schema());
        // Java keeps the number if the unit changes, and confuses the bytes of a decimal with text.
        if (from != null && to != null && !from.equals(to)) return "differs";
        if ("decimal".equals(from) && isText(reader.getField("g")) || "decimal".equals(to) && isText(writer.getField("f"))) return "differs";
        try {
            // Java 1.12.2 checks a block's size against the reader's type, so a promotion needs spare bytes.
            Decoder bytes = DecoderFactory.get().binaryDecoder(Arrays.copyOf(datum, datum.length + 100), null);
            return cell(reader, new GenericDatumReader<>(writer, reader, DATA).read(null, bytes));
        } catch (IOException | RuntimeException refused) {
            return null;
        }
    }

    static boolean isText(Schema.Field field) {
        return (field.schema().isUnion() ? field.schema().getTypes() : List.of(field.schema())).stream().anyMatch(type -> type.getType() == Schema.Type.STRING);
    }

    static String meaning(Schema type) {
        LogicalType logical = (type.isUnion() ? type.getTypes().get(type.getTypes().size() - 1) : type).getLogicalType();
        return logical == null ? null : logical.getName();
    }

    static Object dump(String[] files) throws IOException {
        Map<Object, Object> rows = new HashMap<>();
        for (String file : List.of(files).subList(1, files.length)) {
            try (var reader = new DataFileReader<GenericRecord>(new File(file), new GenericDatumReader<>(null, null, DATA))) {
                for (GenericRecord row : reader) rows.put(row.get("_offset"), cell(reader.getSchema(), row));
            }
        }
        return rows;
    }

    static Object cell(Schema type, Object value) throws IOException {
        if (value == null) return null;
        Map<String, Object> object = new TreeMap<>();
        switch (type.getType()) {
            case UNION:
                Schema branch = type.getTypes().get(DATA.resolveUnion(type, value));
                boolean isOptional = type.getTypes().size() - (type.isNullable() ? 1 : 0) == 1;
                return isOptional ? cell(branch, value) : Map.of(branch.getName(), cell(branch, value));
            case RECORD:
                for (Schema.Field field : type.getFields()) {
                    Object inner = cell(field.schema(), ((GenericRecord) value).get(field.pos()));
                    if (inner != null) object.put(field.name(), inner);
                }
                return object;
            case MAP:
                for (var entry : ((Map<?, ?>) value).entrySet()) object.put(entry.getKey().toString(), cell(type.getValueType(), entry.getValue()));
                return object;
            case ARRAY:
                List<Object> items = new ArrayList<>();
                for (Object item : (Collection<?>) value) items.add(cell(type.getElementType(), item));
                return items;
            case STRING:
                Utf8 text = (Utf8) value;
                return StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(text.getBytes(), 0, text.getByteLength())).toString();
            case ENUM: return value.toString();
            case FLOAT: return "f" + Float.floatToIntBits((Float) value);
            case DOUBLE: return "d" + Double.doubleToLongBits((Double) value);
            case FIXED: return bytes(type, ByteBuffer.wrap(((GenericFixed) value).bytes()));
            case BYTES: return bytes(type, ((ByteBuffer) value).duplicate());
            default:
                if ("time-millis".equals(meaning(type))) java.time.LocalTime.ofNanoOfDay((Integer) value * 1_000_000L);
                if ("time-micros".equals(meaning(type))) java.time.LocalTime.ofNanoOfDay(Math.multiplyExact((Long) value, 1_000));
                return value;
        }
    }

    static Object bytes(Schema type, ByteBuffer value) {
        if (type.getLogicalType() instanceof LogicalTypes.Decimal digits) {
            BigDecimal number = new Conversions.DecimalConversion().fromBytes(value, type, digits);
            if (number.precision() > digits.getPrecision()) throw new ArithmeticException("too many digits");
            return number.toPlainString();
        }
        if ("uuid".equals(meaning(type))) return new UUID(value.getLong(), value.getLong()).toString();
        if ("duration".equals(meaning(type))) {
            value.order(ByteOrder.LITTLE_ENDIAN);
            return Map.of("months", value.getInt() & 0xffffffffL, "days", value.getInt() & 0xffffffffL, "millis", value.getInt() & 0xffffffffL);
        }
        byte[] bytes = new byte[value.remaining()];
        value.get(bytes);
        return "0x" + HexFormat.of().formatHex(bytes);
    }
}
