// Copies the topic NAME-in to NAME-out exactly once with Spring Kafka, until it is killed. Errors
// are left to Spring's default handlers.
//
// Arguments: bootstrap servers, NAME, prefix of the transactional ids, group protocol.

import java.util.Map;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.kafka.transaction.KafkaTransactionManager;

public final class SpringCopy {
    private SpringCopy() {}

    public static void main(String[] args) {
        Map<String, Object> writing = Map.of("bootstrap.servers", args[0]);
        Map<String, Object> reading = Map.of(
            "bootstrap.servers", args[0], "group.id", args[1], "group.protocol", args[3],
            "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        var producers = new DefaultKafkaProducerFactory<>(
            writing, new StringSerializer(), new StringSerializer());
        producers.setTransactionIdPrefix(args[2]);
        var consumers = new DefaultKafkaConsumerFactory<>(
            reading, new StringDeserializer(), new StringDeserializer());
        var template = new KafkaTemplate<>(producers);
        MessageListener<String, String> listener = record ->
            template.send(args[1] + "-out", record.partition(), record.key(), record.value());
        var container = new ContainerProperties(args[1] + "-in");
        container.setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
        container.setMessageListener(listener);
        new KafkaMessageListenerContainer<>(consumers, container).start();
    }
}
