package heliograph;

import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.BiPredicate;
import java.util.stream.Collectors;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.errors.InterruptException;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.test.TestUtils;

/** The brokers and controllers of a test, each in a process of its own: their roles and ports. */
final class Nodes {
    /** Settings that this class chooses, whatever a test says. */
    static final Set<String> TOPOLOGY = Set.of("node.id", "broker.id", "process.roles",
        "listeners", "advertised.listeners", "listener.security.protocol.map",
        "inter.broker.listener.name", "security.inter.broker.protocol", "log.dir", "log.dirs",
        "metadata.log.dir", "controller.listener.names", "controller.quorum.voters",
        "controller.quorum.bootstrap.servers");

    /** Shorter waits than Kafka's, unless a test sets its own. */
    private static final Map<String, String> TIMING = Map.of(
        "controller.quorum.election.timeout.ms", "300",
        "broker.heartbeat.interval.ms", "100",
        "broker.session.timeout.ms", "2000",
        "replica.fetch.backoff.ms", "100",
        "group.initial.rebalance.delay.ms", "0");

    /** Beside a secured listener for clients, a broker has this plain one for the harness. */
    private static final String PROBE_LISTENER = "HARNESS";
    private static final String HOST = "localhost";
    private static final long WAIT_MS = 15_000;
    private static final long POLL_MS = 5;

    private final String clusterId = Uuid.randomUuid().toString();
    private final Listener controllerListener;
    /** Whether the first controller creates the cluster alone, and the others join it. */
    private final boolean isStandalone;
    private final Map<Integer, Listener> clientListeners = new TreeMap<>();
    private final Map<Integer, Integer> probePorts = new TreeMap<>();
    private final SortedMap<Integer, Integer> brokerPorts = new TreeMap<>();
    private final SortedMap<Integer, Integer> controllerPorts = new TreeMap<>();
    private final Map<Integer, ServerProcess> processes = new TreeMap<>();
    private final List<ServerProcess> starting = new ArrayList<>();

    record Listener(String name, SecurityProtocol protocol) {
        String mapping() {
            return name + ":" + protocol;
        }
    }

    Nodes(Listener controllerListener, Collection<Integer> controllerIds) {
        this(controllerListener, controllerIds, false);
    }

    Nodes(Listener controllerListener, Collection<Integer> controllerIds, boolean isStandalone) {
        this.controllerListener = controllerListener;
        this.isStandalone = isStandalone;
        controllerIds.forEach(id -> controllerPorts.put(id, Ports.next()));
    }

    /** Gives a node the broker role. It may be a controller, too. */
    void addBroker(int id, Listener listener) {
        int port = brokerPorts.computeIfAbsent(id, any -> Ports.next());
        boolean isPlain = listener.protocol() == SecurityProtocol.PLAINTEXT;
        probePorts.computeIfAbsent(id, any -> isPlain ? port : Ports.next());
        clientListeners.put(id, listener);
    }

    /** Changes a node's settings for its next start. Its roles must be known by now. */
    void configure(int id, Map<?, ?> settings) {
        Map<String, String> changes = new HashMap<>();
        settings.forEach((key, value) -> changes.put(key.toString(), text(value)));
        changes.keySet().removeAll(TOPOLOGY);
        processes.computeIfAbsent(id, this::newProcess).configure(changes);
    }

    private static String text(Object value) {
        if (value instanceof List<?> list) {
            return list.stream().map(Nodes::text).collect(Collectors.joining(","));
        }
        return value instanceof Password password ? password.value() : String.valueOf(value);
    }

    private ServerProcess newProcess(int id) {
        ServerProcess process =
            new ServerProcess(clusterId, isStandalone && id == controllerPorts.firstKey());
        Map<String, String> listenerByRole = new TreeMap<>();
        String protocols = controllerListener.mapping();
        if (brokerPorts.containsKey(id)) {
            Listener clients = clientListeners.get(id);
            String listeners = clients.name() + "://" + address(brokerPorts.get(id));
            protocols = clients.mapping() + "," + protocols;
            if (clients.protocol() != SecurityProtocol.PLAINTEXT) {
                listeners += "," + PROBE_LISTENER + "://" + address(probePorts.get(id));
                protocols += "," + PROBE_LISTENER + ":PLAINTEXT";
            }
            listenerByRole.put("broker", listeners);
            process.configure(Map.of("inter.broker.listener.name", clients.name()));
        }
        if (controllerPorts.containsKey(id)) {
            listenerByRole.put("controller",
                controllerListener.name() + "://" + address(controllerPorts.get(id)));
        }
        process.configure(TIMING);
        process.configure(Map.of(
            "node.id", String.valueOf(id),
            "process.roles", String.join(",", listenerByRole.keySet()),
            "listeners", String.join(",", listenerByRole.values()),
            "listener.security.protocol.map", protocols,
            "controller.listener.names", controllerListener.name()));
        process.configure(quorumSettings(id));
        return process;
    }

