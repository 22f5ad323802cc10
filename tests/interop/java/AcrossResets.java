import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Keeps a producer and a consumer open across resets, as a cached Spring context does, and prints
 * what is read. Arguments: bootstrap servers, group protocol, and the command that resets.
 */
public class AcrossResets {
    public static void main(String[] args) throws Exception {
        Map<String, Object> common = Map.of("bootstrap.servers", args[0]);
        Map<String, Object> member = Map.of("bootstrap.servers", args[0], "group.id", "billing",
            "group.protocol", args[1], "auto.offset.reset", "earliest");
        var out = new StringSerializer();
        var in = new StringDeserializer();
        try (var producer = new KafkaProducer<>(common, out, out);
             var consumer = new KafkaConsumer<>(member, in, in)) {
            consumer.subscribe(List.of("orders"));
            for (String value : List.of("a", "b", "c")) {
                producer.send(new ProducerRecord<>("orders", 0, null, value)).get();
                var read = new ArrayList<String>();
                while (read.isEmpty()) {
                    consumer.poll(Duration.ofMillis(100))
                        .forEach(record -> read.add(record.value() + "@" + record.offset()));
                }
                System.out.println("read " + read);
                new ProcessBuilder(List.of(args).subList(2, args.length)).start().waitFor();
            }
        }
    }
}
