"""`--stop --drain` from a real Kafka, and what a stop reports about a source that has more."""

import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor

import harness
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import ConfigResource, NewPartitions
from harness.clients import load
from harness.clusters import servers
from harness.clusters.topics import create_topic, produce
from harness.mirroring.mirrors import EXACTLY_NONE
from harness.protocol import batches, wire

pytestmark = pytest.mark.mirroring


class Mirrored:
    """A topic of 100 records, with a mirror of the same name that has caught up."""

    def __init__(self, source, destination, name, partitions=1, **config):
        self.topic = create_topic(source, name, partitions, **config)
        self.cli = destination.mirrors()
        produce(source, name, 100, first=-100)
        self.cli.create(name, source.bootstrap)
        self.selection = "--mirror", name, "--topics", name
        self.cli.must("--start", *self.selection, "--wait")

    def json(self, *arguments, code=0):
        done = self.cli.run(*arguments, *self.selection, "--json")
        assert done.returncode == code, done
        return json.loads(done.stdout)

    def states(self):
        return {row["state"] for row in self.json("--describe")}

    def pause(self):
        self.cli.must("--pause", *self.selection)
        self.cli.wait_state(self.topic, self.topic, "PAUSED")

    @contextlib.contextmanager
    def draining(self, directory, *options):
        cluster = self.cli.cluster
        process = harness.Process(
            [cluster.binary, "kafka-mirrors", "--bootstrap-server", cluster.bootstrap, "--stop",
             "--drain", "--verbose", *self.selection, *options], directory / "drain")
        try:
            yield process
        finally:
            process.kill()


