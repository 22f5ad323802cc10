"""A topic that fails over from a real Kafka and is backfilled. librdkafka reads both sides."""

import base64
import contextlib
import itertools
import json
import random
import subprocess
import time
from collections import namedtuple

from confluent_kafka import KafkaError, TopicPartition

import harness
from harness.clients import confluent, transactions
from harness.clusters import segments
from harness.protocol import wire

Record = namedtuple("Record", "partition offset key value headers timestamp")
DRAIN = ("--drain", "--quiet-period", "200ms")
COPIED = ("--until", "copied")
REFUSED = 3


def read(cluster, topic, partitions, group="read-all", **settings):
    """All committed records, sorted by partition and offset."""
    settings = {"enable.partition.eof": True, "fetch.wait.max.ms": 10, "check.crcs": True,
                **settings}
    found, unread = [], set(range(partitions))
    deadline = time.monotonic() + 60
    with contextlib.closing(confluent.consumer(cluster, group, **settings)) as client:
        client.list_topics(topic, timeout=20)
        client.assign([TopicPartition(topic, index, 0) for index in unread])
        while unread:
            assert time.monotonic() < deadline, f"no end of {topic} in {unread}"
            for it in client.consume(2000, 0.05):
                if it.error():
                    assert it.error().code() == KafkaError._PARTITION_EOF, it.error()
                    unread.discard(it.partition())
                else:
                    found.append(Record(it.partition(), it.offset(), it.key(), it.value(),
                                        it.headers(), it.timestamp()[1]))
    return sorted(found, key=lambda it: it[:2])


def ends(cluster, topic, partitions):
    """The end offsets, each from the node that leads the partition."""
    found = [-1] * partitions
    for address in cluster.bootstrap.split(","):
        with wire.Connection(address) as connection:
            found = list(map(max, found, wire.log_ends(connection, topic, partitions)))
    return found


def exported(file, topic):
    """A topic's records in a file of --export."""
    def decode(text):
        return None if text is None else base64.b64decode(text)
    return [Record(it["partition"], it["offset"], decode(it["key"]), decode(it["value"]),
                   [(decode(header["key"]).decode(), decode(header["value"]))
                    for header in it["headers"]] or None, it["timestamp"])
            for it in map(json.loads, file.read_text().splitlines()) if it["topic"] == topic]


def write_properties(file, settings):
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))


def promptly(options):
    """Adds a short quiet period to the options of a failback, unless they name one."""
    return options if "--quiet-period" in options else ("--quiet-period", "200ms", *options)


def codes(report):
    return [error["code"] for error in report["errors"]]


def notes(report):
    return {note["code"]: note["text"] for note in report["notes"]}


def total(report, field):
    return sum(row[field] for row in report["partitions"])


def output(run):
    """All that a run has printed, without its line breaks."""
    return " ".join(run.log.read_text().split())


def details(run):
    """The report that a run has saved beside its output, without its line breaks."""
    reports = run.log.parent.glob("failback-*.txt")
    return " ".join(word for report in reports for word in report.read_text().split())


def assert_ends(run, code, text=""):
    assert run.child.wait(120) == code, run.tail()
    assert text in output(run)


@contextlib.contextmanager
def lost_in_a_power_cut(trip, topic=None):
    """Kafka dies after the block, without the records that the topic got during it."""
    files = segments.find(trip.kafka.data(), f"{topic or trip.topic}-*/*.log")
    flushed = {file: file.read_bytes() for file in files}
    assert flushed
    yield
    trip.kafka.kill()
    for file, content in flushed.items():
        file.write_bytes(content)


