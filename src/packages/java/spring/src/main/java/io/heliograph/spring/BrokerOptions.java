package io.heliograph.spring;

import io.heliograph.Cluster;
import io.heliograph.HeliographException;
import java.io.IOException;
import java.io.StringReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.Arrays;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.env.Environment;
import org.springframework.core.io.DefaultResourceLoader;
import org.springframework.core.io.support.PropertiesLoaderUtils;
import org.springframework.kafka.test.EmbeddedKafkaBroker;

/** Translates the annotation into the options of a cluster. */
record BrokerOptions(EmbeddedHeliograph annotation, Environment environment) {
    /** Common in tests for Spring's broker, but the cluster chooses or does not need them. */
    private static final Pattern IGNORED = Pattern.compile(
            "(advertised\\.)?(listeners|port|host\\.name)|log\\.dirs?|(broker|node)\\.id"
            + "|zookeeper\\..*|listener\\.security\\.protocol\\.map"
            + "|(controller|inter\\.broker)\\.listener\\.names?");
    private static final Pattern LISTENER = Pattern.compile("\\w+://.*:(\\d+)");
    private static final Pattern SECURED = Pattern.compile("\\b(SSL|SASL_\\w+)\\b");
    private static final Set<Integer> PORTS_OF_THIS_JVM = ConcurrentHashMap.newKeySet();

    HeliographBroker start() {
        var settings = settings();
        var builder = Cluster.builder().nodes(annotation.count()).arguments("--first-node-id=0")
                .port(ifFree(firstPort(settings)))
                // As in Spring's broker: 50 partitions take a while to create and to delete.
                .setting("offsets.topic.num.partitions", 5)
                .setting("num.partitions", annotation.partitions());
        settings.stringPropertyNames().stream().filter(IGNORED.asMatchPredicate().negate())
                .forEach(key -> builder.setting(key, settings.getProperty(key)));
        var topics = Arrays.stream(annotation.topics()).map(this::resolve).toList();
        topics.forEach(topic -> builder.topic(topic, annotation.partitions()));
        var version = resolve(annotation.kafkaVersion());
        if (!version.isEmpty()) {
            builder.kafkaVersion(version);
        }
        var cluster = builder.start();
        System.setProperty(EmbeddedKafkaBroker.SPRING_EMBEDDED_KAFKA_BROKERS, cluster.bootstrap());
        return new HeliographBroker(cluster, topics, annotation.partitions(),
                Duration.ofSeconds(annotation.adminTimeout()));
    }

    private Properties settings() {
        var settings = new Properties();
        var location = resolve(annotation.brokerPropertiesLocation());
        try {
            if (!location.isEmpty()) {
                var file = new DefaultResourceLoader().getResource(location);
                PropertiesLoaderUtils.fillProperties(settings, file);
                settings.replaceAll((key, value) -> resolve((String) value));
            }
            var lines = String.join("\n", annotation.brokerProperties());
            settings.load(new StringReader(resolve(lines)));
        } catch (IOException error) {
            throw new HeliographException("cannot read broker properties from " + location, error);
        }
        return settings;
    }

    private int firstPort(Properties settings) {
        var listeners = settings.getProperty("listeners", "");
        var protocols = settings.getProperty("listener.security.protocol.map", "");
        var forClients = Arrays.stream(listeners.split(",")).map(String::strip)
                .filter(it -> !it.isEmpty() && !it.startsWith("CONTROLLER:")).toList();
        var listener = LISTENER.matcher(String.join(",", forClients));
        if (SECURED.matcher(listeners + "," + protocols).find() || forClients.size() > 1
                || (forClients.size() == 1 && !listener.matches())) {
            throw new HeliographException("clients must have one PLAINTEXT listener, not '"
                    + listeners + "' with the protocols '" + protocols
                    + "': remove these settings, or use Cluster.builder() for TLS and logins");
        }
        if (listener.matches()) {
            return Integer.parseInt(listener.group(1));
        }
        var ports = annotation.ports();
        for (var at = 1; at < ports.length; at++) {
            if (ports[at] != (ports[0] == 0 ? 0 : ports[0] + at)) {
                throw new HeliographException(
                        "ports must be consecutive or all 0, but are " + Arrays.toString(ports));
            }
        }
        return ports.length == 0 ? 0 : ports[0];
    }

    /** Spring's KRaft broker ignores ports, so suites name the same one in all their contexts. */
    private static int ifFree(int port) {
        try {
            if (port != 0) {
                new ServerSocket(port, 1, InetAddress.getLoopbackAddress()).close();
                PORTS_OF_THIS_JVM.add(port);
            }
            return port;
        } catch (IOException inUse) {
            if (!PORTS_OF_THIS_JVM.contains(port)) {
                // A client with a fixed address would write to that process.
                throw new HeliographException("port " + port + " belongs to another process: "
                        + "remove the port from the annotation, and connect to "
                        + "${spring.embedded.kafka.brokers}", inUse);
            }
            LogFactory.getLog(EmbeddedHeliograph.class).warn("Port " + port + " is in use, so the "
                    + "brokers take free ports. Connect to ${spring.embedded.kafka.brokers}.");
            return 0;
        }
    }

    private String resolve(String text) {
        return environment.resolveRequiredPlaceholders(text);
    }
}
