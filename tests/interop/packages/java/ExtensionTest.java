import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import io.heliograph.Chaos;
import io.heliograph.ChaosException;
import io.heliograph.Cluster;
import io.heliograph.HeliographException;
import io.heliograph.MirroredPair;
import io.heliograph.NewRecord;
import io.heliograph.Rule;
import io.heliograph.Target;
import io.heliograph.junit.HeliographTest;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Exchanger;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;

/** Tests of the JUnit extension, which test_java_packages.py runs in parallel. */
@HeliographTest(nodes = 1, topics = "orders:2")
class ExtensionTest {
    static final Exchanger<String> OTHER_TEST = new Exchanger<>();

    @RepeatedTest(2)
    void parallelTestsHaveTheirOwnClusters(Cluster cluster, Chaos chaos) throws Exception {
        var id = cluster.clusterId();
        assertNotEquals(id, OTHER_TEST.exchange(id, 90, SECONDS));
        assertSame(cluster.chaos(), chaos);
        assertContains("PartitionCount: 2", cluster.run("kafka-topics", "--describe"));
    }

    @Test
    void failsWithoutAJournal(Cluster cluster) {
        cluster.close();
        fail("on purpose, with " + cluster.clusterId());
    }

    @Test
    void failsWithAPair(MirroredPair pair) {
        pair.source().chaos().crash(Target.ALL);
        fail("on purpose, with " + pair.source().clusterId() + " "
                + pair.destination().clusterId());
    }

    @Test
    void pairMirrorsItsTopics(MirroredPair pair) {
        assertContains("orders", pair.destination().run("kafka-topics", "--list"));
    }

    @Test
    @HeliographTest(nodes = 1, tls = true, users = {"admin:one", "alice:two"}, acls = true)
    void clientConfigHasTlsAndTheLogin(Cluster cluster) {
        assertEquals("SASL_SSL", cluster.clientConfig().get("security.protocol"));
        assertContains("alice", cluster.clientConfig("alice").get("sasl.jaas.config"));
    }

    @Test
    @HeliographTest(file = "tests/interop/packages/kafka.yaml")
    void defaultsGiveWayToTheFile(Cluster cluster) {
        assertEquals(2, cluster.nodes().size());
    }

    @Test
    @HeliographTest(nodes = 1, schemaRegistry = true)
    void schemaRegistryNeedsNoFile(Cluster cluster) {
        assertContains("http://", cluster.schemaRegistry());
    }

    @Test
    void failedStartShowsTheReason() {
        var builder = Cluster.builder().setting("no.such.key", 1);
        assertContains("no.such.key", assertThrows(HeliographException.class, builder::start));
    }

    @Test
    void interruptedThreadStillStopsItsCluster(Cluster cluster) {
        Thread.currentThread().interrupt();
        cluster.close();
        assertTrue(Thread.interrupted());
        assertThrows(HeliographException.class, cluster.chaos()::status);
    }

    @Nested
    @HeliographTest(nodes = 1, topics = {"orders", "binary"}, shared = true)
    class Shared {
        static Cluster shared;

        @BeforeAll
        static void remember(Cluster cluster) {
            shared = cluster;
        }

        @Test
        void toolIsEndedAtItsTimeout(Cluster cluster) {
            assertSame(shared, cluster);
            var error = assertThrows(HeliographException.class, () -> cluster.run(
                    "kafka-console-consumer", List.of("--topic=orders"), "", Duration.ZERO));
            assertContains("did not end", error);
        }

        @Test
        void specialCharactersSurviveTheRoundTrip(Chaos chaos) {
            var name = "a\"b\\c\n\u0001\u00e9";
            assertContains(name, assertThrows(ChaosException.class, () -> chaos.removeRule(name)));
        }

        @Test
        void failsAfterMoreEventsThanAreShown(Cluster cluster, Chaos chaos) {
            for (var number = 0; number < 20; number++) {
                chaos.removeRule(chaos.inject(Rule.close("SyncGroup").name("sync-" + number)));
            }
            chaos.inject(Rule.error("Produce", "INVALID_RECORD").name("refuse"));
            assertThrows(HeliographException.class, () -> cluster.run("kafka-console-producer",
                    List.of("--topic=orders"), "one\n", Duration.ofMinutes(1)));
            fail("on purpose, with " + cluster.clusterId());
        }

        @Test
        void ruleForAnUnknownGroupPrintsAWarning(Chaos chaos) {
            chaos.inject(Rule.countOnly("Heartbeat").group("misspelled"));
        }

        @Test
        void bytesAndTombstonesSurviveTheRoundTrip(Cluster cluster) {
            byte[] bytes = {0, -1, -128};
            cluster.produce("binary", NewRecord.of(bytes).key(bytes).header("id", bytes),
                    NewRecord.tombstone().key("\u00e9"));
            var records = cluster.consume("binary");
            assertArrayEquals(bytes, records.get(0).keyBytes());
            assertArrayEquals(bytes, records.get(0).valueBytes());
            assertArrayEquals(bytes, records.get(0).headers().get(0).valueBytes());
            assertEquals("\u00e9", records.get(1).key());
            assertNull(records.get(1).value());
        }

        @Test
        @HeliographTest(nodes = 2)
        void annotationOfTheMethodWins(Cluster cluster) {
            assertNotSame(shared, cluster);
            assertEquals(2, cluster.nodes().size());
        }
    }

    @AfterAll
    static void allClustersHaveEnded() {
        assertEquals(List.of(), ProcessHandle.current().children().toList());
    }

    static void assertContains(String part, Object whole) {
        assertTrue(whole.toString().contains(part), whole::toString);
    }
}
