package example;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.heliograph.*;
import io.heliograph.junit.HeliographTest;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;

/** The extension serves a real producer, with the JUnit that each Spring Boot brings. */
@HeliographTest(topics = "orders:1")
class PlainJUnitTest {
    @Test
    void lostResponseCausesNoDuplicate(Cluster cluster, Chaos chaos) throws Exception {
        var rule = chaos.inject(Rule.loseResponse("Produce").topic("orders"));
        assertEquals(0, send(cluster));
        chaos.awaitRule(rule);
    }

    @Test
    void offsetsContinueAfterAFailover(MirroredPair pair) throws Exception {
        var last = send(pair.source());
        pair.catchUp();
        pair.source().chaos().crash(Target.ALL);
        pair.failOver();
        assertTrue(send(pair.destination()) > last);
    }

    long send(Cluster cluster) throws Exception {
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(cluster.clientConfig(), text, text)) {
            return producer.send(new ProducerRecord<>("orders", "one")).get().offset();
        }
    }
}
