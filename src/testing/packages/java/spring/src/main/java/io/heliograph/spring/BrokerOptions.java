package io.heliograph.spring;

import io.heliograph.Cluster;
import io.heliograph.ClusterBuilder;
import io.heliograph.HeliographException;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.StringReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.env.Environment;
import org.springframework.core.io.DefaultResourceLoader;
import org.springframework.core.io.support.PropertiesLoaderUtils;
import org.springframework.util.ResourceUtils;

/** Translates the annotation into the options of a cluster. */
record BrokerOptions(EmbeddedHeliograph annotation, Environment environment) {
    /** Common in tests for Spring's broker, but the cluster chooses or does not need them. */
    private static final Pattern IGNORED = Pattern.compile(
            "(advertised\\.)?(listeners|port|host\\.name)|log\\.dirs?|(broker|node)\\.id"
            + "|zookeeper\\..*|listener\\.security\\.protocol\\.map"
            + "|process\\.roles|controller\\.quorum\\.(voters|bootstrap\\.servers)"
            + "|(controller|inter\\.broker)\\.listener\\.names?");
    private static final Pattern LISTENER = Pattern.compile("(\\w+)://.*:(\\d+)");
    private static final Set<Integer> PORTS_OF_THIS_JVM = ConcurrentHashMap.newKeySet();
    private static final int PARTITIONS_DEFAULT = 2;

    HeliographBroker start() {
        var settings = settings();
        var file = resolve(annotation.file());
        var builder = file.isEmpty() ? withSpringDefaults() : withFile(file);
        builder.port(ifFree(firstPort(settings)));
        if (annotation.count() != 0) {
            builder.nodes(annotation.count());
        }
        if (annotation.partitions() != 0) {
            builder.setting("num.partitions", annotation.partitions());
        }
        if (annotation.schemaRegistry()) {
            builder.schemaRegistry();
        }
        settings.stringPropertyNames().stream().filter(IGNORED.asMatchPredicate().negate())
                .forEach(key -> builder.setting(key, resolve(settings.getProperty(key))));
        var topics = Arrays.stream(annotation.topics()).map(this::resolve).toList();
        var partitions =
                annotation.partitions() == 0 ? PARTITIONS_DEFAULT : annotation.partitions();
        topics.forEach(topic -> builder.topic(topic, partitions));
        var version = resolve(annotation.kafkaVersion());
        if (!version.isEmpty()) {
            builder.kafkaVersion(version);
        }
        var cluster = builder.start();
        return new HeliographBroker(cluster, file.isEmpty() ? topics : topics(cluster), partitions,
                Duration.ofSeconds(annotation.adminTimeout()), annotation.clearBetweenTests());
    }

    private static ClusterBuilder withSpringDefaults() {
        return Cluster.builder().nodes(1).arguments("--first-node-id=0")
                // As in Spring's broker: 50 partitions take a while to create and to delete.
                .setting("offsets.topic.num.partitions", 5)
                .setting("num.partitions", PARTITIONS_DEFAULT);
    }

    private static ClusterBuilder withFile(String location) {
        try {
            return Cluster.builder().file(ResourceUtils.getFile(location).toPath());
        } catch (FileNotFoundException error) {
            throw new HeliographException(error.getMessage(), error);
        }
    }

    /** The topics that the annotation and its file have declared. */
    private static List<String> topics(Cluster cluster) {
        return cluster.run("kafka-topics", "--list", "--exclude-internal").lines()
                .filter(name -> !name.isEmpty() && !name.equals("_schemas")).toList();
    }

    /** Leaves unknown placeholders in place: they do no harm in a setting that is ignored. */
    private Properties settings() {
        var settings = new Properties();
        var location = resolve(annotation.brokerPropertiesLocation());
        try {
            if (!location.isEmpty()) {
                var file = new DefaultResourceLoader().getResource(location);
                PropertiesLoaderUtils.fillProperties(settings, file);
                settings.replaceAll(
                        (key, value) -> environment.resolvePlaceholders((String) value));
            }
            var lines = String.join("\n", annotation.brokerProperties());
            settings.load(new StringReader(environment.resolvePlaceholders(lines)));
        } catch (IOException error) {
            throw new HeliographException("cannot read broker properties from " + location, error);
        }
        return settings;
    }

    private int firstPort(Properties settings) {
        var listeners = list(settings.getProperty("listeners", ""));
        var protocols = list(settings.getProperty("listener.security.protocol.map", ""));
        var controllers = list(settings.getProperty("controller.listener.names", "CONTROLLER"));
        var forClients = listeners.stream()
                .filter(it -> controllers.stream().noneMatch(one -> it.startsWith(one + ":")))
                .toList();
        var listener = LISTENER.matcher(String.join(",", forClients));
        // Without listeners, the map can still secure the one that Spring's broker calls EXTERNAL.
        var name = listener.matches() ? listener.group(1) : "EXTERNAL";
        var protocol = protocols.stream().filter(it -> it.startsWith(name + ":")).findFirst();
        if (protocol.orElse(name).matches("(.*:)?(SSL|SASL_.*)") || forClients.size() > 1
                || (forClients.size() == 1 && !listener.matches())) {
            throw new HeliographException("clients must have one PLAINTEXT listener, not "
                    + listeners + " with the protocols " + protocols
                    + ": remove these settings, or use Cluster.builder() for TLS and logins");
        }
        if (listener.matches()) {
            return Integer.parseInt(listener.group(2));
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

    /** Kafka ignores the case of listeners and protocols. */
    private static List<String> list(String text) {
        return Arrays.stream(text.toUpperCase(Locale.ROOT).replace(" ", "").split(","))
                .filter(it -> !it.isEmpty()).toList();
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
