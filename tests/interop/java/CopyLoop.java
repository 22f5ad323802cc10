// Copies the topic NAME-in to NAME-out exactly once, until it is killed. It aborts every fifth
// transaction on purpose, and starts over with new clients after any error.
//
// Arguments: bootstrap servers, NAME, transactional id, group protocol.

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class CopyLoop {
    private CopyLoop() {}

    public static void main(String[] args) throws InterruptedException {
        Map<String, Object> reading = new HashMap<>(Map.of(
            "bootstrap.servers", args[0], "group.id", args[1], "group.protocol", args[3],
            "enable.auto.commit", false, "auto.offset.reset", "earliest",
            "isolation.level", "read_committed", "max.poll.records", 50,
            "fetch.max.wait.ms", 100, "request.timeout.ms", 5000));
        if (args[3].equals("classic")) {
            reading.putAll(Map.of("session.timeout.ms", 6000, "heartbeat.interval.ms", 300));
        }
        Map<String, Object> writing = Map.of(
            "bootstrap.servers", args[0], "transactional.id", args[2],
            "transaction.timeout.ms", 10_000, "request.timeout.ms", 5000);
        while (true) {
            var producer =
                new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer());
            try (var consumer =
                new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer())) {
                copy(consumer, producer, args[1]);
            } catch (KafkaException error) {
                System.out.println("failed: " + error + " <- " + error.getCause());
            }
            producer.close(Duration.ZERO);
            Thread.sleep(100);
        }
    }

    private static void copy(
        KafkaConsumer<String, String> consumer, KafkaProducer<String, String> producer, String name
    ) {
        producer.initTransactions();
        consumer.subscribe(List.of(name + "-in"));
        for (int number = 1; ; number++) {
            ConsumerRecords<String, String> records = ConsumerRecords.empty();
            while (records.isEmpty()) {
                records = consumer.poll(Duration.ofMillis(100));
            }
            for (int aborts = number % 5 == 0 ? 1 : 0; aborts >= 0; aborts--) {
                producer.beginTransaction();
                records.forEach(record -> producer.send(new ProducerRecord<>(
                    name + "-out", record.partition(), record.key(), record.value())));
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                if (aborts > 0) {
                    producer.flush();
                    producer.abortTransaction();
                } else {
                    producer.commitTransaction();
                }
            }
        }
    }
}
