"""The source owns a copied group's offsets until the stop. All mirrors have default settings.

Each topic has 100 records in each partition, and a copied group begins at offset 10.
"""

import contextlib
import re
import signal
import subprocess
import sys
import time

import harness
import pytest
from confluent_kafka import KafkaError, KafkaException, TopicPartition
from harness.clients import confluent, transactions
from harness.clients.running_clients import LOOPS
from harness.clusters import servers
from harness.commands import configs_tool
from harness.packages.package_sources import build_go, javascript_project
from harness.protocol.group_offsets import coordinator, stored_offsets
from harness.protocol.share_offsets import QUICK, ShareGroup
from harness.protocol.streams_group import StreamsGroup

pytestmark = pytest.mark.mirroring

REFUSED = KafkaError.GROUP_AUTHORIZATION_FAILED
RETRY = KafkaError.COORDINATOR_LOAD_IN_PROGRESS
SETTINGS = {**QUICK, "group.initial.rebalance.delay.ms": 0}
LOG_START_WHILE_PAUSED = {"mirror.groups.sync.after.records": "false"}


@pytest.fixture(scope="module")
def copy():
    with harness.Heliograph(nodes=3, overrides=SETTINGS) as cluster:
        yield cluster


@pytest.fixture
def primary():
    """A source that a test may kill."""
    with harness.Heliograph(nodes=1, overrides=SETTINGS) as cluster:
        yield cluster


class Mirror:
    """A topic and its mirror, which have the same name. So has the group, unless one is given."""

    def __init__(self, source, destination, name, partitions=1, **settings):
        self.source, self.destination, self.name = source, destination, name
        self.cli = destination.mirrors()
        self.cli.create(name, source.bootstrap, **settings)
        self.add(name, partitions)

    def add(self, topic, partitions=1):
        harness.create_topic(self.source, topic, partitions)
        self.write(self.source, topic, partitions)
        self.run("--start", "--wait", topic=topic)
        self.cli.wait_state(self.name, topic, "MIRRORING", lag=0)

    @staticmethod
    def write(cluster, topic, partitions=1, count=100):
        producer = confluent.producer(cluster)
        for number in range(count * partitions):
            producer.produce(topic, key=str(number), partition=number % partitions)
        assert producer.flush(30) == 0

    def run(self, *arguments, topic=None):
        return self.cli.succeed(*arguments, "--mirror", self.name, "--topics", topic or self.name)

    def pause(self):
        self.run("--pause")
        self.cli.wait_state(self.name, self.name, "PAUSED")

    def notes(self):
        return " ".join(self.cli.notes("--describe", "--mirror", self.name).split())

    def offsets(self, group=None, topic=None):
        return stored_offsets(self.destination, group or self.name, topic or self.name)

    def wait_offsets(self, expected, group=None, topic=None):
        def are_stored():
            assert self.offsets(group, topic) == expected
            return True
        harness.eventually(are_stored, what=f"the offsets {expected}")

    def advance(self, offset, group=None, topic=None):
        """Commits at the source, and waits for the copy."""
        confluent.commit(self.source, group or self.name, topic or self.name, [offset])
        self.wait_offsets({0: offset}, group, topic)

    def reset(self, offset, group=None, topic=None, partition=0):
        """Commits on the destination as a consumer that is no member. Returns the error code."""
        client = confluent.consumer(self.destination, group or self.name)
        with contextlib.closing(client):
            return commit(client, TopicPartition(topic or self.name, partition, offset))

    @contextlib.contextmanager
    def member(self, records, group=None, also=(), **settings):
        """A consumer on the destination that has read so many records."""
        client = confluent.consumer(self.destination, group or self.name, **settings)
        with contextlib.closing(client):
            client.subscribe([self.name, *also])
            if records:
                assert len(confluent.consume(client, records)) == records
            yield client

    def own_topic(self):
        harness.create_topic(self.destination, f"own-{self.name}", 1)
        return f"own-{self.name}"

    def mixed_member(self, records, **settings):
        """A member that can join, because it also reads a topic of the destination's own."""
        return self.member(records, also=[self.own_topic()], **settings)

    def move(self, *arguments):
        return self.cli.run(*arguments, "--mirror", self.name, "--groups", self.name)

    def tool(self, *arguments):
        return servers.run("kafka-consumer-groups", "--bootstrap-server",
                           self.destination.bootstrap, "--group", self.name, *arguments)


