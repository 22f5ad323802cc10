package io.heliograph.spring;

import io.heliograph.Cluster;
import io.heliograph.HeliographException;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.CreateTopicsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.InterruptException;
import org.opentest4j.TestAbortedException;
import org.springframework.kafka.test.EmbeddedKafkaBroker;

/** A running cluster behind Spring's interface, which KafkaTestUtils takes. */
final class HeliographBroker implements EmbeddedKafkaBroker {
    private static final Duration ASSIGNMENT_TIMEOUT = Duration.ofMinutes(1);

    private final Cluster cluster;
    private final List<String> declared;
    private final Set<String> addedNames = new CopyOnWriteArraySet<>();
    private final String previousBrokers;
    private final int partitions;
    private final boolean clearsBetweenTests;
    private volatile Duration adminTimeout;
    private volatile boolean hasLeftovers;

    HeliographBroker(Cluster cluster, List<String> topics, int partitions, Duration adminTimeout,
            boolean clearsBetweenTests) {
        this.cluster = cluster;
        this.declared = topics;
        this.partitions = partitions;
        this.adminTimeout = adminTimeout;
        this.clearsBetweenTests = clearsBetweenTests;
        previousBrokers = System.setProperty(SPRING_EMBEDDED_KAFKA_BROKERS, cluster.bootstrap());
    }

    Cluster cluster() {
        return cluster;
    }

    /** Tries again if the last clear failed, so that no test reads the records of another. */
    void beforeTest() {
        if (hasLeftovers) {
            clear();
        }
    }

    /** Clears after a test, not before the next, so that a stuck listener fails the right one. */
    void afterTest(String test, Throwable thrown) {
        var hasFailed = thrown != null && !(thrown instanceof TestAbortedException);
        if (hasFailed) {
            printReport(test);
        }
        try {
            // With leftovers the test has not run, because beforeTest has just failed.
            if (clearsBetweenTests && !hasLeftovers) {
                clear();
            }
        } catch (HeliographException error) {
            if (!hasFailed) {
                printReport(test);
            }
            throw error;
        }
    }

    @Override
    public void destroy() {
        System.getProperties().computeIfPresent(SPRING_EMBEDDED_KAFKA_BROKERS,
                (key, brokers) -> brokers.equals(cluster.bootstrap()) ? previousBrokers : brokers);
        cluster.close();
    }

    @Override
    public String getBrokersAsString() {
        return cluster.bootstrap();
    }

    @Override
    public Set<String> getTopics() {
        var topics = new HashSet<>(addedNames);
        if (!topics.isEmpty()) {
            // A reset deletes those that were added.
            topics.retainAll(cluster.run("kafka-topics", "--list").lines().toList());
        }
        topics.addAll(declared);
        return topics;
    }

    @Override
    public int getPartitionsPerTopic() {
        return partitions;
    }

    @Override
    public void addTopics(String... names) {
        addTopics(withDefaults(names));
    }

    @Override
    public void addTopics(NewTopic... added) {
        addTopicsWithResults(added).forEach((name, error) -> {
            if (error != null) {
                throw new KafkaException(error);
            }
        });
    }

    @Override
    public Map<String, Exception> addTopicsWithResults(String... names) {
        return addTopicsWithResults(withDefaults(names));
    }

    @Override
    public Map<String, Exception> addTopicsWithResults(NewTopic... added) {
        var results = new HashMap<String, Exception>();
        var options = new CreateTopicsOptions().timeoutMs((int) adminTimeout.toMillis());
        try (var admin = Admin.create(cluster.clientConfig())) {
            admin.createTopics(List.of(added), options).values().forEach((name, creation) -> {
                try {
                    creation.get();
                    addedNames.add(name);
                    results.put(name, null);
                } catch (ExecutionException error) {
                    results.put(name, error);
                } catch (InterruptedException interrupt) {
                    throw new InterruptException(interrupt);
                }
            });
        }
        return results;
    }

    @Override
    public void consumeFromEmbeddedTopics(
            Consumer<?, ?> consumer, boolean seekToEnd, String... names) {
        consumer.subscribe(List.of(names));
        var began = System.nanoTime();
        do {
            if (System.nanoTime() - began > ASSIGNMENT_TIMEOUT.toNanos()) {
                throw new HeliographException("the consumer got no partition of " + List.of(names)
                        + ": do they exist, and does another member of its group have them?");
            }
            consumer.poll(Duration.ofMillis(10));
        } while (consumer.assignment().stream()
                .noneMatch(partition -> consumer.subscription().contains(partition.topic())));
        if (seekToEnd) {
            consumer.seekToEnd(consumer.assignment());
            // Seeking is lazy, and would skip what the test writes before its next poll.
            consumer.assignment().forEach(consumer::position);
        } else {
            consumer.seekToBeginning(consumer.assignment());
        }
    }

    @Override
    public void consumeFromEmbeddedTopics(Consumer<?, ?> consumer, String... names) {
        consumeFromEmbeddedTopics(consumer, false, names);
    }

    @Override
    public void consumeFromAnEmbeddedTopic(
            Consumer<?, ?> consumer, boolean seekToEnd, String name) {
        consumeFromEmbeddedTopics(consumer, seekToEnd, name);
    }

    @Override
    public void consumeFromAnEmbeddedTopic(Consumer<?, ?> consumer, String name) {
        consumeFromEmbeddedTopics(consumer, false, name);
    }

    @Override
    public void consumeFromAllEmbeddedTopics(Consumer<?, ?> consumer, boolean seekToEnd) {
        consumeFromEmbeddedTopics(consumer, seekToEnd, getTopics().toArray(String[]::new));
    }

    @Override
    public void consumeFromAllEmbeddedTopics(Consumer<?, ?> consumer) {
        consumeFromAllEmbeddedTopics(consumer, false);
    }

    @Override
    public EmbeddedKafkaBroker adminTimeout(int seconds) {
        adminTimeout = Duration.ofSeconds(seconds);
        return this;
    }

    @Override
    public EmbeddedKafkaBroker kafkaPorts(int... ports) {
        throw alreadyRunning("ports");
    }

    @Override
    public EmbeddedKafkaBroker brokerProperties(Map<String, String> properties) {
        throw alreadyRunning("brokerProperties");
    }

    @Override
    public EmbeddedKafkaBroker brokerListProperty(String property) {
        throw alreadyRunning("bootstrapServersProperty");
    }

    private void clear() {
        hasLeftovers = true;
        try {
            cluster.chaos().undoAll();
            cluster.clear();
        } catch (HeliographException error) {
            throw new HeliographException(
                    "clearBetweenTests failed: " + error.getMessage(), error);
        }
        hasLeftovers = false;
    }

    private void printReport(String test) {
        System.err.printf(
                "Output of the Heliograph cluster of %s:%n%s", test, cluster.failureReport());
    }

    private static IllegalStateException alreadyRunning(String attribute) {
        return new IllegalStateException(
                "the cluster is already running: set " + attribute + " in @EmbeddedHeliograph");
    }

    private NewTopic[] withDefaults(String[] names) {
        return Arrays.stream(names)
                .map(name -> new NewTopic(name, Optional.of(partitions), Optional.empty()))
                .toArray(NewTopic[]::new);
    }
}
