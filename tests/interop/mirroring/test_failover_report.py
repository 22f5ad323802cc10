"""A failover says what it loses, and where readers resume, long after the source has died."""

import contextlib
import json
import re
import subprocess
import time

import harness
import pytest
from confluent_kafka import Consumer, TopicPartition
from harness.clusters import servers
from harness.clusters.topics import create_topic, delete_records, produce, write_small_batches
from harness.commands.configs_tool import must
from harness.mirroring import commits
from harness.mirroring.mirrors import copied
from harness.security.users import User

pytestmark = pytest.mark.mirroring

ORDERS = "--mirror", "m", "--topics", "orders"
# A lag counts as current for this many seconds.
LAG_KNOWN_FOR = 5


def mirror_orders(source, destination, partitions=1):
    """Copies 100 records."""
    create_topic(source, "orders", partitions)
    produce(source, "orders", 100)
    cli = destination.mirrors()
    cli.create("m", source.bootstrap)
    cli.must("--start", *ORDERS, "--wait")
    return cli


def pause(cli):
    cli.must("--pause", *ORDERS)
    cli.wait_state("m", "orders", "PAUSED")


def text_of(done):
    return " ".join((done.stdout + done.stderr).split())


def advised_offsets(text, topic):
    """What an operator reads in the advice: the offset for each partition."""
    return {int(partition): int(offset)
            for partition, offset in re.findall(rf"\b{topic}-(\d+) to (\d+)", text)}


def assert_forecasts_loss(cli, records, heard_between):
    def has_loss():
        [row] = json.loads(cli.must("--stop", "--dry-run", "--json", *ORDERS))["partitions"]
        assert row["recordsLost"] == {"exact": None, "atLeast": records}, row
        return row
    row = harness.eventually(has_loss, 20, "the known loss", interval=0.5)
    first, last = heard_between
    assert first - 1 <= row["sourceHeardMs"] / 1000 <= last + 1, row
    return row


