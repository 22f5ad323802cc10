"""`kafka-mirrors --verify` against a real Kafka: what is equal, what differs, and what only one
side still has."""

import re
import subprocess

import harness
import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import NewPartitions
from harness.clients import load
from harness.clusters.compaction import COMPACTED, QUICK, Keyed, transact, wait_compacted
from harness.clusters.topics import create_topic, delete_records, produce
from harness.mirroring.mirrors import first_write

pytestmark = pytest.mark.mirroring

EQUAL, FAILED, DIFFERENT = 0, 1, 2


@pytest.fixture(scope="module")
def cli(source, destination):
    mirrors = destination.mirrors()
    mirrors.create("verified", source.bootstrap)
    return mirrors


def command(source, mirror, topic, *arguments):
    file = harness.ROOT / ".kafka" / "verify.properties"
    file.write_text(f"bootstrap.servers={source.bootstrap}\n")
    return ("--verify", "--mirror", mirror, "--mirror-config", file, "--topics", topic,
            *arguments)


def verify(cli, source, mirror, topic, code):
    """The rows of the table by partition, each with the equal and the expired offsets, and the
    lines below the table."""
    done = cli.run(*command(source, mirror, topic))
    assert done.returncode == code, f"{done.stdout}\n{done.stderr}"
    lines = done.stdout.splitlines()
    assert lines[0].split() == ["TOPIC", "PARTITION", "RESULT", "EQUAL", "EXPIRED", "COMPACTED"]
    rows = [line.split() for line in lines[1:] if line.startswith(f"{topic} ")]
    return {int(row[1]): row[2:] for row in rows}, lines[1 + len(rows):]


def test_a_copy_is_equal_while_both_sides_are_in_use(source, cli, unique):
    topic = create_topic(source, unique("busy"), 3)
    produce(source, topic, 2000, size=500)
    cli.start("verified", topic)
    cli.wait_state("verified", topic, "MIRRORING", partitions=3, lag=0)
    with load.Load(source.bootstrap, topic, rate=1000):
        rows, below = verify(cli, source, "verified", topic, EQUAL)
    assert [row[0] for row in rows.values()] == ["EQUAL"] * 3, rows
    assert all(row[1].startswith("0-") and row[2] == "-" for row in rows.values()), rows
    # Under load, the latest records may still be on their way.
    lag = rf"Topic {topic} is \d+ offsets? behind the source\. Those offsets were not compared\."
    assert below == [] or re.fullmatch(lag, " ".join(below)), below


def test_locally_written_copy_fails_verification(source, destination, cli, unique):
    topic = create_topic(source, unique("written"), 1)
    produce(source, topic, 100)
    cli.start("verified", topic)
    cli.wait_state("verified", topic, "MIRRORING", partitions=1, lag=0)
    cli.stop("verified", topic)
    first_write(destination, topic)
    rows, below = verify(cli, source, "verified", topic, DIFFERENT)
    assert rows == {0: ["DIFFERENT", "0-99", "-", "0"]}
    assert (f"{topic}-0 differs from offset 100 on: offsets 100 to 101 exist only "
            "on the destination") in below[0]
    produce(source, topic, 50, first=100)
    rows, below = verify(cli, source, "verified", topic, DIFFERENT)
    assert rows == {0: ["DIFFERENT", "0-99", "-", "0"]}
    assert "only on the destination it is a control record" in below[0], below
    assert below[0].endswith("(mirroring stopped after offset 99)"), below


def test_verification_fails_if_it_compares_none_of_the_records(source, cli, unique):
    topic = create_topic(source, unique("uncopied"), 1)
    cli.start("verified", topic)
    cli.wait_state("verified", topic, "MIRRORING", partitions=1, lag=0)
    assert verify(cli, source, "verified", topic, EQUAL)[0] == {0: ["EMPTY", "-", "-", "0"]}
    cli.must("--pause", "--mirror", "verified", "--topics", topic)
    cli.wait_state("verified", topic, "PAUSED")
    produce(source, topic, 10)
    assert verify(cli, source, "verified", topic, FAILED)[0] == {0: ["FAILED", "-", "-", "0"]}


def test_deleted_records_pass_verification(source, cli, unique):
    """Deleted in the middle of a batch, before the first copy and after the last one."""
    topic = create_topic(source, unique("deleted"), 1)
    produce(source, topic, 200, **{"linger.ms": 200})
    delete_records(source, topic, 40)
    cli.start("verified", topic)
    cli.wait_state("verified", topic, "MIRRORING", partitions=1, lag=0)
    rows, _ = verify(cli, source, "verified", topic, EQUAL)
    assert rows == {0: ["EQUAL", "40-199", "-", "0"]}
    cli.stop("verified", topic)
    delete_records(source, topic, 70)
    rows, below = verify(cli, source, "verified", topic, EQUAL)
    assert rows == {0: ["EQUAL", "70-199", "40-69", "0"]}
    assert below == [], "the control record of the stop does not count"


@pytest.mark.long
def test_compaction_on_one_side_passes_verification(unique):
    """Here, only the latest record of each key is left; the source still has all."""
    with harness.Kafka(nodes=1, overrides={"log.cleaner.enable": "false"}) as source, \
            harness.Heliograph(nodes=1, overrides=QUICK) as destination:
        topic = create_topic(source, unique("compacted"), 1, **COMPACTED)
        cli = destination.mirrors()
        cli.create("there", source.bootstrap)
        cli.start("there", topic)
        keyed = Keyed()
        keyed.fill(source, topic, rounds=1)
        transact(source, keyed, topic)
        keyed.fill(source, topic, rounds=1)
        wait_compacted(destination, topic, keyed.expected())
        cli.wait_state("there", topic, "MIRRORING", lag=0)
        rows, _ = verify(cli, source, "there", topic, EQUAL)
        assert rows[0][0] == "EQUAL" and int(rows[0][3]) > 500, rows
        cli.stop("there", topic)
        for cluster, key in (source, "only there"), (destination, "only here"):
            client = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
            for _ in range(3):
                client.produce(topic, key=key, value="v")
            assert client.flush(20) == 0
        rows, below = verify(cli, source, "there", topic, DIFFERENT)
        assert rows[0][0] == "DIFFERENT", rows
        assert "on: another timestamp, key" in below[0], below


