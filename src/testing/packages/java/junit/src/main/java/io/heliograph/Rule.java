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

    /**
     * Responds with one of Kafka's errors, given by its name. What the error reports really
     * happens: after REQUEST_TIMED_OUT the request has been executed, and after UNKNOWN_MEMBER_ID
     * the member is removed.
     */
    public static Rule error(String api, String error) {
        return new Rule(Map.of("api", api, "effect", Map.of("error", error)));
    }

    /** Responds with one of Kafka's errors, and does nothing else. */
    public static Rule bareError(String api, String error) {
        return new Rule(Map.of("api", api, "effect", Map.of("bare_error", error)));
    }

    /** Delays the request. */
    public static Rule delay(String api, Duration delay) {
        return new Rule(Map.of("api", api, "effect", Map.of("delay_ms", delay.toMillis())));
    }

    /**
     * Holds every matching request before it is executed, until {@link Chaos#release} or
     * {@link Chaos#dropHeld}.
     */
    public static Rule hold(String api) {
        return new Rule(Map.of("api", api, "effect", "hold"));
    }

    /** Like {@link #hold}, but executes each request and holds its response. */
    public static Rule holdResponse(String api) {
        return new Rule(Map.of("api", api, "effect", "hold_response"));
    }

    /** Executes the request, and asks the client to pause for this long. */
    public static Rule throttle(String api, Duration pause) {
        return new Rule(Map.of("api", api, "effect", Map.of("throttle_ms", pause.toMillis())));
    }

    /** For a fetch that returns records: gives its first batch a wrong checksum. */
    public static Rule corrupt(String api) {
        return new Rule(Map.of("api", api, "effect", "corrupt"));
    }

    /** Only counts every matching request, for {@link Chaos#awaitRule(String)}. */
    public static Rule countOnly(String api) {
        return new Rule(Map.of("api", api, "effect", "count"));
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

    /** Matches only requests for this transactional id. */
    public Rule transactionalId(String transactionalId) {
        return with("transactional_id", transactionalId);
    }

    /** For a hold: it expires this long after its first request, by default after a minute. */
    public Rule timeout(Duration timeout) {
        return with("timeout_ms", timeout.toMillis());
    }

    private Rule with(String name, Object value) {
        var more = new HashMap<>(fields);
        more.put(name, value);
        return new Rule(more);
    }
}
