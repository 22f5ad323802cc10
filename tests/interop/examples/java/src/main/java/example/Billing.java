package example;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The consumer of the guide "Test a consumer". It needs only kafka-clients, and no Spring. */
class Billing extends Thread implements ConsumerRebalanceListener {
    // These two stand in for a database.
    final List<Integer> invoices = new CopyOnWriteArrayList<>();
    final Set<String> rejected = ConcurrentHashMap.newKeySet();
    final CountDownLatch hasOrder = new CountDownLatch(1);
    volatile boolean stopping;

    private final Map<String, Object> config;
    private final List<String> batch = new ArrayList<>();

    Billing(Map<String, ?> connection) {
        config = new HashMap<>(connection);
        config.put("group.id", "billing");
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", false);
        config.put("heartbeat.interval.ms", 100); // notices a rebalance quickly
    }

    @Override
    public void run() {
        var text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(config, text, text)) {
            consumer.subscribe(List.of("orders"), this);
            while (!stopping) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    batch.add(record.value());
                    hasOrder.countDown();
                }
                if (batch.size() >= 3) {
                    batch.forEach(this::save);
                    commit(consumer);
                }
            }
        }
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        batch.clear();
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}

    private void save(String value) {
        try {
            var order = Integer.valueOf(value);
            if (!invoices.contains(order)) {
                invoices.add(order);
            }
        } catch (NumberFormatException error) {
            rejected.add(value);
        }
    }

    private void commit(Consumer<?, ?> consumer) {
        try {
            consumer.commitSync();
            batch.clear();
        } catch (KafkaException error) {
            System.err.println("The next round tries the commit again: " + error);
        }
    }
}
