// Opens a transaction with one record and a group's offset, and prints "open". After a line on
// standard input it commits, and prints "committed" or "timed out".
// Arguments: bootstrap servers, topic, group, offset.

import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class InterruptedCommit {
    public static void main(String[] arguments) throws Exception {
        String topic = arguments[1];
        var producerSettings = new Properties();
        producerSettings.putAll(Map.of("bootstrap.servers", arguments[0],
                "transactional.id", arguments[2], "transaction.timeout.ms", 600_000,
                "max.block.ms", 15_000));
        var producer = new KafkaProducer<>(
                producerSettings, new StringSerializer(), new StringSerializer());
        var offset = new OffsetAndMetadata(Long.parseLong(arguments[3]));
        producer.initTransactions();
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, 0, "in flight", "output")).get();
        producer.sendOffsetsToTransaction(
                Map.of(new TopicPartition(topic, 0), offset), group(arguments[0], arguments[2]));
        System.out.println("open");
        System.in.read();
        try {
            producer.commitTransaction();
            System.out.println("committed");
        } catch (TimeoutException timeout) {
            System.out.println("timed out");
        }
        // Closing the producer would wait for the commit.
        System.exit(0);
    }

    private static ConsumerGroupMetadata group(String servers, String id) {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "group.id", id);
        var text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(settings, text, text)) {
            return consumer.groupMetadata();
        }
    }
}
