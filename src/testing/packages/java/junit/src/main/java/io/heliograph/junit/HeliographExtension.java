package io.heliograph.junit;

import io.heliograph.Chaos;
import io.heliograph.Cluster;
import io.heliograph.ClusterBuilder;
import io.heliograph.MirroredPair;
import java.nio.file.Path;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;
import org.junit.jupiter.api.extension.ExtensionContext.Store;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolutionException;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;
import org.opentest4j.TestAbortedException;

/** Implements {@link HeliographTest}. */
final class HeliographExtension implements ParameterResolver, AfterEachCallback, AfterAllCallback {
    private static final Set<Class<?>> TYPES =
            Set.of(Cluster.class, Chaos.class, MirroredPair.class);

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return TYPES.contains(parameter.getParameter().getType());
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        var clusters = clusters(context);
        if (!clusters.options.shared() && context.getTestMethod().isEmpty()) {
            throw new ParameterResolutionException("each test has its own cluster: take it in the "
                    + "test or in @BeforeEach, or use @HeliographTest(shared = true)");
        }
        var type = parameter.getParameter().getType();
        if (type == MirroredPair.class) {
            return clusters.pair();
        }
        return type == Chaos.class ? clusters.cluster().chaos() : clusters.cluster();
    }

    @Override
    public void afterEach(ExtensionContext context) {
        context.getExecutionException()
                .filter(error -> !(error instanceof TestAbortedException))
                .ifPresent(error -> clusters(context).printReport(context.getDisplayName()));
    }

    @Override
    public void afterAll(ExtensionContext context) {
        afterEach(context);
    }

    private static Clusters clusters(ExtensionContext context) {
        var annotated = context;
        while (annotation(annotated).isEmpty()) {
            annotated = annotated.getParent().orElseThrow();
        }
        var options = annotation(annotated).orElseThrow();
        var owner = options.shared() ? annotated : context;
        // A store also finds the values of its ancestors, so each owner needs its own key.
        return owner.getStore(Namespace.create(HeliographExtension.class)).getOrComputeIfAbsent(
                owner.getUniqueId(), key -> new Clusters(options), Clusters.class);
    }

    private static Optional<HeliographTest> annotation(ExtensionContext context) {
        return AnnotationSupport.findAnnotation(context.getElement(), HeliographTest.class);
    }

    /** What a test or a class has started. Before 5.13, JUnit closes only a CloseableResource. */
    @SuppressWarnings("deprecation")
    private static final class Clusters implements AutoCloseable, Store.CloseableResource {
        private final HeliographTest options;
        private Cluster cluster;
        private MirroredPair pair;

        Clusters(HeliographTest options) {
            this.options = options;
        }

        synchronized Cluster cluster() {
            if (cluster == null) {
                cluster = builder().start();
            }
            return cluster;
        }

        synchronized MirroredPair pair() {
            if (pair == null) {
                pair = builder().startPair();
            }
            return pair;
        }

        synchronized void printReport(String test) {
            var format = "Output of the Heliograph %s of %s:%n%s";
            if (cluster != null) {
                System.err.printf(format, "cluster", test, cluster.failureReport());
            }
            if (pair != null) {
                System.err.printf(format, "source", test, pair.source().failureReport());
                System.err.printf(format, "destination", test, pair.destination().failureReport());
            }
        }

        @Override
        @SuppressWarnings("try")
        public synchronized void close() {
            try (var first = cluster; var second = pair) {
                // This closes one even if the other has failed.
            }
        }

        private ClusterBuilder builder() {
            var builder = Cluster.builder();
            if (!options.file().isEmpty()) {
                builder.file(Path.of(options.file()));
            }
            if (options.schemaRegistry()) {
                builder.schemaRegistry();
            }
            if (options.nodes() != 0) {
                builder.nodes(options.nodes());
            }
            for (var topic : options.topics()) {
                var parts = topic.split(":(?=\\d+$)");
                builder.topic(parts[0], parts.length == 1 ? 1 : Integer.parseInt(parts[1]));
            }
            for (var setting : options.settings()) {
                builder.arguments("--override=" + setting);
            }
            for (var user : options.users()) {
                builder.arguments("--user=" + user);
            }
            if (options.tls()) {
                builder.tls();
            }
            if (options.acls()) {
                builder.acls();
            }
            if (!options.kafkaVersion().isEmpty()) {
                builder.kafkaVersion(options.kafkaVersion());
            }
            return builder.arguments(options.arguments());
        }
    }
}
