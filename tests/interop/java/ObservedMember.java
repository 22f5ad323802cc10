// Reads a topic and commits after every poll, and also when it gives up partitions:
// ObservedMember BOOTSTRAP GROUP TOPIC KEY=VALUE...
// Prints "assigned PARTITION", "revoked PARTITION", "lost PARTITION" and "read PARTITION OFFSET".

import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public final class ObservedMember implements ConsumerRebalanceListener {
    private final KafkaConsumer<byte[], byte[]> consumer;
    private final Map<TopicPartition, OffsetAndMetadata> positions = new HashMap<>();

    private ObservedMember(Map<String, Object> settings) {
        var bytes = new ByteArrayDeserializer();
        consumer = new KafkaConsumer<>(settings, bytes, bytes);
    }

    public static void main(String[] args) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", args[0],
            "group.id", args[1], "enable.auto.commit", false, "auto.offset.reset", "earliest"));
        for (String setting : Arrays.copyOfRange(args, 3, args.length)) {
            String[] parts = setting.split("=", 2);
            settings.put(parts[0], parts[1]);
        }
        new ObservedMember(settings).read(args[2]);
    }

    private void read(String topic) {
        consumer.subscribe(List.of(topic), this);
        while (true) {
            var records = consumer.poll(Duration.ofMillis(100));
            for (var record : records) {
                System.out.println("read " + record.partition() + " " + record.offset());
            }
            if (!records.isEmpty()) {
                positions.putAll(records.nextOffsets());
                commit();
            }
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        partitions.forEach(it -> System.out.println("assigned " + it.partition()));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        giveUp("revoked", partitions);
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        giveUp("lost", partitions);
    }

    private void giveUp(String event, Collection<TopicPartition> partitions) {
        commit();
        positions.keySet().removeAll(partitions);
        partitions.forEach(it -> System.out.println(event + " " + it.partition()));
    }

    private void commit() {
        try {
            consumer.commitSync(Map.copyOf(positions));
        } catch (KafkaException error) {
            System.out.println("failed: " + error);
        }
    }
}