def test_copy_lagging_behind_a_compaction_passes_verification(unique):
    """The source has removed a record because of one that is not copied yet."""
    with harness.Heliograph(nodes=1, overrides=QUICK) as source, \
            harness.Heliograph(nodes=1) as destination:
        topic = create_topic(source, unique("behind"), 1, **COMPACTED | {"segment.ms": "100"})
        client = Producer({"bootstrap.servers": source.bootstrap, "linger.ms": 0})

        def write(key):
            client.produce(topic, key=key, value="v")
            assert client.flush(20) == 0
        write("a")
        write("b")
        cli = destination.mirrors()
        cli.create("there", source.bootstrap)
        cli.start("there", topic)
        cli.wait_state("there", topic, "MIRRORING", lag=0)
        cli.must("--pause", "--mirror", "there", "--topics", topic)
        cli.wait_state("there", topic, "PAUSED")
        write("a")

        def compacted():
            write("c")
            return load.read_all(source.bootstrap, topic, 1)[0][1] > 0
        harness.eventually(compacted, 20, "the first record is gone")
        rows, below = verify(cli, source, "there", topic, EQUAL)
        assert rows == {0: ["EQUAL", "0-1", "-", "1"]}
        assert len(below) == 1 and below[0].startswith(f"Topic {topic} is "), below
        cli.must("--resume", "--mirror", "there", "--topics", topic)
        cli.wait_state("there", topic, "MIRRORING", lag=0)
        verify(cli, source, "there", topic, EQUAL)


def test_partition_that_only_the_source_has_is_reported(source, cli, unique):
    topic = create_topic(source, unique("wider"), 2)
    produce(source, topic, 100)
    cli.start("verified", topic)
    cli.wait_state("verified", topic, "MIRRORING", partitions=2, lag=0)
    cli.stop("verified", topic)
    admin = harness.admin(source.bootstrap)
    admin.create_partitions([NewPartitions(topic, 3)])[topic].result(20)
    rows, below = verify(cli, source, "verified", topic, DIFFERENT)
    assert [row[0] for row in rows.values()] == ["EQUAL", "EQUAL", "DIFFERENT"], rows
    assert f"{topic}-2 differs from offset 0 on: the partition exists only at the source" in (
        " ".join(below)), below


def begin(source, destination, topic):
    """Mirrors a topic of 6 MB, and begins to compare 1 MB a second."""
    create_topic(source, topic, 1)
    produce(source, topic, 6000, size=1000)
    cli = destination.mirrors()
    cli.create("there", source.bootstrap)
    cli.start("there", topic)
    cli.wait_state("there", topic, "MIRRORING", lag=0)
    arguments = command(source, "there", topic, "--rate", 1)
    running = subprocess.Popen(
        [str(part) for part in (destination.binary, "kafka-mirrors", "--bootstrap-server",
                                destination.bootstrap, *arguments)],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    with pytest.raises(subprocess.TimeoutExpired):
        running.wait(1)
    return running


def assert_ends_equal(running):
    output, errors = running.communicate(timeout=60)
    assert running.returncode == EQUAL, errors
    assert output.splitlines()[1].split()[2:4] == ["EQUAL", "0-5999"], output


@pytest.mark.long
def test_verify_waits_for_a_restarting_cluster(unique):
    """Every leader is gone for a while, and the comparison goes on where it was."""
    with harness.Heliograph(nodes=1) as source, harness.Heliograph(nodes=3) as destination:
        running = begin(source, destination, unique("slow"))
        destination.kill()
        with pytest.raises(subprocess.TimeoutExpired):
            running.wait(0.5)
        destination.restart()
        assert_ends_equal(running)


def test_verify_follows_leader_changes(source, unique):
    """The leader here dies, another one takes over, and the first one gets its role back, until
    the comparison is done."""
    quick = {"leader.imbalance.check.interval.seconds": 1}
    with harness.Heliograph(nodes=3, overrides=quick) as destination:
        topic = unique("moving")
        running = begin(source, destination, topic)
        first = harness.leader(destination, topic)
        while running.poll() is None:
            destination.chaos("crash", node=first)
            harness.eventually(lambda: harness.leader(destination, topic) not in (first, -1), 30,
                               "another leader")
            destination.chaos("start", node=first)
            harness.eventually(lambda: harness.leader(destination, topic) == first, 30,
                               "the first leader")
        assert_ends_equal(running)


def test_verify_fails_with_a_wrong_or_unreachable_source(source, cli, unique):
    port = harness.free_ports(1)[0]
    done = cli.run(*command(cli.cluster, "verified", "any"))
    assert done.returncode == 1 and "but the source of mirror verified is" in done.stderr, done
    done = cli.run(*command(source, "verified", "no-such-topic"))
    assert done.returncode == 1
    assert "Topic no-such-topic is not in mirror verified." in done.stderr
    topic = create_topic(source, unique("unreachable"), 1)
    cli.start("verified", topic)

    class Nowhere:
        bootstrap = f"127.0.0.1:{port}"
    done = cli.run(*command(Nowhere, "verified", topic))
    assert done.returncode == 1
    assert "Nothing was compared: the source does not respond" in done.stderr, done.stderr