def commit(client, *offsets):
    """Commits the offsets, or the consumer's positions. Returns the first error code, or 0."""
    selection = {"offsets": list(offsets)} if offsets else {}
    try:
        results = client.commit(asynchronous=False, **selection)
    except KafkaException as error:
        return error.args[0].code()
    return next((result.error.code() for result in results if result.error), 0)


def assert_join_refused(client):
    def is_refused():
        message = client.poll(0.2)
        assert message is None or message.error(), "it has got a record"
        return message is not None and "authorization failed" in message.error().str().lower()
    harness.eventually(is_refused, what="a refusal")


def assert_waits(client, seconds=3):
    """The consumer gets neither a record nor an error."""
    assert client.poll(seconds) is None and not client.assignment()


def assert_code(expected, change):
    """A source that is slow to respond counts as silent, so that error may come first."""
    (code,) = harness.eventually(lambda: {change()} - ({RETRY} - {expected}), what="a response")
    assert code == expected


@pytest.fixture
def mirror(source, copy, unique):
    mirror = Mirror(source, copy, unique("owned"))
    mirror.advance(10)
    return mirror


@pytest.mark.parametrize("protocol", ["classic", pytest.param("consumer", marks=pytest.mark.long)])
def test_trial_with_the_real_group_id_makes_the_group_skip_nothing(mirror, protocol):
    with mirror.member(0, **{"group.protocol": protocol}) as trial:
        assert_join_refused(trial)
        mirror.advance(20)
        harness.eventually(lambda: "Give a trial consumer another group.id" in mirror.notes())
        assert "--stop --groups" in mirror.notes()
        report = mirror.cli.run("--stop", "--wait", "--mirror", mirror.name, "--topics", ".*")
        assert report.returncode == 0, report
        assert "End a trial" in " ".join((report.stdout + report.stderr).split())
        if protocol == "classic":
            # In the other protocol, the refusal has ended the consumer.
            for _ in range(20):
                message = trial.poll(0.2)
                assert message is None or message.error()
    assert mirror.offsets() == {0: 20}
    with mirror.member(80, **{"group.protocol": protocol}) as real:
        assert_code(0, lambda: commit(real))


def test_resets_and_deletions_are_refused_until_the_stop(mirror):
    changes = [("--reset-offsets", "--topic", mirror.name, "--to-earliest", "--execute"),
               ("--delete-offsets", "--topic", mirror.name), ("--delete",)]
    for change in changes:
        done = mirror.tool(*change)
        assert done.returncode == 1 and "a mirror copies this group" in done.stderr.lower(), done
    assert mirror.source.bootstrap in mirror.cli.must("--list")
    assert mirror.offsets() == {0: 10}

    mirror.run("--stop", "--wait")
    harness.eventually(lambda: mirror.tool(*changes[0]).returncode == 0)
    assert mirror.offsets() == {0: 0}
    assert mirror.tool("--delete").returncode == 0


def test_offsets_of_a_transaction_and_of_a_streams_group_are_refused(mirror, copy):
    producer = transactions.producer(copy, mirror.name)
    producer.begin_transaction()
    with pytest.raises(KafkaException) as refusal:
        transactions.send_offset(producer, copy, mirror.name, mirror.name, 100)
    assert refusal.value.args[0].code() == REFUSED and refusal.value.args[0].txn_requires_abort()
    producer.abort_transaction(30)

    with pytest.raises(AssertionError, match="belongs to the source"):
        StreamsGroup(copy, mirror.name, mirror.name).heartbeat(0)
    mirror.advance(20)


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.parametrize("at_source", [10, 50])
def test_refused_member_resumes_from_the_copied_offset_after_the_stop(mirror, protocol, at_source):
    with mirror.mixed_member(90, **{"group.protocol": protocol}) as early:
        assert_code(REFUSED, lambda: commit(early))
        mirror.advance(at_source)
        mirror.run("--stop", "--wait")
        assert_code(KafkaError.UNKNOWN_MEMBER_ID, lambda: commit(early))
        assert commit(early) != 0 and mirror.offsets() == {0: at_source}

        assert min(confluent.consume(early, 100 - at_source).values()) == (0, at_source)
        assert commit(early) == 0 and mirror.offsets()[0] >= 100


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_refused_java_member_reads_its_records_again_after_the_stop(mirror, running, protocol):
    name, bootstrap = mirror.name, mirror.destination.bootstrap
    topics = f"{name},{mirror.own_topic()}"
    with running(harness.java_command("TrialMember", bootstrap, name, topics, protocol)) as early:
        early.wait_output("GroupAuthorizationException")
        mirror.run("--stop", "--wait")
        early.wait_output("committed after 180 records", may_end=True)
    assert mirror.offsets()[0] >= 100


