"""Rows that write, read and look up records."""

import contextlib
import itertools
from functools import partial

from harness.clusters import segments

from features import data
from features.client import TIMEOUT_MS, Client, Fields, decode, expect
from features.data import of_partitions
from features.rows import Operation, Row, Trial

# A long warm-up must not fill the disk.
TOPIC_BYTES_MAX = 4 << 30


class Writer:
    """An operation that writes a batch to each partition of its topic, and checks the offsets."""

    def __init__(self, trial: Trial, batch: bytes, partitions: int = 1,
                 config: dict[str, object] | None = None, client: Client | None = None) -> None:
        self.trial, self.client, self.batch = trial, client or trial.client, batch
        self.partitions, self.config = partitions, config
        self.records = segments.parse(batch)[0].count
        self.cleanup = trial.enter_context(contextlib.ExitStack())
        self._replace_topic()

    def _replace_topic(self) -> None:
        self.cleanup.close()
        [self.topic] = self.cleanup.enter_context(data.temporary_topics(
            self.trial.side.cluster.bootstrap, 1, self.partitions, self.config))
        self.request = self.client.request("Produce", **self.topic.produce(self.batch))
        self.sent = 0

    def __call__(self) -> None:
        response = decode("Produce", self.client.exchange(self.request))
        expect(of_partitions(response, "BaseOffset"), [self.sent * self.records] * self.partitions)
        self.sent += 1
        if self.sent * len(self.request) > TOPIC_BYTES_MAX:
            with self.trial.meter.paused():
                self._replace_topic()


def fetching(trial: Trial, batch: bytes, count: int, client: Client | None = None) -> Operation:
    """Reads this many batches from the start of a partition, which has more."""
    topic = data.new_topic(trial)
    data.fill(trial.client, topic, batch, count + 1)
    return (client or trial.client).prepared(
        "Fetch", checksums, [[segments.parse(batch)[0].crc] * count],
        **topic.fetch(count * len(batch)))


def checksums(response: Fields) -> list[list[int]]:
    return [[batch.crc for batch in segments.parse(records)]
            for records in of_partitions(response, "Records")]


def produce_records(trial: Trial) -> Operation:
    return Writer(trial, data.plain_batch(trial.size))


def produce_partitions(trial: Trial) -> Operation:
    return Writer(trial, data.plain_batch(), partitions=trial.size)


def produce_large(trial: Trial) -> Operation:
    return Writer(trial, data.plain_batch(1, 1000 * trial.size))


def fetch_partitions(trial: Trial) -> Operation:
    wanted = [[segments.parse(data.plain_batch())[0].crc]] * trial.size
    return trial.client.prepared("Fetch", checksums, wanted, **trial.shared.fetch(1 << 20))


def fetch_session(trial: Trial) -> Operation:
    opened = trial.client.ask("Fetch", SessionEpoch=0, **trial.shared.fetch(1 << 20, offset=1))
    session, epochs = opened["SessionId"], itertools.count(1)
    assert session, "the broker has opened no session"

    def operation() -> None:
        response = trial.client.ask("Fetch", SessionId=session, SessionEpoch=next(epochs))
        expect((response["SessionId"], response["Responses"]), (session, []))
    return operation


def latest_offsets(trial: Trial) -> Operation:
    return trial.client.prepared("ListOffsets", partial(of_partitions, name="Offset"),
                                 [1] * trial.size, **data.ends_request([trial.shared]))


def epoch_ends(trial: Trial) -> Operation:
    return trial.client.prepared(
        "OffsetForLeaderEpoch", partial(of_partitions, name="EndOffset"), [1] * trial.size,
        ReplicaId=-1, Topics=[trial.shared.entry(LeaderEpoch=0)])


def describe_producers(trial: Trial) -> Operation:
    return trial.client.prepared(
        "DescribeProducers", partial(of_partitions, name="ActiveProducers"), [[]] * trial.size,
        Topics=[trial.shared.entry()])


def offset_by_time(trial: Trial, codec: str) -> Operation:
    """Looks up records all over the log, and at all places in their batches of 500."""
    topic = data.new_topic(trial)
    data.write(trial.side.cluster.bootstrap, topic, data.values(trial.size), 500, codec)
    return data.alternating([trial.client.prepared(
        "ListOffsets", partial(of_partitions, name="Offset"), [offset], ReplicaId=-1,
        TimeoutMs=TIMEOUT_MS, Topics=[topic.entry(Timestamp=data.FIRST_TIMESTAMP + offset)])
        for offset in (step * 7919 % trial.size for step in range(50))])


ROWS = [
    Row("produce", "Produce, a batch of {} record(s)", 1, produce_records),
    Row("produce-batch", "Produce, a batch of {} records", 400, produce_records),
    Row("produce-partitions", "Produce, a record to each of {} partitions", 24,
        produce_partitions),
    Row("produce-large", "Produce, a record of {} kB", 800, produce_large),
    Row("fetch-small-batches", "Fetch, {} old batches of one record", 400,
        lambda trial: fetching(trial, data.plain_batch(), trial.size)),
    Row("fetch-batches", "Fetch, {} old batches of 16 kB", 6,
        lambda trial: fetching(trial, data.plain_batch(67), trial.size)),
    Row("fetch-large", "Fetch, a record of {} kB", 800,
        lambda trial: fetching(trial, data.plain_batch(1, 1000 * trial.size), 1)),
    Row("offset-by-time", "ListOffsets by time, among {} records", 5000,
        partial(offset_by_time, codec="none")),
    Row("offset-by-time-gzip", "ListOffsets by time, among {} in gzip", 5000,
        partial(offset_by_time, codec="gzip")),
    *(Row(name, what, 20, prepare, fixture=data.wide_topic) for name, what, prepare in [
        ("fetch-partitions", "Fetch, a record from each of {} partitions", fetch_partitions),
        ("fetch-session", "Fetch, a session of {} idle partitions", fetch_session),
        ("latest-offsets", "ListOffsets, the ends of {} partitions", latest_offsets),
        ("epoch-ends", "OffsetForLeaderEpoch, {} partitions", epoch_ends),
        ("describe-producers", "DescribeProducers, {} partitions", describe_producers)]),
]