    private Map<String, String> quorumSettings(int id) {
        if (isStandalone) {
            return Map.of(
                "controller.quorum.bootstrap.servers",
                addresses(List.copyOf(controllerPorts.values())),
                "controller.quorum.auto.join.enable",
                String.valueOf(controllerPorts.containsKey(id)));
        }
        return Map.of("controller.quorum.voters", controllerPorts.entrySet().stream()
            .map(voter -> voter.getKey() + "@" + address(voter.getValue()))
            .collect(Collectors.joining(",")));
    }

    /** Uses a directory that the test has chosen, and deletes itself. */
    void setLogDir(int id, String directory) {
        processes.get(id).configure(Map.of("log.dirs", directory));
    }

    KafkaConfig config(int id) {
        return new KafkaConfig(processes.get(id).settings(), false);
    }

    /** Starts a node unless it runs. Whatever needs its port waits until it is ready. */
    synchronized void start(int id) {
        if (isDown(id)) {
            processes.get(id).start();
            starting.add(processes.get(id));
        }
    }

    /** Waits until the started nodes are ready, and every running broker knows the others. */
    synchronized void awaitReady() {
        if (starting.isEmpty()) {
            return;
        }
        try {
            while (!starting.isEmpty()) {
                starting.removeIf(ServerProcess::pollReady);
            }
        } finally {
            starting.clear();
        }
        awaitBrokers(Set::containsAll);
    }

    /** Waits until each running broker passes a test of the brokers it lists and those running. */
    void awaitBrokers(BiPredicate<Set<Integer>, Set<Integer>> agree) {
        Set<Integer> running = runningBrokers();
        try {
            TestUtils.waitForCondition(
                () -> running.stream()
                    .allMatch(id -> agree.test(Wire.brokers(probePort(id)), running)),
                WAIT_MS, POLL_MS, () -> "not every broker lists the brokers " + running);
        } catch (InterruptedException interrupted) {
            throw new InterruptException(interrupted);
        }
    }

    void stop(int id) {
        awaitReady();
        processes.get(id).stop();
    }

    synchronized void kill(int id) {
        starting.remove(processes.get(id));
        processes.get(id).kill();
    }

    void killAll() {
        processes.keySet().forEach(this::kill);
    }

    boolean isDown(int id) {
        return !processes.get(id).isStarted();
    }

    String clusterId() {
        return clusterId;
    }

    Set<Integer> brokerIds() {
        return new TreeSet<>(brokerPorts.keySet());
    }

    Set<Integer> controllerIds() {
        return new TreeSet<>(controllerPorts.keySet());
    }

    private Set<Integer> runningBrokers() {
        return brokerIds().stream().filter(id -> !isDown(id)).collect(Collectors.toSet());
    }

    int port(int brokerId) {
        awaitReady();
        return brokerPorts.get(brokerId);
    }

    private int probePort(int brokerId) {
        awaitReady();
        return probePorts.get(brokerId);
    }

    int controllerPort(int controllerId) {
        awaitReady();
        return controllerPorts.get(controllerId);
    }

    /** A plain port of a running broker: this node if it is one, else one that answers for it. */
    int answeringPort(int id) {
        return runningBrokers().contains(id) ? probePort(id) : anyPort();
    }

    int anyPort() {
        return probePort(runningBrokers().stream().findFirst().orElse(brokerPorts.firstKey()));
    }

    static String addresses(List<Integer> ports) {
        return ports.stream().map(Nodes::address).collect(Collectors.joining(","));
    }

    private static String address(int port) {
        return HOST + ":" + port;
    }
}
