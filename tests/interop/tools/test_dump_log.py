"""`heliograph kafka-dump-log` prints what Kafka's own tool prints for the same files, Kafka's and
ours, and the records of mirror states."""

import json
import shutil

import harness
import pytest
from confluent_kafka import Consumer, Producer
from harness.clients import queues
from harness.clusters import segments
from harness.clusters.topics import create_topic, produce
from harness.commands.dump_log import mirror_states, must, run

pytestmark = pytest.mark.mirroring


def assert_like_kafkas(files, *options):
    """Compares line by line with Kafka's tool. Returns the lines."""
    theirs = harness.tool("DumpLogSegments", *options, "--files", ",".join(map(str, files)))
    ours = must(files, *options).splitlines()
    assert len(ours) == len(theirs.splitlines()), options
    for ours_line, theirs_line in zip(ours, theirs.splitlines()):
        assert ours_line == theirs_line, options
    return ours


def files(directory, *kinds):
    found = [file for kind in kinds for file in sorted(directory.glob(f"*.{kind}"))]
    assert found, f"no {kinds} in {directory}"
    return found


def consume(cluster, topic, group, count):
    """Reads records and commits their offsets."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group,
                         "auto.offset.reset": "earliest", "enable.auto.commit": False,
                         "log_level": 0})
    consumer.subscribe([topic])
    read = 0
    while read < count:
        read += sum(record.error() is None for record in consumer.consume(count, 10))
    consumer.commit(asynchronous=False)
    consumer.close()


def change_protocol(cluster, topic, group):
    """A classic group gets a member of the new protocol, which subscribes by a pattern."""
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": group, "log_level": 0}
    old = Consumer({**settings, "heartbeat.interval.ms": 100})
    new = Consumer({**settings, "group.protocol": "consumer"})
    old.subscribe([topic])
    harness.eventually(lambda: old.poll(0.05) is None and old.assignment())
    new.subscribe([f"^{topic}$"])

    def has_regex():
        old.poll(0), new.poll(0)
        return f'"topics":["{topic}"],"version"' in must(logs_of(cluster), "--offsets-decoder")
    harness.eventually(has_regex)
    new.close()
    old.close()


def commit_and_abort(cluster, topic):
    client = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": topic,
                       "log_level": 0})
    client.init_transactions(20)
    for end in (client.commit_transaction, client.abort_transaction):
        client.begin_transaction()
        client.produce(topic, value="in a transaction")
        assert client.flush(20) == 0
        end(20)


def logs_of(cluster, topic="__consumer_offsets"):
    """The segments of an internal topic that have records."""
    logs = sorted(log for log in segments.find(cluster.data(1), "*.log")
                  if log.parent.name.startswith(f"{topic}-") and log.stat().st_size)
    assert logs, f"{topic} is empty"
    return logs


def write_variety(cluster, topic):
    """Batches in every compression, with headers, keys and null values."""
    for compression in ("none", "gzip", "snappy", "lz4", "zstd"):
        produce(cluster, topic, 60, size=500, **{"compression.type": compression,
                                                 "enable.idempotence": True})
    client = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    client.produce(topic, key="gone", value=None, headers=[("a", b"1"), ("b", None)])
    client.produce(topic, value="no key: äöü")
    assert client.flush(20) == 0


@pytest.fixture(scope="module")
def ours():
    with harness.Heliograph(nodes=1) as cluster:
        yield cluster


def test_our_files_are_printed_as_by_kafkas_tool(ours, unique):
    topic = create_topic(ours, unique("dumped"), 1,
                         **{"segment.bytes": "1048576", "index.interval.bytes": "1000"})
    write_variety(ours, topic)
    produce(ours, topic, 3000, size=1000, **{"batch.num.messages": 20})
    consume(ours, topic, "readers", 3000)
    directory, = segments.directories(ours.data(), topic, 0)
    logs = files(directory, "log")
    assert len(logs) >= 3
    sealed = files(directory, "index")[:2] + files(directory, "timeindex")[:2]
    assert_like_kafkas(logs + sealed + files(directory, "snapshot"), "--print-data-log")
    assert_like_kafkas(logs[:1] + sealed, "--index-sanity-check")
    assert must(sealed, "--verify-index-only").splitlines() == [f"Dumping {f}" for f in sealed]
    commit_and_abort(ours, topic)
    change_protocol(ours, topic, "mixed")
    lines = assert_like_kafkas(logs_of(ours, "__transaction_state"), "--transaction-log-decoder")
    assert any(f'"topic":"{topic}","partitionIds":[0]' in line for line in lines)
    lines = assert_like_kafkas(logs_of(ours), "--offsets-decoder")
    assert any('"supportedProtocols":[{"name":"range"' in line for line in lines)
    assert any('"group":"readers"' in line and '"protocolType":"consumer"' in line
               for line in lines)


@pytest.mark.long
def test_kafkas_files_are_printed_as_by_its_own_tool(source, unique):
    """The files of a running Kafka, with the markers of transactions."""
    topic = create_topic(source, unique("theirs"), 1)
    write_variety(source, topic)
    commit_and_abort(source, topic)
    change_protocol(source, topic, unique("their-mixed"))
    consume(source, topic, unique("their-readers"), 100)
    directory, = segments.directories(source.data(1), topic, 0)
    harness.eventually(lambda: must(files(directory, "log"), "--deep-iteration")
                       .count("endTxnMarker: ") == 2, what="both markers")
    lines = assert_like_kafkas(files(directory, "log", "txnindex"), "--print-data-log")
    assert any("endTxnMarker: ABORT coordinatorEpoch: 0" in line for line in lines)
    assert any(line.startswith("version: 0 producerId: ") for line in lines)
    # These are preallocated, which Kafka's tool complains about.
    must(files(directory, "index", "timeindex"))
    assert_like_kafkas(logs_of(source), "--offsets-decoder")
    assert_like_kafkas(logs_of(source, "__transaction_state"), "--transaction-log-decoder")


@pytest.mark.long
def test_share_and_streams_groups_are_printed_as_by_kafkas_tool(ours, tmp_path):
    for topic in ("lines", "counts"):
        create_topic(ours, topic, 2)
    command = harness.java_command("WordCount", ours.bootstrap, tmp_path, "group.protocol=streams",
                                   "application.server=localhost:1", "client.tag.zone=a")
    streams = harness.Process(command, tmp_path / "streams.log")
    try:
        with queues.Worker(ours, "queue", "lines", tmp_path / "queue.log"):
            harness.eventually(lambda: "RUNNING" in streams.log.read_text(), 90)
            harness.eventually(
                lambda: '"initializedTopics":[{' in must(logs_of(ours), "--offsets-decoder"), 90)
    finally:
        streams.stop()
    text = "".join(assert_like_kafkas(logs_of(ours), "--offsets-decoder"))
    assert all(f'"type":"{number}"' in text for number in [*range(10, 16), 17, *range(19, 24)])


def test_mirror_states_and_producer_resets_are_printed(ours, source, unique):
    topic, mirrors = create_topic(source, unique("decoded"), 1), ours.mirrors()
    produce(source, topic, 5)
    mirrors.create("decoded", source.bootstrap)
    mirrors.start("decoded", topic)
    mirrors.wait_state("decoded", topic, "MIRRORING", lag=0)
    mirrors.stop("decoded", topic)
    records = mirror_states(ours)
    of_topic = [(key, value) for key, value in records
                if value and topic in json.dumps(value)]
    assert {key["type"] for key, _ in of_topic} == {"1", "2"}, records
    for key, value in of_topic:
        assert list(key["data"]) == ["mirrorName", "topicId", "partition"]
        if key["type"] == "2":
            assert list(value["data"])[:3] == ["topicName", "partition", "state"]
    directory, = segments.directories(ours.data(), topic, 0)
    text = must(files(directory, "log"), "--deep-iteration")
    assert f'MirrorPidReset {{"version":0,"sourceClusterId":"{source.cluster_id}"}}' in text


def test_a_damaged_file_is_printed_up_to_the_damage(ours, unique, tmp_path):
    topic = create_topic(ours, unique("damaged"), 1)
    produce(ours, topic, 100, **{"batch.num.messages": 10})
    directory, = segments.directories(ours.data(), topic, 0)
    log = shutil.copy(files(directory, "log")[0], tmp_path)
    whole = must([log], "--deep-iteration")
    position = int([line for line in whole.splitlines() if "baseOffset" in line][-1]
                   .split(" position: ")[1].split()[0])
    with open(log, "r+b") as file:
        file.truncate(position + 30)
    done = run([log], "--deep-iteration")
    assert done.returncode == 1
    assert f"{log}: damaged at position {position}: " in done.stderr
    assert "Found 30 invalid bytes at the end of " in done.stdout
    missing = run([tmp_path / "00000000000000000009.log"])
    assert missing.returncode == 1 and "cannot be opened" in missing.stderr


def test_a_log_in_use_is_read_to_its_end(ours, unique):
    topic = create_topic(ours, unique("live"), 1)
    directory, = segments.directories(ours.data(), topic, 0)
    client = Producer({"bootstrap.servers": ours.bootstrap, "log_level": 0,
                       "batch.num.messages": 50, "linger.ms": 1})
    for _ in range(5):
        for number in range(5000):
            client.produce(topic, value=b"x" * 300)
            client.poll(0)
            if number % 1000 == 0:
                must(files(directory, "log"), "--deep-iteration")
        assert client.flush(30) == 0
