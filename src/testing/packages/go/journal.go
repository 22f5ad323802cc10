// Queries of a cluster's journal, which has the requests of clients and the events that explain
// them.

package heliograph

import (
	"fmt"
	"net/url"
	"reflect"
	"strings"
	"testing"
)

// Page is the result of a query of the journal.
type Page[Entry any] struct {
	// Entries has the oldest first.
	Entries []Entry `json:"entries"`
	// Dropped is set if the journal was full, and has dropped entries that might have matched.
	Dropped bool `json:"dropped"`
	// Next selects only what has been added since this query, if a later one has it as After.
	Next uint64 `json:"next"`
}

// EventFilter selects the events that match everything that is set.
type EventFilter struct {
	// After selects only what was added after the query that returned this number as Next.
	After uint64
	// Last selects only this many of the newest ones.
	Last int
	// Kind is one kind of [Event], or several with commas between them.
	Kind string
	// Node and Partition are pointers, because 0 is a valid id and index.
	Node, Partition               *int
	Topic, Group, TransactionalID string
	// All includes the events of Kafka's internal topics, which are otherwise left out unless Topic
	// names one.
	All bool
}

// RequestFilter selects the requests that match everything that is set.
type RequestFilter struct {
	// After selects only what was added after the query that returned this number as Next.
	After uint64
	// Last selects only this many of the newest ones.
	Last int
	// API is one API, such as "Produce", or several with commas between them.
	API      string
	ClientID string
	// Node and Partition are pointers, because 0 is a valid id and index.
	Node, Partition               *int
	Topic, Group, TransactionalID string
	// Errors selects only requests that got an error.
	Errors bool
	// All includes idle fetches and heartbeats, which are otherwise left out unless API names them.
	All bool
}

// Event is something that has happened in the cluster. Fields that do not apply are nil or empty.
type Event struct {
	// TimeMs is in milliseconds since 1970, with a fraction.
	TimeMs float64 `json:"time_ms"`
	// Kind is "fault", "fault-end", "control", "restart", "topic-created", "topic-deleted",
	// "leader", "isr", "rebalance", "rebalance-end", "commit" or "abort".
	Kind string `json:"kind"`
	// Text says what has happened, for people.
	Text            string `json:"text"`
	Node            *int   `json:"node"`
	Topic           string `json:"topic"`
	Partition       *int   `json:"partition"`
	Group           string `json:"group"`
	TransactionalID string `json:"transactional_id"`
}

// RequestEntry is a client's request. The journal gets it when it has ended.
type RequestEntry struct {
	// TimeMs is when it arrived, in milliseconds since 1970, with a fraction.
	TimeMs float64 `json:"time_ms"`
	// DurationMs is the time from its arrival until its response was ready.
	DurationMs      float64          `json:"duration_ms"`
	Node            int              `json:"node"`
	ClientID        string           `json:"client_id"`
	API             string           `json:"api"`
	Version         int              `json:"version"`
	Group           string           `json:"group"`
	TransactionalID string           `json:"transactional_id"`
	Partitions      []PartitionEntry `json:"partitions"`
	// Acks is that of a write: -1 for all replicas, 1 or 0. It is nil for other requests.
	Acks *int `json:"acks"`
	// ReadCommitted is set for a fetch that asks only for the records of committed transactions.
	ReadCommitted bool `json:"read_committed"`
	// Software is the name of the client library in an ApiVersions request, or empty.
	Software string `json:"software"`
	// RebalanceTimeoutMs is max.poll.interval.ms in a request to join a group, or 0.
	RebalanceTimeoutMs int `json:"rebalance_timeout_ms"`
	// Truncated is set if it has more partitions than the journal keeps for one request.
	Truncated bool `json:"truncated"`
	// Error is the first error anywhere in its response, such as "NOT_COORDINATOR", or empty.
	Error string `json:"error"`
	// Rule is the last rule that has hit it, or empty.
	Rule string `json:"rule"`
	// Responded is false if its connection ended first, or if it is a write with acks=0.
	Responded bool `json:"responded"`
}

// PartitionEntry is one partition of a request, or a topic that it names without partitions.
type PartitionEntry struct {
	Topic     string `json:"topic"`
	Partition *int   `json:"partition"`
	// Offset is the first one that was written or fetched, or the one that was committed or looked
	// up. It is nil if there is none.
	Offset *int64 `json:"offset"`
	// Count is the number of offsets that were written or delivered.
	Count int64 `json:"count"`
	// Stored is set if the broker has stored a write or a commit, even if the client then got an
	// error or no response.
	Stored bool   `json:"stored"`
	Error  string `json:"error"`
}

// Story is what the journal knows about one record.
type Story struct {
	// WrittenBy has the client id of each request that has stored it, also of an idempotent retry.
	WrittenBy []string `json:"written_by"`
	// DeliveredTo has the client id of each fetch whose response contained it. A consumer may
	// discard a response, so its application can have seen the record less often.
	DeliveredTo []string `json:"delivered_to"`
	// CommittedBy has the groups whose last commit is past it.
	CommittedBy []string `json:"committed_by"`
	// Dropped is set if the journal has dropped entries, so that parts may be missing.
	Dropped bool `json:"dropped"`
	// Lines are the story for people: a summary, and then what happened when.
	Lines []string `json:"lines"`
}

func (s Story) String() string { return strings.Join(s.Lines, "\n") }

// Events returns the journal's faults, restarts, changes of leaders, rebalances and outcomes of
// transactions.
func (c *Cluster) Events(t testing.TB, filter EventFilter) Page[Event] {
	t.Helper()
	return readPage[Event](t, c, "/api/events?"+query(map[string]any{
		"after": filter.After, "last": filter.Last, "kind": filter.Kind, "node": filter.Node,
		"topic": filter.Topic, "partition": filter.Partition, "group": filter.Group,
		"transactional_id": filter.TransactionalID, "all": filter.All,
	}))
}

// Requests returns the journal's requests of clients.
func (c *Cluster) Requests(t testing.TB, filter RequestFilter) Page[RequestEntry] {
	t.Helper()
	return readPage[RequestEntry](t, c, "/api/requests?"+query(map[string]any{
		"after": filter.After, "last": filter.Last, "api": filter.API, "node": filter.Node,
		"client_id": filter.ClientID, "topic": filter.Topic, "partition": filter.Partition,
		"group": filter.Group, "transactional_id": filter.TransactionalID,
		"errors": filter.Errors, "all": filter.All,
	}))
}

// Why tells who has written a record such as "orders-0@42", to whom it was delivered, and who has
// committed past it. It fails the test if the journal has no request for the record.
func (c *Cluster) Why(t testing.TB, record string) (story Story) {
	t.Helper()
	must(t, c.Chaos.get("/api/why?record="+url.QueryEscape(record), &story))
	return story
}

// readPage sends a query, and logs its warnings.
func readPage[Entry any](t testing.TB, c *Cluster, path string) Page[Entry] {
	t.Helper()
	var response struct {
		Page[Entry]
		Warnings []string
	}
	must(t, c.Chaos.get(path, &response))
	for _, warning := range response.Warnings {
		t.Log(warningPrefix, warning)
	}
	return response.Page
}

// query encodes the parameters that do not have their zero value.
func query(parameters map[string]any) string {
	values := url.Values{}
	for name, parameter := range parameters {
		if value := reflect.ValueOf(parameter); !value.IsZero() {
			values.Set(name, fmt.Sprint(reflect.Indirect(value)))
		}
	}
	return values.Encode()
}
