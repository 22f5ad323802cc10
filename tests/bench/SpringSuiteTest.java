package example;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.RepeatedTest;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;
import org.springframework.test.context.support.AnnotationConfigContextLoader;

/** Three tests with a cluster each. bench_spring.py also runs them with Spring's annotation. */
@SpringJUnitConfig(classes = Shop.class, loader = SpringSuiteTest.TimingLoader.class)
@DirtiesContext(classMode = DirtiesContext.ClassMode.AFTER_EACH_TEST_METHOD)
@io.heliograph.spring.EmbeddedHeliograph(count = 3, topics = "orders")
class SpringSuiteTest {
    @Autowired KafkaTemplate<String, String> template;
    @Autowired KafkaListenerEndpointRegistry listeners;
    @Autowired EmbeddedKafkaBroker broker;
    @Autowired Shop shop;

    @RepeatedTest(3)
    void orderArrives() throws Exception {
        template.send("orders", "one");
        assertEquals("one", shop.orders.poll(120, SECONDS));
    }

    @AfterEach
    void stopCluster() {
        listeners.stop();
        template.getProducerFactory().reset();
        time("stop", broker::destroy);
    }

    /** Both annotations start their cluster in a customizer of the context. */
    static class TimingLoader extends AnnotationConfigContextLoader {
        @Override
        protected void customizeContext(
                ConfigurableApplicationContext context, MergedContextConfiguration merged) {
            for (var customizer : merged.getContextCustomizers()) {
                if (customizer.getClass().getName().matches(".*\\.(kafka|heliograph)\\..*")) {
                    time("start", () -> customizer.customizeContext(context, merged));
                }
            }
        }
    }

    static void time(String what, Runnable work) {
        var began = System.nanoTime();
        work.run();
        System.out.println("cluster " + what + ": " + (System.nanoTime() - began) + " ns");
    }
}
