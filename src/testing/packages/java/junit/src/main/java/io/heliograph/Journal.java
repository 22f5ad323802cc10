package io.heliograph;

import static java.util.Comparator.comparing;

import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.function.Function;

/**
 * What {@link Cluster#events()}, {@link Cluster#requests()} and {@link Cluster#why} return. A
 * field that does not apply to an entry is null.
 */
public final class Journal {
    private static final DateTimeFormatter TIME_OF_DAY =
            DateTimeFormatter.ofPattern("HH:mm:ss.SSS").withZone(ZoneOffset.UTC);
    private static final int PARTITIONS_SHOWN = 3;

    private Journal() {}

    /**
     * The result of a query.
     *
     * @param entries oldest first
     * @param dropped whether the journal was full, and has dropped entries that might have matched
     * @param next for {@link Filter#after}, to select only what has been added since this query
     */
    public record Page<T>(List<T> entries, boolean dropped, long next) {
        static <T> Page<T> of(Object response, Function<Map<String, Object>, T> convert) {
            var json = Json.object(response);
            Chaos.printWarnings(json);
            return new Page<>(Json.objects(json.get("entries"), convert),
                    (Boolean) json.get("dropped"), (Long) json.get("next"));
        }
    }

    /**
     * Something that has happened in the cluster.
     *
     * @param kind fault, fault-end, control, restart, topic-created, topic-deleted, leader, isr,
     *     rebalance, rebalance-end, commit or abort
     * @param text what has happened, for people
     */
    public record Event(Instant time, String kind, String text, Integer node, String topic,
            Integer partition, String group, String transactionalId) {
        static Event of(Map<String, Object> json) {
            return new Event(timeOf(json), (String) json.get("kind"), (String) json.get("text"),
                    Json.integer(json.get("node")), (String) json.get("topic"),
                    Json.integer(json.get("partition")), (String) json.get("group"),
                    (String) json.get("transactional_id"));
        }

        @Override
        public String toString() {
            return line(time, kind, text);
        }
    }

    /**
     * A client's request. The journal gets it when it has ended.
     *
     * @param time when it arrived
     * @param duration from its arrival until its response was ready
     * @param api Kafka's name of the API, such as "Produce"
     * @param acks for a write: -1 for all replicas, 1 or 0
     * @param readCommitted for a fetch: whether it asks only for committed records
     * @param software for ApiVersions: the name of the client library, if that sends one
     * @param rebalanceTimeoutMs for a request to join a group: max.poll.interval.ms
     * @param truncated whether it has more partitions than the journal keeps for one request
     * @param error the first error anywhere in its response, such as "NOT_COORDINATOR"
     * @param rule the last rule that has hit it
     * @param responded false if its connection ended first, or if it is a write with acks=0
     */
    public record Request(Instant time, Duration duration, int node, String clientId, String api,
            int version, String group, String transactionalId, List<Partition> partitions,
            Integer acks, Boolean readCommitted, String software, Integer rebalanceTimeoutMs,
            boolean truncated, String error, String rule, boolean responded) {
        static Request of(Map<String, Object> json) {
            return new Request(timeOf(json), durationOf(json.get("duration_ms")),
                    Json.integer(json.get("node")), (String) json.get("client_id"),
                    (String) json.get("api"), Json.integer(json.get("version")),
                    (String) json.get("group"), (String) json.get("transactional_id"),
                    Json.objects(json.get("partitions"), Partition::of),
                    Json.integer(json.get("acks")), (Boolean) json.get("read_committed"),
                    (String) json.get("software"), Json.integer(json.get("rebalance_timeout_ms")),
                    (Boolean) json.get("truncated"),
                    (String) json.get("error"), (String) json.get("rule"),
                    (Boolean) json.get("responded"));
        }

        @Override
        public String toString() {
            var text = new StringJoiner("").add(clientId + " -> node " + node)
                    .add(part(" group=%s", group)).add(part(" transaction=%s", transactionalId));
            // Partitions with an error or with records say the most.
            partitions.stream().sorted(comparing(it -> it.error == null && it.count == null))
                    .limit(PARTITIONS_SHOWN).forEach(it -> text.add(" " + it));
            var more = partitions.size() - PARTITIONS_SHOWN;
            text.add(more > 0 ? " and " + more + " more" : "")
                    .add(part(" %s", error)).add(part(" [%s]", rule))
                    .add(" (" + duration.toMillis() + (responded ? " ms)" : " ms, no response)"));
            return line(time, api, text.toString());
        }
    }

    /**
     * One partition of a request, or a topic that it names without partitions.
     *
     * @param offset the first that was written or fetched, or the one committed or looked up
     * @param count how many offsets were written or delivered
     * @param stored whether the broker has stored a write or a commit, even if the client then got
     *     an error or no response
     */
    public record Partition(String topic, Integer partition, Long offset, Long count,
            boolean stored, String error) {
        static Partition of(Map<String, Object> json) {
            return new Partition((String) json.get("topic"), Json.integer(json.get("partition")),
                    (Long) json.get("offset"), (Long) json.get("count"),
                    (Boolean) json.get("stored"), (String) json.get("error"));
        }

        /** Such as "orders-0@42", or with several offsets "orders-0@42..44", which includes 44. */
        @Override
        public String toString() {
            var hasSeveral = offset != null && count != null && count > 1;
            return topic + part("-%s", partition) + part("@%s", offset)
                    + (hasSeveral ? ".." + (offset + count - 1) : "");
        }
    }

    /**
     * What the journal knows about one record.
     *
     * @param writtenBy the client id of each request that has stored it
     * @param deliveredTo the client id of each fetch whose response contained it; a consumer may
     *     discard a response, so its application can have seen the record less often
     * @param committedBy the groups whose last commit is past it
     * @param dropped whether the journal has dropped entries, so that parts may be missing
     * @param lines the story for people: a summary, and then what happened when
     */
    public record Story(List<String> writtenBy, List<String> deliveredTo, List<String> committedBy,
            boolean dropped, List<String> lines) {
        static Story of(Map<String, Object> json) {
            return new Story(Json.strings(json.get("written_by")),
                    Json.strings(json.get("delivered_to")), Json.strings(json.get("committed_by")),
                    (Boolean) json.get("dropped"), Json.strings(json.get("lines")));
        }

        @Override
        public String toString() {
            return String.join("\n", lines);
        }
    }

    static Instant timeOf(Map<String, Object> entry) {
        return Instant.EPOCH.plus(durationOf(entry.get("time_ms")));
    }

    /** A double holds today's times only to the microsecond. */
    private static Duration durationOf(Object milliseconds) {
        return Duration.ofNanos(1000 * Math.round(((Number) milliseconds).doubleValue() * 1000));
    }

    private static String line(Instant time, String kind, String text) {
        return "%s %-13s %s".formatted(TIME_OF_DAY.format(time), kind, text);
    }

    private static String part(String format, Object value) {
        return value == null ? "" : format.formatted(value);
    }
}
