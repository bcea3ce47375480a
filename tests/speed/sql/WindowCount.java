import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.TimeWindows;

/**
 * Counts the topic `events` by minute and kind into the topic `counts`, exactly once. Arguments: BROKERS NAME
 * STATE_FOLDER RECORDS. It prints "running" when it has started, and "counted" when the counts add up to RECORDS.
 */
public final class WindowCount {
    /** The fields that are parsed. */
    public record Event(String event, long ts) {}

    private static final ObjectReader READER =
            new ObjectMapper().disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES).readerFor(Event.class);
    private static final Map<String, Long> COUNTS = new HashMap<>();
    private static long total;

    private WindowCount() {}

    public static void main(String[] arguments) {
        long records = Long.parseLong(arguments[3]);
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", arguments[1]);
        settings.put("state.dir", arguments[2]);
        settings.put("processing.guarantee", "exactly_once_v2");
        // The interval at which logferry commits.
        settings.put("commit.interval.ms", 500);

        Serde<Event> events = Serdes.serdeFrom((topic, event) -> null, (topic, json) -> parse(json));
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream("events", Consumed.with(Serdes.ByteArray(), events)
                        .withTimestampExtractor((record, previous) -> ((Event) record.value()).ts()))
                .map((key, event) -> KeyValue.pair(event.event(), ""))
                .groupByKey(Grouped.with(Serdes.String(), Serdes.String()))
                // Repartitioning mixes partitions that are hours apart, and a shorter grace would drop records.
                .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofMinutes(1), Duration.ofDays(1)))
                .count()
                .toStream((window, count) -> window.toString())
                .peek((window, count) -> add(window, count, records))
                .to("counts", Produced.with(Serdes.String(), Serdes.Long()));
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((state, before) -> {
            if (state == KafkaStreams.State.RUNNING) {
                System.out.println("running");
            }
        });
        streams.start();
    }

    private static Event parse(byte[] json) {
        try {
            return READER.readValue(json);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static void add(String window, long count, long records) {
        total += count - COUNTS.getOrDefault(window, 0L);
        COUNTS.put(window, count);
        if (total == records) {
            System.out.println("counted");
        }
    }
}
