"""The topics, records and groups that rows work on, and the requests that name them."""

import contextlib
import functools
import json
import random
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import batched, cycle, islice
from typing import Any

import harness
from confluent_kafka import Producer
from harness.clusters import segments
from harness.protocol import batches

from features.client import TIMEOUT_MS, Client, ErrorResponse, Fields, expect
from features.rows import Trial, fresh_name
from features.stages import BATCH_BYTES_MAX, Side

CODECS = {"none": 0, "gzip": batches.GZIP, "snappy": batches.SNAPPY, "lz4": batches.LZ4,
          "zstd": batches.ZSTD}
VALUE_BYTES = 230
LATEST = -1
FIRST_TIMESTAMP = int(time.time() - 3600) * 1000


@dataclass(frozen=True)
class Topic:
    name: str
    identity: int
    partitions: int

    def entry(self, list_name: str = "Partitions", **fields: Any) -> Fields:
        """This topic in any request, with these fields for each partition. The APIs have different
        names for the same things, and each picks its own."""
        indexes = range(self.partitions)
        return {"Name": self.name, "Topic": self.name, "TopicName": self.name,
                "TopicId": self.identity, "NumPartitions": self.partitions,
                "PartitionIndexes": indexes,
                list_name: [{"Index": index, "Partition": index, "PartitionIndex": index, **fields}
                            for index in indexes]}

    def produce(self, batch: bytes, transaction: str | None = None) -> Fields:
        """The fields of a request that writes the batch to each partition."""
        return {"Acks": -1, "TimeoutMs": TIMEOUT_MS, "TransactionalId": transaction,
                "TopicData": [self.entry("PartitionData", Records=batch)]}

    def fetch(self, partition_bytes: int, offset: int = 0) -> Fields:
        return {"MinBytes": 1,
                "Topics": [self.entry(FetchOffset=offset, PartitionMaxBytes=partition_bytes)]}


def of_partitions(response: Fields, name: str) -> list[Any]:
    """One field of each partition in a response."""
    topics = response["Topics" if "Topics" in response else "Responses"]
    return [partition[name] for topic in topics for partition in
            topic["Partitions" if "Partitions" in topic else "PartitionResponses"]]


def ends_request(topics: list[Topic], replica: int = -1) -> Fields:
    return {"ReplicaId": replica, "TimeoutMs": TIMEOUT_MS,
            "Topics": [topic.entry(Timestamp=LATEST) for topic in topics]}


def wait_for_end(client: Client, topics: list[Topic], end: int, replica: int = -1) -> None:
    """Waits until every partition is served, and has this end offset."""
    fields = ends_request(topics, replica)
    harness.eventually(
        lambda: set(of_partitions(client.ask("ListOffsets", **fields), "Offset")) == {end},
        120, f"the end offset {end}", interval=0.005, retry_on=ErrorResponse)


def create_topics(client: Client, count: int, partitions: int,
                  config: dict[str, object] | None = None) -> list[Topic]:
    """Creates them on broker 1, and waits until they are served."""
    placed = [{"PartitionIndex": index, "BrokerIds": [1]} for index in range(partitions)]
    configs = [{"Name": name, "Value": str(value)} for name, value in (config or {}).items()]
    created = client.ask("CreateTopics", timeoutMs=TIMEOUT_MS, Topics=[
        {"Name": fresh_name("topic"), "NumPartitions": -1, "ReplicationFactor": -1,
         "Assignments": placed, "Configs": configs} for _ in range(count)])["Topics"]
    topics = sorted((Topic(it["Name"], it["TopicId"], partitions) for it in created),
                    key=lambda topic: topic.name)
    expect(len(topics), count)
    wait_for_end(client, topics, 0)
    return topics


def delete_topics(client: Client, topics: list[Topic]) -> None:
    client.ask("DeleteTopics", TimeoutMs=TIMEOUT_MS, Topics=[{"Name": it.name} for it in topics])


@contextlib.contextmanager
def temporary_topics(address: str, count: int, partitions: int,
                     config: dict[str, object] | None = None) -> Iterator[list[Topic]]:
    """It has its own connection, because a failed row may leave responses unread."""
    with Client(address) as client:
        topics = create_topics(client, count, partitions, config)
        try:
            yield topics
        finally:
            delete_topics(client, topics)


def new_topic(trial: Trial, partitions: int = 1) -> Topic:
    return trial.enter_context(temporary_topics(trial.side.cluster.bootstrap, 1, partitions))[0]


@functools.cache
def _distinct_values() -> list[bytes]:
    chance = random.Random(1)
    words = ["".join(chance.choices("etaoinshrdlucmfw", k=chance.randint(3, 9)))
             for _ in range(500)]
    orders = (json.dumps({"id": number, "customer": f"{chance.getrandbits(64):016x}",
                          "status": "paid", "cents": chance.randrange(100_000),
                          "note": " ".join(chance.choices(words, k=50))})
              for number in range(10_000))
    return [order[:VALUE_BYTES - 2].encode() + b'"}' for order in orders]


