package kafka.server;

import heliograph.HarnessCluster;
import java.util.List;
import java.util.Locale;
import java.util.Properties;
import java.util.stream.Stream;
import kafka.utils.Logging;
import kafka.utils.TestInfoUtils;
import org.apache.kafka.clients.consumer.GroupProtocol;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.internals.Exit;
import org.apache.kafka.metadata.storage.Formatter;
import org.apache.kafka.server.common.MetadataVersion;
import org.apache.kafka.server.fault.MockFaultHandler;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.TestInfo;
import org.junit.jupiter.params.provider.Arguments;
import org.opentest4j.TestAbortedException;
import scala.Option;
import scala.collection.immutable.Seq;
import scala.jdk.javaapi.CollectionConverters;

/**
 * Replaces Kafka's class of the same name, the base of its older tests: the brokers that a test
 * creates here are stand-ins for the nodes of one external cluster. Compiled Scala code calls the
 * members, hence their names.
 */
public abstract class QuorumTestHarness implements Logging {
    private final MockFaultHandler faultHandler = new MockFaultHandler("harness");
    private String logIdent = "";
    private TestInfo testInfo;
    private HarnessCluster cluster;

    @BeforeEach
    public void setUp(TestInfo info) {
        testInfo = info;
        cluster = new HarnessCluster(kraftControllerConfigs(info).head());
        Exit.setExitProcedure((code, message) -> {
            throw new IllegalStateException("the test would exit with " + code + ": " + message);
        });
    }

    @AfterEach
    public void tearDown() {
        Exit.resetExitProcedure();
    }

    public KafkaBroker createBroker(
            KafkaConfig config, Time time, boolean startup, Option<String> threads) {
        return cluster.add(config, startup);
    }

    public Time createBroker$default$2() {
        return Time.SYSTEM;
    }

    public boolean createBroker$default$3() {
        return true;
    }

    public Option<String> createBroker$default$4() {
        return Option.empty();
    }

    public ControllerServer controllerServer() {
        return cluster.controller();
    }

    public scala.collection.Seq<ControllerServer> controllerServers() {
        return seq(controllerServer());
    }

    public void shutdownKRaftController() {
        cluster.shutdownController();
    }

    /** Called during setup: aborts a test whose group protocol is not served. */
    public Option<GroupProtocol> maybeGroupProtocolSpecified() {
        Option<GroupProtocol> protocol = TestInfoUtils.maybeGroupProtocolSpecified(testInfo);
        if (protocol.contains(GroupProtocol.CONSUMER)
                && !cluster.serves(ApiKeys.CONSUMER_GROUP_HEARTBEAT)) {
            throw new TestAbortedException("needs the group protocol 'consumer'");
        }
        return protocol;
    }

    public GroupProtocol groupProtocolFromTestParameters() {
        return maybeGroupProtocolSpecified().get();
    }

    public SecurityProtocol controllerListenerSecurityProtocol() {
        return SecurityProtocol.PLAINTEXT;
    }

    public scala.collection.Seq<SecurityProtocol> extraControllerSecurityProtocols() {
        return seq();
    }

    public scala.collection.Seq<Properties> kraftControllerConfigs(TestInfo info) {
        return seq(new Properties());
    }

    public MetadataVersion metadataVersion() {
        return MetadataVersion.latestTesting();
    }

    public void addFormatterSettings(Formatter formatter) {
    }

    public MockFaultHandler faultHandler() {
        return faultHandler;
    }

    @Override
    public String logIdent() {
        return logIdent;
    }

    @Override
    public void logIdent_$eq(String ident) {
        logIdent = ident;
    }

    public static Stream<Arguments> getTestGroupProtocolParametersAll() {
        return Stream.concat(getTestGroupProtocolParametersClassicGroupProtocolOnly(),
            getTestGroupProtocolParametersConsumerGroupProtocolOnly());
    }

    public static Stream<Arguments> getTestGroupProtocolParametersClassicGroupProtocolOnly() {
        return Stream.of(Arguments.of(GroupProtocol.CLASSIC.name().toLowerCase(Locale.ROOT)));
    }

    public static Stream<Arguments> getTestGroupProtocolParametersConsumerGroupProtocolOnly() {
        return Stream.of(Arguments.of(GroupProtocol.CONSUMER.name().toLowerCase(Locale.ROOT)));
    }

    @SafeVarargs
    private static <T> Seq<T> seq(T... elements) {
        return CollectionConverters.asScala(List.of(elements)).toSeq();
    }
}
