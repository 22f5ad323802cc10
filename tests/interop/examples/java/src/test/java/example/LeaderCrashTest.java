package example;

import static io.heliograph.Target.leader;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import io.heliograph.Chaos;
import io.heliograph.spring.EmbeddedHeliograph;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.kafka.core.KafkaTemplate;

/** A Spring Boot application survives the crash of its partition's leader. */
@SpringBootTest
@EmbeddedHeliograph(count = 3, topics = "orders", partitions = 1)
class LeaderCrashTest {
    @Autowired KafkaTemplate<String, String> template;
    @Autowired Shop shop;
    @Autowired Chaos chaos;

    @Test
    void ordersArriveAfterTheLeaderHasCrashed() {
        template.send("orders", "before");
        await().atMost(60, SECONDS).until(() -> shop.orders.contains("before"));
        var oldLeader = chaos.nodeId(leader("orders", 0));

        chaos.crash(leader("orders", 0));

        template.send("orders", "after");
        await().atMost(60, SECONDS).until(() -> shop.orders.contains("after"));
        assertThat(chaos.nodeId(leader("orders", 0))).isNotEqualTo(oldLeader);
    }

    /** Spring keeps the context, and with it the cluster, for the next test. */
    @AfterEach
    void recover() {
        chaos.undoAll();
    }
}
