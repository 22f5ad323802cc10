package heliograph

// MirrorListing is one mirror of a cluster.
type MirrorListing struct {
	Name       string `json:"name"`
	TopicCount int    `json:"topic_count"`
	// SourceClusterID is empty until the source has responded.
	SourceClusterID string `json:"source_cluster_id"`
	SourceBootstrap string `json:"source_bootstrap"`
}

// MirrorPartition is one partition of a mirror. A figure that is not known is nil.
type MirrorPartition struct {
	Mirror    string `json:"mirror"`
	Topic     string `json:"topic"`
	Partition int    `json:"partition"`
	// State is, for example, "MIRRORING", "PAUSED", "STOPPED" or "FAILED".
	State string `json:"state"`
	// SourceOffset is the source's end offset, when the source last responded.
	SourceOffset *int64 `json:"source_offset"`
	// DestinationOffset is the end offset of the copy.
	DestinationOffset *int64 `json:"destination_offset"`
	Lag               *int64 `json:"lag"`
	// LastMirrorEpoch is the source's leader epoch at the end of the copy, once it has stopped.
	LastMirrorEpoch *int `json:"last_mirror_epoch"`
	// Reason says why the partition has failed or makes no progress.
	// A healthy one may have a remark.
	Reason string `json:"reason"`
}
