import java.io.FileOutputStream;
import java.io.IOException;
import java.util.Map;
import java.util.Set;
import java.util.SplittableRandom;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes numbered transactions until it is killed or fails. ledger.rs describes its notes.
 *
 * <p>Arguments: BROKERS TOPIC PARTITIONS NAME LEDGER FIRST_NUMBER TIMEOUT_MS SEED
 */
public final class Transactor {
    private final String brokers;
    private final String topic;
    private final int partitions;
    private final String name;
    private final FileOutputStream ledger;
    private final int timeoutMs;
    private final SplittableRandom random;
    private final KafkaConsumer<String, String> consumer;
    private final TopicPartition source;
    private long next;

    private Transactor(String[] arguments) throws IOException {
        brokers = arguments[0];
        topic = arguments[1];
        partitions = Integer.parseInt(arguments[2]);
        name = arguments[3];
        ledger = new FileOutputStream(arguments[4], true);
        next = Long.parseLong(arguments[5]);
        timeoutMs = Integer.parseInt(arguments[6]);
        random = new SplittableRandom(Long.parseLong(arguments[7]));
        source = new TopicPartition(topic, 0);
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", brokers,
            "group.id", name,
            "enable.auto.commit", false,
            "reconnect.backoff.max.ms", 200,
            "retry.backoff.ms", 20,
            "retry.backoff.max.ms", 200);
        consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    public static void main(String[] arguments) throws Exception {
        try {
            new Transactor(arguments).runUntilError();
        } catch (Exception error) {
            error.printStackTrace();
        } finally {
            Runtime.getRuntime().halt(1);
        }
    }

    private void runUntilError() throws Exception {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", brokers,
            "transactional.id", name,
            "transaction.timeout.ms", timeoutMs,
            "reconnect.backoff.max.ms", 200,
            "retry.backoff.ms", 20,
            "retry.backoff.max.ms", 200);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        try {
            producer.initTransactions();
            noteOffset();
            while (true) {
                transact(producer, next++);
            }
        } catch (KafkaException | IllegalStateException error) {
            error.printStackTrace();
            Throwable cause = error;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            note("error " + cause.getClass().getSimpleName());
        }
    }

    private void transact(KafkaProducer<String, String> producer, long number) throws Exception {
        int records = random.nextInt(2, 20);
        note("begin " + number + " " + records);
        producer.beginTransaction();
        int first = random.nextInt(partitions);
        int width = random.nextInt(2, partitions + 1);
        for (int index = 0; index < records; index++) {
            int partition = (first + index % width) % partitions;
            producer.send(new ProducerRecord<>(topic, partition, null, name + " " + number + " " + index));
            if (random.nextInt(10) == 0) {
                producer.flush();
            }
        }
        producer.sendOffsetsToTransaction(Map.of(source, new OffsetAndMetadata(number)), consumer.groupMetadata());
        // Without the flush, the end of the transaction meets records that are still under way.
        if (random.nextInt(4) > 0) {
            producer.flush();
            Thread.sleep(random.nextInt(30));
        }
        if (random.nextInt(4) == 0) {
            producer.abortTransaction();
            note("aborted " + number);
            noteOffset();
        } else {
            note("committing " + number);
            producer.commitTransaction();
            note("committed " + number);
        }
    }

    private void noteOffset() throws IOException {
        OffsetAndMetadata offset = consumer.committed(Set.of(source)).get(source);
        note("offset " + (offset == null ? -1 : offset.offset()));
    }

    private void note(String line) throws IOException {
        ledger.write((line + "\n").getBytes());
    }
}