def read_keys(cluster, topic, checkpoint, count):
    """Reads as Flink does: from its own checkpoint, which it advances, and without commits."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused",
                         "enable.auto.commit": False, "log_level": 0})
    with contextlib.closing(consumer):
        consumer.assign([TopicPartition(topic, *position) for position in checkpoint.items()])
        keys = []

        def has_all():
            for message in consumer.consume(count - len(keys), 0.2):
                assert not message.error(), message.error()
                keys.append(int(message.key()))
                checkpoint[message.partition()] = message.offset() + 1
            return len(keys) == count
        harness.eventually(has_all, 20, f"{count} records")
    return sorted(keys)


def test_reader_that_follows_the_advice_skips_no_new_record(source, destination, unique):
    topic, partitions = create_topic(source, unique("orders"), 12), range(12)
    selection = "--mirror", topic, "--topics", topic
    produce(source, topic, 100)
    cli = destination.mirrors()
    cli.create(topic, source.bootstrap)
    cli.must("--start", *selection, "--wait")
    cli.must("--pause", *selection)
    cli.wait_state(topic, topic, "PAUSED")
    produce(source, topic, 50, first=100)
    checkpoint = dict.fromkeys(partitions, 0)
    assert read_keys(source, topic, checkpoint, 150) == list(range(150))

    done = cli.succeed("--stop", *selection)
    assert done.stderr.startswith("1 topic is writable on the destination. It lacks at least 50 "
                                  f"records of the source, in {topic}."), done.stderr
    assert f"topic {topic} lacks" not in done.stderr, "the figures need --verbose"
    advice = advised_offsets(text_of(done), topic)
    assert sorted(advice) == list(partitions)
    produce(destination, topic, 100, first=1000)
    rewound = {partition: min(checkpoint[partition], advice[partition]) for partition in advice}
    assert rewound != checkpoint
    assert read_keys(destination, topic, rewound, 100) == list(range(1000, 1100))

    assert advised_offsets(cli.notes("--describe", *selection), topic) == advice
    assert {row["partition"]: row["rewindOffset"] for row in cli.describe(topic)} == advice


def test_stop_names_deleted_records_that_return_and_topics_that_stay_read_only():
    overrides = {"mirror.metadata.refresh.interval.ms": 500}
    with (harness.Heliograph(nodes=1) as source,
          harness.Heliograph(nodes=1, overrides=overrides) as destination):
        for topic in ("orders", "dead"):
            produce(source, create_topic(source, topic, 1), 10)
        cli, everything = destination.mirrors(), ("--mirror", "m", "--topics", ".*")
        cli.create("m", source.bootstrap, **{"mirror.deletion.delay.ms": 86_400_000})
        cli.must("--start", *everything, "--wait")
        delete_records(source, "orders", 4)
        admin = harness.admin(source.bootstrap)
        admin.delete_topics(["dead"])["dead"].result(30)

        def names_both(*options):
            text = text_of(cli.succeed("--stop", *everything, *options))
            assert "orders-0 below offset 4." in text and "has deleted them: dead." in text, text
            return text
        harness.eventually(lambda: names_both("--dry-run"), 30, "both deletions", interval=0.5)
        source.kill()
        names_both("--dry-run")
        names_both("--wait")
        assert "read-only" not in cli.notes("--stop", "--mirror", "m", "--topics", "dead")


def test_verbose_report_has_the_rewinds_before_its_details_and_its_table():
    with harness.Heliograph(nodes=1) as source, harness.Heliograph(nodes=1) as destination:
        mirror_orders(source, destination)
        source.kill()
        stop = [harness.heliograph_binary(), "kafka-mirrors", "--bootstrap-server",
                destination.bootstrap, "--stop", *ORDERS, "--wait", "--verbose"]
        text = subprocess.run(stop, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                              check=True, timeout=60).stdout
        parts = "is writable", "\n- rewind orders-0 to 100\n", "not be checked", "RECORDS-LOST"
        assert sorted(parts, key=text.index) == list(parts), text
        assert text.count("last responded") == 1 and "Warning" not in text, text
        assert text.endswith(" ?\n"), text


def test_drained_stop_gives_no_advice_then_or_later():
    with harness.Heliograph(nodes=1) as source, harness.Heliograph(nodes=1) as destination:
        cli = mirror_orders(source, destination)
        commits.commit(source, "billing", "orders", 40, "")
        assert not cli.notes("--stop", "--drain", "--quiet-period", "100ms", *ORDERS)

        source.kill()
        assert "rewind" not in cli.notes("--describe", "--verbose")
        assert "rewind" not in cli.notes("--stop", "--verbose", *ORDERS)
        assert cli.rows("m", "orders")[0]["rewindOffset"] is None


@pytest.mark.long
def test_known_loss_of_a_paused_mirror_outlasts_time_and_restarts():
    with harness.Heliograph(nodes=1) as source, harness.Heliograph(nodes=1) as destination:
        cli = mirror_orders(source, destination)
        commits.commit(source, "billing", "orders", 40, "")
        commits.wait_committed(destination, "billing", "orders", 40, "")
        pause(cli)
        produce(source, "orders", 50, first=100)
        began = time.time()
        harness.eventually(lambda: cli.rows("m", "orders")[0]["sourceOffset"] == 150)
        time.sleep(LAG_KNOWN_FOR + 1)
        source.kill()
        heard = began, time.time()
        assert_forecasts_loss(cli, 50, heard)

        destination.kill()
        destination.restart()
        row = assert_forecasts_loss(cli, 50, heard)
        assert row["offsetsCopiedMs"] / 1000 < began + 1
        assert "orders 0: the destination lacks at least 50 records" in cli.notes("--describe")

        failover = cli.standby_command("failover", "m", "--yes", "--verbose")[1:]
        memory = {"XDG_CONFIG_HOME": str(destination.directory)}
        text = text_of(servers.run(*failover, environment=memory))
        assert "at least 50 earlier ones" in text and "Group billing resumes at" in text, text
        assert advised_offsets(text, "orders") == {0: 100}

        destination.kill()
        destination.restart()
        cli.wait_state("m", "orders", "STOPPED", lag=50)
        notes = cli.notes("--describe")
        assert "lacks at least 50 records" in notes and "rewind orders-0 to 100" in notes, notes


@pytest.mark.long
def test_loss_of_a_paused_mirror_is_known_although_nobody_has_described_it():
    overrides = {"mirror.metadata.refresh.interval.ms": 1000}
    with (harness.Heliograph(nodes=1) as source,
          harness.Heliograph(nodes=1, overrides=overrides) as destination):
        cli = mirror_orders(source, destination)
        pause(cli)
        produce(source, "orders", 50, first=100)
        time.sleep(LAG_KNOWN_FOR)
        source.kill()
        assert "lacks at least 50 records of the source, in orders" in cli.notes("--stop", *ORDERS)


@pytest.mark.long
def test_known_loss_of_a_throttled_mirror_outlasts_its_leader_and_ends_with_the_next_start():
    with harness.Heliograph(nodes=1) as source, servers.Cluster() as destination:
        create_topic(source, "orders", 1)
        write_small_batches(source, "orders")
        throttle = "--entity-type", "brokers", "--entity-default", "--alter"
        must(destination, *throttle, "--add-config", "mirror.replication.throttled.rate=1")
        cli, began = destination.mirrors(), time.time()
        cli.create("m", source.bootstrap, **{"mirror.replication.throttled.replicas": "*"})
        cli.must("--start", *ORDERS)
        end = harness.eventually(lambda: copied(cli, "m", "orders"), what="a response")
        harness.eventually(lambda: cli.rows("m", "orders")[0]["lagMs"] > 3000)
        source.kill()
        heard = began, time.time()

        topics = harness.admin(destination.bootstrap).list_topics("orders", 30).topics
        leader = topics["orders"].partitions[0].leader
        destination.kill(leader)
        destination.start(leader)
        assert_forecasts_loss(cli, 4000 - end, heard)
        text = text_of(cli.succeed("--stop", "--verbose", *ORDERS))
        assert f"first copy was complete, and lacks at least {4000 - end} records" in text, text

        must(destination, *throttle, "--delete-config", "mirror.replication.throttled.rate")
        source.restart()
        harness.eventually(lambda: cli.must("--start", *ORDERS, "--wait"), 60)
        assert "lacks" not in cli.notes("--describe")


def test_report_says_where_groups_resume_and_hides_those_that_the_caller_may_not_describe():
    secured = ["--user", "admin:x", "--user", "op:x", "--acls"]
    with (harness.Heliograph(nodes=1) as source,
          harness.Heliograph(nodes=1, arguments=secured) as destination):
        admin, operator = User(destination, "admin"), User(destination, "op")
        for resource in ("--cluster-mirror m", "--topic orders", "--cluster --operation Describe",
                         "--group own- --resource-pattern-type prefixed"):
            admin.run(f"acls --add --allow-principal User:op {resource}")
        create_topic(source, "orders", 1)
        produce(source, "orders", 100)
        offsets = {"secret": 0, **{f"own-{number}": 90 - 10 * number for number in range(7)}}
        for group, offset in offsets.items():
            commits.commit(source, group, "orders", offset, "")
        began = time.time()
        admin.create("m", [f"bootstrap.servers={source.bootstrap}"])
        admin.run("mirrors --start --mirror m --topics orders --wait")
        source.kill()
        assert "3 more groups" in admin.run("mirrors --stop --mirror m --topics orders --dry-run")

        stop = "mirrors --stop --mirror m --topics orders"
        text = " ".join(operator.run(f"{stop} --dry-run").split())
        named = re.findall(r"Group (\S+) resumes at orders-0 offset (\d+)", text)
        assert named == [(f"own-{number}", str(90 - 10 * number)) for number in (6, 5, 4, 3, 2)]
        assert re.search(r"70 copied offsets left to read. Its last commit is at least \d", text)
        assert "2 more groups" in text and "secret" not in text, text
        assert " resumes at " not in operator.run(stop)
        text = operator.run(f"{stop} --verbose")
        assert text.count(" resumes at ") == 7 and "secret" not in text, text

        printed = operator.run("mirrors --stop --mirror m --topics orders --json")
        report = json.loads(printed.splitlines()[0])
        assert len(report["groups"]) == 7 and report["allGroupsRead"] and "secret" not in printed
        [position] = report["groups"][0]["partitions"]
        assert position["resumeOffset"] == 30 and position["commit"]["isCopied"]
        assert began - 1 < position["commit"]["storedMs"] / 1000 < time.time()
        verbose = admin.run("mirrors --stop --mirror m --topics orders --verbose")
        assert verbose.count(" resumes at ") == 8
