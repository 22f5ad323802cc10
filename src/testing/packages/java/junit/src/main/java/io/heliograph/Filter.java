package io.heliograph;

import java.util.HashMap;
import java.util.Map;

/**
 * Selects the entries of the journal that match everything that is set, for
 * {@link Cluster#events(Filter)} and {@link Cluster#requests(Filter)}. Filters are immutable.
 *
 * <pre>{@code new Filter().api("Produce").topic("orders").errors()}</pre>
 */
public final class Filter {
    final Map<String, Object> fields;

    /** A filter in which nothing is set. */
    public Filter() {
        this(Map.of());
    }

    private Filter(Map<String, Object> fields) {
        this.fields = fields;
    }

    /** Only what was added after the query that returned this {@link Journal.Page#next}. */
    public Filter after(long next) {
        return with("after", next);
    }

    /** Only this many of the newest entries. */
    public Filter last(int count) {
        return with("last", count);
    }

    /** For events: only these kinds, such as "fault", "leader" or "rebalance". */
    public Filter kind(String... kinds) {
        return with("kind", String.join(",", kinds));
    }

    /** For requests: only these APIs, such as "Produce". */
    public Filter api(String... apis) {
        return with("api", String.join(",", apis));
    }

    /** For requests: only those with this client.id. */
    public Filter clientId(String clientId) {
        return with("client_id", clientId);
    }

    /** For requests: only those that got an error. */
    public Filter errors() {
        return with("errors", true);
    }

    /** Only entries of the node with this id. */
    public Filter node(int id) {
        return with("node", id);
    }

    /** Only entries that name this topic. */
    public Filter topic(String topic) {
        return with("topic", topic);
    }

    /** Only entries that name this partition. */
    public Filter partition(int partition) {
        return with("partition", partition);
    }

    /** Only entries that name this group. */
    public Filter group(String group) {
        return with("group", group);
    }

    /** Only entries that name this transactional id. */
    public Filter transactionalId(String transactionalId) {
        return with("transactional_id", transactionalId);
    }

    /** Also idle fetches, heartbeats and the events of Kafka's internal topics. */
    public Filter all() {
        return with("all", true);
    }

    private Filter with(String name, Object value) {
        var more = new HashMap<>(fields);
        more.put(name, value);
        return new Filter(more);
    }
}
