package org.apache.kafka.common.test.junit;

import heliograph.ExternalCluster;
import java.util.HashMap;
import java.util.List;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.utils.internals.Exit;
import org.junit.jupiter.api.extension.AfterTestExecutionCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.Extension;
import org.junit.jupiter.api.extension.TestTemplateInvocationContext;

/**
 * Replaces Kafka's class of the same name: each {@code @ClusterTest} gets a cluster in other
 * processes. Kafka's own extension creates and calls it.
 */
public final class RaftClusterInvocationContext implements TestTemplateInvocationContext {
    private static final long EXIT_WAIT_MS = 5_000;

    private final String name;
    private final ClusterConfig config;
    private final boolean combined;

    public RaftClusterInvocationContext(String name, ClusterConfig config, boolean combined) {
        this.name = name;
        this.config = name.startsWith("testOnlineMigration") ? withLongInterval(config) : config;
        this.combined = combined;
    }

    /**
     * These tests expect about 50 requests to complete within one assignment interval. The default
     * of one second is too short for that on a busy machine.
     */
    private static ClusterConfig withLongInterval(ClusterConfig config) {
        var settings = new HashMap<>(config.serverProperties());
        settings.putIfAbsent("group.consumer.assignment.interval.ms", "10000");
        return ClusterConfig.builder(config).setServerProperties(settings).build();
    }

    /** In Kafka's own format: the type distinguishes a test from its twin of the other type. */
    @Override
    public String getDisplayName(int index) {
        return name + " [" + index + "] Type=Raft-" + (combined ? "Combined" : "Isolated") + ", "
            + String.join(",", config.displayTags());
    }

    @Override
    public List<Extension> getAdditionalExtensions() {
        ExternalCluster cluster = new ExternalCluster(config);
        BeforeEachCallback start = context -> {
            // A tool that fails would end the JVM.
            Exit.setExitProcedure((code, message) -> {
                throw new IllegalStateException(
                    "the test would exit with " + code + ": " + message);
            });
            if (config.isAutoStart()) {
                cluster.start();
            }
        };
        AfterTestExecutionCallback stop = context -> {
            Exit.resetExitProcedure();
            cluster.stop();
            joinExecutorThreads();
        };
        return List.of(start, stop, new ClusterInstanceParameterResolver(cluster));
    }

    /**
     * Kafka's extension checks for leaked threads next. Those of an executor that the test has
     * shut down may still be exiting, because our cluster stops much sooner than Kafka's.
     */
    private static void joinExecutorThreads() throws InterruptedException {
        long deadline = System.currentTimeMillis() + EXIT_WAIT_MS;
        for (Thread thread : Thread.getAllStackTraces().keySet()) {
            if (thread.getName().startsWith("pool-")) {
                thread.join(Math.max(1, deadline - System.currentTimeMillis()));
            }
        }
    }
}
