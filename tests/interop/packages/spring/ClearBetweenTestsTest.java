package example;

import static org.assertj.core.api.Assertions.assertThat;

import io.heliograph.Chaos;
import io.heliograph.Cluster;
import io.heliograph.Rule;
import io.heliograph.StoredRecord;
import io.heliograph.spring.EmbeddedHeliograph;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.ClassOrderer;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestClassOrder;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.utils.KafkaTestUtils;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;

/** With clearBetweenTests, each test reads only what it wrote, while the application runs on. */
@TestClassOrder(ClassOrderer.OrderAnnotation.class)
class ClearBetweenTestsTest {
    static final String[] TOPICS = {"orders", "compacted"};
    static int testsWithRecords;

    @EnableKafka
    static class Application {
        final List<String> received = new CopyOnWriteArrayList<>();

        @KafkaListener(topics = {"orders", "compacted"}, groupId = "shop")
        void receive(ConsumerRecord<Integer, String> record) {
            received.add(record.value());
        }

        @Bean
        Producer<Integer, String> producer(EmbeddedKafkaBroker broker) throws Exception {
            broker.addTopics(new NewTopic("compacted", 1, (short) 1)
                    .configs(Map.of("cleanup.policy", "compact")));
            var settings = KafkaTestUtils.producerProps(broker);
            var producer = new KafkaProducer<Integer, String>(settings);
            producer.send(new ProducerRecord<>("orders", "started")).get();
            return producer;
        }

        @Bean
        ConcurrentKafkaListenerContainerFactory<Integer, String> kafkaListenerContainerFactory(
                EmbeddedKafkaBroker broker) {
            var settings = KafkaTestUtils.consumerProps(broker.getBrokersAsString(), "shop");
            var factory = new ConcurrentKafkaListenerContainerFactory<Integer, String>();
            factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(settings));
            return factory;
        }
    }

    @SpringJUnitConfig(Application.class)
    @EmbeddedHeliograph(topics = "orders", partitions = 1, clearBetweenTests = true)
    abstract static class WithContext {
        @Autowired Application application;
        @Autowired Producer<Integer, String> producer;
        @Autowired EmbeddedKafkaBroker broker;
        @Autowired Cluster cluster;
    }

    abstract static class WithRecords extends WithContext {
        @RepeatedTest(3)
        void listenerAndFreshConsumerReadOnlyWhatThisTestWrote() throws Exception {
            // The listener has got what the previous test left, also if that was in another class.
            var test = testsWithRecords++;
            assertThat(application.received).endsWith(test == 0 ? "started" : "left over");
            application.received.clear();

            var written = new ArrayList<String>();
            for (var topic : TOPICS) {
                for (var key : IntStream.range(5 * test, 5 * test + 5).toArray()) {
                    written.add(topic + " " + key);
                    producer.send(new ProducerRecord<>(topic, key, topic + " " + key)).get();
                }
            }
            cluster.awaitIdle("shop");
            assertThat(application.received).containsExactlyInAnyOrderElementsOf(written);
            try (var fresh = MigratedTest.consumer("fresh-" + test, broker)) {
                broker.consumeFromEmbeddedTopics(fresh, TOPICS);
                assertThat(KafkaTestUtils.getRecords(fresh, Duration.ofMinutes(1), written.size()))
                        .extracting(ConsumerRecord::value)
                        .containsExactlyInAnyOrderElementsOf(written);
            }

            cluster.produce("orders", "left over");
            cluster.chaos().inject(Rule.error("Produce", "INVALID_RECORD"));
        }
    }

    @Nested
    @Order(1)
    class FirstTest extends WithContext {
        @Test
        void findsWhatTheApplicationWroteAtItsStart() {
            assertThat(cluster.consume("orders")).extracting(StoredRecord::value)
                    .containsExactly("started");
            cluster.awaitGroup("shop");
        }
    }

    @Nested
    class OneClass extends WithRecords {}

    @Nested
    class AnotherClassWithTheSameContext extends WithRecords {}

    @Nested
    @EmbeddedHeliograph(topics = "orders", partitions = 1, clearBetweenTests = true)
    @TestClassOrder(ClassOrderer.OrderAnnotation.class)
    class WithoutContext {
        @Nested
        @Order(1)
        class StuckConsumer {
            static Consumer<?, ?> consumer;

            @Test
            void failsTheTestThatLeftIt(EmbeddedKafkaBroker broker, Cluster cluster) {
                consumer = MigratedTest.consumer("stuck", broker);
                broker.consumeFromAnEmbeddedTopic(consumer, "orders");
                cluster.produce("orders", "never read");
            }

            @AfterAll
            static void close() {
                consumer.close();
            }
        }

        @Nested
        class LaterTests {
            @RepeatedTest(3)
            void findNoRecordAndNoFault(Cluster cluster, Chaos chaos) {
                assertThat(cluster.consume("orders")).isEmpty();
                assertThat(chaos.status()).containsEntry("rules", List.of());
                cluster.produce("orders", "left over");
                chaos.inject(Rule.close("Fetch"));
            }
        }
    }
}
