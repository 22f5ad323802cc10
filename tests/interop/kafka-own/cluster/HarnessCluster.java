package heliograph;

import java.util.List;
import java.util.Properties;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.security.auth.SecurityProtocol;

/** The cluster for a test of Kafka's older harness: one controller, and brokers added to it. */
public final class HarnessCluster {
    private static final int CONTROLLER_ID = 1000;

    private final Nodes nodes = new Nodes(
        new Nodes.Listener("CONTROLLER", SecurityProtocol.PLAINTEXT), List.of(CONTROLLER_ID));
    private final Thread testThread = Thread.currentThread();

    public HarnessCluster(Properties controllerSettings) {
        nodes.configure(CONTROLLER_ID, controllerSettings);
        nodes.start(CONTROLLER_ID);
        nodes.awaitReady();
    }

    public BrokerServer add(KafkaConfig config, boolean start) {
        int id = config.brokerId();
        SecurityProtocol protocol = config.interBrokerSecurityProtocol();
        nodes.addBroker(id, new Nodes.Listener(protocol.name, protocol));
        nodes.configure(id, config.originals());
        nodes.setLogDir(id, config.logDirs().get(0));
        if (start) {
            nodes.start(id);
        }
        return StandIns.broker(nodes, config, () -> shutdownBroker(id));
    }

    /** Other threads shut brokers down only to discard them, so a clean stop is of no use. */
    private void shutdownBroker(int id) {
        if (Thread.currentThread() == testThread) {
            nodes.stop(id);
        } else {
            nodes.kill(id);
        }
    }

    public ControllerServer controller() {
        return StandIns.controller(nodes, CONTROLLER_ID);
    }

    public void shutdownController() {
        nodes.stop(CONTROLLER_ID);
    }

    public boolean serves(ApiKeys key) {
        return Wire.serves(nodes.anyPort(), key);
    }
}
