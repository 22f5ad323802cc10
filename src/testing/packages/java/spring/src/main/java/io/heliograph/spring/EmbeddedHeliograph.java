package io.heliograph.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.core.annotation.AliasFor;
import org.springframework.test.context.aot.DisabledInAotMode;

/**
 * Takes the place of {@code @EmbeddedKafka}. It starts a cluster that lives as long as the
 * application context, and adds three beans: an {@code EmbeddedKafkaBroker}, its
 * {@link io.heliograph.Cluster} and its {@link io.heliograph.Chaos}. A JUnit class without a
 * context gets them as parameters. If a test fails, the cluster's output and its last events go to
 * standard error, with the path of a file that has the whole journal.
 *
 * <p>The file, topics, broker properties and the Kafka version may contain
 * {@code ${placeholders}}.
 */
@Documented
@Inherited
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.TYPE)
@DisabledInAotMode
@ExtendWith(StandaloneExtension.class)
public @interface EmbeddedHeliograph {
    /** The same as {@link #count}. */
    @AliasFor("count")
    int value() default 0;

    /**
     * The number of brokers. It takes three to survive a crash. Without a {@link #file}, the
     * default is one, and the ids begin at 0.
     */
    @AliasFor("value")
    int count() default 0;

    /**
     * A kafka.yaml, as a path or as "classpath:kafka.yaml". The cluster then has the defaults and
     * the node ids of {@code heliograph dev}. The attributes that you set take precedence.
     */
    String file() default "";

    /** Starts a schema registry, even if the file has no schemas. */
    boolean schemaRegistry() default false;

    /** The property that gets the URL of the schema registry, if the cluster has one. */
    String schemaRegistryProperty() default "spring.kafka.properties.schema.registry.url";

    /** Topics to create, with up to three replicas. */
    String[] topics() default {};

    /**
     * The number of partitions of each of {@link #topics}, by default two. It is also the default
     * of num.partitions, but with a {@link #file} only if you set it.
     */
    int partitions() default 0;

    /**
     * Kafka's broker settings, as "key=value". Of listeners only the port is used, like
     * {@link #ports}. Ids, roles, directories, other addresses and ZooKeeper's settings are left
     * out.
     */
    String[] brokerProperties() default {};

    /** A resource with further settings; {@link #brokerProperties} take precedence. */
    String brokerPropertiesLocation() default "";

    /** The property that gets the brokers' addresses, besides spring.embedded.kafka.brokers. */
    String bootstrapServersProperty() default "spring.kafka.bootstrap-servers";

    /**
     * The brokers' ports, which must be consecutive. With 0 they take free ones, and also, after a
     * warning, if another cluster of this JVM has the first.
     */
    int[] ports() default 0;

    /** The seconds that the broker's {@code addTopics} methods may take. */
    int adminTimeout() default 10;

    /** Offers only the API versions and features of this Kafka release, such as "3.9". */
    String kafkaVersion() default "";

    /**
     * After each test and its {@code @AfterEach} methods, undoes all faults and empties the topics
     * with {@link io.heliograph.Cluster#clear(String...)}, while the application keeps running.
     * The tests that share the cluster must therefore not run in parallel. A test fails if it
     * leaves a group with members that does not become idle, so it must close its own consumers.
     *
     * <p>What the application writes at its start stays until the first test has ended, because
     * its listeners may not have joined their groups when that test begins.
     */
    boolean clearBetweenTests() default false;

    /** Has no effect; it lets tests that were written for {@code @EmbeddedKafka} compile. */
    boolean controlledShutdown() default false;

    /** Has no effect, like {@link #controlledShutdown}. */
    boolean kraft() default true;
}
