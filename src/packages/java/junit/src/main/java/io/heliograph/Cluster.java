package io.heliograph;

import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.UUID;

/**
 * A running cluster on free ports of 127.0.0.1, with its data in a temporary directory. It ends at
 * {@link #close}, or with this JVM, even if that is killed. Threads may share it.
 *
 * <p>{@code heliograph guide test-api} explains {@link #reset} and the other controls. They return
 * once their work is done, with what they hit.
 */
public final class Cluster implements AutoCloseable {
    static final Duration TIMEOUT = Duration.ofMinutes(1);

    /**
     * One node.
     *
     * @param id its node.id
     * @param address its host and port for clients
     * @param http the base URL of its /metrics
     */
    public record Node(int id, String address, URI http) {}

    private final Child process;
    private final Map<String, Object> ready;
    private final Chaos chaos;
    private boolean isClosed;

    Cluster(List<String> options, Duration timeout) {
        // The cluster deletes this file when it ends.
        var file = Path.of(System.getProperty("java.io.tmpdir"),
                "heliograph-" + UUID.randomUUID() + ".json");
        var command = new ArrayList<>(
                List.of("dev", "--until-stdin-closes", "--ready-file=" + file));
        command.addAll(options);
        process = Child.serve(command);
        try {
            ready = awaitReady(file, timeout);
        } catch (RuntimeException error) {
            process.stop();
            throw error;
        }
        chaos = new Chaos(process, http(), (String) ready.get("http_token"));
    }

    /** The options for a new cluster, by default of three nodes. */
    public static ClusterBuilder builder() {
        return new ClusterBuilder();
    }

    /** The value for bootstrap.servers. */
    public String bootstrap() {
        return (String) ready.get("bootstrap");
    }

    /** The id that clients see. */
    public String clusterId() {
        return (String) ready.get("cluster_id");
    }

    /** The base URL of the HTTP API and the console. */
    public URI http() {
        return URI.create((String) ready.get("http"));
    }

    /** The nodes that the cluster started with. */
    public List<Node> nodes() {
        return ((List<?>) ready.get("nodes")).stream().map(Json::object)
                .map(node -> new Node(((Number) node.get("id")).intValue(),
                        (String) node.get("address"), URI.create((String) node.get("http"))))
                .toList();
    }

    /** With TLS, the certificate of the CA. */
    public Optional<Path> caCertificate() {
        return Optional.ofNullable((String) ready.get("ca_certificate")).map(Path::of);
    }

    /** Breaks this cluster. */
    public Chaos chaos() {
        return chaos;
    }

    /** A new, mutable map of settings for Kafka's clients, with TLS and the first user's login. */
    public Map<String, Object> clientConfig() {
        return clientConfig(null);
    }

    /** Like {@link #clientConfig()}, with the login of this user. */
    public Map<String, Object> clientConfig(String user) {
        return clientFile("java", user).map(Cluster::load)
                .orElseGet(() -> new HashMap<>(Map.of("bootstrap.servers", bootstrap())));
    }

    /** The file with the settings of {@link #clientConfig()}; empty if the cluster is open. */
    public Optional<Path> clientFile() {
        return clientFile("java", null);
    }

    /** Like {@link #clientFile()}, for "java" or "librdkafka", and a user; null is the first. */
    public Optional<Path> clientFile(String client, String user) {
        var users = Json.object(ready.getOrDefault("users", Map.of()));
        if (user != null && !users.containsKey(user)) {
            throw new HeliographException(
                    "'" + user + "' is not among the cluster's users: " + users.keySet());
        }
        return Optional.ofNullable(user == null ? ready.get("client_config") : users.get(user))
                .map(files -> Path.of((String) Json.object(files).get(client)));
    }

    /**
     * Runs a tool against this cluster and returns its output: {@code run("kafka-topics", "--
     * list")}. Throws {@link HeliographException} if it fails, or takes more than a minute.
     */
    public String run(String tool, String... arguments) {
        return run(tool, List.of(arguments), "", TIMEOUT);
    }

