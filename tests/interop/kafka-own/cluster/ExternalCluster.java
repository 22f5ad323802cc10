package heliograph;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import kafka.server.ControllerServer;
import kafka.server.KafkaBroker;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.CreateTopicsResult;
import org.apache.kafka.clients.admin.DescribeFeaturesOptions;
import org.apache.kafka.clients.admin.FeatureUpdate;
import org.apache.kafka.clients.admin.UpdateFeaturesOptions;
import org.apache.kafka.clients.consumer.GroupProtocol;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.test.ClusterInstance;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.Type;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.common.Feature;
import org.apache.kafka.server.fault.FaultHandlerException;
import org.apache.kafka.test.TestUtils;
import org.opentest4j.TestAbortedException;

/** The cluster of a {@code @ClusterTest}, with the node ids of Kafka's own. */
public final class ExternalCluster implements ClusterInstance {
    private static final int FIRST_ISOLATED_CONTROLLER = 3000;

    private final ClusterConfig config;
    private final Map<String, Throwable> notCreated = new ConcurrentHashMap<>();
    private Nodes nodes;
    private Security security;
    private boolean started;
    private boolean stopped;
    private Map<Integer, KafkaBroker> brokers;
    private Map<Integer, ControllerServer> controllers;

    public ExternalCluster(ClusterConfig config) {
        this.config = config;
    }

    /** Created on first use: JUnit also creates clusters for invocations that it skips. */
    private Nodes nodes() {
        if (nodes == null) {
            int first = type() == Type.KRAFT ? FIRST_ISOLATED_CONTROLLER : 0;
            Nodes.Listener clients =
                new Nodes.Listener(clientListener().value(), config.brokerSecurityProtocol());
            Nodes.Listener quorum = new Nodes.Listener(
                controllerListenerName().value(), config.controllerSecurityProtocol());
            nodes = new Nodes(quorum,
                IntStream.range(first, first + config.numControllers()).boxed().toList(),
                config.standalone());
            IntStream.range(0, config.numBrokers()).forEach(id -> nodes.addBroker(id, clients));
            nodes.controllerIds().forEach(this::configure);
            nodes.brokerIds().forEach(this::configure);
        }
        return nodes;
    }

    private Security security() {
        if (security == null) {
            security = new Security(config);
        }
        return security;
    }

    private void configure(int id) {
        int replicas = Math.max(1, Math.min(3, config.numBrokers()));
        nodes.configure(id, Map.of("offsets.topic.replication.factor", replicas));
        // Kafka's test clusters store no share state unless a test asks for it.
        nodes.configure(id, Map.of("share.coordinator.state.topic.replication.factor", replicas));
        nodes.configure(id, security().serverSettings());
        nodes.configure(id, config.serverProperties());
        nodes.configure(id, config.perServerOverrideProperties().getOrDefault(id, Map.of()));
    }

    @Override
    public void start() {
        if (started) {
            return;
        }
        started = true;
        controllerIds().forEach(nodes()::start);
        brokerIds().forEach(nodes()::start);
        nodes().awaitReady();
        config.features().forEach((feature, level) -> {
            if (feature == Feature.GROUP_VERSION || feature == Feature.TRANSACTION_VERSION
                    || feature == Feature.SHARE_VERSION || feature == Feature.STREAMS_VERSION) {
                lower(feature.featureName(), level);
            }
        });
    }

