// Starts heliograph:latest with Testcontainers, in place of the image that the argument names.
// Prints its address, and stops it when the standard input ends.
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

public class StartContainer {
    public static void main(String[] arguments) throws Exception {
        var replaced = arguments[0];
        var image = DockerImageName.parse("heliograph:latest").asCompatibleSubstituteFor(replaced);
        try (var kafka = replaced.equals("apache/kafka")
                ? new KafkaContainer(image) : new ConfluentKafkaContainer(image)) {
            // The line that the module waits for must not depend on the level of the log.
            kafka.addEnv("RUST_LOG", "off");
            kafka.start();
            System.out.println(kafka.getHost() + ":" + kafka.getMappedPort(9092));
            System.in.read();
        }
    }
}