@pytest.mark.long
def test_java_consumers_that_move_in_an_outage_wait_for_the_stop(primary, copy, unique, running):
    mirror = Mirror(primary, copy, unique("early"))
    groups = {protocol: f"{mirror.name}-{protocol}" for protocol in ("classic", "consumer")}
    for group in groups.values():
        mirror.advance(10, group)
    primary.kill()

    with contextlib.ExitStack() as started:
        moved = [started.enter_context(running(harness.java_command(
            "TrialMember", copy.bootstrap, group, mirror.name, protocol)))
                 for protocol, group in groups.items()]
        # Long enough for them to join, and to fail in a commit if they could.
        time.sleep(12)
        assert all(consumer.alive() and "failed" not in consumer.logged() for consumer in moved)
        mirror.run("--stop", "--wait")
        for consumer in moved:
            consumer.wait_output("committed after 90 records", may_end=True)


def test_refused_consumer_without_a_member_id_must_resume_but_a_tool_need_not(mirror, copy):
    with (contextlib.closing(confluent.consumer(copy, mirror.name)) as trial,
          contextlib.closing(confluent.consumer(copy, mirror.name)) as tool):
        trial.assign([TopicPartition(mirror.name, 0)])
        confluent.consume(trial, 90)
        reset = TopicPartition(mirror.name, 0, 20)
        assert_code(REFUSED, lambda: commit(trial))
        assert_code(REFUSED, lambda: commit(tool, reset))
        mirror.run("--stop", "--wait")

        assert_code(REFUSED, lambda: commit(trial))
        assert (commit(trial), mirror.offsets()) == (REFUSED, {0: 10})
        assert commit(tool, reset) == 0

        trial.unassign()
        trial.assign([TopicPartition(mirror.name, 0)])
        assert len(confluent.consume(trial, 80)) == 80
        assert commit(trial) == 0 and mirror.offsets()[0] >= 100


@pytest.mark.long
@pytest.mark.parametrize("subject", ["--topics", pytest.param("--groups", marks=pytest.mark.long)])
def test_member_that_moves_during_a_drain_waits_for_the_stop(mirror, source, copy, running,
                                                             subject):
    drain = [copy.binary, "kafka-mirrors", "--bootstrap-server", copy.bootstrap, "--stop",
             "--drain", "--verbose", "--mirror", mirror.name, subject, mirror.name]
    with contextlib.closing(confluent.consumer(source, mirror.name)) as remaining:
        remaining.subscribe([mirror.name])
        confluent.consume(remaining, 90)
        with running(drain) as draining:
            harness.eventually(lambda: mirror.reset(100) == RETRY)
            with mirror.member(0) as moved:
                assert_waits(moved)
                remaining.close()
                assert draining.child.wait(60) == 0
                mirror.write(copy if subject == "--topics" else source, mirror.name, count=1)
                confluent.consume(moved, 1)
                assert_code(0, lambda: commit(moved))
    assert mirror.offsets()[0] > 10


@pytest.mark.long
def test_drain_moves_a_group_that_is_beyond_the_end_of_the_source(mirror, source):
    confluent.commit(source, mirror.name, mirror.name, [500])
    moved = mirror.move("--stop", "--drain", "--quiet-period", "1s", "--timeout", "20s")
    assert moved.returncode == 0, moved
    assert mirror.offsets() == {0: 100}


@pytest.mark.long
def test_drain_refuses_a_moved_group_that_still_runs_on_the_source(mirror, source):
    with contextlib.closing(confluent.consumer(source, mirror.name)) as remaining:
        remaining.subscribe([mirror.name])
        confluent.consume(remaining, 1)
        assert mirror.move("--stop").returncode == 0
        refusal = mirror.move("--stop", "--drain", "--timeout", "20s")
        assert refusal.returncode == 1 and "has moved already" in refusal.stderr, refusal
    assert mirror.move("--stop", "--drain", "--timeout", "20s").returncode == 0


