package io.heliograph;

import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;

/**
 * A source cluster, and a destination that mirrors all its topics, also later ones. Get it from
 * {@link ClusterBuilder#startPair}.
 */
public final class MirroredPair implements AutoCloseable {
    /** The mirror's name, for {@link Target#mirror}. */
    public static final String MIRROR = "standby";

    private final Cluster source;
    private final Cluster destination;
    private volatile boolean hasFailedOver;

    MirroredPair(Cluster source, Supplier<Cluster> startDestination) {
        this.source = source;
        try {
            destination = startDestination.get();
            var file = source.clientFile().map(Path::toString).orElse("/dev/stdin");
            destination.run("kafka-mirrors",
                    List.of("--mirror", MIRROR, "--create", "--mirror-config", file),
                    "bootstrap.servers=" + source.bootstrap(), Cluster.TIMEOUT);
            catchUp();
        } catch (RuntimeException error) {
            try (this) {
                throw error;
            }
        }
    }

    /** The cluster that is mirrored. */
    public Cluster source() {
        return source;
    }

    /** The cluster with the copies, which are read-only until a failover. */
    public Cluster destination() {
        return destination;
    }

    /** Waits until the destination has the topics and records that the source has now. */
    public void catchUp() {
        catchUp(Cluster.TIMEOUT);
    }

    /** Like {@link #catchUp()}, with another limit than a minute. */
    public void catchUp(Duration timeout) {
        if (hasFailedOver) {
            throw new HeliographException(
                    "the pair has failed over, and mirrors nothing any more");
        }
        onAllTopics(timeout, "--start", "--wait");
    }

    /**
     * Makes the destination's topics writable, even if the source is gone. Returns the report of
     * {@code kafka-mirrors --stop --json}.
     */
    public Map<String, Object> failOver() {
        return failOver(false, Cluster.TIMEOUT);
    }

    /**
     * Like {@link #failOver()}. With {@code drain} it first waits until the source's clients have
     * left, and all records and offsets of groups are copied.
     */
    public Map<String, Object> failOver(boolean drain, Duration timeout) {
        var report = drain
                ? onAllTopics(timeout, "--stop", "--drain", "--deletions=apply", "--json")
                : onAllTopics(timeout, "--stop", "--wait", "--json");
        hasFailedOver = true;
        return Json.read(report);
    }

    /** Ends both clusters and deletes their data. */
    @Override
    public void close() {
        try (source; destination) {
            // This closes the source even if the destination has failed, or never started.
        }
    }

    private String onAllTopics(Duration timeout, String... action) {
        var arguments = new ArrayList<>(List.of("--mirror", MIRROR, "--topics", ".*"));
        arguments.addAll(List.of(action));
        return destination.run("kafka-mirrors", arguments, "", timeout);
    }
}
