package example;

import static org.assertj.core.api.Assertions.assertThat;

import io.heliograph.Cluster;
import io.heliograph.spring.EmbeddedHeliograph;
import java.net.URI;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;

/** The annotation's defaults give way to a file, and the application finds the registry. */
@SpringJUnitConfig
@EmbeddedHeliograph(file = "classpath:kafka.yaml", topics = "invoices")
class FileTest {
    @Configuration
    static class Application {}

    @Value("${spring.kafka.properties.schema.registry.url}")
    String registry;

    @Test
    void clusterIsAsTheFileDeclares(
            @Autowired Cluster cluster, @Autowired EmbeddedKafkaBroker broker) throws Exception {
        assertThat(cluster.nodes()).extracting(Cluster.Node::id).containsExactly(1, 2);
        assertThat(broker.getTopics()).containsExactlyInAnyOrder("orders", "invoices");
        assertThat(cluster.run("kafka-topics", "--describe", "--topic", "orders"))
                .contains("PartitionCount: 4");
        try (var subjects = URI.create(registry + "/subjects").toURL().openStream()) {
            assertThat(subjects).hasContent("[\"orders-value\"]");
        }
    }
}
