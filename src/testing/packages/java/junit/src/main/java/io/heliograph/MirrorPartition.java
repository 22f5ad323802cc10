package io.heliograph;

import java.util.Map;

/**
 * One partition of a mirror. A figure that is not known is null.
 *
 * @param state such as "MIRRORING", "PAUSED", "STOPPED" or "FAILED"
 * @param sourceOffset the source's end offset, when the source last responded
 * @param destinationOffset the end offset of the copy
 * @param lastMirrorEpoch the source's leader epoch at the end of the copy, once it has stopped
 * @param reason why the partition has failed or makes no progress, a remark on a healthy one,
 *     or null
 */
public record MirrorPartition(String mirror, String topic, int partition, String state,
        Long sourceOffset, Long destinationOffset, Long lag, Integer lastMirrorEpoch,
        String reason) {
    static MirrorPartition of(Map<String, Object> json) {
        return new MirrorPartition((String) json.get("mirror"), (String) json.get("topic"),
                Json.integer(json.get("partition")), (String) json.get("state"),
                (Long) json.get("source_offset"), (Long) json.get("destination_offset"),
                (Long) json.get("lag"), Json.integer(json.get("last_mirror_epoch")),
                (String) json.get("reason"));
    }
}
