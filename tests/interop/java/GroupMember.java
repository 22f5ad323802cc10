// Reads a topic and commits after every poll: GroupMember BOOTSTRAP GROUP TOPIC GROUP_PROTOCOL
// Prints "read PARTITION OFFSET" for a record, and "committed PARTITION OFFSET" once a commit is
// acknowledged. It repeats a poll or a commit that times out, and any other error ends it.

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public class GroupMember {
    public static void main(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "group.id", args[1],
            "group.protocol", args[3], "enable.auto.commit", false,
            "auto.offset.reset", "earliest");
        var bytes = new ByteArrayDeserializer();
        var consumer = new KafkaConsumer<>(settings, bytes, bytes);
        consumer.subscribe(List.of(args[2]));
        while (true) {
            var records = withRetries(() -> consumer.poll(Duration.ofMillis(200)));
            records.forEach(it -> print("read", it.partition(), it.offset()));
            if (!records.isEmpty()) {
                var committed = withRetries(() -> {
                    consumer.commitSync(records.nextOffsets());
                    return records.nextOffsets();
                });
                committed.forEach((at, it) -> print("committed", at.partition(), it.offset()));
            }
        }
    }

    private static <T> T withRetries(Supplier<T> call) {
        while (true) {
            try {
                return call.get();
            } catch (TimeoutException error) {
                System.out.println("failed: " + error);
            }
        }
    }

    private static void print(String event, int partition, long offset) {
        System.out.println(event + " " + partition + " " + offset);
    }
}
