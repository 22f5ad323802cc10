// Logs in with each of the given client files: LoginRound TOPIC FILE...
// Prints "ok" once a record is written, or "refused". With the extra setting await.renewal, it
// writes until the producer has renewed its login on an open connection.

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.serialization.StringSerializer;

public class LoginRound {
    public static void main(String[] arguments) throws Exception {
        for (int at = 1; at < arguments.length; at++) {
            Properties settings = new Properties();
            try (var reader = Files.newBufferedReader(Path.of(arguments[at]))) {
                settings.load(reader);
            }
            System.out.println(write(arguments[0], settings));
        }
    }

    static String write(String topic, Properties settings) throws Exception {
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls",
            settings.getProperty("sasl.oauthbearer.token.endpoint.url", ""));
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(settings, text, text)) {
            for (int round = 0; round < 600; round++) {
                producer.send(new ProducerRecord<>(topic, "java")).get();
                if (!settings.containsKey("await.renewal") || hasRenewed(producer)) return "ok";
                Thread.sleep(50);
            }
            return "never-renewed";
        } catch (ExecutionException error) {
            if (error.getCause() instanceof AuthenticationException) return "refused";
            throw error;
        }
    }

    static boolean hasRenewed(KafkaProducer<?, ?> producer) {
        return producer.metrics().values().stream().anyMatch(metric ->
            metric.metricName().name().equals("successful-reauthentication-total")
                && (double) metric.metricValue() > 0);
    }
}
