import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Prints the nanoseconds from sending a record to its acknowledgement, with the default settings. Arguments: BROKERS
 * TOPIC PRODUCERS BURSTS. Each producer sends a burst about every millisecond, whose first record is timed. The same
 * number of bursts warms the JVM up beforehand.
 */
public final class JavaLatency {
    private static final int BURST_RECORDS = 10;

    private JavaLatency() {}

    public static void main(String[] arguments) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
        while (producers.size() < Integer.parseInt(arguments[2])) {
            producers.add(new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer()));
        }
        int bursts = Integer.parseInt(arguments[3]);
        List<CompletableFuture<Long>> latencies = new ArrayList<>();
        for (int burst = 0; burst < 2 * bursts; burst++) {
            producers.forEach(producer -> latencies.add(sendBurst(producer, arguments[1])));
            Thread.sleep(1);
        }
        producers.forEach(KafkaProducer::close);
        System.out.println(latencies.stream().skip(latencies.size() / 2).map(CompletableFuture::join).toList());
    }

    private static CompletableFuture<Long> sendBurst(KafkaProducer<byte[], byte[]> producer, String topic) {
        var latency = new CompletableFuture<Long>();
        long began = System.nanoTime();
        for (int record = 0; record < BURST_RECORDS; record++) {
            boolean isTimed = record == 0;
            producer.send(new ProducerRecord<>(topic, new byte[100]), (metadata, error) -> {
                if (error != null) {
                    error.printStackTrace();
                    System.exit(1);
                } else if (isTimed) {
                    latency.complete(System.nanoTime() - began);
                }
            });
        }
        return latency;
    }
}
