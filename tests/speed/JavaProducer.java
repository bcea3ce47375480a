import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends records with the default settings. Arguments: BROKERS TOPIC TRANSACTIONS RECORDS VALUE_BYTES. It sends RECORDS
 * in each transaction, or once if there are 0 transactions.
 */
public final class JavaProducer {
    private JavaProducer() {}

    public static void main(String[] arguments) {
        String topic = arguments[1];
        int transactions = Integer.parseInt(arguments[2]);
        int records = Integer.parseInt(arguments[3]);
        byte[] value = new byte[Integer.parseInt(arguments[4])];
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
        if (transactions > 0) {
            settings.put("transactional.id", topic);
        }
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            Runnable send = () -> {
                for (int record = 0; record < records; record++) {
                    producer.send(new ProducerRecord<>(topic, value));
                }
            };
            if (transactions == 0) {
                send.run();
                return;
            }
            producer.initTransactions();
            for (int transaction = 0; transaction < transactions; transaction++) {
                producer.beginTransaction();
                send.run();
                producer.commitTransaction();
            }
        }
    }
}
