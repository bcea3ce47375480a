// A producer that takes part in logferry's audit. Needs Java 25 and kafka-clients.
// Usage: java -cp 'libs/*' AuditedProducer.java BROKERS TOPIC [WINDOW_MS] < lines

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.*;
import java.net.InetAddress;
import java.security.SecureRandom;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;

/** Numbers the records of one topic and reports their count for each window. Threads may share it. */
public final class AuditedProducer implements Closeable {
    private static final String COUNT = """
        {"version":1,"topic":"%s","server":"%s","window_start_ms":%s,"window_end_ms":%s,"count":%s,"bytes":%s,\
        "first_sequence":%s,"last_sequence":%s,"sent_ms":%s,"closing":%s}""";

    private final Producer<byte[], byte[]> records;
    private final Producer<String, String> counts;
    private final ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
    private final AtomicLong undelivered = new AtomicLong();
    private final String topic, server;
    private final long windowMs;
    private long start, first = 1, next = 1, bytes;

    public AuditedProducer(Map<String, Object> config, String topic, long windowMs) throws IOException {
        this.topic = topic;
        this.windowMs = windowMs;
        server = "%s/%08x".formatted(InetAddress.getLocalHost().getHostName(), new SecureRandom().nextInt());
        var reliable = new HashMap<>(config);
        reliable.put("acks", "all");
        records = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        counts = new KafkaProducer<>(reliable, new StringSerializer(), new StringSerializer());
        start = System.currentTimeMillis() / windowMs * windowMs;
        timer.scheduleWithFixedDelay(this::advance, 100, 100, TimeUnit.MILLISECONDS);
    }

    /** Sends a record, whose key may be null. The record counts even if the future fails. */
    public synchronized Future<RecordMetadata> send(byte[] key, byte[] value) {
        var record = new ProducerRecord<>(topic, null, advance(), key, value);
        record.headers().add("logferry.server", server.getBytes(UTF_8));
        record.headers().add("logferry.sequence", Long.toString(next).getBytes(UTF_8));
        var delivery = records.send(record);
        next++;
        bytes += (key == null ? 0 : key.length) + (value == null ? 0 : value.length);
        return delivery;
    }

    /** Flushes the records and sends the last count. Throws if any count was not delivered. */
    @Override
    public synchronized void close() throws IOException {
        if (timer.isShutdown()) return;
        timer.shutdown();
        records.close();
        report(advance(), true);
        counts.close();
        if (undelivered.get() > 0) throw new IOException("audit counts not delivered: " + undelivered);
    }

    /** Reports each window that the clock has left, and returns the time. */
    private synchronized long advance() {
        long now = System.currentTimeMillis(), current = now - now % windowMs;
        while (start != current) {
            report(now, false);
            start = Math.min(start + windowMs, current); // The clock may have gone back.
        }
        return now;
    }

    private void report(long now, boolean closing) {
        var json = COUNT.formatted(
            topic, server, start, start + windowMs, next - first, bytes, first, next - 1, now, closing);
        undelivered.incrementAndGet();
        counts.send(new ProducerRecord<>("logferry.audit", server, json), (metadata, error) -> {
            if (error == null) undelivered.decrementAndGet();
        });
        first = next;
        bytes = 0;
    }

    public static void main(String[] args) throws IOException {
        if (args.length < 2 || args.length > 3) {
            System.err.println("usage: AuditedProducer BROKERS TOPIC [WINDOW_MS]");
            System.exit(2);
        }
        long windowMs = args.length > 2 ? Long.parseLong(args[2]) : 600_000;
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        try (var producer = new AuditedProducer(Map.of("bootstrap.servers", args[0]), args[1], windowMs)) {
            for (String line; (line = input.readLine()) != null; ) producer.send(null, line.getBytes(UTF_8));
        }
    }
}
