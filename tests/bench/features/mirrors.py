"""Rows of mirrors of a real Kafka.

The peer of a first copy is a Kafka broker that becomes a new replica of the same partitions,
because the prototype of KIP-1279 copies with Kafka's replica fetcher. The CPU time is that of the
copying broker. The wait lasts from the command until that broker has all records.
"""

import contextlib
import functools
import time
from collections.abc import Callable, Iterator

import harness
from harness.protocol import batches

from features import data, stages
from features.client import TIMEOUT_MS, Client, Fields, expect
from features.rows import Fixture, Operation, Row, Trial, fresh_name
from features.stages import Side

PARTITIONS = 4
LARGE_BATCH_RECORDS = 125
# With this replica id, a Kafka broker also reports the end of a partition that it follows.
DEBUGGING_REPLICA = -2
IDLE_SECONDS = 1
# After a start, a mirror syncs and compares all topics at doubling intervals. The rows run in the
# pause that follows the sync at 15.5 seconds. The part `idle` measures whole intervals.
SETTLE_SECONDS = 17

type Filler = Callable[[Client, data.Topic, int], int]


def small_batches(client: Client, topic: data.Topic, records: int) -> int:
    """Writes as an idempotent producer does. Returns the end offset of the partitions."""
    producer = client.insist("InitProducerId", TransactionalId=None)["ProducerId"]
    end, record = max(1, records // topic.partitions), [batches.record(0, None, b"v" * 50)]

    def batch(sequence: int) -> bytes:
        return batches.batch(record, producer=(producer, 0, sequence),
                             timestamp=data.FIRST_TIMESTAMP + sequence)
    # Replacing the batch in a request is much quicker than encoding another request.
    first = batch(0)
    around = client.request("Produce", **topic.produce(first)).split(first)
    client.pipeline("Produce", (batch(sequence).join(around) for sequence in range(end)),
                    checks_all=False)
    data.wait_for_end(client, [topic], end)
    return end


def large_batches(client: Client, topic: data.Topic, records: int) -> int:
    count = max(1, records // topic.partitions // LARGE_BATCH_RECORDS)
    data.fill(client, topic, data.plain_batch(LARGE_BATCH_RECORDS, 1024), count)
    return count * LARGE_BATCH_RECORDS


def once_for_all_sides(create: Fixture) -> Fixture:
    """The first side sets it up at the common source, and removes it last."""
    current = []

    @contextlib.contextmanager
    def fixture(side: Side, size: int) -> Iterator[object]:
        with contextlib.ExitStack() as stack:
            if not current:
                current.append(stack.enter_context(create(side, size)))
                stack.callback(current.clear)
            yield current[0]
    return fixture


def filled_source(fill: Filler) -> Fixture:
    @contextlib.contextmanager
    def fixture(side: Side, records: int) -> Iterator[tuple[data.Topic, int]]:
        address = side.source.bootstrap
        with data.temporary_topics(address, 1, PARTITIONS) as [topic], Client(address) as client:
            yield topic, fill(client, topic, records)
    return once_for_all_sides(fixture)


class Mirror:
    def __init__(self, client: Client, side: Side, topics: list[data.Topic]) -> None:
        self.client, self.topics, self.name = client, topics, fresh_name("mirror")
        self.fields = {"MirrorName": self.name, "Topics": [topic.entry() for topic in topics]}
        client.insist("CreateMirror", MirrorName=self.name,
                      Config=[{"Name": "bootstrap.servers", "Value": side.source.bootstrap}])

    def start(self) -> None:
        self.client.ask("StartMirrorTopics", **self.fields)

    def wait_state(self, state: str) -> None:
        wanted = [state] * sum(topic.partitions for topic in self.topics)
        harness.eventually(
            lambda: states(self.client.ask("DescribeMirrors", MirrorNames=[self.name])) == wanted,
            120, f"the state {state}")

    def remove(self) -> None:
        """Deletes the mirror and its copies."""
        self.client.ask("StopMirrorTopics", **self.fields)
        self.wait_state("STOPPED")
        data.delete_topics(self.client, self.topics)
        self.client.insist("DeleteMirror", MirrorName=self.name)


def states(response: Fields) -> list[str]:
    return data.of_partitions(response["Mirrors"][0], "State")


def copy_by_mirror(trial: Trial) -> None:
    topic, end = trial.shared
    with trial.meter.paused():
        mirror = Mirror(trial.client, trial.side, [topic])
    with trial.meter:
        mirror.start()
        data.wait_for_end(trial.client, [topic], end)
    with trial.meter.paused():
        mirror.remove()


def copy_by_reassignment(trial: Trial, source: Client) -> None:
    def assign(replicas: list[int]) -> None:
        source.ask("AlterPartitionReassignments", TimeoutMs=TIMEOUT_MS,
                   Topics=[topic.entry(Replicas=replicas)])

    def is_in_sync() -> bool:
        metadata = source.ask("Metadata", Topics=[{"Name": topic.name}])
        return all(2 in nodes for nodes in data.of_partitions(metadata, "IsrNodes"))

    def is_removed() -> bool:
        return not any(trial.side.cluster.data().glob(f"{topic.name}-*"))
    topic, end = trial.shared
    with trial.meter:
        assign([1, 2])
        data.wait_for_end(trial.client, [topic], end, DEBUGGING_REPLICA)
    with trial.meter.paused():
        harness.eventually(is_in_sync, 60, "the end of the reassignment", interval=0.01)
        assign([1])
        harness.eventually(is_removed, 60, "the removal of the replicas", interval=0.01)


def first_copy(trial: Trial) -> Operation:
    if trial.side.binary:
        return lambda: copy_by_mirror(trial)
    source = trial.enter_context(Client(trial.side.source.bootstrap))
    return lambda: copy_by_reassignment(trial, source)


@once_for_all_sides
def source_topics(side: Side, count: int) -> contextlib.AbstractContextManager[list[data.Topic]]:
    return data.temporary_topics(side.source.bootstrap, count, 1)


@contextlib.contextmanager
def mirrored_topics(side: Side, count: int) -> Iterator[Mirror]:
    with source_topics(side, count) as topics, side.connect() as client:
        mirror = Mirror(client, side, topics)
        mirror.start()
        mirror.wait_state("MIRRORING")
        time.sleep(SETTLE_SECONDS)
        yield mirror
        mirror.remove()


def describe(trial: Trial) -> Operation:
    return trial.client.prepared("DescribeMirrors", states, ["MIRRORING"] * trial.size,
                                 MirrorNames=[trial.shared.name])


def describe_with_tool(trial: Trial) -> Operation:
    command = [trial.side.binary, "kafka-mirrors", "--bootstrap-server",
               trial.side.cluster.bootstrap, "--describe"]
    return lambda: expect(trial.meter.run(command).count(b"MIRRORING"), trial.size)


def idle(trial: Trial) -> Operation:
    def operation() -> None:
        with trial.meter:
            time.sleep(IDLE_SECONDS)
    trial.callback(trial.shared.wait_state, "MIRRORING")
    return operation


_copy_row = functools.partial(Row, prepare=first_copy, stage=stages.copying, peer="a new replica")
_mirror_row = functools.partial(Row, stage=stages.copying, fixture=mirrored_topics, peer=None)
ROWS = [
    _copy_row("mirror-small-batches", "first copy of {} batches of one record", 40_000,
              fixture=filled_source(small_batches)),
    _copy_row("mirror-1k", "first copy of {} records of 1 KiB", 30_000,
              fixture=filled_source(large_batches)),
    _mirror_row("describe-mirrors", "DescribeMirrors, {} topics", 100, describe),
    _mirror_row("tool-mirrors", "kafka-mirrors --describe, {} topics", 100, describe_with_tool,
                is_program=True),
    _mirror_row("mirror-idle", "a second between syncs, {} idle topics", 100, idle),
]
