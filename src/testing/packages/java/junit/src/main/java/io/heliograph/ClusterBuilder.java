package io.heliograph;

import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** The options of a {@link Cluster} or a {@link MirroredPair}; see {@link Cluster#builder}. */
public final class ClusterBuilder {
    private final Map<String, Integer> topics = new LinkedHashMap<>();
    private final Map<String, Object> settings = new LinkedHashMap<>();
    private final List<String> arguments = new ArrayList<>();
    private Integer nodes;
    private int port;
    private Duration timeout = Cluster.TIMEOUT;

    ClusterBuilder() {}

    /** Reads a kafka.yaml, over which the other options take precedence. */
    public ClusterBuilder file(Path file) {
        return arguments("--file=" + file);
    }

    /** Starts a schema registry, even if the file has no schemas. */
    public ClusterBuilder schemaRegistry() {
        return arguments("--schema-registry");
    }

    /** Sets the number of nodes: by default as many as the file says, or three. */
    public ClusterBuilder nodes(int nodes) {
        this.nodes = nodes;
        return this;
    }

    /** Sets the first node's port; the others count up from it. By default they take free ones. */
    public ClusterBuilder port(int port) {
        this.port = port;
        return this;
    }

    /** Creates a topic before the cluster is ready. */
    public ClusterBuilder topic(String name, int partitions) {
        topics.put(name, partitions);
        return this;
    }

    /** Sets one of Kafka's broker settings on every node. */
    public ClusterBuilder setting(String key, Object value) {
        settings.put(key, value);
        return this;
    }

    /** Uses TLS, with a generated CA. */
    public ClusterBuilder tls() {
        return arguments("--tls");
    }

    /** Adds a user. Clients then need a login. */
    public ClusterBuilder user(String name, String password) {
        return arguments("--user=" + name + ":" + password);
    }

    /** Enforces ACLs. The first user is a super user. */
    public ClusterBuilder acls() {
        return arguments("--acls");
    }

    /** Offers only the API versions and features of this Kafka release, such as "3.9". */
    public ClusterBuilder kafkaVersion(String version) {
        return arguments("--kafka-version=" + version);
    }

    /** Adds further options of {@code heliograph dev}. */
    public ClusterBuilder arguments(String... arguments) {
        this.arguments.addAll(List.of(arguments));
        return this;
    }

    /** Limits the start; by default to a minute. */
    public ClusterBuilder timeout(Duration timeout) {
        this.timeout = timeout;
        return this;
    }

    /** Returns a cluster that is ready, or throws {@link HeliographException} with its output. */
    public Cluster start() {
        return start(topics, "--port=" + port);
    }

    /**
     * Starts a pair. The port, the topics, the file's records and the schema registry are the
     * source's. The rest applies to both.
     */
    public MirroredPair startPair() {
        return new MirroredPair(start(), () -> start(Map.of(), "--port=0", "--without-contents"));
    }

    private Cluster start(Map<String, Integer> topics, String... ownOptions) {
        var options = new ArrayList<>(List.of(ownOptions));
        if (nodes != null) {
            options.add("--nodes=" + nodes);
        }
        topics.forEach((name, partitions) -> options.add("--topic=" + name + ":" + partitions));
        settings.forEach((key, value) -> options.add("--override=" + key + "=" + value));
        options.addAll(arguments);
        return new Cluster(options, timeout);
    }
}
