// Works through a queue with a KafkaShareConsumer: QueueWorker BOOTSTRAP GROUP TOPIC [KEY=VALUE…]
// Prints "got PARTITION OFFSET COUNT" for a delivery, and "done PARTITION OFFSET" once its
// acceptance is confirmed. A value of REJECT or RELEASE is its verdict; RENEW is renewed first.

import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.serialization.StringDeserializer;

public class QueueWorker {
    public static void main(String[] args) {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", args[0],
            "group.id", args[1], "share.acknowledgement.mode", "explicit"));
        Arrays.stream(args).skip(3).map(it -> it.split("="))
            .forEach(it -> settings.put(it[0], it[1]));
        var text = new StringDeserializer();
        var consumer = new KafkaShareConsumer<>(settings, text, text);
        consumer.subscribe(List.of(args[2]));
        Set<String> renewed = new HashSet<>();
        while (true) {
            Map<String, Integer> accepted = new HashMap<>();
            for (var record : consumer.poll(Duration.ofMillis(200))) {
                String place = record.partition() + " " + record.offset();
                System.out.println("got " + place + " " + record.deliveryCount().orElseThrow());
                AcknowledgeType verdict = switch (record.value()) {
                    case "REJECT", "RELEASE" -> AcknowledgeType.valueOf(record.value());
                    case "RENEW" ->
                        renewed.add(place) ? AcknowledgeType.RENEW : AcknowledgeType.ACCEPT;
                    default -> AcknowledgeType.ACCEPT;
                };
                consumer.acknowledge(record, verdict);
                if (verdict == AcknowledgeType.ACCEPT) accepted.put(place, record.partition());
            }
            consumer.commitSync(Duration.ofSeconds(10)).forEach((at, error) ->
                accepted.forEach((place, partition) -> {
                    if (error.isEmpty() && partition == at.partition()) {
                        System.out.println("done " + place);
                    }
                }));
        }
    }
}
