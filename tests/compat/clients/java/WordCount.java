import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Produced;

/**
 * Counts the words of the topic NAME-lines into NAME-counts, exactly once. Arguments: BROKERS NAME STATE_FOLDER.
 * The program exits after any error that Kafka Streams does not handle itself.
 */
public final class WordCount {
    private WordCount() {}

    public static void main(String[] arguments) {
        String name = arguments[1];
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", name);
        settings.put("state.dir", arguments[2]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("replication.factor", arguments[0].split(",").length);
        // Every count reaches the output, and a transaction is open nearly all the time.
        settings.put("statestore.cache.max.bytes", 0);
        settings.put("commit.interval.ms", 300);
        settings.put("linger.ms", 0);
        // The group drops a killed instance before its transaction times out, after 10 s.
        settings.put("session.timeout.ms", 6000);
        settings.put("heartbeat.interval.ms", 500);

        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(name + "-lines", Consumed.with(Serdes.String(), Serdes.String()))
                .flatMapValues(line -> List.of(line.split(" ")))
                .groupBy((key, word) -> word, Grouped.with(Serdes.String(), Serdes.String()))
                .count()
                .toStream()
                .mapValues(count -> count.toString())
                .to(name + "-counts", Produced.with(Serdes.String(), Serdes.String()));
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((state, before) -> {
            System.out.println("state " + state);
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        streams.start();
    }
}
