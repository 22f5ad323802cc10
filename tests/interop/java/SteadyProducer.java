// Writes numbered records to the topic that its input names, with the Java client.
// harness/clients/steady_producers.py describes its arguments, its input and its output.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

public final class SteadyProducer {
    private static final int PARTITIONS = 3;

    public static void main(String[] args) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0]);
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(settings, text, text)) {
            for (String topic; (topic = input.readLine()) != null; input.readLine()) {
                int sent = 0;
                for (; !input.ready(); sent++) {
                    send(producer, topic, sent % PARTITIONS, args[1] + "/" + sent);
                    Thread.sleep(5);
                }
                producer.flush();
                System.out.println(topic + " flushed " + sent);
            }
        }
    }

    private static void send(
            KafkaProducer<String, String> producer, String topic, int partition, String key) {
        producer.send(new ProducerRecord<>(topic, partition, key, ""), (stored, error) ->
            System.out.println(error == null
                ? topic + " acknowledged " + key + " " + partition + " " + stored.offset()
                : topic + " failed " + key + " " + error));
    }
}
