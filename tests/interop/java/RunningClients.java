// Runs a producer and a consumer of each group protocol until it is killed, with the Java client
// 3.9 or 4.x. harness/clients/running_clients.py describes its arguments and its output.

import java.io.FileReader;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class RunningClients {
    private static final int PARTITIONS = 3;

    public static void main(String[] args) throws Exception {
        var settings = new Properties();
        if (args.length > 2) {
            try (var sample = new FileReader(args[2])) {
                settings.load(sample);
            }
        }
        settings.put("bootstrap.servers", args[0]);
        for (String protocol : List.of("classic", "consumer")) {
            new Thread(() -> consume((Properties) settings.clone(), args[1], protocol)).start();
        }
        produce(settings, args[1]);
    }

    private static void produce(Properties settings, String name) throws InterruptedException {
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(settings, text, text)) {
            for (int number = 0; ; number++) {
                String key = Integer.toString(number);
                report("producer", "sent", key);
                var record = new ProducerRecord<>(name, number % PARTITIONS, key, "");
                producer.send(record, (stored, error) -> {
                    if (error == null) {
                        report("producer", "acknowledged", key + " " + stored.offset());
                    } else {
                        report("producer", "failed", key + " " + error);
                    }
                });
                Thread.sleep(200);
            }
        }
    }

    private static void consume(Properties settings, String name, String protocol) {
        settings.put("group.id", name + "-" + protocol);
        settings.put("group.protocol", protocol);
        settings.put("auto.commit.interval.ms", "1000");
        var text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(settings, text, text)) {
            consumer.subscribe(List.of("current", "lagging"));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    report(protocol, "read", record.key());
                }
            }
        } catch (RuntimeException error) {
            report(protocol, "failed", error.toString());
        }
    }

    private static void report(String role, String event, String detail) {
        System.out.println(System.currentTimeMillis() + " " + role + " " + event + " " + detail);
    }
}