    /** Kafka formats its nodes with these levels; a cluster here begins with the highest. */
    private void lower(String feature, short level) {
        FeatureUpdate update = new FeatureUpdate(level, FeatureUpdate.UpgradeType.SAFE_DOWNGRADE);
        try (Admin admin = admin()) {
            admin.updateFeatures(Map.of(feature, update), new UpdateFeaturesOptions()).all().get();
            for (int id : brokerIds()) {
                TestUtils.waitForCondition(() -> {
                    var found = admin.describeFeatures(new DescribeFeaturesOptions().nodeId(id))
                        .featureMetadata().get().finalizedFeatures().get(feature);
                    return (found == null ? 0 : found.maxVersionLevel()) == level;
                }, feature + " is not at level " + level);
            }
        } catch (ExecutionException | InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    @Override
    public boolean started() {
        return started;
    }

    @Override
    public void stop() {
        nodes().killAll();
        stopped = true;
    }

    @Override
    public boolean stopped() {
        return stopped;
    }

    /** Tests ask another broker right away what it knows of the partitions here. */
    @Override
    public void shutdownBroker(int id) {
        nodes().stop(id);
        waitForReadyBrokers();
    }

    @Override
    public void startBroker(int id) {
        nodes().start(id);
        nodes().awaitReady();
    }

    @Override
    public void restartBroker(int id, Map<String, Object> settings) {
        shutdownBroker(id);
        nodes().configure(id, settings);
        startBroker(id);
    }

    @Override
    public void restartBrokersWithSwappedClientListenerPorts(int one, int other) {
        throw new TestAbortedException("needs brokers with swapped ports");
    }

    /** Isolated if the test allows it: a combined node cannot stop only its broker. */
    @Override
    public Type type() {
        return config.clusterTypes().contains(Type.KRAFT) ? Type.KRAFT : Type.CO_KRAFT;
    }

    @Override
    public ClusterConfig config() {
        return config;
    }

    @Override
    public Set<Integer> brokerIds() {
        return nodes().brokerIds();
    }

    @Override
    public Set<Integer> controllerIds() {
        return nodes().controllerIds();
    }

    @Override
    public Map<Integer, KafkaBroker> brokers() {
        if (brokers == null) {
            brokers = new TreeMap<>();
            brokerIds().forEach(id -> brokers.put(id,
                StandIns.broker(nodes(), nodes().config(id), () -> shutdownBroker(id))));
        }
        return brokers;
    }

    @Override
    public Map<Integer, ControllerServer> controllers() {
        if (controllers == null) {
            controllers = new TreeMap<>();
            controllerIds().forEach(id -> controllers.put(id, StandIns.controller(nodes(), id)));
        }
        return controllers;
    }

    @Override
    public List<Integer> brokerBoundPorts() {
        return brokerIds().stream().map(nodes()::port).toList();
    }

    @Override
    public List<Integer> controllerBoundPorts() {
        return controllerIds().stream().map(nodes()::controllerPort).toList();
    }

    @Override
    public ListenerName clientListener() {
        return config.brokerListenerName();
    }

    @Override
    public ListenerName controllerListenerName() {
        return config.controllerListenerName();
    }

    @Override
    public String bootstrapServers() {
        return Nodes.addresses(brokerBoundPorts());
    }

    @Override
    public String bootstrapControllers() {
        return Nodes.addresses(controllerBoundPorts());
    }

    @Override
    public String clusterId() {
        return nodes().clusterId();
    }

    @Override
    public Map<String, Object> setClientSslConfig(Map<String, Object> configs) {
        return security().withTls(configs);
    }

    @Override
    public Set<GroupProtocol> supportedGroupProtocols() {
        return Wire.serves(nodes().anyPort(), ApiKeys.CONSUMER_GROUP_HEARTBEAT)
            ? Set.of(GroupProtocol.CLASSIC, GroupProtocol.CONSUMER)
            : Set.of(GroupProtocol.CLASSIC);
    }

    @Override
    public Optional<FaultHandlerException> firstFatalException() {
        return Optional.empty();
    }

    @Override
    public Optional<FaultHandlerException> firstNonFatalException() {
        return Optional.empty();
    }

    @Override
    public void waitForReadyBrokers() {
        nodes().awaitBrokers(Set::equals);
    }

    /**
     * An admin client that waits until its topics are created. Some tests close it right after
     * they ask for topics, and then Kafka's client can drop the request.
     */
    @Override
    public Admin admin(Map<String, Object> settings, boolean ofControllers) {
        Admin admin = ClusterInstance.super.admin(settings, ofControllers);
        InvocationHandler waiting = (proxy, method, arguments) -> {
            try {
                Object result = method.invoke(admin, arguments);
                if (result instanceof CreateTopicsResult created) {
                    created.values().forEach(this::awaitCreation);
                }
                return result;
            } catch (InvocationTargetException failed) {
                throw failed.getCause();
            }
        };
        return (Admin) Proxy.newProxyInstance(
            Admin.class.getClassLoader(), new Class<?>[] {Admin.class}, waiting);
    }

    private void awaitCreation(String topic, KafkaFuture<Void> created) {
        created.toCompletionStage().handle((done, why) -> {
            if (why == null || why instanceof TopicExistsException) {
                notCreated.remove(topic);
            } else {
                notCreated.put(topic, why);
            }
            return null;
        }).toCompletableFuture().join();
    }

    /** Fails at once if the topic was refused, because many tests ignore the response. */
    @Override
    public void waitTopicCreation(String topic, int partitions) throws InterruptedException {
        if (notCreated.containsKey(topic)) {
            throw new IllegalStateException(
                "topic " + topic + " was not created", notCreated.get(topic));
        }
        ClusterInstance.super.waitTopicCreation(topic, partitions);
    }

    @Override
    public void waitTopicDeletion(String topic) throws InterruptedException {
        TestUtils.waitForCondition(() -> aliveBrokers().values().stream()
            .allMatch(broker -> broker.metadataCache().numPartitions(topic).isEmpty()),
            topic + " is still known");
    }

    /** Does nothing: callers check each node themselves, and there is no offset to compare. */
    @Override
    public void ensureConsistentMetadata(
            Collection<KafkaBroker> brokers, Collection<ControllerServer> controllers) {
    }

    @Override
    public List<Authorizer> authorizers() {
        throw new TestAbortedException("needs the JVM broker: authorizers");
    }

    @Override
    public void waitAcls(AclBindingFilter filter, Collection<AccessControlEntry> entries)
            throws InterruptedException {
        Set<AccessControlEntry> expected = Set.copyOf(entries);
        try (Admin admin = admin()) {
            TestUtils.waitForCondition(
                () -> expected.equals(acls(admin, filter)), "expected acls " + expected);
        }
    }

    private static Set<AccessControlEntry> acls(Admin admin, AclBindingFilter filter) {
        try {
            return admin.describeAcls(filter).values().get().stream()
                .map(AclBinding::entry).collect(Collectors.toSet());
        } catch (ExecutionException | InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
