import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.util.Map;
import java.util.regex.Pattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * After a lost response, only an idempotent producer avoids a duplicate.
 *
 * <p>With heliograph on the PATH, and kafka-clients on the CLASSPATH: java LostResponseTest.java
 */
public class LostResponseTest {
    public static void main(String[] arguments) throws Exception {
        var readyFile = Files.createTempDirectory("example").resolve("ready.json");
        var dev = new ProcessBuilder("heliograph", "dev", "--port", "0", "--topic", "orders:2",
                "--ready-file", readyFile.toString(), "--until-stdin-closes")
                .redirectError(ProcessBuilder.Redirect.INHERIT).start();
        try {
            while (!Files.exists(readyFile)) {
                check(dev.isAlive(), "heliograph did not start");
                Thread.sleep(10);
            }
            var ready = Files.readString(readyFile);
            check(offsetAfterLostResponse(ready, 0, true) == 0, "expected no duplicate");
            check(offsetAfterLostResponse(ready, 1, false) > 0, "expected a duplicate");
        } finally {
            dev.getOutputStream().close();
            dev.waitFor();
            Files.delete(readyFile.getParent());
        }
    }

    static long offsetAfterLostResponse(String ready, int partition, boolean idempotent)
            throws Exception {
        chaos(ready, """
                {"command": "inject", "api": "Produce", "effect": "lose_response"}""");
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", field(ready, "bootstrap"), "enable.idempotence", idempotent);
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(settings, text, text)) {
            var order = new ProducerRecord<>("orders", partition, "key", "value");
            return producer.send(order).get().offset();
        }
    }

    static void chaos(String ready, String command) throws Exception {
        var request = HttpRequest.newBuilder(URI.create(field(ready, "http") + "/api/chaos"))
                .header("Content-Type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofString(command)).build();
        var reply = HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString());
        check(reply.statusCode() == 200, reply.body());
    }

    /** Stands in for your JSON library. */
    static String field(String json, String name) {
        var matches = Pattern.compile('"' + name + "\":\"(.*?)\"").matcher(json).results();
        return matches.findFirst().orElseThrow().group(1);
    }

    static void check(boolean condition, String message) {
        if (!condition) {
            throw new AssertionError(message);
        }
    }
}