@pytest.mark.long
def test_return_of_groups_names_stopped_topics_and_unknown_groups(mirror):
    mirror.add(f"{mirror.name}-running")
    mirror.run("--stop", "--wait")
    done = mirror.cli.run("--start", "--mirror", mirror.name, "--groups", f"{mirror.name},typo")
    notes = " ".join(done.stderr.split())
    assert f"stays on the destination in the stopped topics {mirror.name}." in notes, done
    assert "group typo has no offsets" in notes, done


@pytest.mark.long
def test_earlier_local_commit_does_not_bypass_the_wait_for_records(source, copy, unique):
    mirror = Mirror(source, copy, unique("input"))
    output = f"{mirror.name}-output"
    mirror.add(output)
    mirror.run("--pause", topic=output)
    mirror.cli.wait_state(mirror.name, output, "PAUSED")
    groups = {f"{mirror.name}-ahead": 100, f"{mirror.name}-behind": 30}
    for group, offset in groups.items():
        assert_code(0, lambda group=group, offset=offset: mirror.reset(offset, group))
    mirror.cli.must("--start", "--mirror", mirror.name, "--groups", ",".join(groups),
                    "--discard-local-records")

    mirror.write(source, output)
    for group in groups:
        confluent.commit(source, group, mirror.name, [50])
        mirror.wait_offsets({0: 0}, group)
    mirror.run("--resume", topic=output)
    for group in groups:
        mirror.wait_offsets({0: 50}, group)


@pytest.mark.long
def test_reset_reaches_a_paused_topic_that_lacks_records(mirror, source):
    mirror.advance(90)
    mirror.pause()
    mirror.write(source, mirror.name)
    mirror.advance(20)


@pytest.mark.long
def test_reverse_mirror_keeps_the_old_offsets_while_new_ones_wait(primary, copy, unique):
    mirror = Mirror(primary, copy, unique("reversed"))
    name, output = mirror.name, f"{mirror.name}-output"
    mirror.add(output)
    mirror.advance(60)
    mirror.run("--stop", "--wait", topic=f"{name}.*")

    back = primary.mirrors()
    back.create("back", copy.bootstrap)
    back.must("--start", "--wait", "--mirror", "back", "--topics", output)
    back.must("--pause", "--mirror", "back", "--topics", output)
    back.wait_state("back", output, "PAUSED")
    mirror.write(copy, output)
    for group in name, f"{name}-witness":
        confluent.commit(copy, group, name, [80])
    back.must("--start", "--mirror", "back", "--topics", name)

    harness.eventually(lambda: stored_offsets(primary, f"{name}-witness", name) == {0: 0})
    back.must("--stop", "--wait", "--mirror", "back", "--topics", f"{name}.*")
    assert stored_offsets(primary, name, name) == {0: 60}


@pytest.mark.long
def test_wait_for_records_is_still_named_when_the_source_is_dead(primary, copy, unique):
    mirror = Mirror(primary, copy, unique("waiting"))
    output = f"{mirror.name}-output"
    mirror.add(output)
    mirror.run("--pause", topic=output)
    mirror.cli.wait_state(mirror.name, output, "PAUSED")
    mirror.write(primary, output)
    confluent.commit(primary, mirror.name, mirror.name, [50])
    wait = f"wait for partition {output}-0"
    harness.eventually(lambda: wait in mirror.notes())

    primary.kill()
    # Until copies of offsets and the periodic sync have failed.
    time.sleep(35)
    assert wait in mirror.notes()
    for mode in "--dry-run", "--wait":
        report = mirror.cli.run("--stop", mode, "--mirror", mirror.name, "--topics", ".*")
        assert wait in " ".join((report.stdout + report.stderr).split()), report


def test_group_at_the_log_start_is_not_accepted_when_the_source_dies(primary, copy, unique):
    mirror = Mirror(primary, copy, unique("uncopied"), **LOG_START_WHILE_PAUSED)
    mirror.pause()
    confluent.commit(primary, mirror.name, mirror.name, [5])
    assert_code(REFUSED, lambda: mirror.reset(100))
    mirror.wait_offsets({0: 0})
    primary.kill()
    assert (mirror.reset(100), mirror.offsets()) == (RETRY, {0: 0})


