package io.heliograph;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Base64;
import java.util.HashMap;
import java.util.Map;

/**
 * A record for {@link Cluster#produce(String, NewRecord...)}. Text is written as UTF-8. Records
 * are immutable.
 *
 * <pre>{@code NewRecord.of("paid").key("order-1").header("source", "shop")}</pre>
 */
public final class NewRecord {
    /** The key, the value and the values of headers are in base64. */
    final Map<String, Object> fields;

    private NewRecord(Map<String, Object> fields) {
        this.fields = fields;
    }

    /** A record with this value. */
    public static NewRecord of(String value) {
        return of(value.getBytes(UTF_8));
    }

    /** A record with a binary value. */
    public static NewRecord of(byte[] value) {
        return new NewRecord(Map.of("value", encode(value)));
    }

    /** A record without a value, which deletes its key from a compacted topic. */
    public static NewRecord tombstone() {
        return new NewRecord(Map.of());
    }

    /** Sets the key. */
    public NewRecord key(String key) {
        return key(key.getBytes(UTF_8));
    }

    /** Sets a binary key. */
    public NewRecord key(byte[] key) {
        return with("key", encode(key));
    }

    /** Sets a header. */
    public NewRecord header(String key, String value) {
        return header(key, value.getBytes(UTF_8));
    }

    /** Sets a header with a binary value. */
    public NewRecord header(String key, byte[] value) {
        var headers = new HashMap<>(Json.object(fields.getOrDefault("headers", Map.of())));
        headers.put(key, encode(value));
        return with("headers", headers);
    }

    /** Sets the partition: by default the one that Kafka's client chooses for the key, or 0. */
    public NewRecord partition(int partition) {
        return with("partition", partition);
    }

    private NewRecord with(String name, Object value) {
        var more = new HashMap<>(fields);
        more.put(name, value);
        return new NewRecord(more);
    }

    private static String encode(byte[] bytes) {
        return Base64.getEncoder().encodeToString(bytes);
    }
}
