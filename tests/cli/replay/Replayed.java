import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** With {@code write}, sends generated records to a topic of two partitions. With {@code read}, prints each topic's records. */
public final class Replayed {
  private static final String[] TEXTS = {
    "", " ", "text", "\"text\"", "null", " null", "true", "1.10", "1e400", "12345678901234567890123", "{\"hex\":\"00\"}",
    "{\"$base64\":\"AA==\"}", "{\"hex\": \"\"}", "{\"hex\":\"0\"}", "{\"a\":1,\"a\":2}", "{\"a\": [1, \"x, y: z\\\"\"], \"b\": {}}", "{\n  \"a\" : 1\n}\n",
    "[1,2] ", "{\"a\":\"\\u00e9\\ud800\"}", "\"\\ud800\"", "line\r\nbreak", "\ufeff{}", "\u0000", "{\"a\":"
  };

  private Replayed() {}

  public static void main(String[] arguments) {
    Map<String, Object> settings = Map.of("bootstrap.servers", arguments[1]);
    if (arguments[0].equals("write")) {
      write(settings, arguments[2]);
      return;
    }
    for (int at = 2; at < arguments.length; at++) {
      read(settings, arguments[at]);
    }
  }

  private static byte[] bytes(Random random) {
    byte[] binary = new byte[random.nextInt(12)];
    random.nextBytes(binary);
    return switch (random.nextInt(6)) {
      case 0 -> null;
      case 1 -> binary;
      default -> TEXTS[random.nextInt(TEXTS.length)].getBytes(StandardCharsets.UTF_8);
    };
  }

  private static void write(Map<String, Object> settings, String topic) {
    Random random = new Random(1);
    try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
      for (int n = 0; n < 1000; n++) {
        long time = System.currentTimeMillis() - random.nextInt(1_000_000);
        var record = new ProducerRecord<>(topic, random.nextInt(2), time, bytes(random), bytes(random));
        for (int left = random.nextInt(4); left > 0; left--) {
          record.headers().add(TEXTS[random.nextInt(4)], bytes(random));
        }
        producer.send(record);
      }
    }
  }

  private static String hex(byte[] bytes) {
    return bytes == null ? "null" : HexFormat.of().formatHex(bytes);
  }

  private static void read(Map<String, Object> settings, String topic) {
    try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
      for (int number = 0; number < 2; number++) {
        TopicPartition partition = new TopicPartition(topic, number);
        consumer.assign(List.of(partition));
        consumer.seekToBeginning(List.of(partition));
        long end = consumer.endOffsets(List.of(partition)).get(partition);
        while (consumer.position(partition) < end) {
          consumer.poll(Duration.ofSeconds(1)).forEach(Replayed::print);
        }
      }
    }
  }

  private static void print(ConsumerRecord<byte[], byte[]> record) {
    StringBuilder line = new StringBuilder(record.topic() + " " + record.partition() + " " + record.timestamp());
    line.append(" " + hex(record.key()) + " " + hex(record.value()));
    for (Header header : record.headers()) {
      line.append(" " + header.key() + "=" + hex(header.value()));
    }
    System.out.println(line);
  }
}