@pytest.mark.long
def test_frozen_source_delays_neither_a_local_group_nor_a_busy_trial(primary, copy, unique):
    mirror = Mirror(primary, copy, unique("frozen"))
    mirror.advance(10)
    offset = TopicPartition(mirror.name, 0, 20)
    with (contextlib.closing(confluent.consumer(copy, f"{mirror.name}-local")) as local,
          mirror.mixed_member(90) as trial):
        assert_code(0, lambda: commit(local, offset))
        # Until the broker has to ask the source again.
        time.sleep(1.1)
        assert_code(REFUSED, lambda: commit(trial))
        primary.process.child.send_signal(signal.SIGSTOP)

        # Only the remembered ruling can be a refusal now.
        assert commit(trial) == REFUSED
        started = time.monotonic()
        assert commit(local, offset) == 0
        assert time.monotonic() - started < 1.5
        harness.eventually(lambda: commit(trial) == RETRY)
        primary.kill()


@pytest.mark.long
def test_local_group_keeps_its_offsets_beside_a_namesake_until_it_is_moved(source, copy, unique):
    mirror = Mirror(source, copy, unique("later"), partitions=2)
    # A new Kafka has no coordinator yet that could say that it lacks the group.
    confluent.commit(source, f"{mirror.name}-other", mirror.name, [10])
    with mirror.member(200) as trial:
        assert_code(0, lambda: commit(trial))
        assert mirror.offsets() == {0: 100, 1: 100}
        confluent.commit(source, mirror.name, mirror.name, [10])
        harness.eventually(lambda: "have run on both clusters" in mirror.notes())
        assert mirror.offsets() == {0: 100, 1: 100}

        assert mirror.move("--start").returncode == 1
        assert mirror.move("--start", "--discard-local-records").returncode == 0
        mirror.wait_offsets({0: 10, 1: 0})
        assert_code(KafkaError.UNKNOWN_MEMBER_ID,
                    lambda: commit(trial, TopicPartition(mirror.name, 1, 100)))
        harness.eventually(lambda: trial.poll(0.2) is None and not trial.assignment())
        assert_waits(trial)


def test_paused_mirror_refuses_a_group_that_it_has_not_copied_yet(source, copy, unique):
    mirror = Mirror(source, copy, unique("paused"), **LOG_START_WHILE_PAUSED)
    mirror.advance(10)
    mirror.pause()
    confluent.commit(source, f"{mirror.name}-new", mirror.name, [5])
    for group in mirror.name, f"{mirror.name}-new":
        assert_code(REFUSED, lambda group=group: mirror.reset(100, group))
    assert_code(0, lambda: mirror.reset(100, f"{mirror.name}-local"))


@pytest.mark.long
def test_group_moves_for_good_by_its_exclusion_or_its_deletion_at_the_source(mirror, source, copy):
    deleted = f"{mirror.name}-deleted"
    mirror.advance(10, deleted)
    configs_tool.must(copy, "--entity-type", "mirrors", "--entity-name", mirror.name, "--alter",
                      "--add-config", f"mirror.groups.exclude={mirror.name}")
    admin = harness.admin(source.bootstrap)
    admin.delete_consumer_groups([deleted])[deleted].result(30)

    mirror.advance(1, f"{mirror.name}-witness")
    for group in mirror.name, deleted:
        assert_code(0, lambda group=group: mirror.reset(70, group))
    mirror.advance(2, f"{mirror.name}-witness")
    assert mirror.offsets() == mirror.offsets(deleted) == {0: 70}


def test_group_moves_before_its_topic_and_returns_with_its_progress(mirror, source, tmp_path):
    confluent.commit(source, mirror.name, mirror.name, [30])
    assert mirror.move("--stop", "--drain", "--quiet-period", "1s").returncode == 0
    assert "have moved to the destination" in mirror.notes()
    with mirror.member(70) as moved:
        assert commit(moved) == 0

    refusal = mirror.move("--start")
    assert refusal.returncode == 1 and "70 offsets further" in refusal.stderr, refusal
    exported = mirror.tool("--reset-offsets", "--all-topics", "--to-current", "--export",
                           "--dry-run")
    (tmp_path / "offsets.csv").write_text(exported.stdout)
    reset = servers.run("kafka-consumer-groups", "--bootstrap-server", source.bootstrap,
                        "--group", mirror.name, "--reset-offsets", "--from-file",
                        str(tmp_path / "offsets.csv"), "--execute")
    assert reset.returncode == 0, reset
    assert mirror.move("--start").returncode == 0
    assert mirror.offsets() == {0: 100}
    mirror.advance(40)


