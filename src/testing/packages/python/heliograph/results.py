"""What a cluster returns: records, mirrors, and the entries of its journal.

These are plain dictionaries with the fields of the HTTP API. A field that does not apply is None.
"""

from typing import Any, TypedDict, TypeVar

_Entry = TypeVar("_Entry")


class Header(TypedDict):
    key: str
    value: str | None


class StoredRecord(TypedDict):
    """A record that `Cluster.consume` has read."""

    partition: int
    offset: int
    #: Milliseconds since 1970.
    timestamp_ms: int
    key: str | None
    value: str | None
    #: In their order. A key can occur more than once.
    headers: list[Header]


class MirrorListing(TypedDict):
    """One mirror of a cluster."""

    name: str
    topic_count: int
    #: None until the source has responded.
    source_cluster_id: str | None
    source_bootstrap: str


class MirrorPartition(TypedDict):
    """One partition of a mirror. A figure that is not known is None."""

    mirror: str
    topic: str
    partition: int
    #: Such as "MIRRORING", "PAUSED", "STOPPED" or "FAILED".
    state: str
    #: The source's end offset, when the source last responded.
    source_offset: int | None
    #: The end offset of the copy.
    destination_offset: int | None
    lag: int | None
    #: The source's leader epoch at the end of the copy, as a stop has recorded it.
    last_mirror_epoch: int | None
    #: Why the partition has failed or makes no progress. A healthy one may have a remark.
    reason: str | None


class Page(list[_Entry]):
    """The entries of the journal that a query has selected, oldest first."""

    def __init__(self, response: dict[str, Any]) -> None:
        super().__init__(response["entries"])
        #: Whether the journal was full, and has dropped entries that might have matched.
        self.dropped: bool = response["dropped"]
        #: As `after` in a later query, it selects only what has been added since this one.
        self.next: int = response["next"]


class Event(TypedDict):
    """Something that has happened in the cluster."""

    #: Milliseconds since 1970, with a fraction.
    time_ms: float
    #: "fault", "fault-end", "control", "restart", "topic-created", "topic-deleted", "leader",
    #: "isr", "rebalance", "rebalance-end", "commit" or "abort".
    kind: str
    text: str
    node: int | None
    topic: str | None
    partition: int | None
    group: str | None
    transactional_id: str | None


class PartitionEntry(TypedDict):
    """One partition of a request, or a topic that it names without partitions."""

    topic: str
    partition: int | None
    #: The first offset that was written or fetched, or the one that was committed or looked up.
    offset: int | None
    #: How many offsets were written or delivered.
    count: int | None
    #: The broker has stored a write or a commit, even if the client got an error or no response.
    stored: bool
    error: str | None


class RequestEntry(TypedDict):
    """A client's request. The journal gets it when it has ended."""

    #: When it arrived, in milliseconds since 1970, with a fraction.
    time_ms: float
    #: From its arrival until its response was ready.
    duration_ms: float
    node: int
    client_id: str
    api: str
    version: int
    group: str | None
    transactional_id: str | None
    partitions: list[PartitionEntry]
    #: For a write: -1 for all replicas, 1 or 0.
    acks: int | None
    #: For a fetch: whether it asks only for the records of committed transactions.
    read_committed: bool | None
    #: For ApiVersions: the name of the client library, if that sends one.
    software: str | None
    #: For a request to join a group: the consumer's max.poll.interval.ms.
    rebalance_timeout_ms: int | None
    #: Whether it has more partitions than the journal keeps for one request.
    truncated: bool
    #: The first error anywhere in its response, such as "NOT_COORDINATOR".
    error: str | None
    #: The last rule that has hit it.
    rule: str | None
    #: False if its connection ended first, or if it is a write with acks=0.
    responded: bool


class Story(TypedDict):
    """What the journal knows about one record."""

    #: The client id of each request that has stored it. An idempotent retry counts too.
    written_by: list[str]
    #: The client id of each fetch whose response contained it. A consumer may discard a response,
    #: so its application can have seen the record less often.
    delivered_to: list[str]
    #: The groups whose last commit is past it.
    committed_by: list[str]
    #: Whether the journal has dropped entries, so that parts of the story may be missing.
    dropped: bool
    #: The story for people: a summary, and then what happened when.
    lines: list[str]
