package io.heliograph;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Instant;
import java.util.Base64;
import java.util.List;
import java.util.Map;

/**
 * A record that {@link Cluster#consume(String)} has read.
 *
 * @param keyBytes null if it has no key
 * @param valueBytes null for a tombstone
 * @param headers in their order; a key can occur more than once
 */
public record StoredRecord(int partition, long offset, Instant timestamp, byte[] keyBytes,
        byte[] valueBytes, List<Header> headers) {
    /** A header, whose value can be null. */
    public record Header(String key, byte[] valueBytes) {
        /** The value as UTF-8 text, or null. */
        public String value() {
            return text(valueBytes);
        }

        @Override
        public String toString() {
            return key + "=" + value();
        }
    }

    static StoredRecord of(Map<String, Object> json) {
        var headers = Json.objects(json.get("headers"),
                header -> new Header((String) header.get("key"), decode(header.get("value"))));
        return new StoredRecord(Json.integer(json.get("partition")), (Long) json.get("offset"),
                Instant.ofEpochMilli((Long) json.get("timestamp_ms")), decode(json.get("key")),
                decode(json.get("value")), headers);
    }

    /** The key as UTF-8 text, or null. */
    public String key() {
        return text(keyBytes);
    }

    /** The value as UTF-8 text, or null. */
    public String value() {
        return text(valueBytes);
    }

    @Override
    public String toString() {
        return "StoredRecord[partition=%d, offset=%d, key=%s, value=%s, headers=%s]"
                .formatted(partition, offset, key(), value(), headers);
    }

    private static byte[] decode(Object base64) {
        return base64 == null ? null : Base64.getDecoder().decode((String) base64);
    }

    private static String text(byte[] bytes) {
        return bytes == null ? null : new String(bytes, UTF_8);
    }
}
