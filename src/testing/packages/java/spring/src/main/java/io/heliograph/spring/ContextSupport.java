package io.heliograph.spring;

import java.util.HashMap;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.beans.factory.support.DefaultSingletonBeanRegistry;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.test.context.TestContext;
import org.springframework.test.context.TestContextAnnotationUtils;
import org.springframework.test.context.TestExecutionListener;

/** Implements {@link EmbeddedHeliograph} for tests that have an application context. */
final class ContextSupport implements ContextCustomizerFactory, TestExecutionListener {
    @Override
    public ContextCustomizer createContextCustomizer(
            Class<?> test, List<ContextConfigurationAttributes> attributes) {
        var options =
                TestContextAnnotationUtils.findMergedAnnotation(test, EmbeddedHeliograph.class);
        return options == null ? null : new Customizer(options);
    }

    @Override
    public void beforeTestMethod(TestContext test) {
        brokers(test).forEach(HeliographBroker::beforeTest);
    }

    @Override
    public void afterTestMethod(TestContext test) {
        var name = test.getTestMethod().getName();
        brokers(test).forEach(broker -> broker.afterTest(name, test.getTestException()));
    }

    private static Stream<HeliographBroker> brokers(TestContext test) {
        return test.hasApplicationContext()
                ? test.getApplicationContext().getBeanProvider(HeliographBroker.class).stream()
                : Stream.empty();
    }

    /** Part of the key of Spring's cache: classes with equal options can share a context. */
    private record Customizer(EmbeddedHeliograph options) implements ContextCustomizer {
        @Override
        public void customizeContext(
                ConfigurableApplicationContext context, MergedContextConfiguration merged) {
            var environment = context.getEnvironment();
            var beans = (DefaultSingletonBeanRegistry) context.getBeanFactory();
            var broker = new BrokerOptions(options, environment).start();
            // Registered first, it is destroyed after the application's clients.
            beans.registerDisposableBean(EmbeddedKafkaBroker.BEAN_NAME, broker);
            beans.registerSingleton(EmbeddedKafkaBroker.BEAN_NAME, broker);
            beans.registerSingleton("heliographCluster", broker.cluster());
            beans.registerSingleton("heliographChaos", broker.cluster().chaos());

            // These override the system property, which the contexts of parallel tests share.
            var properties = new HashMap<String, Object>();
            var bootstrap = broker.getBrokersAsString();
            properties.put(EmbeddedKafkaBroker.SPRING_EMBEDDED_KAFKA_BROKERS, bootstrap);
            properties.put(options.bootstrapServersProperty(), bootstrap);
            if (broker.cluster().hasSchemaRegistry()) {
                var url = broker.cluster().schemaRegistry();
                properties.put(options.schemaRegistryProperty(), url);
            }
            var source = new MapPropertySource("heliograph", properties);
            environment.getPropertySources().addFirst(source);
        }
    }
}