    /** Runs a tool with this standard input and time limit. */
    public String run(String tool, List<String> arguments, String input, Duration timeout) {
        var command = new ArrayList<>(List.of(tool, "--bootstrap-server", bootstrap()));
        clientFile().ifPresent(file -> command.add("--command-config=" + file));
        command.addAll(arguments);
        return Child.run(command, input, timeout);
    }

    /**
     * Undoes all faults, and deletes all mirrors, topics and groups. The topics that the cluster
     * started with are created again, empty.
     */
    public List<String> reset() {
        return chaos.command("reset", Map.of());
    }

    /** Applies the retention settings of all topics now. */
    public List<String> runRetention() {
        return chaos.command("run-retention", Map.of());
    }

    /** Applies the retention settings of a topic now. */
    public List<String> runRetention(String topic) {
        return chaos.command("run-retention", Map.of("topic", topic));
    }

    /** Compacts all compacted topics now, including their active segments. */
    public List<String> runCompaction() {
        return chaos.command("run-compaction", Map.of());
    }

    /** Compacts a topic now, including its active segments. */
    public List<String> runCompaction(String topic) {
        return chaos.command("run-compaction", Map.of("topic", topic));
    }

    /** Expires the offsets of all groups, as if offsets.retention.minutes had passed. */
    public List<String> expireOffsets() {
        return chaos.command("expire-offsets", Map.of());
    }

    /** Expires the offsets of a group, as if offsets.retention.minutes had passed. */
    public List<String> expireOffsets(String group) {
        return chaos.command("expire-offsets", Map.of("group", group));
    }

    /** Aborts all open transactions, as if they had timed out. */
    public List<String> expireTransactions() {
        return chaos.command("expire-transactions", Map.of());
    }

    /** Aborts an open transaction, as if it had timed out. */
    public List<String> expireTransactions(String transactionalId) {
        return chaos.command("expire-transactions", Map.of("transactional_id", transactionalId));
    }

    /** Adds a node, and returns its id. */
    public int addNode() {
        return Integer.parseInt(chaos.command("add-node", Map.of()).get(0).replace("node/", ""));
    }

    /** Makes a node the leader of a partition. */
    public List<String> moveLeader(String topic, int partition, Target node) {
        return chaos.command("move-leader",
                Map.of("topic", topic, "partition", partition, "node", node));
    }

    /** Makes a node the coordinator of a group. */
    public List<String> moveCoordinator(String group, Target node) {
        return chaos.command("move-coordinator", Map.of("group", group, "node", node));
    }

    /** The last 64 KB that the cluster has printed. */
    public String output() {
        return process.output();
    }

    /** Ends the cluster and deletes its data. Throws {@link HeliographException} if it failed. */
    @Override
    public synchronized void close() {
        if (!isClosed) {
            isClosed = true;
            process.stop();
            process.checkExitCode();
        }
    }

    private Map<String, Object> awaitReady(Path file, Duration timeout) {
        var began = System.nanoTime();
        while (!Files.exists(file)) {
            if (process.endsWithin(Duration.ofMillis(2))) {
                throw process.failure("did not start (exit code " + process.stop() + ")");
            }
            if (System.nanoTime() - began > timeout.toNanos()) {
                throw process.failure("was not ready within " + timeout.toMillis() + " ms");
            }
        }
        try {
            return Json.read(Files.readString(file));
        } catch (IOException error) {
            throw process.failure("did not start (" + error + ")");
        }
    }

    private static Map<String, Object> load(Path file) {
        var properties = new Properties();
        try (var reader = Files.newBufferedReader(file)) {
            properties.load(reader);
        } catch (IOException error) {
            throw new HeliographException("cannot read " + file, error);
        }
        var settings = new HashMap<String, Object>();
        properties.forEach((key, value) -> settings.put((String) key, value));
        return settings;
    }
}
