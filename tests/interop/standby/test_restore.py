"""A real Kafka loses a topic, the end of a log or everything. `standby restore` and
`standby failback` put it back at the same offsets."""

import contextlib
import json
import re
import shutil
import subprocess
import threading
import time

import harness
import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import ConfigResource, ConfigSource, ResourceType
from harness.clients import confluent, load
from harness.clusters.topics import alter, delete_records
from harness.commands.guides import Shell, blocks, page, section
from harness.mirroring.mirrors import assert_refuses_writes
from harness.protocol.group_offsets import stored_offsets
from harness.protocol.share_offsets import QUICK, ShareGroup
from harness.security.scram_kafka import SCRAM, at_source, secured_kafka
from harness.standby.backfill import (
    REFUSED,
    RoundTrip,
    codes,
    ends,
    exported,
    lost_in_a_power_cut,
    read,
    write_properties,
)
from harness.standby.forwarding import FEW_PARTITIONS, KAFKA_SETTINGS

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(600)]

PROMPTLY = ("--yes", "--quiet-period", "200ms")
STANDBY_SETTINGS = {**FEW_PARTITIONS, **QUICK, "mirror.topic.num.partitions": 2,
                    "mirror.metadata.refresh.interval.ms": 500}
WITH_ACLS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
             "super.users": "User:ANONYMOUS"}
DAY_MS = 86_400_000