def values(count: int) -> list[bytes]:
    """Orders in JSON. They are the same in each run."""
    return list(islice(cycle(_distinct_values()), count))


def write(address: str, topic: Topic, records: list[bytes], per_batch: int,
          codec: str = "none") -> None:
    """Fills an empty partition 0 with librdkafka, which has all codecs. The timestamp of a record
    is FIRST_TIMESTAMP plus its offset."""
    producer = Producer({
        "bootstrap.servers": address, "compression.type": codec, "linger.ms": 10_000,
        "batch.num.messages": per_batch, "batch.size": BATCH_BYTES_MAX, "log_level": 0,
        "message.max.bytes": BATCH_BYTES_MAX, "queue.buffering.max.messages": 0})
    for offset, value in enumerate(records):
        producer.produce(topic.name, value, partition=0, timestamp=FIRST_TIMESTAMP + offset)
    expect(producer.flush(120), 0)
    with Client(address) as client:
        wait_for_end(client, [topic], len(records))


def first_batch(client: Client, topic: Topic) -> segments.Batch:
    [records] = of_partitions(client.ask("Fetch", **topic.fetch(1)), "Records")
    return segments.parse(records)[0]


def compressed_batch(trial: Trial, count: int, codec: str) -> bytes:
    """A batch of this many orders, as librdkafka sends it."""
    if (count, codec) not in _compressed_batches:
        topic = new_topic(trial)
        write(trial.side.cluster.bootstrap, topic, values(count), count, codec)
        batch = first_batch(trial.client, topic)
        expect((batch.count, batch.attributes), (count, CODECS[codec]))
        _compressed_batches[count, codec] = batch.raw
    return _compressed_batches[count, codec]


_compressed_batches: dict[tuple[int, str], bytes] = {}


@functools.cache
def plain_batch(count: int = 1, value_bytes: int | None = None) -> bytes:
    """A batch of orders, or with `value_bytes` of random bytes."""
    chosen = [random.Random(1).randbytes(value_bytes)] * count if value_bytes else values(count)
    return batches.batch([batches.record(delta, None, value)
                          for delta, value in enumerate(chosen)])


def fill(client: Client, topic: Topic, batch: bytes, count: int) -> None:
    """Writes a batch this many times to each partition of an empty topic."""
    client.pipeline("Produce", [client.request("Produce", **topic.produce(batch))] * count,
                    checks_all=False)
    wait_for_end(client, [topic], count * segments.parse(batch)[0].count)


def commit_request(group: str, topic: Topic, offset: int = 1) -> Fields:
    return {"GroupId": group, "Topics": [topic.entry(CommittedOffset=offset)]}


def wait_for_coordinators(client: Client) -> None:
    """Waits until all shards of the group coordinator have loaded."""
    client.insist("FindCoordinator", CoordinatorKeys=["bench"])
    client.insist("OffsetFetch", Groups=[{"GroupId": f"bench-{number}"} for number in range(200)])


@contextlib.contextmanager
def temporary_groups(side: Side, count: int) -> Iterator[list[str]]:
    """Yields the names. The groups must exist, and have no members, at the end."""
    names = [fresh_name("group") for _ in range(count)]
    with side.connect() as client:
        wait_for_coordinators(client)
        yield names
        for some in batched(names, 1000, strict=False):
            client.ask("DeleteGroups", GroupsNames=some)


def new_group(trial: Trial) -> str:
    return trial.enter_context(temporary_groups(trial.side, 1))[0]


# ---- fixtures ----

@contextlib.contextmanager
def wide_topic(side: Side, partitions: int) -> Iterator[Topic]:
    """A topic with one record in each partition."""
    with (temporary_topics(side.cluster.bootstrap, 1, partitions) as [topic],
          side.connect() as client):
        fill(client, topic, plain_batch(), 1)
        yield topic


def many_topics(side: Side, count: int) -> contextlib.AbstractContextManager[list[Topic]]:
    """Empty topics of one partition."""
    return temporary_topics(side.cluster.bootstrap, count, 1)


@contextlib.contextmanager
def many_groups(side: Side, count: int) -> Iterator[list[str]]:
    """Groups without members, each with the offsets of two partitions."""
    with (wide_topic(side, 2) as topic, temporary_groups(side, count) as groups,
          side.connect() as client):
        client.pipeline("OffsetCommit", (
            client.request("OffsetCommit", **commit_request(group, topic)) for group in groups))
        yield groups


@contextlib.contextmanager
def long_topic(side: Side, count: int) -> Iterator[Topic]:
    """One partition with this many orders."""
    with temporary_topics(side.cluster.bootstrap, 1, 1) as [topic]:
        write(side.cluster.bootstrap, topic, values(count), 500)
        yield topic


def alternating(operations: list[Callable[[], object]]) -> Callable[[], object]:
    """An operation that runs the next of these each time."""
    following = cycle(operations)
    return lambda: next(following)()