class RoundTrip:
    """One topic, and a mirror of the same name.

    A complete failback swaps the standby's log for a copy of Kafka's, so that the two are equal
    whatever it has lost. The checks of a failback therefore use what `remember` has read before.
    """

    def __init__(self, kafka, standby, topic, directory):
        self.kafka, self.standby, self.topic, self.directory = kafka, standby, topic, directory
        self.cli, self.partitions = standby.mirrors(), 0
        self.config, self.file = directory / "kafka.properties", directory / "saved.jsonl"
        self.numbers, self.runs, self.groups = itertools.count(), [], {}
        # For each partition, where its log ended before and after the stop's control records.
        self.stop_ends = {}
        self.remembered, self.remembered_ends = None, None
        self.connect(kafka.bootstrap)

    def connect(self, address, **settings):
        """Sets how the tool reaches Kafka."""
        write_properties(self.config, {"bootstrap.servers": address, **settings})

    def mirror(self, partitions=1, history=10, settings=None, **config):
        self.partitions = partitions
        harness.create_topic(self.kafka, self.topic, partitions, **config)
        self.write(self.kafka, history, **{"enable.idempotence": True})
        self.cli.create(self.topic, self.kafka.bootstrap, **(settings or {}))
        self.must("--start", "--wait")

    def wait_copied(self):
        def copied():
            rows = sorted(self.cli.describe(self.topic), key=lambda row: row["partition"])
            return [row["destinationOffset"] for row in rows] == self.ends()
        harness.eventually(copied, what="a complete copy")

    def stop(self):
        self.wait_copied()
        copied = self.ends()
        self.must("--stop", "--wait")
        self.stop_ends = dict(enumerate(zip(copied, ends(self.standby, self.topic, len(copied)))))

    def fail_over(self, *arguments, **options):
        self.mirror(*arguments, **options)
        self.stop()

    def selection(self):
        return "--mirror", self.topic, "--topics", self.topic

    def must(self, *arguments):
        return self.cli.must(*self.selection(), *arguments)

    def send(self, client, count, size=10, key=None):
        """Writes `count` distinct records to each partition."""
        errors = []
        client.list_topics(self.topic, timeout=20)
        for _, index in itertools.product(range(count), range(self.partitions)):
            number = str(next(self.numbers))
            client.produce(self.topic, random.randbytes(size), key or number, index,
                           headers=[("number", number)],
                           on_delivery=lambda error, _: errors.append(error))
        assert client.flush(60) == 0 and not any(errors), errors[:3]

    def write(self, cluster, count, size=10, key=None, **settings):
        self.send(confluent.producer(cluster, **settings), count, size, key)

    def begin(self, cluster, count=3, **options):
        """Returns a new producer with an open transaction."""
        client = transactions.producer(cluster, f"{self.topic}-{next(self.numbers)}", **options)
        client.begin_transaction()
        self.send(client, count)
        return client

    def transact(self, count, size=10):
        """Writes transactions of three records to the standby, and aborts every third."""
        client = transactions.producer(self.standby, self.topic)
        for number in range(count):
            client.begin_transaction()
            self.send(client, 3, size)
            (client.abort_transaction if number % 3 == 1 else client.commit_transaction)(30)
        self.wait_stable(self.standby)

    def wait_stable(self, cluster):
        """Waits for the markers: a transaction's end is acknowledged before they are written."""
        def watermarks(client):
            return [client.get_watermark_offsets(TopicPartition(self.topic, index), 10)
                    for index in range(self.partitions)]
        everything = {"isolation.level": "read_uncommitted"}
        with (contextlib.closing(confluent.consumer(cluster, "ends")) as stable,
              contextlib.closing(confluent.consumer(cluster, "ends", **everything)) as high):
            harness.eventually(lambda: watermarks(stable) == watermarks(high), what="markers")

    def read(self, cluster, **settings):
        return read(cluster, self.topic, self.partitions, **settings)

    def ends(self):
        return ends(self.kafka, self.topic, self.partitions)

    def fail_back(self, *options, **expected):
        return self.cli.fail_back(self.topic, self.config, *options, **expected)

    def export(self, file, *options):
        """Runs `heliograph standby export`, and returns its output."""
        command = self.cli.standby_command(
            "export", self.topic, file, "--topics", self.topic, "--from", self.config, *options)
        done = subprocess.run(command, text=True, capture_output=True, timeout=400)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def remember(self):
        """Reads the standby's own records and ends. A test that writes during a run calls this
        again, while something still holds back the drain."""
        self.remembered = self.read(self.standby)
        self.remembered_ends = ends(self.standby, self.topic, self.partitions)
        states = {row["state"] for row in self.cli.rows(self.topic, self.topic)}
        assert states == {"STOPPED"}, f"the standby may have swapped its log already: {states}"

    def report(self, *options, code=0, conflicts=()):
        """Runs a failback, and returns its JSON. Only the groups in `conflicts` may seem to have
        committed on both clusters."""
        report = json.loads(self.fail_back("--json", *promptly(options), code=code).stdout)
        assert {it["group"] for it in report.get("offsetConflicts", [])} <= set(conflicts), report
        assert "--export" in options or not report.get("recordsExported"), report
        return report

    def push(self, *options, **expected):
        """Runs a failback that only copies, and returns its JSON."""
        return self.report(*COPIED, *options, **expected)

    def complete(self, *options, **expected):
        """Remembers the standby's log, runs a complete failback, and returns its JSON."""
        self.remember()
        return self.report(*options, **expected)

    def spawn(self, *options):
        """Remembers the standby's log, and starts a failback."""
        self.remember()
        return self.spawn_failback(*promptly(options))

    def spawn_failback(self, *options):
        """Starts the tool with nothing of an earlier run, as on another machine."""
        home = self.directory / f"run-{len(self.runs)}"
        home.mkdir()
        failback = self.cli.standby_command("failback", self.topic, "--yes", "--from", self.config)
        command = ["env", "-C", home, f"HOME={home}", f"TMPDIR={home}", *failback, *options]
        self.runs.append(harness.Process(list(map(str, command)), home / "output"))
        return self.runs[-1]

    def spawn_until_written(self, *options):
        """Returns a run that has begun to write."""
        before, run = self.ends(), self.spawn(*options)
        harness.eventually(lambda: self.ends() != before or not run.alive(), 60, "a write", 0.005)
        assert run.alive(), run.tail()
        return run

    def assert_equal(self):
        """Kafka has the remembered records at the same offsets, and the remembered ends."""
        self.assert_on_kafka(self.remembered, self.remembered_ends)

    def assert_copy_equal(self):
        """The standby's present log equals Kafka's. This checks the mirror, not a failback."""
        self.assert_on_kafka(self.read(self.standby),
                             ends(self.standby, self.topic, self.partitions))

    def assert_on_kafka(self, records, end_offsets):
        """Only the control records of a stop get no filler on Kafka."""
        assert self.read(self.kafka) == records
        for index, (at_source, at_destination) in enumerate(zip(self.ends(), end_offsets)):
            assert (at_source == at_destination
                    or (at_source, at_destination) == self.stop_ends.get(index)), index

    def assert_shifted(self, own=()):
        """Besides its `own`, Kafka has the remembered records in the same order."""
        records, positions = self.read(self.kafka), {it[:2] for it in own}
        assert [it for it in records if it[:2] in positions] == list(own)
        assert [it._replace(offset=0) for it in records if it[:2] not in positions] == [
            it._replace(offset=0) for it in self.remembered]

    def place_groups(self, offsets):
        """Commits a group at each of these offsets of partition 0, on the standby."""
        for offset in offsets:
            group = f"{self.topic}-at-{offset}"
            self.groups[group] = offset
            with contextlib.closing(confluent.consumer(self.standby, group)) as client:
                client.list_topics(self.topic, timeout=20)
                position = [TopicPartition(self.topic, 0, offset, "a note", 7)]
                harness.eventually(lambda: client.commit(offsets=position, asynchronous=False))

    def position(self, group, cluster=None):
        with contextlib.closing(confluent.consumer(cluster or self.kafka, group)) as client:
            client.list_topics(self.topic, timeout=20)
            partitions = [TopicPartition(self.topic, 0)]
            return harness.eventually(lambda: client.committed(partitions, 30))[0]

    def assert_groups_resume(self):
        """Each group has the same records left to read on Kafka as in the remembered log. It keeps
        its metadata only if they keep their distances, and always if no offset has changed."""
        def left(records, offset):
            return [it[2:5] for it in records if it.partition == 0 and it.offset >= offset]

        def distances(records, offset):
            return [it.offset - offset for it in records
                    if it.partition == 0 and it.offset >= offset]
        at_destination, at_source = self.remembered, self.read(self.kafka)
        for group, offset in self.groups.items():
            moved = self.position(group)
            assert 0 <= moved.offset <= self.ends()[0], group
            assert moved.leader_epoch is None, group
            if moved.metadata or (at_source, moved.offset) == (at_destination, offset):
                assert moved.metadata == "a note", group
                assert distances(at_source, moved.offset) == distances(at_destination, offset)
            assert left(at_source, moved.offset) == left(at_destination, offset), group

    def assert_standby_again(self, *options):
        self.must("--start", "--wait", *options)
        self.assert_mirroring()

    def assert_mirroring(self):
        self.write(self.kafka, 2)
        self.wait_copied()
        harness.eventually(lambda: self.assert_copy_equal() is None, what="equal records")

    def close(self):
        for run in self.runs:
            run.kill()