def member(cluster, topic, **settings):
    """A consumer in the group with the topic's name. It commits when it is closed."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": topic, "log_level": 0,
                         "auto.offset.reset": "earliest", **settings})
    consumer.subscribe([topic])
    return contextlib.closing(consumer)


def read(consumer, keys, until):
    deadline = time.monotonic() + 60
    while not until():
        assert time.monotonic() < deadline, f"{len(keys)} records were read"
        message = consumer.poll(0.05)
        if message is not None and not message.error():
            keys.append(int(message.key()))


def commit(consumer, topic, offset):
    consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)


@pytest.mark.promise_acknowledged_is_kept
def test_drain_under_load_loses_and_repeats_nothing(source, destination, unique, tmp_path):
    mirrored = Mirrored(source, destination, unique("cutover"), partitions=3)
    topic, keys, began = mirrored.topic, [], time.monotonic()
    # The load sleeps after each record, so this yields about 1,000 a second.
    with (load.Load(source.bootstrap, topic, rate=1250) as producer,
          member(source, create_topic(source, unique("unrelated"), 1)) as unrelated,
          member(source, topic) as consumer, ThreadPoolExecutor() as pool):
        read(unrelated, [], unrelated.assignment)
        read(consumer, keys, lambda: len(keys) > 200)
        with mirrored.draining(tmp_path) as drain:
            shown = pool.submit(drain.wait_output, f"written to: {topic} 0-2\n"
                                f"- groups with members: {topic}\n")
            read(consumer, keys, shown.done)
            shown.result()
            assert mirrored.states() == {"MIRRORING"}
            # The group leaves some records for the new cluster.
            harness.eventually(lambda: len(producer.acknowledged) > len(keys))
            written = [*range(-100, 0), *sorted(map(int, producer.stop()))]
            consumer.close()
            left = time.monotonic()
            assert drain.child.wait(60) == 0, drain.tail()
            print(f"at {producer.sent / (left - began):.0f} records/s, writable "
                  f"{time.monotonic() - left:.2f} s after the last client left")
    rows = [line.split() for line in drain.tail().splitlines() if line.startswith(topic)]
    assert [row[4:] for row in rows] == [["0"]] * 3, drain.tail()
    produce(destination, topic, 1, first=10**9)
    with member(destination, topic) as consumer:
        read(consumer, keys, lambda: len(keys) > len(written))
    assert sorted(keys) == [*written, 10**9]


def write(address, topic, count=1, acks=-1, timestamp=None):
    """Writes one batch to partition 0."""
    records = [batches.record(delta) for delta in range(count)]
    with wire.Connection(address) as connection:
        batch = batches.batch(records, timestamp=timestamp)
        assert batches.produce(connection, topic, 0, batch, acks=acks)[0] == 0


@pytest.mark.promise_acknowledged_is_kept
def test_quiet_period_follows_the_gaps_between_batches(source, destination, unique, tmp_path):
    mirrored = Mirrored(source, destination, unique("slow"))
    topic, now = mirrored.topic, int(time.time() * 1000)
    write(source.bootstrap, topic, timestamp=now - 600_000)
    with mirrored.draining(tmp_path) as drain:
        drain.wait_output("a quiet period of 1m, because of the gaps between the latest writes")
        assert mirrored.states() == {"MIRRORING"}
        # The old batch is then neither among the last 32 nor in the last two minutes.
        for step in range(32):
            write(source.bootstrap, topic, timestamp=now - 1_500 * step)
        assert drain.child.wait(60) == 0, drain.tail()
    assert "drain waited for a quiet period of 3s, because" in drain.tail()


@pytest.mark.promise_acknowledged_is_kept
def test_quiet_period_spans_bursts_of_many_batches(source, destination, unique, tmp_path):
    mirrored = Mirrored(source, destination, unique("bursts"))
    next_burst = int(time.time() * 1000) + 40_000
    for step in range(40):
        write(source.bootstrap, mirrored.topic, timestamp=next_burst + step)
    with mirrored.draining(tmp_path) as drain:
        drain.wait_output("a quiet period of 1m, because of the gaps between the latest writes")
        assert mirrored.states() == {"MIRRORING"}


@pytest.mark.promise_acknowledged_is_kept
@pytest.mark.parametrize("kind", ["heliograph", pytest.param("kafka", marks=pytest.mark.long)])
def test_drain_fails_at_once_below_the_minimum_isr(kind, destination, unique):
    if kind == "kafka":
        cluster = harness.Kafka(nodes=3)
    else:
        cluster = servers.Cluster([servers.COMBINED, servers.BROKER])
    with cluster as source:
        mirrored = Mirrored(source, destination, unique("stalled"), replicas=[[1, 2]],
                            **{"min.insync.replicas": "2"})
        topic = mirrored.topic
        (source.stop_node if kind == "kafka" else source.stop)(2)
        harness.eventually(
            lambda: list(servers.metadata(source.address(1)).partitions[topic, 0].isr) == [1])
        write(source.address(1), topic, 900, acks=1)

        (error,) = mirrored.json("--stop", "--drain", code=1)["errors"]
        assert error["code"] == "source-below-min-isr"
        text = error["text"]
        assert f"Cannot drain {topic} 0: " in text and "--stop without --drain" in text
        assert mirrored.states() == {"MIRRORING"}

        def shows(*arguments, texts):
            done = mirrored.cli.run(*arguments, *mirrored.selection)
            output = " ".join((done.stdout + done.stderr).split())
            assert all(text in output for text in [*texts, "its min.insync.replicas"]), done
            return True
        # Both give the source less than a second.
        harness.eventually(lambda: shows("--describe", texts=[">=900 MIRRORING"]))
        harness.eventually(lambda: shows("--stop", "--dry-run", texts=["at least 900 record"]))
        (row,) = mirrored.json("--stop", "--wait")["partitions"]
        assert row["recordsLost"]["exact"] is None
        assert row["rewindOffset"] == row["lastMirroredOffset"] + 1


@pytest.mark.long
@pytest.mark.promise_acknowledged_is_kept
def test_drain_waits_for_records_that_an_in_sync_follower_lacks(destination, unique, tmp_path):
    patient = {"broker.session.timeout.ms": 600_000, "replica.lag.time.max.ms": 600_000,
               "offsets.topic.replication.factor": 1}
    with servers.Cluster([servers.COMBINED, servers.BROKER], overrides=patient) as source:
        mirrored = Mirrored(source, destination, unique("frozen"), replicas=[[1, 2]])
        topic = mirrored.topic
        source.kill(2)
        write(source.address(1), topic, 900, acks=1)
        with mirrored.draining(tmp_path, "--quiet-period", "0s") as drain:
            drain.wait_output(f"followers at the source are behind: {topic} 0")
            source.start(2)
            assert drain.child.wait(60) == 0, drain.tail()
        assert len(load.read_all(destination.bootstrap, topic, 1)) == 1000


def test_interrupted_drain_stops_nothing(source, destination, unique, tmp_path):
    mirrored = Mirrored(source, destination, unique("held"))
    topic = mirrored.topic
    producer = Producer({"bootstrap.servers": source.bootstrap, "transactional.id": topic})
    with member(source, topic, **{"group.protocol": "consumer"}) as consumer:
        producer.init_transactions(30)
        producer.begin_transaction()
        producer.produce(topic, key="0")
        assert producer.flush(30) == 0
        read(consumer, [], consumer.assignment)
        commit(consumer, topic, 0)
        with mirrored.draining(tmp_path) as drain:
            drain.wait_output(f"open transactions: {topic} 0\n- groups with members: {topic}")
            assert drain.interrupt() == 1 and "Nothing was stopped." in drain.tail()
    assert mirrored.states() == {"MIRRORING"}
    producer.commit_transaction(30)
    # This member has committed nothing, so only its subscription shows that it does not count.
    other = create_topic(source, unique("other"), 1)
    with member(source, other, **{"group.protocol": "consumer"}) as consumer:
        read(consumer, [], consumer.assignment)
        report = mirrored.json("--stop", "--drain", "--quiet-period", "100ms")
    assert "group.protocol" not in str(report["notes"])
    [row] = report["partitions"]
    assert (row["recordsLost"], row["abortedProducers"]) == (EXACTLY_NONE, [])
    assert row["rewindOffset"] is None


def test_drain_copies_the_offsets_of_a_group_with_members_here(source, destination, unique):
    mirrored = Mirrored(source, destination, unique("moved"))
    topic, manual = mirrored.topic, {"enable.auto.commit": False}
    with member(destination, topic, **manual) as at_destination:
        read(at_destination, [], at_destination.assignment)
        with member(source, topic, **manual) as at_source:
            read(at_source, [], at_source.assignment)
            commit(at_source, topic, 90)
        notes = mirrored.json("--stop", "--drain", "--quiet-period", "100ms")["notes"]
    assert "had members on the destination" not in str(notes)
    with member(destination, topic, **manual) as at_destination:
        assert at_destination.committed([TopicPartition(topic, 0)], 30)[0].offset == 90


@pytest.mark.long
def test_drain_sees_consumer_groups_of_heliograph(single, destination, unique, tmp_path):
    mirrored = Mirrored(single, destination, unique("newer"))
    topic, settings = mirrored.topic, {"enable.auto.commit": False, "group.protocol": "consumer"}
    with (member(destination, topic, **settings) as at_destination,
          member(single, topic, **settings) as at_source):
        read(at_destination, [], at_destination.assignment)
        read(at_source, [], at_source.assignment)
        commit(at_source, topic, 90)
        with mirrored.draining(tmp_path) as drain:
            drain.wait_output(f"groups with members: {topic}")
            at_source.close()
            assert drain.child.wait(60) == 0, drain.tail()
    with member(destination, topic, **settings) as at_destination:
        keys = []
        read(at_destination, keys, lambda: keys)
        assert keys == [-10]


def test_stop_reports_misspelt_names_and_repetition(source, destination, unique):
    mirrored = Mirrored(source, destination, unique("spelt"))
    topic, cli = mirrored.topic, mirrored.cli
    done = cli.run("--stop", "--mirror", "typo", "--topics", topic, "--json")
    assert done.returncode == 1
    assert "UNKNOWN_MIRROR" in json.loads(done.stdout)["errors"][0]["text"]
    for mode, state in ("--dry-run", "MIRRORING"), ("--drain", "MIRRORING"), ("--wait", "STOPPED"):
        done = cli.run("--stop", mode, "--mirror", topic, "--topics", f"{topic},typo.*")
        assert done.returncode == 1 and "Pattern 'typo.*' matches no topic" in done.stderr, done
        assert mirrored.states() == {state}
    assert {"code": "already-stopped", "fields": {"topics": [topic]},
            "text": f"These topics were stopped already: {topic}"
            } in mirrored.json("--stop")["notes"]


def test_drain_without_the_source_times_out_and_loss_is_a_lower_bound(destination, unique):
    began = time.time()
    with harness.Heliograph(nodes=1) as source:
        mirrored = Mirrored(source, destination, unique("lost"))
    drained = mirrored.json("--stop", "--drain", "--quiet-period", "0s", "--timeout", "500ms",
                            code=1)
    assert drained["errors"][0]["code"] == "drain-timed-out"
    assert drained["errors"][0]["text"].startswith("Timed out. Nothing was stopped.")
    assert mirrored.states() == {"MIRRORING"}
    for mode in ("--dry-run", "--wait"):
        report = mirrored.json("--stop", mode)
        [row] = report["partitions"]
        assert row["recordsLost"] == {"exact": None, "atLeast": 0}
        assert row["sourceHeardMs"] / 1000 > began and not report["source"]["answered"]
    done = mirrored.cli.succeed("--describe", "--verbose", *mirrored.selection)
    assert " -   STOPPED" in done.stdout and "the source last responded at 2" in done.stderr, done


def test_stop_and_verify_report_what_only_the_source_has(source, destination, unique, tmp_path):
    mirrored = Mirrored(source, destination, unique("behind"))
    topic, cli = mirrored.topic, mirrored.cli
    mirrored.pause()
    produce(source, topic, 500)
    other = create_topic(source, f"{topic}-other", 1)
    config = tmp_path / "source.properties"
    config.write_text(f"bootstrap.servers={source.bootstrap}\n")
    verify = "--verify", "--mirror-config", config
    assert mirrored.json(*verify)["partitions"][0]["behind"]["exact"] == 500
    [row] = mirrored.json(*verify, "--complete", code=2)["partitions"]
    assert row["difference"]["what"] == "offsets 100 to 599 exist only at the source"
    done = cli.run("--stop", "--mirror", topic, "--topics", f"{topic}.*", "--verbose")
    # While it was paused, nothing compared the first 100 records with the source's.
    assert f"topic {topic} lacks at least 500 records" in done.stderr, done
    assert f"match, but are not mirrored: {other}\n" in done.stderr, done
    [row] = mirrored.json("--stop")["partitions"]
    assert row["recordsLost"]["exact"] is None, "the source may have mirrored it back since"
    assert mirrored.json("--start", "--dry-run")["topics"][0]["localRecords"] == EXACTLY_NONE
    done = cli.run("--describe", "--json", "--topics", f"{topic}.*,{other}")
    assert [row["topic"] for row in json.loads(done.stdout)] == [topic]
    assert done.returncode == 1 and f"No mirror topic matches '{other}'." in done.stderr


def test_stop_warns_of_a_source_that_is_still_written_to(source, destination, unique):
    """A stop gives up on the source after 850 ms, and a Kafka on a busy machine can be slower.
    So a stop is repeated, but only if it says that the source was too slow.
    tests/sim/mirroring/live_source.rs tests the timing itself, in virtual time."""
    for attempt in range(3):
        mirrored = Mirrored(source, destination, unique(f"alive{attempt}"))
        with load.Load(source.bootstrap, mirrored.topic) as producer:
            harness.eventually(lambda: producer.acknowledged)
            done = mirrored.cli.run("--stop", *mirrored.selection, "--json")
        assert done.returncode == 0, done
        notes = {note["code"]: note["fields"] for note in json.loads(done.stdout)["notes"]}
        if "source-too-slow" not in notes:
            break
    assert notes.get("source-still-written") == {"topics": [mirrored.topic]}, done
    assert f"the source is still being written to: {mirrored.topic}." in done.stderr, done
    assert " lacks at least " in done.stderr, done


def test_drain_after_a_drill_copies_settings_and_names_what_the_drill_left(
        source, destination, unique):
    mirrored = Mirrored(source, destination, unique("drilled"))
    topic, cli, admin = mirrored.topic, mirrored.cli, harness.admin(destination.bootstrap)

    def commit_to(cluster, offset):
        with contextlib.closing(Consumer({"bootstrap.servers": cluster.bootstrap,
                                          "group.id": topic})) as consumer:
            commit(consumer, topic, offset)

    def retention(cluster):
        resource = ConfigResource("topic", topic)
        client = harness.admin(cluster.bootstrap)
        return client.describe_configs([resource])[resource].result(30)["retention.ms"].value

    cli.must("--stop", *mirrored.selection, "--wait")
    (deletion,) = admin.delete_records([TopicPartition(topic, 0, 20)]).values()
    deletion.result(30)
    commit_to(source, 30)
    cli.must("--start", *mirrored.selection, "--wait")
    with contextlib.closing(Consumer({"bootstrap.servers": destination.bootstrap,
                                      "group.id": topic})) as consumer:
        harness.eventually(
            lambda: consumer.committed([TopicPartition(topic, 0)], 30)[0].offset == 30)
    source_admin = harness.admin(source.bootstrap)
    (change,) = source_admin.alter_configs(
        [ConfigResource("topic", topic, set_config={"retention.ms": "-1"})]).values()
    change.result(30)
    harness.eventually(lambda: retention(source) == "-1")

    done = cli.run("--stop", "--drain", *mirrored.selection)
    warnings = " ".join(done.stderr.split())
    assert done.returncode == 0, done
    assert "older records that were deleted on the destination" in warnings, done
    harness.eventually(lambda: retention(destination) == "-1")


def test_partition_that_was_never_copied_does_not_block_a_failback(unique):
    with harness.Heliograph(nodes=1) as primary, harness.Heliograph(nodes=1) as standby:
        mirrored = Mirrored(primary, standby, unique("grown"))
        topic, back = mirrored.topic, primary.mirrors()
        mirrored.cli.must("--stop", *mirrored.selection, "--wait")
        for cluster in (primary, standby):
            admin = harness.admin(cluster.bootstrap)
            admin.create_partitions([NewPartitions(topic, 2)])[topic].result(30)
        producer = Producer({"bootstrap.servers": primary.bootstrap})
        producer.produce(topic, "late", partition=1)
        assert producer.flush(30) == 0
        back.create(topic, standby.bootstrap)
        refused = back.run("--start", *mirrored.selection)
        assert refused.returncode == 1 and "--discard-local-records" in refused.stderr, refused
        back.must("--start", *mirrored.selection, "--discard-local-records", "--wait")
        assert back.rows(topic, topic)[1]["destinationOffset"] == 0


def test_repeated_drain_fails_only_if_the_source_has_grown(source, destination, unique):
    mirrored = Mirrored(source, destination, unique("repeated"))
    topic, cli = mirrored.topic, mirrored.cli
    cli.must("--start", "--mirror", topic, "--topics", f"{topic}-.*")
    done = cli.run("--stop", "--drain", "--mirror", topic, "--topics", ".*", "--verbose")
    assert done.returncode == 0 and "these patterns are removed" in done.stderr, done
    assert "go on discovering" not in done.stderr, done
    # The drain of a stopped topic fails if the source needs more than a second.
    (partition,) = harness.eventually(lambda: mirrored.json("--stop", "--drain"))["partitions"]
    assert partition["recordsLost"] == {"exact": None, "atLeast": 0}, "not compared since the stop"
    produce(source, topic, 5)
    done = cli.run("--stop", "--drain", *mirrored.selection)
    assert done.returncode == 1 and "in these stopped topics" in done.stderr, done
