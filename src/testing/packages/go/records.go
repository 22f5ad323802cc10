// The records that a test writes and reads without a Kafka client of its own.

package heliograph

import "encoding/json"

// NewRecord is a record for [Cluster.Produce]. Its key, value and header values are text, or
// base64 if the command has the option [WithBase64].
type NewRecord struct {
	// Key is left out if it is empty.
	Key   string
	Value string
	// Tombstone writes a record without a value.
	Tombstone bool
	Headers   map[string]string
	// Partition is by default the one that Kafka's Java client chooses for the key, or 0 without a
	// key.
	Partition *int
}

// Values returns records that have only these values:
//
//	cluster.Produce(t, "orders", heliograph.Values("a", "b"))
func Values(values ...string) []NewRecord {
	records := make([]NewRecord, len(values))
	for i, value := range values {
		records[i].Value = value
	}
	return records
}

// MarshalJSON encodes the record for the HTTP API.
func (r NewRecord) MarshalJSON() ([]byte, error) {
	fields := map[string]any{"partition": r.Partition}
	if r.Key != "" {
		fields["key"] = r.Key
	}
	if !r.Tombstone {
		fields["value"] = r.Value
	}
	if r.Headers != nil {
		fields["headers"] = r.Headers
	}
	return json.Marshal(fields)
}

// StoredRecord is a record that [Cluster.Consume] has read. Its key, value and header values are
// text, or base64 if the command has the option [WithBase64].
type StoredRecord struct {
	Partition int   `json:"partition"`
	Offset    int64 `json:"offset"`
	// TimestampMs is in milliseconds since 1970.
	TimestampMs int64 `json:"timestamp_ms"`
	// Key is empty if the record has none.
	Key   string `json:"key"`
	Value string `json:"value"`
	// Tombstone is set if the record has no value, as opposed to an empty one.
	Tombstone bool `json:"tombstone,omitempty"`
	// Headers are in their order. A key can occur more than once.
	Headers []Header `json:"headers"`
}

// Header is a header of a [StoredRecord].
type Header struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// UnmarshalJSON decodes a record of the HTTP API.
func (r *StoredRecord) UnmarshalJSON(text []byte) error {
	// This type has the same fields, but not this method.
	type fields StoredRecord
	if err := json.Unmarshal(text, (*fields)(r)); err != nil {
		return err
	}
	var nullable struct{ Value *string }
	err := json.Unmarshal(text, &nullable)
	r.Tombstone = r.Tombstone || nullable.Value == nil
	return err
}
