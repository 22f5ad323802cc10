// Commits its position after every poll, and survives a failed commit:
// TrialMember BOOTSTRAP GROUP TOPIC[,TOPIC] GROUP_PROTOCOL
// Prints "committed after COUNT records" and ends once a commit of a position is acknowledged.

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public class TrialMember {
    public static void main(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "group.id", args[1],
            "group.protocol", args[3], "enable.auto.commit", false);
        var bytes = new ByteArrayDeserializer();
        try (var consumer = new KafkaConsumer<>(settings, bytes, bytes)) {
            consumer.subscribe(List.of(args[2].split(",")));
            int count = 0;
            int uncommitted = 0;
            while (true) {
                int polled = consumer.poll(Duration.ofMillis(200)).count();
                count += polled;
                uncommitted += polled;
                if (uncommitted == 0) {
                    continue;
                }

                try {
                    consumer.commitSync();
                    System.out.println("committed after " + count + " records");
                    return;
                } catch (KafkaException error) {
                    System.out.println("failed: " + error);
                    if (error instanceof CommitFailedException) {
                        uncommitted = 0;
                    }
                }
            }
        }
    }
}
