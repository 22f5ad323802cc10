package example;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.fail;

import io.heliograph.Cluster;
import io.heliograph.HeliographException;
import io.heliograph.spring.EmbeddedHeliograph;
import java.lang.reflect.Modifier;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.TopicExistsException;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.core.env.Environment;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.utils.KafkaTestUtils;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.TestPropertySource;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;

/** The ways in which projects use {@code @EmbeddedKafka}, with only the annotation replaced. */
class MigratedTest {
    static Cluster ofDirtyContext;
    static Cluster ofPlainClass;

    static class NoBeans {}

    @SpringJUnitConfig(NoBeans.class)
    @TestPropertySource(properties = {"topic=orders", "alias=${spring.embedded.kafka.brokers}"})
    @EmbeddedHeliograph(topics = "${topic}", partitions = 3, controlledShutdown = true,
            bootstrapServersProperty = "own.servers",
            brokerPropertiesLocation = "file:src/test/java/example/broker.properties",
            brokerProperties = {"listeners=PLAINTEXT://localhost:${fixed.port}", "port=9092",
                "log.dir=${not.set}/kafka", "process.roles=broker,controller",
                "controller.quorum.voters=0@localhost:9093", "message.max.bytes=54321"})
    abstract static class Base {
        @Autowired EmbeddedKafkaBroker broker;
        @Autowired Cluster cluster;
        @Autowired Environment environment;
    }

    @Nested
    @DirtiesContext
    class WithContext extends Base {
        @Test
        void attributesReachTheClusterAndTheEnvironment() {
            ofDirtyContext = cluster;
            assertThat(broker.getBrokersAsString())
                    .isEqualTo("127.0.0.1:" + System.getProperty("fixed.port"))
                    .isEqualTo(environment.getProperty("own.servers"))
                    .isEqualTo(environment.getProperty("alias"));
            assertThat(broker.getTopics()).containsExactly("orders");
            assertThat(cluster.run("kafka-configs", "--describe", "--all", "--broker", "0"))
                    .contains("message.max.bytes=54321", "log.retention.ms=7654321",
                            "num.partitions=3");
        }

        @Test
        void failsOnPurpose() {
            fail("on purpose, with " + cluster.clusterId());
        }

        @Nested
        class Inner {
            @Test
            void inheritsTheAnnotation(@Autowired EmbeddedKafkaBroker inherited) {
                assertThat(inherited.getPartitionsPerTopic()).isEqualTo(3);
            }
        }
    }

    @Nested
    @EmbeddedHeliograph(value = 2, brokerProperties = {
        "listeners=EXTERNAL://localhost:0,CONTROLLER://localhost:0",
        "listener.security.protocol.map=EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL"})
    class WithoutContext {
        @Test
        void kafkaTestUtilsWork(EmbeddedKafkaBroker broker, Cluster cluster) throws Exception {
            assertThat(System.getProperty("spring.embedded.kafka.brokers"))
                    .isEqualTo(cluster.bootstrap());
            broker.addTopics("added");
            assertThat(broker.addTopicsWithResults("added").get("added"))
                    .hasCauseInstanceOf(TopicExistsException.class);
            var settings = KafkaTestUtils.producerProps(broker);
            try (var producer = new KafkaProducer<Integer, String>(settings);
                    var all = consumer("all", broker); var late = consumer("late", broker)) {
                assertThat(producer.partitionsFor("added")).hasSize(2);
                producer.send(new ProducerRecord<>("added", "old")).get();
                broker.consumeFromAllEmbeddedTopics(all);
                assertThat(KafkaTestUtils.getSingleRecord(all, "added").value()).isEqualTo("old");
                broker.consumeFromAnEmbeddedTopic(late, true, "added");
                producer.send(new ProducerRecord<>("added", "new")).get();
                assertThat(KafkaTestUtils.getSingleRecord(late, "added").value()).isEqualTo("new");
            }
            cluster.reset();
            assertThat(broker.getTopics()).isEmpty();
        }

        @Test
        void brokerImplementsThisVersionOfTheInterface(EmbeddedKafkaBroker broker) {
            assertThat(broker.getClass().getMethods())
                    .noneMatch(method -> Modifier.isAbstract(method.getModifiers()));
        }

        @Test
        void failsOnPurpose(Cluster cluster) {
            ofPlainClass = cluster;
            assertThat(cluster.nodes()).extracting(Cluster.Node::id).containsExactly(0, 1);
            fail("on purpose, with " + cluster.clusterId());
        }
    }

    @Nested
    @EmbeddedHeliograph(brokerProperties = "listeners=PLAINTEXT://:${fixed.port}")
    class PortOfAnotherCluster {
        @Nested
        @EmbeddedHeliograph(partitions = 1,
                brokerProperties = "listeners=PLAINTEXT://:${fixed.port}")
        class Second {
            @Test
            void takesAFreeOne(Cluster cluster) {
                assertThat(cluster.bootstrap()).doesNotEndWith(System.getProperty("fixed.port"));
            }
        }
    }

    @Nested
    @EmbeddedHeliograph(brokerProperties = "listeners=PLAINTEXT://:${taken.port}")
    class PortOfAnotherProcess {
        @Test
        void neverRuns() {
            fail("its clients could write to that process");
        }
    }

    @AfterAll
    static void clustersEndWithTheirOwners() {
        assertThatThrownBy(ofDirtyContext.chaos()::status).isInstanceOf(HeliographException.class);
        assertThatThrownBy(ofPlainClass.chaos()::status).isInstanceOf(HeliographException.class);
    }

    static KafkaConsumer<Integer, String> consumer(String group, EmbeddedKafkaBroker broker) {
        return new KafkaConsumer<>(
                KafkaTestUtils.consumerProps(broker.getBrokersAsString(), group));
    }
}
