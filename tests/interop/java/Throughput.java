// Writes or reads records of 1 KiB as fast as it can, and prints the seconds that this took.
// Kafka's ProducerPerformance needs more CPU time for its random records than a broker does.
//
//   produce SERVERS TOPIC RECORDS        writes to all partitions in turn
//   fetch SERVERS TOPIC RECORDS PASSES   reads that many records from the start, in each pass

import java.time.Duration;
import java.util.Map;
import java.util.Random;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class Throughput {
    private static final int RECORD_BYTES = 1024;

    public static void main(String[] args) {
        int records = Integer.parseInt(args[3]);
        long nanos = args[0].equals("produce")
            ? produce(args[1], args[2], records)
            : fetch(args[1], args[2], records, Integer.parseInt(args[4]));
        System.out.println(nanos / 1e9);
    }

    private static long produce(String servers, String topic, int records) {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "acks", "all",
            "batch.size", 131072, "linger.ms", 5, "send.buffer.bytes", -1);
        var bytes = new ByteArraySerializer();
        byte[] value = new byte[RECORD_BYTES];
        new Random().nextBytes(value);
        try (var producer = new KafkaProducer<byte[], byte[]>(settings, bytes, bytes)) {
            int partitions = producer.partitionsFor(topic).size();
            long began = System.nanoTime();
            for (int index = 0; index < records; index++) {
                producer.send(new ProducerRecord<>(topic, index % partitions, null, value),
                    Throughput::haltOnError);
            }
            producer.flush();
            return System.nanoTime() - began;
        }
    }

    private static void haltOnError(RecordMetadata metadata, Exception error) {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    private static long fetch(String servers, String topic, int records, int passes) {
        // A pass has to wait for the last fetch of the previous one, which finds no records.
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", servers, "fetch.max.wait.ms", 10, "receive.buffer.bytes", -1);
        var bytes = new ByteArrayDeserializer();
        try (var consumer = new KafkaConsumer<byte[], byte[]>(settings, bytes, bytes)) {
            consumer.assign(consumer.partitionsFor(topic).stream()
                .map(it -> new TopicPartition(topic, it.partition())).toList());
            long began = System.nanoTime();
            for (int pass = 0; pass < passes; pass++) {
                readFromStart(consumer, records);
            }
            return System.nanoTime() - began;
        }
    }

    private static void readFromStart(KafkaConsumer<byte[], byte[]> consumer, int records) {
        consumer.seekToBeginning(consumer.assignment());
        for (int found = 0; found < records; ) {
            int count = consumer.poll(Duration.ofSeconds(30)).count();
            if (count == 0) {
                throw new IllegalStateException("no records for 30 s, after " + found);
            }
            found += count;
        }
    }
}
