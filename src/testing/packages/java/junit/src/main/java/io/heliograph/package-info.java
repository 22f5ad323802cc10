/**
 * Kafka-compatible clusters for tests, which start in milliseconds and break on purpose.
 *
 * <pre>{@code
 * try (var cluster = Cluster.builder().topic("orders", 6).start()) {
 *     var admin = Admin.create(cluster.clientConfig());
 *     cluster.chaos().crash(Target.leader("orders", 0));
 * }
 * }</pre>
 *
 * <p>With JUnit, {@link io.heliograph.junit.HeliographTest} starts and stops them.
 */
package io.heliograph;
