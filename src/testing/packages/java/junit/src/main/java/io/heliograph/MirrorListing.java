package io.heliograph;

import java.util.Map;

/**
 * One mirror of a cluster.
 *
 * @param sourceClusterId null until the source has responded
 */
public record MirrorListing(String name, int topicCount, String sourceClusterId,
        String sourceBootstrap) {
    static MirrorListing of(Map<String, Object> json) {
        return new MirrorListing((String) json.get("name"), Json.integer(json.get("topic_count")),
                (String) json.get("source_cluster_id"), (String) json.get("source_bootstrap"));
    }
}
