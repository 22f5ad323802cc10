package io.heliograph.spring;

import io.heliograph.Chaos;
import io.heliograph.Cluster;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;
import org.junit.jupiter.api.extension.ExtensionContext.Store;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.test.context.TestContextAnnotationUtils;
import org.springframework.test.context.junit.jupiter.SpringExtension;

/** Implements {@link EmbeddedHeliograph} for JUnit classes without an application context. */
final class StandaloneExtension implements BeforeAllCallback, BeforeEachCallback,
        ParameterResolver, AfterEachCallback, AfterAllCallback {
    private static final List<Class<?>> TYPES =
            List.of(EmbeddedKafkaBroker.class, Cluster.class, Chaos.class);

    @Override
    public void beforeAll(ExtensionContext context) {
        broker(context);
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        broker(context).ifPresent(HeliographBroker::beforeTest);
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return TYPES.contains(parameter.getParameter().getType()) && !usesSpring(context);
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        var broker = broker(context).orElseThrow();
        return List.of(broker, broker.cluster(), broker.cluster().chaos())
                .get(TYPES.indexOf(parameter.getParameter().getType()));
    }

    @Override
    public void afterEach(ExtensionContext context) {
        var thrown = context.getExecutionException().orElse(null);
        broker(context).ifPresent(broker -> broker.afterTest(context.getDisplayName(), thrown));
    }

    @Override
    public void afterAll(ExtensionContext context) {
        // This does not find the broker of an enclosing class, which other tests still need.
        var broker = store(context).remove(options(context), HeliographBroker.class);
        if (broker != null) {
            broker.destroy();
        }
    }

    private static Optional<HeliographBroker> broker(ExtensionContext context) {
        if (usesSpring(context)) {
            return Optional.empty();
        }
        return Optional.of(store(context).getOrComputeIfAbsent(options(context),
                options -> new BrokerOptions(options, new StandardEnvironment()).start(),
                HeliographBroker.class));
    }

    private static boolean usesSpring(ExtensionContext context) {
        return AnnotationSupport.findRepeatableAnnotations(context.getElement(), ExtendWith.class)
                .stream().anyMatch(with -> List.of(with.value()).contains(SpringExtension.class))
                || context.getParent().filter(StandaloneExtension::usesSpring).isPresent();
    }

    private static EmbeddedHeliograph options(ExtensionContext context) {
        var options = TestContextAnnotationUtils.findMergedAnnotation(
                context.getRequiredTestClass(), EmbeddedHeliograph.class);
        return options != null ? options : options(context.getParent().orElseThrow());
    }

    private static Store store(ExtensionContext context) {
        return context.getStore(Namespace.create(StandaloneExtension.class));
    }
}
