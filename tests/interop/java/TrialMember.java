// Commits its position after every poll, and survives a failed poll or commit:
// TrialMember BOOTSTRAP GROUP TOPIC[,TOPIC] GROUP_PROTOCOL [named|static|pattern|client-pattern]
// Prints "read OFFSET" for a record, "failed: ERROR", and "committed after COUNT records".
// With a pattern, it reads all topics that begin with TOPIC. The broker matches it in the consumer
// protocol, unless it is a client-pattern.

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public class TrialMember {
    public static void main(String[] args) throws InterruptedException {
        String variant = args.length > 4 ? args[4] : "named";
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", args[0],
            "group.id", args[1], "group.protocol", args[3], "enable.auto.commit", false,
            "auto.offset.reset", "earliest", "metadata.max.age.ms", 1000));
        if (variant.equals("static")) {
            settings.put("group.instance.id", "instance");
        }
        var bytes = new ByteArrayDeserializer();
        var consumer = new KafkaConsumer<>(settings, bytes, bytes);
        if (variant.equals("pattern") && args[3].equals("consumer")) {
            consumer.subscribe(new SubscriptionPattern(args[2] + ".*"));
        } else if (variant.endsWith("pattern")) {
            consumer.subscribe(Pattern.compile(args[2] + ".*"));
        } else {
            consumer.subscribe(List.of(args[2].split(",")));
        }

        int count = 0;
        boolean mustCommit = false;
        while (true) {
            try {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    System.out.println("read " + record.offset());
                    count++;
                    mustCommit = true;
                }
                if (mustCommit) {
                    consumer.commitSync();
                    System.out.println("committed after " + count + " records");
                    mustCommit = false;
                }
            } catch (KafkaException error) {
                System.out.println("failed: " + error);
                mustCommit &= !(error instanceof CommitFailedException);
                Thread.sleep(200);
            }
        }
    }
}
