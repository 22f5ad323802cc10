// Four share consumers accept a number of records: QueueRate BOOTSTRAP GROUP TOPIC RECORDS

import java.time.Duration;
import java.util.*;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public class QueueRate {
    public static void main(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "group.id", args[1]);
        var left = new AtomicLong(Long.parseLong(args[3]));
        var bytes = new ByteArrayDeserializer();
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        Runnable work = () -> {
            try (var consumer = new KafkaShareConsumer<>(settings, bytes, bytes)) {
                consumer.setAcknowledgementCommitCallback((offsets, error) -> {
                    if (error == null) offsets.values().forEach(it -> left.addAndGet(-it.size()));
                });
                consumer.subscribe(List.of(args[2]));
                while (left.get() > 0) consumer.poll(Duration.ofMillis(100));
            }
        };
        for (int count = 0; count < 4; count++) new Thread(work).start();
    }
}
