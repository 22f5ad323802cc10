// A producer continues at the next offset after the leader of its partition crashes.

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.heliograph.*;
import io.heliograph.junit.HeliographTest;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;

@HeliographTest(topics = "orders:1") // the topic orders, with one partition
class OrdersTest {
    @Test
    void producerSurvivesACrash(Cluster cluster, Chaos chaos) throws Exception {
        var config = cluster.clientConfig(); // a map with bootstrap.servers
        var text = new StringSerializer();
        var order = new ProducerRecord<>("orders", "alice", "one book");
        try (var producer = new KafkaProducer<>(config, text, text)) {
            assertEquals(0, producer.send(order).get().offset());
            chaos.crash(Target.leader("orders", 0));
            assertEquals(1, producer.send(order).get().offset());
        }
    }
}
