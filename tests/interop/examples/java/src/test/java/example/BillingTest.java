package example;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.heliograph.Cluster;
import io.heliograph.Rule;
import io.heliograph.Target;
import io.heliograph.junit.HeliographTest;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** The tests of the guide "Test a consumer" ({@code heliograph guide test-a-consumer}). */
@HeliographTest(nodes = 1, topics = "orders:1")
class BillingTest {
    Cluster cluster;
    Billing billing;

    @BeforeEach
    void start(Cluster cluster) {
        this.cluster = cluster;
        billing = new Billing(cluster.clientConfig());
        billing.start();
        cluster.awaitGroup("billing");
    }

    @AfterEach
    void stop() throws InterruptedException {
        billing.stopping = true;
        billing.join();
    }

    @Test
    void rebalanceInTheMiddleOfABatch() throws InterruptedException {
        cluster.produce("orders", "1");
        assertTrue(billing.hasOrder.await(30, SECONDS)); // order 1 is in the batch, but not saved
        cluster.chaos().rebalance("billing");
        cluster.produce("orders", "2", "3");
        cluster.awaitIdle("billing");
        assertEquals(List.of(1, 2, 3), billing.invoices);
    }

    @Test
    void redelivery() {
        cluster.produce("orders", "1", "2", "3");
        cluster.awaitIdle("billing");
        cluster.chaos().redeliver("billing");
        cluster.awaitIdle("billing");
        assertEquals(List.of(1, 2, 3), billing.invoices);
    }

    @Test
    void recordThatCannotBeParsed() {
        cluster.produce("orders", "1", "oops", "3");
        cluster.awaitIdle("billing");
        assertEquals(List.of(1, 3), billing.invoices);
        assertEquals(Set.of("oops"), billing.rejected);
    }

    @Test
    @HeliographTest(nodes = 3, topics = "orders:1")
    void crashedCoordinator() {
        var commit = cluster.chaos().inject(Rule.hold("OffsetCommit"));
        cluster.produce("orders", "1", "2", "3");
        cluster.chaos().awaitRule(commit); // the commit has reached the coordinator
        cluster.chaos().crash(Target.coordinator("billing"));
        cluster.chaos().release(commit);
        cluster.awaitIdle("billing");
        cluster.produce("orders", "4", "5", "6");
        cluster.awaitIdle("billing");
        assertEquals(List.of(1, 2, 3, 4, 5, 6), billing.invoices);
    }
}