def test_moved_group_gets_later_topics_and_clashes_if_it_runs_at_the_source_again(mirror, source):
    later = f"{mirror.name}-later"
    harness.create_topic(source, later, 1)
    mirror.write(source, later)
    confluent.commit(source, mirror.name, later, [7])
    refusal = mirror.move("--stop", "--drain", "--quiet-period", "1s")
    assert refusal.returncode == 1 and "does not copy" in refusal.stderr, refusal

    assert mirror.move("--stop").returncode == 0
    mirror.run("--start", "--wait", topic=later)
    mirror.wait_offsets({0: 7}, topic=later)

    confluent.commit(source, mirror.name, mirror.name, [20])
    harness.eventually(lambda: "have run on both clusters" in mirror.notes())
    assert mirror.move("--stop").returncode == 0
    harness.eventually(lambda: "have run on both clusters" not in mirror.notes())
    mirror.advance(1, f"{mirror.name}-witness")
    assert mirror.offsets() == {0: 10}

    assert mirror.tool("--delete").returncode == 0
    for offset in 2, 3:
        mirror.advance(offset, f"{mirror.name}-witness")
    assert mirror.offsets() == {}


@pytest.mark.long
def test_only_partitions_that_copy_the_group_refuse_it(primary, copy, unique):
    """The group also reads a stopped topic, and one that is mirrored in the other direction."""
    mirror = Mirror(primary, copy, unique("mixed"))
    stopped = f"{mirror.name}-stopped"
    mirror.add(stopped)
    back = Mirror(copy, primary, unique("back"))
    mirror.advance(10)
    mirror.advance(10, topic=stopped)
    back.advance(10, mirror.name)
    mirror.run("--stop", "--wait", topic=stopped)

    with contextlib.closing(confluent.consumer(copy, mirror.name)) as client:
        offsets = [TopicPartition(topic, 0, 60) for topic in (mirror.name, stopped, back.name)]
        assert_code(REFUSED, lambda: commit(client, *offsets))
    assert (mirror.offsets(), mirror.offsets(topic=stopped)) == ({0: 10}, {0: 60})
    back.wait_offsets({0: 60}, mirror.name)
    assert_code(REFUSED, lambda: back.reset(0, mirror.name))
    mirror.advance(20)


@pytest.mark.parametrize("fault", ["SIGKILL", pytest.param("SIGSTOP", marks=pytest.mark.long)])
def test_error_is_retriable_from_the_first_moment_of_an_outage(primary, copy, unique, fault):
    mirror = Mirror(primary, copy, unique("outage"))
    mirror.advance(10)
    assert_code(REFUSED, lambda: mirror.reset(100))
    primary.process.child.send_signal(signal.Signals[fault])

    assert mirror.reset(100) == RETRY
    assert_code(0, lambda: mirror.reset(100, f"{mirror.name}-local"))
    mirror.run("--stop", "--wait")
    assert mirror.offsets() == {0: 10}
    assert_code(0, lambda: mirror.reset(100))


@pytest.mark.long
def test_new_coordinator_knows_a_copied_group_without_the_source(primary):
    with harness.Heliograph(nodes=1) as destination:
        mirror = Mirror(primary, destination, "orders")
        mirror.advance(10)
        assert_code(0, lambda: mirror.reset(30, "local"))
        for cluster in primary, destination:
            cluster.kill()
        destination.restart()
        coordinator(destination, mirror.name)

        harness.eventually(lambda: mirror.reset(40, "local") == 0)
        assert (mirror.reset(100), mirror.offsets()) == (RETRY, {0: 10})


