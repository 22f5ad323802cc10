package io.heliograph;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/**
 * What happens to the next request of an API, for {@link Chaos#inject}. A request must match every
 * filter. Rules are immutable.
 *
 * <pre>{@code Rule.error("Produce", "NOT_ENOUGH_REPLICAS").topic("orders").count(2)}</pre>
 */
public final class Rule {
    final Map<String, Object> fields;

    private Rule(Map<String, Object> fields) {
        this.fields = fields;
    }

    /** Closes the request's connection. */
    public static Rule close(String api) {
        return new Rule(Map.of("api", api, "effect", "close"));
    }

    /** Carries the request out, but loses its response. */
    public static Rule loseResponse(String api) {
        return new Rule(Map.of("api", api, "effect", "lose_response"));
    }

    /** Responds with one of Kafka's errors, given by its name. */
    public static Rule error(String api, String error) {
        return new Rule(Map.of("api", api, "effect", Map.of("error", error)));
    }

    /** Delays the request. */
    public static Rule delay(String api, Duration delay) {
        return new Rule(Map.of("api", api, "effect", Map.of("delay_ms", delay.toMillis())));
    }

    /** Names the rule. By default the cluster does. */
    public Rule name(String name) {
        return with("name", name);
    }

    /** Hits this many requests: by default one, or with {@link #share} any number. */
    public Rule count(int count) {
        return with("count", count);
    }

    /** Hits this share of the requests: above 0, and at most 1. */
    public Rule share(double share) {
        return with("share", share);
    }

    /** Matches only requests with this client.id. */
    public Rule clientId(String clientId) {
        return with("client_id", clientId);
    }

    /** Matches only requests to this node. */
    public Rule node(Target node) {
        return with("node", node);
    }

    /** Matches only requests for this topic. */
    public Rule topic(String topic) {
        return with("topic", topic);
    }

    /** Matches only requests for this partition. */
    public Rule partition(int partition) {
        return with("partition", partition);
    }

    /** Matches only requests for this group. */
    public Rule group(String group) {
        return with("group", group);
    }

    private Rule with(String name, Object value) {
        var more = new HashMap<>(fields);
        more.put(name, value);
        return new Rule(more);
    }
}
