// Writes one record at a time with acks=all. Prints the median and the 99th percentile of the
// time until its acknowledgement, in microseconds: Kafka's own tool reports whole milliseconds.
// The third number counts all writes, including those of the warm-up.

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class WriteLatency {
    private static final int RECORD_BYTES = 100;

    // Arguments: bootstrap servers, topic, seconds of warm-up, seconds of measurement.
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", args[0], "acks", "all", "linger.ms", 0);
        var bytes = new ByteArraySerializer();
        try (var producer = new KafkaProducer<byte[], byte[]>(settings, bytes, bytes)) {
            int warmUp = write(producer, args[1], Integer.parseInt(args[2])).size();
            List<Long> micros = write(producer, args[1], Integer.parseInt(args[3]));
            Collections.sort(micros);
            int count = micros.size();
            System.out.println(micros.get(count / 2) + " " + micros.get(count * 99 / 100) + " "
                + (warmUp + count));
        }
    }

    private static List<Long> write(
            KafkaProducer<byte[], byte[]> producer, String topic, int seconds) throws Exception {
        List<Long> micros = new ArrayList<>();
        long end = System.nanoTime() + seconds * 1_000_000_000L;
        for (long sent = System.nanoTime(); sent < end; sent = System.nanoTime()) {
            producer.send(new ProducerRecord<>(topic, new byte[RECORD_BYTES])).get();
            micros.add((System.nanoTime() - sent) / 1000);
        }
        return micros;
    }
}