@pytest.mark.long
def test_share_group_gets_no_records_and_no_reset_until_the_stop(primary, copy, unique, running):
    mirror = Mirror(primary, copy, unique("queue"))
    at_source = ShareGroup(primary, mirror.name, mirror.name)
    here = ShareGroup(copy, mirror.name, mirror.name)
    assert at_source.alter(10) == 0
    here.wait_start(10)
    assert [here.alter(0), here.delete_offsets()] == [REFUSED, REFUSED]
    assert_code(REFUSED, here.delete)

    worker = harness.java_command("ShareWorker", copy.bootstrap, here.name, here.topic, 100)
    with running(worker) as trial:
        trial.wait_output("GroupAuthorizationException", may_end=True)
    assert at_source.alter(20) == 0
    here.wait_start(20)

    primary.kill()
    with running(worker) as moved:
        # Long enough for it to join and to fetch.
        time.sleep(10)
        assert moved.alive() and not moved.logged()
        mirror.run("--stop", "--wait")
        assert moved.child.wait(60) == 0
        assert moved.logged().split() == [str(offset) for offset in range(20, 100)]


@pytest.mark.long
def test_local_consumers_of_a_development_mirror_commit_under_their_real_id(source, unique):
    name = unique("developed")
    harness.create_topic(source, name, 1)
    Mirror.write(source, name)
    confluent.commit(source, name, name, [10])
    arguments = "--mirror-from", source.bootstrap, "--topics", name
    with harness.Heliograph(nodes=1, arguments=arguments) as local:
        harness.eventually(lambda: stored_offsets(local, name, name) == {0: 10})
        confluent.commit(local, name, name, [5])
        confluent.commit(source, name, name, [60])
        for offset in 1, 2:
            confluent.commit(source, f"{name}-witness", name, [offset])
            harness.eventually(lambda offset=offset: stored_offsets(
                local, f"{name}-witness", name) == {0: offset})
        assert stored_offsets(local, name, name) == {0: 5}


def programs(directory):
    """Each library's consumer. It takes the bootstrap servers, the group and the topic."""
    python = directory / "venv" / "bin" / "python"
    subprocess.run([sys.executable, "-m", "venv", directory / "venv"], check=True)
    subprocess.run([python, "-m", "pip", "install", "-q", "--disable-pip-version-check",
                    "--no-compile", "aiokafka==0.15.0"], check=True)
    go = build_go(directory / "go", "./auto_commit", module=LOOPS / "few_retries")
    javascript = javascript_project(directory, [LOOPS / "auto_commit.mjs"])
    script = LOOPS / "auto_commit.py"
    return {"librdkafka": [sys.executable, script, "librdkafka"],
            "kafka-python": [sys.executable, script, "kafka-python"],
            "aiokafka": [python, script, "aiokafka"],
            "franz-go": [build_go(directory / "franz", LOOPS / "auto_commit.go")],
            "sarama": [go, "sarama"], "kafka-go": [go, "kafka-go"],
            "kafkajs": ["node", javascript / "auto_commit.mjs"]}


@pytest.mark.long
@pytest.mark.timeout(600)
def test_no_client_hangs_when_refused_or_dies_during_an_outage(primary, single, running, tmp_path):
    mirror = Mirror(primary, single, "libraries")
    commands = {library: [*command, single.bootstrap, library, mirror.name]
                for library, command in programs(tmp_path).items()}
    for protocol in "classic", "consumer":
        group = f"java-{protocol}"
        commands[group] = harness.java_command(
            "GroupMember", single.bootstrap, group, mirror.name, protocol)

    for group, command in commands.items():
        mirror.advance(10, group)
        with running(command) as trial:
            harness.eventually(lambda group=group: group in mirror.notes(), 60, group, 0.5)
            assert trial.stop() is not None, f"{group} hangs"
        assert mirror.offsets(group) == {0: 10}

    primary.kill()
    with contextlib.ExitStack() as started:
        moved = {group: started.enter_context(running(command))
                 for group, command in commands.items()}
        # Longer than the retries of any library, and than the interval of its commits.
        time.sleep(50)
        assert [group for group, consumer in moved.items() if not consumer.alive()] == []
        assert not any(re.search(r"(?m)^read \d", it.logged()) for it in moved.values())
        assert all(mirror.offsets(group) == {0: 10} for group in moved)

        mirror.run("--stop", "--wait")
        mirror.write(single, mirror.name, count=1)
        for group in moved:
            harness.eventually(lambda group=group: mirror.offsets(group)[0] > 100, 90, group)
