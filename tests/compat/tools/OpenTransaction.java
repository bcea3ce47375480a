import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes to partitions 0 and 1: three records "before", three records "open" in a transaction that it leaves open,
 * and one record "after". Prints the transaction's producer id.
 *
 * <p>Arguments: BROKERS TOPIC TRANSACTIONAL_ID
 */
public final class OpenTransaction {
    public static void main(String[] arguments) throws Exception {
        String brokers = arguments[0];
        String topic = arguments[1];
        String id = arguments[2];
        var plain = producer(Map.of("bootstrap.servers", brokers, "enable.idempotence", false));
        var transactional =
            producer(Map.of("bootstrap.servers", brokers, "transactional.id", id, "transaction.timeout.ms", 600_000));
        transactional.initTransactions();
        transactional.beginTransaction();
        send(plain, topic, "before", 3);
        send(transactional, topic, "open", 3);
        send(plain, topic, "after", 1);
        Admin admin = Admin.create(Map.of("bootstrap.servers", brokers));
        System.out.println(admin.describeTransactions(List.of(id)).description(id).get().producerId());
        // Closing the producer would abort the transaction.
        Runtime.getRuntime().halt(0);
    }

    private static KafkaProducer<String, String> producer(Map<String, Object> settings) {
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    private static void send(KafkaProducer<String, String> producer, String topic, String value, int count) throws Exception {
        for (int index = 0; index < 2 * count; index++) {
            producer.send(new ProducerRecord<>(topic, index % 2, null, value)).get();
        }
    }
}
