// Turns each order into an invoice with Spring Kafka.
//
// Argument: "correct", or "does-not-wait", which ignores the result of KafkaTemplate.send.

import java.util.Map;
import java.util.regex.Pattern;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.event.ConsumerStoppedEvent;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.util.backoff.FixedBackOff;

public final class SpringBilling {
    private static final Pattern ORDER = Pattern.compile("\\{\"id\":\"(\\d+)\"}");

    private SpringBilling() {}

    public static void main(String[] args) {
        boolean waits = args[0].equals("correct");
        String bootstrap = System.getenv("KAFKA_BOOTSTRAP_SERVERS");
        Map<String, Object> writing = Map.of("bootstrap.servers", bootstrap);
        Map<String, Object> reading = Map.of(
            "bootstrap.servers", bootstrap, "group.id", "billing",
            "auto.offset.reset", "earliest");
        var template = new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(
            writing, new StringSerializer(), new StringSerializer()));
        var consumers = new DefaultKafkaConsumerFactory<>(
            reading, new StringDeserializer(), new StringDeserializer());
        MessageListener<String, String> listener = record -> {
            var order = ORDER.matcher(record.value() == null ? "" : record.value());
            if (!order.matches()) {
                return;
            }
            var sent = template.send("invoices", record.key(), "invoice for " + order.group(1));
            if (waits) {
                sent.join();
            }
        };
        var properties = new ContainerProperties("orders");
        properties.setMessageListener(listener);
        var container = new KafkaMessageListenerContainer<>(consumers, properties);
        // By default, Spring skips a record after ten failed attempts.
        container.setCommonErrorHandler(
            new DefaultErrorHandler(new FixedBackOff(500, FixedBackOff.UNLIMITED_ATTEMPTS)));
        container.setApplicationEventPublisher(event -> {
            if (event instanceof ConsumerStoppedEvent stopped
                    && stopped.getReason() != ConsumerStoppedEvent.Reason.NORMAL) {
                Runtime.getRuntime().halt(1);
            }
        });
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            container.stop();
            template.flush();
        }));
        container.start();
    }
}