class Protected(RoundTrip):
    """A standby for one topic, and for all others whose names begin like it."""

    def create(self, partitions=1, **settings):
        """With a second topic, the deletion of the first is not the loss of all."""
        self.partitions, self.other = partitions, f"{self.topic}-other"
        harness.create_topic(self.kafka, self.topic, partitions, **settings)
        harness.create_topic(self.kafka, self.other, 1)

    def protect(self, *options):
        self.run("create", "--yes", "--from", self.config, "--topics", f"{self.topic}.*", *options)
        self.wait_copied()

    def command(self, action, *options):
        return ["env", "-C", str(self.directory), f"XDG_CONFIG_HOME={self.directory}/config",
                *self.cli.standby_command(action, self.topic, *options)]

    def run(self, action, *options, code=0):
        """Returns the command's JSON, with its text for people under "text"."""
        done = subprocess.run(self.command(action, "--json", *options), text=True,
                              capture_output=True, timeout=400)
        print("$ heliograph standby", action, *options, f"\n{done.stderr}")
        assert code in (None, done.returncode), done.stdout
        return {**json.loads(done.stdout), "text": " ".join(done.stderr.split())}

    def restore(self, *options, code=0):
        return self.run("restore", *PROMPTLY, *options, code=code)

    def start_run(self, action, *options):
        log = self.directory / f"run-{len(self.runs)}.log"
        self.runs.append(harness.Process(self.command(action, *PROMPTLY, *options), log))
        return self.runs[-1]

    def wait_status(self, pattern):
        harness.eventually(lambda: re.search(pattern, self.run("status", code=None)["text"]),
                           90, f"a status with {pattern}", interval=1)

    def wait_copied(self):
        harness.eventually(lambda: ends(self.standby, self.topic, self.partitions) == self.ends(),
                           90, "a complete copy")

    def delete(self, topic=None):
        topic, admin = topic or self.topic, harness.admin(self.kafka.bootstrap)
        admin.delete_topics([topic])[topic].result(30)
        harness.eventually(lambda: topic not in topics(self.kafka))

    def write_old_records(self):
        client, now = confluent.producer(self.kafka), int(time.time() * 1000)
        for age in range(30, 0, -1):
            for index in range(self.partitions):
                client.produce(self.topic, "old", f"age {age}", index, headers=[("age", str(age))],
                               timestamp=now - age * DAY_MS // 10)
        assert client.flush(60) == 0

    def write_history(self):
        """30 records of the last days, and then transactions of both outcomes."""
        self.write_old_records()
        self.begin(self.kafka).abort_transaction(30)
        self.write(self.kafka, 5, **{"compression.type": "lz4", "enable.idempotence": True})
        self.begin(self.kafka).commit_transaction(30)
        self.wait_stable(self.kafka)

    def commit(self, offset):
        """Commits a group on Kafka, and waits for the standby's copy of its offset."""
        group = f"{self.topic}-at-{offset}"
        self.groups[group] = offset
        confluent.commit(self.kafka, group, self.topic, [offset])
        harness.eventually(
            lambda: stored_offsets(self.standby, group, self.topic)[0] == offset, 90)

    def look_up(self, cluster, records):
        """The offsets that a cluster gives for the timestamps of these records."""
        times = [TopicPartition(self.topic, it.partition, it.timestamp) for it in records]
        with contextlib.closing(confluent.consumer(cluster, "observer")) as client:
            return [client.offsets_for_times([it], 30)[0].offset for it in times]

    def observe(self, cluster):
        """What applications can find out about the topic. Lookups by time are left out behind the
        first gap in the offsets, where a restore changes them."""
        records = self.read(cluster)
        with contextlib.closing(confluent.consumer(cluster, "observer")) as client:
            limits = [client.get_watermark_offsets(TopicPartition(self.topic, index), 30)
                      for index in range(self.partitions)]
        gapless = []
        for index, (start, _) in enumerate(limits):
            log = [it for it in records if it.partition == index]
            gapless += [it for offset, it in enumerate(log, start) if it.offset == offset]
        by_time = self.look_up(cluster, gapless[::1 + len(gapless) // 40])
        return {"records": records, "limits": limits, "by time": by_time,
                "settings": own_settings(cluster, self.topic),
                "groups": {group: self.position(group, cluster).offset for group in self.groups}}

    def assert_restored(self, expected):
        """Both clusters are as expected, and the standby follows Kafka again."""
        for cluster in self.kafka, self.standby:
            for subject, found in self.observe(cluster).items():
                assert found == expected[subject], f"{subject} on {cluster.name}"
        self.assert_mirroring()
        self.wait_status("(?<!NOT )READY")


def topics(cluster):
    names = harness.admin(cluster.bootstrap).list_topics(timeout=20).topics
    return {name for name in names if not name.startswith("__")}


def own_settings(cluster, topic):
    admin, resource = harness.admin(cluster.bootstrap), ConfigResource(ResourceType.TOPIC, topic)
    entries = admin.describe_configs([resource])[resource].result(30).values()
    return {it.name: it.value for it in entries if not it.name.startswith("mirror.")
            and it.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value}


@pytest.fixture(scope="module")
def fragile():
    """A Kafka that tests may kill and rebuild."""
    with harness.Kafka(overrides=KAFKA_SETTINGS | QUICK) as kafka:
        yield kafka


@pytest.fixture
def protected(unique, tmp_path):
    with contextlib.ExitStack() as stack:
        def start(kafka, settings=None):
            standby = stack.enter_context(
                harness.Heliograph(1, STANDBY_SETTINGS | (settings or {})))
            trip = Protected(kafka, standby, unique("orders"), tmp_path)
            return stack.enter_context(contextlib.closing(trip))
        yield start


@pytest.fixture
def trip(fragile, protected):
    fragile.restart()
    return protected(fragile)


def test_deleted_topic_returns_with_its_offsets_times_settings_and_groups(source, protected):
    trip = protected(source)
    trip.create(2, **{"retention.ms": 30 * DAY_MS})
    trip.write_history()
    delete_records(source, trip.topic, 7)
    trip.protect()
    trip.commit(36)
    before = trip.observe(source)
    trip.delete()
    trip.wait_status(f"standby restore .*{trip.topic}")
    plan = trip.restore("--dry-run")
    assert (plan["lostTopics"], plan["shiftedTopics"]) == ([trip.topic], [])
    assert plan["recordsToCopy"] == len(before["records"])
    assert plan["bytesToCopy"] > 0 and plan["diskBytesNeeded"] > 0 and "estimatedSeconds" in plan
    assert trip.topic not in topics(source)
    trip.restore()
    trip.assert_restored(before)

    # Kafka gives each filler the current time, so the first one ends every search for a past time.
    assert "seeks by time" in plan["text"]
    assert trip.look_up(source, before["records"][-1:]) == [30]


@pytest.mark.long
def test_commands_of_the_guide_restore_a_topic_and_drop_its_copy(trip):
    restore, drop = blocks("sh", section("A topic was deleted", page("restore")))
    trip.topic = "orders"
    trip.create()
    trip.write_history()
    before = trip.observe(trip.kafka)
    with contextlib.closing(Shell(trip.directory)) as shell:
        def paste(command):
            output = shell.run(f'{command.strip()} --yes; echo "exit code $?"', 200)
            assert "exit code 0" in output, output
            return " ".join(output.split())
        paste(f"heliograph standby create --from {trip.config} --on {trip.standby.bootstrap}")
        trip.delete()
        assert "Start your applications" in paste(restore)
        assert trip.observe(trip.kafka) == before
        trip.delete()
        paste(drop)
    assert trip.topic not in topics(trip.standby)
    harness.create_topic(trip.kafka, trip.topic, 1)
    trip.assert_mirroring()


class Readers(contextlib.AbstractContextManager):
    """A group that keeps reading and committing, and remembers its errors."""

    def __init__(self, cluster, group, names):
        self.keys, self.errors, self.running = {name: [] for name in names}, [], True
        self.client = confluent.consumer(cluster, group, **{
            "enable.auto.commit": True, "auto.commit.interval.ms": 200,
            "error_cb": self.errors.append, "on_commit": self._committed})
        self.client.subscribe(names)
        self.thread = threading.Thread(target=self._run)
        self.thread.start()

    def _committed(self, _, partitions):
        self.errors += [it.error for it in partitions if it.error]

    def _run(self):
        while self.running:
            for it in self.client.consume(1000, 0.1):
                if it.error():
                    self.errors.append(it.error())
                else:
                    self.keys[it.topic()].append(it.key().decode())

    def __exit__(self, *_):
        self.running = False
        self.thread.join()
        self.client.close()


@pytest.mark.long
@pytest.mark.parametrize("options", [[], ["--forward"]], ids=["direct", "forwarded"])
def test_applications_of_nine_busy_topics_see_no_error_while_a_tenth_is_restored(trip, options):
    trip.create(3)
    others = [harness.create_topic(trip.kafka, f"{trip.topic}-{it}", 1) for it in range(8)]
    others.append(trip.other)
    trip.write_old_records()
    trip.protect(*options)
    used = trip.standby if options else trip.kafka
    with contextlib.ExitStack() as stack:
        writers = [stack.enter_context(load.Load(used.bootstrap, it, 20)) for it in others]
        readers = stack.enter_context(Readers(used, trip.other, others))
        with load.Load(used.bootstrap, trip.topic, 200) as tenth:
            harness.eventually(lambda: all(readers.keys.values()) and tenth.sent > 500, 90)
            tenth.stop()
        trip.wait_copied()
        trip.commit(50)
        before = trip.observe(trip.kafka)
        trip.delete()
        trip.restore("--topics", trip.topic)
        assert trip.observe(trip.kafka) == before
        trip.write(used, 3)
        written = {it.topic: list(it.stop()) for it in writers}
        assert not any(it.failed for it in writers)
        harness.eventually(lambda: readers.keys == written, 60, "each record, once")
        assert not readers.errors
    trip.wait_status("(?<!NOT )READY")
    trip.assert_copy_equal()


@pytest.mark.long
def test_settings_that_would_change_or_refuse_old_records_return_only_after_the_copy(trip):
    trip.create()
    trip.write_history()
    trip.write(trip.kafka, 1, size=200_000)
    delete_records(trip.kafka, trip.topic, 3)
    times = {"message.timestamp.type": "LogAppendTime", "message.timestamp.before.max.ms": "60000"}
    alter(trip.kafka, trip.topic, cleanup_policy="compact", max_message_bytes="10000", **times)
    trip.write(trip.kafka, 5)
    trip.protect()
    before = trip.observe(trip.kafka)
    trip.delete()
    trip.restore()
    trip.assert_restored(before)


@pytest.mark.long
def test_log_that_starts_high_keeps_its_offsets_although_the_restore_is_killed_twice(trip):
    # Kafka begins a new partition at the offset in the name of a segment that it finds.
    start, directory = 20_000_000, trip.kafka.data() / f"{trip.topic}-0"
    directory.mkdir()
    (directory / f"{start:020}.log").touch()
    trip.create(**{"retention.ms": 30 * DAY_MS})
    trip.write_old_records()
    trip.write(trip.kafka, 1000, size=10_000)
    trip.protect()
    trip.commit(start + 500)
    before = trip.observe(trip.kafka)
    assert before["records"][0].offset == start
    trip.delete()
    for offset in 1, start + 1:
        run = trip.start_run("restore", "--rate", 1)
        harness.eventually(lambda: not run.alive() or trip.ends()[0] >= offset, 300, interval=0.01)
        assert run.alive(), run.tail()
        run.kill()
        assert_refuses_writes(trip.standby, trip.topic)
        trip.wait_status("standby restore")
    trip.restore()
    trip.assert_restored(before)


@pytest.mark.long
def test_offsets_shift_only_in_the_named_topic_and_its_group_is_translated(trip):
    trip.create()
    trip.write_history()
    confluent.produce(trip.kafka, trip.other, 20)
    for topic in trip.topic, trip.other:
        delete_records(trip.kafka, topic, 10)
    trip.protect()
    trip.commit(36)
    records, others = trip.read(trip.kafka), read(trip.kafka, trip.other, 1)
    trip.delete()
    trip.delete(trip.other)
    assert trip.restore(f"--shift-offsets={trip.topic}")["shiftedTopics"] == [trip.topic]
    for cluster in trip.kafka, trip.standby:
        assert read(cluster, trip.other, 1) == others
        assert trip.read(cluster) == [it._replace(offset=at) for at, it in enumerate(records)]
        assert trip.position(*trip.groups, cluster).offset == sum(it.offset < 36 for it in records)


@pytest.mark.long
def test_topic_that_a_producer_has_created_again_is_left_alone(trip):
    trip.create()
    trip.write_history()
    trip.protect()
    before = trip.observe(trip.kafka)
    trip.delete()
    trip.write(trip.kafka, 4)
    recreated = trip.observe(trip.kafka)
    refusal = trip.restore("--force", code=REFUSED)
    assert codes(refusal) == ["topics-exist-at-source"]
    assert "--save-conflicts" in refusal["text"]
    file = trip.directory / trip.restore("--save-conflicts", code=None)["exportFile"]
    assert exported(file, trip.topic) == recreated["records"]
    assert trip.observe(trip.kafka) == recreated
    trip.delete()
    trip.restore()
    trip.assert_restored(before)


@pytest.mark.long
@pytest.mark.parametrize(("code", "partitions", "settings"), [
    ("extra-partitions", 3, {}), ("topic-keeps-less", 2, {"retention.ms": 60_000})])
def test_empty_topic_that_would_not_keep_the_history_is_refused(trip, code, partitions, settings):
    trip.create(2)
    trip.write_history()
    trip.protect()
    trip.delete()
    harness.create_topic(trip.kafka, trip.topic, partitions, **settings)
    before = trip.observe(trip.kafka)
    assert codes(trip.restore(code=REFUSED)) == [code]
    assert trip.observe(trip.kafka) == before


@pytest.mark.long
def test_records_of_a_transaction_that_was_open_at_the_deletion_go_to_a_file(trip):
    trip.create()
    trip.write(trip.kafka, 5)
    trip.protect()
    producer = trip.begin(trip.kafka)
    trip.write(trip.kafka, 5)
    trip.wait_copied()
    records = trip.read(trip.kafka, **{"isolation.level": "read_uncommitted"})
    trip.delete()
    producer.abort_transaction(30)
    trip.restore()
    assert trip.read(trip.kafka) == records[:5] + records[8:]
    (file,) = trip.directory.glob("*.jsonl")
    assert exported(file, trip.topic) == records[5:8]
    trip.assert_mirroring()


def lose_tail(trip, **settings):
    """Kafka loses the last 5 of 15 records. Returns what applications saw before that."""
    trip.create(**settings)
    trip.write(trip.kafka, 10)
    trip.protect()
    with lost_in_a_power_cut(trip):
        trip.write(trip.kafka, 5, key="key")
        trip.wait_copied()
        trip.commit(13)
        before = trip.observe(trip.kafka)
    trip.kafka.restart()
    trip.wait_status("KAFKA LOST DATA")
    return before


@pytest.mark.long
def test_lost_end_of_a_log_returns_at_its_offsets(trip):
    before = lose_tail(trip)
    assert trip.restore()["recordsCopied"] == 5
    trip.assert_restored(before)


@pytest.mark.long
def test_lost_records_follow_newer_ones_only_with_consent(trip):
    lost = lose_tail(trip)["records"][10:]
    trip.write(trip.kafka, 2)
    kept = trip.read(trip.kafka)
    trip.restore(code=REFUSED)
    assert trip.read(trip.kafka) == kept
    trip.restore("--force")
    assert trip.read(trip.kafka) == kept + [it._replace(offset=it.offset + 2) for it in lost]
    trip.assert_mirroring()


@pytest.mark.long
def test_lost_value_never_replaces_a_newer_one_in_a_compacted_topic(trip):
    before = lose_tail(trip, **{"cleanup.policy": "compact"})
    trip.write(trip.kafka, 1, key="key")
    kept = trip.read(trip.kafka)
    assert "lost-values-overtaken" in codes(trip.restore("--force", code=REFUSED))
    file = trip.directory / trip.restore("--save-conflicts", code=None)["discardedFile"]
    assert exported(file, trip.topic) == before["records"][10:]
    assert (trip.read(trip.kafka), trip.read(trip.standby)) == (kept, before["records"])


def lose_kafka_and_fail_over(trip, *options):
    """Applications go on at the standby. Returns what they see there."""
    trip.create(2, **{"retention.ms": 30 * DAY_MS})
    trip.write_history()
    delete_records(trip.kafka, trip.topic, 7)
    trip.protect(*options)
    trip.commit(20)
    assert ShareGroup(trip.kafka, trip.topic, trip.topic).alter(25) == 0
    ShareGroup(trip.standby, trip.topic, trip.topic).wait_start(25)
    trip.kafka.kill()
    trip.run("failover", "--yes")
    trip.transact(3)
    trip.place_groups([45])
    return trip.observe(trip.standby)


@pytest.mark.long
def test_commit_in_flight_at_the_loss_needs_a_failover_instead_of_a_restore(trip):
    trip.create()
    trip.write(trip.kafka, 10)
    trip.protect("--forward")
    group = f"{trip.topic}-processor"
    command = harness.java_command("InterruptedCommit", trip.standby.bootstrap, trip.topic,
                                   group, 7)
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as client:
        assert client.stdout.readline() == "open\n"
        trip.standby.chaos("cut", from_=f"mirror:{trip.topic}", to="source")
        assert client.communicate("\n", 60)[0] == "timed out\n"
    trip.kafka.rebuild(keeps_id=True)
    trip.standby.chaos("undo-all")
    trip.wait_status("has lost")
    status = trip.run("status", code=None)["text"]
    assert "standby failover" in status and "standby restore" not in status
    assert codes(trip.restore(code=REFUSED)) == ["commit-in-flight"]
    assert trip.topic not in topics(trip.kafka)

    trip.run("failover", "--yes")
    trip.run("failback", *PROMPTLY)
    assert len(trip.read(trip.kafka)) == 11 and trip.position(group).offset == 7


@pytest.mark.long
def test_failback_fills_the_empty_topics_of_a_kafka_with_the_old_cluster_id(trip):
    expected = lose_kafka_and_fail_over(trip)
    trip.kafka.rebuild(keeps_id=True)
    # The topic keeps its own setting, and gets the partition that it lacks.
    expected["settings"] = {"retention.ms": str(60 * DAY_MS)}
    harness.create_topic(trip.kafka, trip.topic, 1, **expected["settings"])
    assert "retention.ms" in trip.run("failback", *PROMPTLY, code=REFUSED)["text"]
    trip.run("failback", *PROMPTLY, "--differences", "settings=kafka")
    harness.eventually(lambda: own_settings(trip.standby, trip.topic) == expected["settings"])
    assert ShareGroup(trip.kafka, trip.topic, trip.topic).start() == 25
    trip.assert_restored(expected)


@pytest.mark.long
def test_failback_to_a_new_cluster_at_a_new_address_needs_its_id_and_forwards_again(trip):
    lose_kafka_and_fail_over(trip, "--forward")
    old_id = trip.kafka.cluster_id
    with harness.Kafka(overrides=KAFKA_SETTINGS | QUICK) as trip.kafka:
        new = "--from", trip.kafka.bootstrap
        plan = trip.run("failback", "--dry-run", *new)["text"]
        assert old_id in plan and trip.kafka.cluster_id in plan
        for consent in [], ["--cluster-id", old_id]:
            trip.run("failback", *PROMPTLY, *new, *consent, code=REFUSED)
        assert not topics(trip.kafka)

        consent = "--cluster-id", trip.kafka.cluster_id
        with load.Load(trip.standby.bootstrap, trip.topic, 50) as application:
            trip.run("failback", *PROMPTLY, *new, *consent, "--until", "copied")
            assert application.stop() and not application.failed
        expected = trip.observe(trip.standby)
        trip.run("failback", *PROMPTLY, *new, *consent)
        assert trip.observe(trip.kafka) == expected
        assert ShareGroup(trip.kafka, trip.topic, trip.topic).start() == 25
        trip.write(trip.standby, 3, **{"enable.idempotence": True})
        trip.wait_status("(?<!NOT )READY")
        trip.assert_copy_equal()
        assert len(trip.read(trip.kafka)) == len(expected["records"]) + 6


@pytest.mark.long
def test_failback_to_a_snapshot_creates_the_topic_that_it_lacks(trip):
    kafka, snapshot, late = trip.kafka, trip.directory / "snapshot", f"{trip.topic}-late"
    trip.create()
    trip.write(kafka, 10)
    kafka.stop_node(1)
    subprocess.run(["cp", "-a", kafka.data(), snapshot], check=True)
    kafka.restart()
    trip.write(kafka, 10)
    confluent.produce(kafka, harness.create_topic(kafka, late, 2), 20)
    trip.protect()
    trip.commit(15)
    kafka.kill()
    shutil.rmtree(kafka.data())
    shutil.move(snapshot, kafka.data())
    kafka.restart()
    trip.wait_status("KAFKA LOST DATA")
    trip.run("failover", "--yes")
    trip.write(trip.standby, 5)
    confluent.produce(trip.standby, late, 20)
    expected, of_late = trip.observe(trip.standby), read(trip.standby, late, 2)
    trip.run("failback", *PROMPTLY)
    assert read(kafka, late, 2) == of_late and len(of_late) == 40
    trip.assert_restored(expected)


def login(address, user):
    return {"bootstrap.servers": address, "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.jaas.config": f'{SCRAM} username="{user}" password="secret-of-{user}";'}


def create_users(cluster, *users):
    for user in users:
        at_source(cluster, f"configs --alter --user {user} "
                           f"--add-config SCRAM-SHA-256=[password=secret-of-{user}]")


def access_rules(cluster):
    """The ACLs and the quota of the user `shop`."""
    def lines(*command):
        command = [harness.heliograph_binary(), *command, "--bootstrap-server", cluster.bootstrap]
        return subprocess.check_output(command, text=True, timeout=60).splitlines()
    quotas = lines("kafka-configs", "--describe", "--user", "shop")
    return (sorted(lines("kafka-acls", "--list", "--principal", "User:shop")),
            [line for line in quotas if "byte_rate" in line])


@pytest.mark.long
def test_acls_and_quotas_return_with_an_administrators_login_that_is_not_stored(protected):
    with secured_kafka() as (kafka, address):
        trip = protected(kafka, WITH_ACLS)
        create_users(kafka, "mirror", "shop")
        create_users(trip.standby, "shop")
        allow = "acls --add --allow-principal"
        for line in [
            f"{allow} User:mirror --operation Read --operation DescribeConfigs --topic *",
            f"{allow} User:mirror --operation Describe --group * --transactional-id *",
            f"{allow} User:mirror --operation Describe --operation DescribeConfigs --cluster",
            f"{allow} User:shop --producer --consumer --topic {trip.topic} --group shop",
            f"acls --add --deny-principal User:shop --operation Delete --topic {trip.topic}",
            "configs --alter --user shop --add-config producer_byte_rate=5000000",
        ]:
            at_source(kafka, line)
        write_properties(trip.config, login(address, "mirror"))
        trip.create()
        trip.write_history()
        delete_records(kafka, trip.topic, 7)
        trip.protect("--force")
        rules, before = access_rules(kafka), trip.observe(kafka)
        assert all(rules)
        harness.eventually(lambda: access_rules(trip.standby) == rules)
        kafka.kill()
        trip.run("failover", "--yes")

        kafka.rebuild()
        create_users(kafka, "kafka-admin", "mirror")
        file = trip.directory / "kafka-admin.properties"
        write_properties(file, login(address, "kafka-admin"))
        assert "shop" in trip.run("failback", "--dry-run", "--from", file)["usersToCreate"]
        assert access_rules(kafka) != rules
        trip.run("failback", *PROMPTLY, "--from", file, "--cluster-id", kafka.cluster_id)
        assert [access_rules(kafka), access_rules(trip.standby)] == [rules] * 2
        assert trip.observe(kafka) == before

        # The standby can log in again without the administrator.
        at_source(kafka, "configs --alter --user kafka-admin --delete-config SCRAM-SHA-256")
        trip.standby.kill()
        trip.standby.restart()
        trip.assert_mirroring()
