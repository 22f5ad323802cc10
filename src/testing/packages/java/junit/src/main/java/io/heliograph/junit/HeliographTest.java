package io.heliograph.junit;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Provides parameters of the types {@link io.heliograph.Cluster}, {@link io.heliograph.Chaos} (of
 * that cluster) and {@link io.heliograph.MirroredPair}, which start when first needed. If a test
 * fails, their output and their last events are printed to standard error, with the path of a file
 * that has the whole journal.
 *
 * <p>The annotation closest to a test applies: on the method, its class, or an enclosing class.
 */
@Documented
@Inherited
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.TYPE, ElementType.METHOD})
@ExtendWith(HeliographExtension.class)
public @interface HeliographTest {
    /**
     * Whether all tests of the annotated class share a cluster, which constructors and
     * {@code @BeforeAll} methods can take too. By default each test has its own.
     */
    boolean shared() default false;

    /** The path of a kafka.yaml, over which the other options take precedence. */
    String file() default "";

    /** Starts a schema registry, even if the file has no schemas. */
    boolean schemaRegistry() default false;

    /** The number of nodes: by default as many as the file says, or three. */
    int nodes() default 0;

    /** Topics to create: "orders" has one partition, and "orders:6" six. */
    String[] topics() default {};

    /** Kafka's broker settings, as "key=value". */
    String[] settings() default {};

    /** Uses TLS, with a generated CA. */
    boolean tls() default false;

    /** Users, as "name:password". Clients then need a login. */
    String[] users() default {};

    /** Enforces ACLs. The first user is a super user. */
    boolean acls() default false;

    /** Offers only the API versions and features of this Kafka release, such as "3.9". */
    String kafkaVersion() default "";

    /** Further options of {@code heliograph dev}. */
    String[] arguments() default {};
}
