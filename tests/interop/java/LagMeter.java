// Writes to one cluster at a steady rate and reads the same topic from another that mirrors it,
// in one JVM, so that one clock times both. Prints the median and the 99th percentile of the time
// from the acknowledgement there to the record here, in microseconds. Two more lines are controls:
// the time that a write takes, in which no mirror has a part, and how late the meter sends it.

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class LagMeter {
    private static final int RECORD_BYTES = 1000;
    private static final int SENDS_PER_SECOND = 1000;

    private final AtomicLongArray due;
    private final AtomicLongArray sent;
    private final AtomicLongArray acknowledged;
    private final AtomicLongArray read;

    private LagMeter(int records) {
        due = new AtomicLongArray(records);
        sent = new AtomicLongArray(records);
        acknowledged = new AtomicLongArray(records);
        read = new AtomicLongArray(records);
    }

    // Arguments: source, destination, topic, MB per second, seconds, of which the first third
    // warms up.
    public static void main(String[] args) throws Exception {
        int rate = Integer.parseInt(args[3]) * 1_000_000 / RECORD_BYTES;
        int records = rate * Integer.parseInt(args[4]);
        LagMeter meter = new LagMeter(records);
        var consumer = consumerAtEnd(args[1], args[2]);
        Thread reader = new Thread(() -> meter.read(consumer, records));
        reader.start();
        meter.write(args[0], args[2], records, rate);
        reader.join();
        print(meter.acknowledged, meter.read);
        print(meter.sent, meter.acknowledged);
        print(meter.due, meter.sent);
    }

    private static void print(AtomicLongArray from, AtomicLongArray to) {
        int warmUp = from.length() / 3;
        long[] spans = new long[from.length() - warmUp];
        // A record can be read before its producer has the acknowledgement.
        Arrays.setAll(spans, at -> Math.max(0, to.get(warmUp + at) - from.get(warmUp + at)));
        Arrays.sort(spans);
        long rare = spans[spans.length / 100 * 99];
        System.out.println(spans[spans.length / 2] / 1000 + " " + rare / 1000);
    }

    private void write(String bootstrap, String topic, int records, int rate) throws Exception {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", bootstrap, "acks", "all", "linger.ms", 0, "batch.size", 65536);
        var bytes = new ByteArraySerializer();
        try (var producer = new KafkaProducer<byte[], byte[]>(settings, bytes, bytes)) {
            // The producer copies it, and less garbage means fewer pauses.
            byte[] value = new byte[RECORD_BYTES];
            long began = System.nanoTime();
            int perSend = rate / SENDS_PER_SECOND;
            for (int record = 0; record < records; record++) {
                due.set(record, began + 1_000_000_000L / SENDS_PER_SECOND * (record / perSend));
                // Thread.sleep rounds to milliseconds, which would bunch the writes.
                while (due.get(record) > System.nanoTime()) {
                    LockSupport.parkNanos(due.get(record) - System.nanoTime());
                }
                ByteBuffer.wrap(value).putInt(record);
                int number = record;
                sent.set(number, System.nanoTime());
                producer.send(new ProducerRecord<>(topic, value), (metadata, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        System.exit(1);
                    }
                    acknowledged.set(number, System.nanoTime());
                });
            }
        }
    }

    private static KafkaConsumer<byte[], byte[]> consumerAtEnd(String bootstrap, String topic) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
        var bytes = new ByteArrayDeserializer();
        var consumer = new KafkaConsumer<byte[], byte[]>(settings, bytes, bytes);
        TopicPartition partition = new TopicPartition(topic, 0);
        consumer.assign(List.of(partition));
        consumer.seekToEnd(List.of(partition));
        // Seeking is lazy, and has to be complete before the first write.
        consumer.position(partition);
        return consumer;
    }

    private void read(KafkaConsumer<byte[], byte[]> consumer, int records) {
        try (consumer) {
            for (int found = 0; found < records; ) {
                var batch = consumer.poll(Duration.ofSeconds(30));
                long now = System.nanoTime();
                if (batch.isEmpty()) {
                    System.err.println("no records for 30 s, after " + found);
                    System.exit(1);
                }
                for (ConsumerRecord<byte[], byte[]> record : batch) {
                    read.set(ByteBuffer.wrap(record.value()).getInt(), now);
                    found++;
                }
            }
        }
    }
}
