// A share consumer that accepts the records below an offset, and prints each offset it gets.
// Usage: ShareWorker BOOTSTRAP GROUP TOPIC END_OFFSET

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public class ShareWorker {
    public static void main(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "group.id", args[1],
            "share.acknowledgement.mode", "explicit");
        long end = Long.parseLong(args[3]);
        var bytes = new ByteArrayDeserializer();
        try (var consumer = new KafkaShareConsumer<>(settings, bytes, bytes)) {
            consumer.subscribe(List.of(args[2]));
            for (long next = 0; next < end; consumer.commitSync()) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    System.out.println(record.offset());
                    next = record.offset() + 1;
                    consumer.acknowledge(record,
                        next <= end ? AcknowledgeType.ACCEPT : AcknowledgeType.RELEASE);
                }
            }
        }
    }
}
