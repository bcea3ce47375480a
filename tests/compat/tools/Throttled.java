import java.io.FileReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Writes 800 KB, reads them back, and prints whether each client's metrics show a throttle time. Apache Kafka
 * averages a rate over ten seconds, so a quota of 50 KB a second admits 500 KB at once.
 *
 * <p>Arguments: BROKERS TOPIC PROPERTIES_FILE CLIENT_ID
 */
public final class Throttled {
    private static final int RECORDS = 80;

    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.load(new FileReader(arguments[2]));
        settings.putAll(Map.of("bootstrap.servers", arguments[0], "client.id", arguments[3], "max.partition.fetch.bytes", 50_000));
        TopicPartition partition = new TopicPartition(arguments[1], 0);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
             var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            long last = 0;
            for (int index = 0; index < RECORDS; index++) {
                last = producer.send(new ProducerRecord<>(partition.topic(), 0, null, new byte[10_000])).get().offset();
            }
            double produce = metric(producer.metrics(), "produce-throttle-time-max");
            consumer.assign(List.of(partition));
            consumer.seek(partition, last + 1 - RECORDS);
            long started = System.nanoTime();
            for (int read = 0; read < RECORDS; read += consumer.poll(Duration.ofMillis(200)).count()) {
                if (System.nanoTime() - started > Duration.ofSeconds(60).toNanos()) {
                    throw new IllegalStateException("only " + read + " records have arrived");
                }
            }
            double fetch = metric(consumer.metrics(), "fetch-throttle-time-max");
            System.out.println("producer throttled: " + (produce > 0) + ", consumer throttled: " + (fetch > 0));
            System.out.println("longest throttle times: " + produce + " and " + fetch + " ms");
        }
    }

    private static double metric(Map<MetricName, ? extends Metric> metrics, String name) {
        return (Double) metrics.values().stream().filter(it -> it.metricName().name().equals(name)).findAny().orElseThrow().metricValue();
    }
}
