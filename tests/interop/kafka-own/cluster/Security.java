package heliograph;

import static org.apache.kafka.common.test.JaasUtils.KAFKA_PLAIN_ADMIN;
import static org.apache.kafka.common.test.JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD;
import static org.apache.kafka.common.test.JaasUtils.KAFKA_PLAIN_USER1;
import static org.apache.kafka.common.test.JaasUtils.KAFKA_PLAIN_USER1_PASSWORD;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.security.plain.PlainLoginModule;
import org.apache.kafka.common.test.SslManager;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;

/** The certificates and users that Kafka's tests expect of a cluster with secured listeners. */
final class Security {
    private static final String PLAIN_MODULE = PlainLoginModule.class.getName();

    private final SecurityProtocol clientProtocol;
    private final Map<String, Object> serverSettings = new HashMap<>();
    private SslManager certificates;

    Security(ClusterConfig config) {
        clientProtocol = config.brokerSecurityProtocol();
        if (hasTls(clientProtocol) || hasTls(config.controllerSecurityProtocol())) {
            certificates = new SslManager();
            serverSettings.putAll(certificates.createSslConfig());
            serverSettings.put("ssl.endpoint.identification.algorithm", "");
        }
        if (hasSasl(clientProtocol) || hasSasl(config.controllerSecurityProtocol())) {
            String users = jaas(Map.of(
                "username", KAFKA_PLAIN_ADMIN, "password", KAFKA_PLAIN_ADMIN_PASSWORD,
                "user_" + KAFKA_PLAIN_ADMIN, KAFKA_PLAIN_ADMIN_PASSWORD,
                "user_" + KAFKA_PLAIN_USER1, KAFKA_PLAIN_USER1_PASSWORD));
            List.of(config.brokerListenerName(), config.controllerListenerName())
                .forEach(listener -> serverSettings.put(jaasKey(listener), users));
            serverSettings.putAll(Map.of(
                "sasl.enabled.mechanisms", "PLAIN",
                "sasl.mechanism.inter.broker.protocol", "PLAIN",
                "sasl.mechanism.controller.protocol", "PLAIN",
                "authorizer.class.name", StandardAuthorizer.class.getName(),
                // The harness is anonymous, on a listener that tests do not know.
                "super.users", "User:ANONYMOUS;User:" + KAFKA_PLAIN_ADMIN));
        }
    }

    Map<String, Object> serverSettings() {
        return serverSettings;
    }

    /** Adds what a client needs for a listener with TLS, unless the test has set it. */
    Map<String, Object> withTls(Map<String, Object> settings) {
        if (!hasTls(clientProtocol)) {
            return settings;
        }
        Map<String, Object> all = new HashMap<>(certificates.createClientSslConfig());
        all.put("security.protocol", clientProtocol.name);
        all.put("ssl.endpoint.identification.algorithm", "");
        if (hasSasl(clientProtocol)) {
            all.put("sasl.mechanism", "PLAIN");
            all.put("sasl.jaas.config", jaas(
                Map.of("username", KAFKA_PLAIN_ADMIN, "password", KAFKA_PLAIN_ADMIN_PASSWORD)));
        }
        all.putAll(settings);
        return all;
    }

    private static boolean hasSasl(SecurityProtocol protocol) {
        return protocol.name.startsWith("SASL");
    }

    private static boolean hasTls(SecurityProtocol protocol) {
        return protocol.name.endsWith("SSL");
    }

    private static String jaasKey(ListenerName listener) {
        return listener.saslMechanismConfigPrefix("PLAIN") + "sasl.jaas.config";
    }

    private static String jaas(Map<String, ?> options) {
        return options.entrySet().stream()
            .map(option -> " " + option.getKey() + "=\"" + option.getValue() + "\"")
            .collect(Collectors.joining("", PLAIN_MODULE + " required", ";"));
    }
}
