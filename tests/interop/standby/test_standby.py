"""`heliograph standby` with a real Kafka. A disaster here is a cut link; the round trip with a
secured Kafka that dies is in `standby/test_standby_guide.py`."""

import json
import os
import pty
import re
import shlex
import subprocess
import time

import harness
import pytest
from confluent_kafka import Consumer, KafkaException, Producer
from harness.clients import transactions
from harness.clients.confluent import commit, produce
from harness.clusters.metrics import Scrape
from harness.commands.guides import page, section
from harness.hosts.distance import DistantKafka
from harness.hosts.relay import WRITE_TXN_MARKERS, HoldingRelay
from harness.standby.backfill import read

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(180)]

REFUSED = 3


class Operator:
    """Has a machine of their own, and a standby for the topics whose names begin with `stem`."""

    def __init__(self, kafka, standby, directory, stem):
        self.kafka, self.standby, self.directory, self.stem = kafka, standby, directory, stem
        self.orders = stem and self.add_topic("orders")

    def add_topic(self, name, **settings):
        topic = f"{self.stem}-{name}"
        harness.create_topic(self.kafka, topic, 1, **settings)
        produce(self.kafka, topic, 10)
        return topic

    def run(self, *arguments, code=0, machine="laptop", stdin=subprocess.DEVNULL):
        """Returns all that the command has printed."""
        environment = {**os.environ, "XDG_CONFIG_HOME": str(self.directory / machine)}
        done = subprocess.run([harness.heliograph_binary(), "standby", *arguments], text=True,
                              stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              cwd=self.directory, env=environment, timeout=120)
        print(f"$ heliograph standby {' '.join(arguments)}\n{done.stdout}")
        assert done.returncode == code, done.stdout
        return done.stdout

    def answer(self, answer, *arguments, **options):
        """Runs a command on a terminal."""
        keyboard, terminal = pty.openpty()
        try:
            os.write(keyboard, f"{answer}\n".encode())
            return self.run(*arguments, stdin=terminal, **options)
        finally:
            os.close(keyboard)
            os.close(terminal)

    def creation(self, topics=None):
        return ["create", "--from", self.kafka.bootstrap, "--on", self.standby.bootstrap,
                "--topics", topics or f"{self.stem}-.*"]

    def create(self, *options):
        return self.run(*self.creation(), "--yes", *options)

    def verdict(self, code):
        return json.loads(self.run("status", "--json", code=code).splitlines()[-1])["verdict"]

    def states(self):
        return {row["topic"]: row["state"] for row in self.standby.mirrors().describe()}

    def lose_link(self):
        self.standby.chaos("cut", **{"from": "mirror:main"}, to="source", reset=True)

    def restore_link(self):
        self.standby.chaos("undo-all")

    def keys(self, cluster, topic=None):
        return [record.key.decode() for record in read(cluster, topic or self.orders, 1)]


def tool(cluster, *arguments):
    """The output of one of the built-in tools."""
    command = [harness.heliograph_binary(), *arguments, "--bootstrap-server", cluster.bootstrap]
    return subprocess.check_output(command, text=True, timeout=60)


@pytest.fixture
def operator(source, tmp_path, unique):
    with harness.Heliograph(1, {"mirror.metadata.refresh.interval.ms": 500}) as standby:
        yield Operator(source, standby, tmp_path, unique("shop"))


@pytest.mark.long
def test_commands_of_the_guide_make_a_round_trip_with_a_real_kafka(tmp_path):
    guide = section("Try it on your machine", page("standby"))
    with harness.Kafka() as kafka, harness.Heliograph(1) as standby:
        operator = Operator(kafka, standby, tmp_path, "shop")
        guide = guide.replace("127.0.0.1:9092", kafka.bootstrap)
        guide = guide.replace("127.0.0.1:9191", standby.bootstrap).replace(" --yes", "")
        create, status, failover, failback = (
            shlex.split(line, comments=True)
            for line in re.findall("(?m)^heliograph standby (.*)", guide))
        operator.answer("y", *create)
        harness.eventually(lambda: operator.run(*status))
        operator.lose_link()
        harness.eventually(lambda: "standby failover" in operator.run(*status, code=2))
        assert "FAILED OVER" in operator.answer("y", *failover)
        produce(standby, operator.orders, 1)
        operator.restore_link()
        operator.run(*failback, "--yes")
        assert len(operator.keys(kafka)) == 11
        operator.answer("y", "create", "--forward", "--failover-after", "30s")
        produce(standby, operator.orders, 1)
        assert len(operator.keys(kafka)) == 12


@pytest.mark.long
def test_failback_never_advises_deleting_a_topic_that_kafka_has_lost(operator):
    lost = operator.add_topic("lost")
    operator.create()
    operator.run("failover", "--force", "--yes")
    produce(operator.standby, lost, 1)
    tool(operator.kafka, "kafka-topics", "--delete", "--topic", lost)
    missing = operator.run("failback", "--dry-run")
    harness.create_topic(operator.kafka, lost, 1)
    created_again = operator.run("failback", "--dry-run")
    assert not re.search(r"(?i)\bdelete\b", missing + created_again)
    operator.run("failback", "--yes", "--leave-behind", lost)
    assert len(operator.keys(operator.standby, lost)) == 11


@pytest.mark.long
def test_deleted_topic_has_a_metric_and_its_successor_is_copied_after_the_drop(operator):
    old = operator.add_topic("old")
    operator.create()
    tool(operator.kafka, "kafka-topics", "--delete", "--topic", old)
    harness.eventually(lambda: Scrape(operator.standby).values("mirror_topic_deleted") == [1])
    assert f"standby drop --topics {old}" in operator.run("status")
    assert "stay read-only" in operator.run("failover", "--force", "--dry-run")
    harness.create_topic(operator.kafka, old, 1)
    produce(operator.kafka, old, 2)
    harness.eventually(lambda: "created again" in operator.run("status", code=2))
    assert "up to 10 records" in operator.answer("n", "drop", "--topics", old, code=REFUSED)
    operator.answer("y", "drop", "--topics", old)
    harness.eventually(lambda: operator.states().get(old) == "MIRRORING")
    harness.eventually(lambda: len(operator.keys(operator.standby, old)) == 2)

    tool(operator.kafka, "kafka-topics", "--delete", "--topic", f"{operator.stem}-.*")
    harness.eventually(lambda: "KAFKA LOST DATA" in operator.run("status", code=2))


def test_create_changes_nothing_without_consent_or_a_matching_topic(operator):
    assert "--yes" in operator.run(*operator.creation(), code=REFUSED)
    assert "Cancelled" in operator.answer("n", *operator.creation(), code=REFUSED)
    assert "1 topic to copy" in operator.run(*operator.creation(), "--dry-run")
    assert "No topic matches" in operator.run(*operator.creation("nothing.*"), "--yes", code=1)
    harness.create_topic(operator.standby, operator.orders, 1)
    produce(operator.standby, operator.orders, 1)
    operator.run(*operator.creation(), "--bootstrap-port", "0", "--yes", code=1)
    assert operator.standby.mirrors().must("--list") == "No mirrors found\n"
    assert "--on" in operator.run("status", code=1)


def test_repeated_create_applies_differences_and_never_stops_or_starts_a_topic(operator):
    stopped = operator.add_topic("stopped")
    assert "\nREADY " in operator.answer("y", *operator.creation())
    assert "no setting differs" in operator.run(*operator.creation())
    output = operator.run("create", "--forward", "--yes")
    assert "mirror.writes: (none) -> forward" in output and "ids: (none) -> .*" in output
    assert "Write on the transactional ids" in output
    assert "no setting differs" in operator.run("create", "--forward")
    assert "ids: .* -> (none)" in operator.run("create", "--forward=false", "--yes")
    assert "ids: (none) -> .*" in operator.run("create", "--forward", "--dry-run")
    tool(operator.standby, "kafka-configs", "--alter", "--entity-type", "mirrors", "--entity-name",
         "main", "--add-config", "mirror.transactional.ids=")
    assert "transactional.ids:" not in operator.run("create", "--forward", "--dry-run")
    refusal = operator.run("create", "--exclude", ".*orders", "--unattended", code=REFUSED)
    assert operator.orders in refusal
    assert operator.orders in operator.run("create", "--exclude", ".*orders", code=REFUSED)
    operator.standby.mirrors().stop("main", stopped)
    added = f"other-{operator.stem}"
    harness.create_topic(operator.kafka, added, 1)
    operator.run("create", "--topics", f".*{operator.stem}.*", "--yes")
    assert operator.states() == {operator.orders: "MIRRORING", added: "MIRRORING",
                                 stopped: "STOPPED"}


@pytest.mark.long
def test_forwarding_standby_names_old_clients_and_allows_a_drill_and_a_second_standby(operator):
    operator.create("--forward")
    with pytest.raises(KafkaException):
        client = transactions.producer(operator.standby, "old-client")
        transactions.begin(client, "key", operator.orders).commit_transaction(20)
    assert "protocol: old-client." in " ".join(operator.run("status", "--all").split())
    operator.run("drill")
    other = harness.create_topic(operator.kafka, f"other-{operator.stem}", 1)
    second = operator.run(*operator.creation(other), "--name", "second", "--forward", "--yes")
    assert "Transactions will be refused" in second


def test_status_says_if_kafka_is_too_old_for_forwarded_transactions(operator):
    with harness.Heliograph(1, arguments=["--kafka-version", "3.9"]) as operator.kafka:
        operator.add_topic("orders")
        operator.create("--forward")
        assert "lacks transaction.version 2" in " ".join(operator.run("status", "--all").split())


@pytest.mark.long
def test_printed_commands_recover_a_lost_transaction_coordinator(source, tmp_path, unique):
    with harness.Heliograph(3) as standby:
        operator = Operator(source, standby, tmp_path, unique("shop"))
        tool(standby, "kafka-topics", "--create", "--topic", "__transaction_state",
             "--replica-assignment", "3:2", "--config", "min.insync.replicas=1")
        operator.create("--forward")
        # Node 2 leaves the replicas in sync, and so may not lead.
        standby.chaos("stop", node=2)
        standby.chaos("crash", node=3)
        standby.chaos("start", node=2)
        harness.eventually(lambda: "_state-0" in operator.run("status", "--all", code=2),
                           60, interval=1)
        output = operator.run("failover", "--force", "--yes", code=1)
        assert "--partition 0" in output and "--all-topic-partitions" not in output
        commands = re.findall(r"^    heliograph (kafka-.*)", output.replace("\\\n", ""), re.M)
        for command in dict.fromkeys(commands):
            subprocess.run([standby.binary, *shlex.split(command)], check=True, timeout=60)
        assert "FAILED OVER" in operator.run("failover", "--yes")


def test_unattended_create_keeps_a_pause_a_failover_and_topics_left_behind(operator, monkeypatch):
    monkeypatch.setenv("HELIOGRAPH_STANDBY_ON", operator.standby.bootstrap)
    monkeypatch.setenv("HELIOGRAPH_STANDBY_FROM", operator.kafka.bootstrap)
    mirrors, staying = operator.standby.mirrors(), operator.add_topic("staying")
    orders = "--mirror", "main", "--topics", operator.orders

    def deploy(*options):
        return operator.run("create", "--unattended", "--topics", f"{operator.stem}-.*",
                            "--exclude", "scratch", *options)

    assert "is set up" in deploy()
    harness.eventually(lambda: operator.verdict(code=0))
    mirrors.must("--pause", *orders)
    mirrors.wait_state("main", operator.orders, "PAUSED")
    assert "paused topics" in deploy("--forward")
    mirrors.must("--resume", *orders)
    operator.run("failover", "--force", "--yes")
    assert "has failed over" in deploy("--forward", "--from", "127.0.0.1:1")

    operator.run("failback", "--leave-behind", staying, "--yes")
    assert "no setting differs" in deploy()
    assert "mirror.writes: (none) -> forward" in deploy("--forward", "--dry-run")
    assert operator.states() == {operator.orders: "MIRRORING", staying: "STOPPED"}

    operator.run("failover", "--force", "--yes")
    mirrors.must("--delete", "--mirror", "main")
    assert "would make them read-only" in deploy()
    assert mirrors.must("--list") == "No mirrors found\n"


@pytest.mark.long
def test_unattended_create_skips_an_outage_and_a_failback_but_fails_on_mistakes(operator):
    deploy = "create", "--unattended", "--on", operator.standby.bootstrap, "--from"
    assert "Cannot use Kafka" in operator.run(*deploy, "127.0.0.1:1", code=1)
    operator.create()
    assert "Kafka does not respond" in operator.run(*deploy, "127.0.0.1:1")
    source = operator.directory / "source.properties"
    with harness.Heliograph(1, arguments=["--user", "admin:hunter2"]) as secured:
        with open(secured.ready["users"]["admin"]["java"]) as login:
            source.write_text(login.read().replace("hunter2", "wrong"))
        assert "Authentication failed" in operator.run(*deploy, str(source), code=1)

    operator.run("failover", "--force", "--yes")
    produce(operator.standby, operator.orders, 1)
    source.write_text(f"bootstrap.servers={operator.kafka.bootstrap}\n")
    operator.run("failback", "--yes", "--until", "copied")
    assert "is failing back" in operator.run(*deploy, str(source))
    assert operator.verdict(code=2) == "failing-back"


def test_failover_is_refused_while_kafka_works_and_an_idle_failback_copies_nothing(operator):
    deleted = operator.add_topic("deleted")
    operator.create()
    admin = harness.admin(operator.kafka.bootstrap)
    admin.delete_topics([deleted])[deleted].result(20)
    assert "standby switchover" in operator.run("failover", "--yes", code=REFUSED)

    operator.lose_link()
    # In the first seconds of an outage, the status says only that its check has failed.
    harness.eventually(lambda: "standby failover" in operator.run("status", code=2))
    colleague = {"machine": "colleague"}
    on = "--on", operator.standby.bootstrap
    assert "Kafka last responded" in operator.run("failover", *on, code=REFUSED, **colleague)
    assert "FAILED OVER" in operator.run("failover", *on, "--yes", **colleague)
    assert "Restart your applications" in operator.run("failover")
    assert operator.verdict(code=2) == "failed-over"
    assert "RECORDS-LOST" in operator.run("status", "--report", *on, **colleague)
    operator.create()
    assert set(operator.states().values()) == {"STOPPED"}

    operator.restore_link()
    assert f"lacks these topics: {deleted}" in operator.run("failback", "--dry-run")
    output = operator.run("failback", "--leave-behind", deleted, "--yes", "--quiet-period", "1ms")
    assert "Nobody has used the standby" in output and "Copied" not in output
    later = operator.add_topic("later")
    operator.standby.mirrors().wait_state("main", later, "MIRRORING", lag=0)


@pytest.mark.parametrize("options", [
    [], pytest.param(["--forward"], marks=pytest.mark.long),
    pytest.param(["--bootstrap-port", "0"], marks=pytest.mark.long)], ids=str)
def test_switchover_and_failback_keep_every_record_and_offset(operator, options, unique):
    group = unique("billing")
    commit(operator.kafka, group, operator.orders, [4])
    operator.create(*options)
    assert "failover --force" in operator.run("switchover", "--timeout", "1ms", "--yes", code=1)
    assert "FAILED OVER" in operator.run("switchover", "--yes")
    produce(operator.standby, operator.orders, 5, "standby-")
    commit(operator.standby, group, operator.orders, [7])
    before = read(operator.standby, operator.orders, 1)

    harness.create_topic(operator.standby, "new", 1)
    produce(operator.standby, "new", 1)
    assert "--leave-behind new" in operator.run("failback", "--yes", code=REFUSED)
    output = operator.run("failback", "--leave-behind", "new", "--yes")
    assert "Copied 5 records to Kafka, and moved 1 group" in output
    assert ("applications on the standby, at" in output) == ("--forward" in options)
    assert read(operator.kafka, operator.orders, 1) == before
    ports = [row["bootstrap"]["leadsTo"] for row in operator.standby.mirrors().describe()
             if "bootstrap" in row]
    assert ports == ["source"] * ("--bootstrap-port" in options)
    assert operator.verdict(code=0) == "ready"


@pytest.mark.parametrize("options", [
    ["--since", "latest"], pytest.param(["--forward"], marks=pytest.mark.long)], ids=str)
def test_failback_takes_new_topics_home_and_lists_changed_settings(operator, options, unique):
    kafka, standby, group = operator.kafka, operator.standby, unique("audit")
    operator.create(*options)
    operator.run("failover", "--force", "--yes")
    new, empty, unmatched = f"{operator.stem}-new", f"{operator.stem}-empty", unique("unmatched")
    harness.create_topic(standby, new, 1, **{"cleanup.policy": "compact"})
    harness.create_topic(standby, empty, 3)
    harness.create_topic(standby, unmatched, 1)
    produce(standby, unmatched, 1)
    producer = Producer({"bootstrap.servers": standby.bootstrap, "transactional.id": group})
    producer.init_transactions(60)
    for key in "abc":
        producer.begin_transaction()
        producer.produce(new, key, key)
        producer.commit_transaction(60)
    commit(standby, group, new, [2])
    tool(standby, "kafka-configs", "--alter", "--topic", operator.orders,
         "--add-config", "retention.ms=123456789")
    tool(standby, "kafka-configs", "--alter", "--broker-defaults",
         "--add-config", "log.retention.ms=987654321")

    produce(kafka, harness.create_topic(kafka, empty, 3), 1)
    refusal = operator.run("failback", "--yes", code=REFUSED)
    assert f"they have records: {empty}" in refusal and "--take-along" in refusal
    assert list(operator.states()) == [operator.orders]
    tool(kafka, "kafka-topics", "--delete", "--topic", empty)
    failback = "failback", "--take-along", unmatched, "--differences", "settings=kafka"
    harness.eventually(lambda: operator.run(*failback, "--dry-run"))
    assert new not in tool(kafka, "kafka-topics", "--list")
    before = read(standby, new, 1)
    done = operator.run(*failback, "--yes")
    assert "retention.ms=123456789 on the standby" in done

    for topic in new, empty, unmatched:
        described = [tool(cluster, "kafka-topics", "--describe", "--topic", topic)
                     for cluster in (kafka, standby)]
        ids = {re.search(r"TopicId: (\S+)", text)[1] for text in described}
        assert len(ids) == 2, "the topic keeps its id on the standby"
        assert "retention.ms=987654321" in described[0], "the standby's default is lost"
        assert all(("cleanup.policy=compact" in text) == (topic == new) for text in described)
    for cluster in kafka, standby:
        assert read(cluster, new, 1) == before
        offsets = tool(cluster, "kafka-consumer-groups", "--describe", "--group", group)
        assert re.search(rf"{new} +0 +2 ", offsets)
    produce(standby if "--forward" in options else kafka, unmatched, 1, "later-")
    harness.eventually(lambda: operator.keys(standby, unmatched)[-1:] == ["later-0"])
    harness.eventually(lambda: operator.verdict(code=0))


def test_topics_fail_back_in_turn_and_the_last_ones_restore_the_port_and_the_patterns(operator):
    mirrors, audit = operator.standby.mirrors(), operator.add_topic("audit")
    operator.create("--bootstrap-port", "0")
    operator.run("failover", "--force", "--yes")
    for topic in operator.orders, audit:
        produce(operator.standby, topic, 1, "standby-")
    failback = "failback", "--yes", "--quiet-period", "200ms"
    assert "match no topic" in operator.run(*failback, "--topics", "typo", code=REFUSED)
    operator.run(*failback, "--topics", ".*orders", "--leave-behind", audit)
    assert operator.states() == {operator.orders: "MIRRORING", audit: "STOPPED"}
    assert mirrors.describe()[0]["bootstrap"]["leadsTo"] == "destination"
    assert [len(operator.keys(operator.kafka, it)) for it in (operator.orders, audit)] == [11, 10]

    operator.run(*failback)
    assert len(operator.keys(operator.kafka, audit)) == 11
    assert mirrors.describe()[0]["bootstrap"]["leadsTo"] == "source"
    mirrors.wait_state("main", operator.add_topic("later"), "MIRRORING", lag=0)


@pytest.mark.long
def test_failback_moves_a_new_group_and_can_be_abandoned(operator, unique):
    group = unique("reader")
    operator.create()
    operator.run("failover", "--force", "--yes")
    commit(operator.standby, group, operator.orders, [7])
    assert "moved 1 group" in operator.run("failback", "--yes")

    operator.run("failover", "--force", "--yes")
    produce(operator.standby, operator.orders, 1, "first-")
    operator.run("failback", "--yes", "--until", "copied")
    assert operator.verdict(code=2) == "failing-back"
    operator.run("failover", "--force", "--yes")
    harness.eventually(lambda: operator.verdict(code=2) == "failed-over")
    assert "have written to Kafka" not in operator.run("status", code=2)
    produce(operator.standby, operator.orders, 1, "second-")
    operator.run("failback", "--yes")
    assert operator.keys(operator.kafka)[10:] == ["first-0", "second-0"]


@pytest.mark.long
def test_failback_asks_about_changed_acls_and_quotas_and_lists_new_users(tmp_path):
    arguments = ["--acls", "--user", "admin:secret"]
    with (harness.Heliograph(1, arguments=[*arguments, "--topic", "wages:1"]) as kafka,
          harness.Heliograph(1, arguments=arguments) as standby):
        operator = Operator(kafka, standby, tmp_path, None)
        files = {cluster: cluster.ready["users"]["admin"]["java"] for cluster in (kafka, standby)}

        def administer(cluster, command):
            tool(cluster, *command.split(), "--command-config", files[cluster])

        reading = "--operation Read --topic wages --force --allow-principal"
        administer(kafka, f"kafka-acls --add {reading} User:old")
        operator.run("create", "--from", files[kafka], "--on", files[standby], "--yes")
        operator.run("failover", "--force", "--yes")
        assert "differences" not in operator.run("failback", "--dry-run")
        administer(standby, f"kafka-acls --remove {reading} User:old")
        administer(standby, f"kafka-acls --add {reading} User:new")
        for setting in "SCRAM-SHA-256=[password=secret]", "producer_byte_rate=1000":
            administer(standby, f"kafka-configs --user new --alter --add-config {setting}")
        output = operator.run("failback", "--yes", code=REFUSED)
        assert "Only the standby has the user new." in output
        assert "Only the standby has the ACL ALLOW User:new READ on TOPIC wages." in output
        assert "Only Kafka has the ACL ALLOW User:old READ on TOPIC wages." in output
        assert "producer_byte_rate=1000" in output
        taking = "failback", "--yes", "--differences", "standby"
        assert "removes no ACL" in operator.run(*taking, code=REFUSED)
        administer(kafka, f"kafka-acls --remove {reading} User:old")
        operator.run(*taking)
        acls = tool(kafka, "kafka-acls", "--list", "--command-config", files[kafka])
        assert "User:new" in acls and "User:old" not in acls


@pytest.mark.long
def test_growing_backlog_keeps_the_offsets_and_suggests_shifting_them(tmp_path):
    with DistantKafka(0, relay=HoldingRelay) as kafka, harness.Heliograph(1) as standby:
        operator = Operator(kafka, standby, tmp_path, "shop")
        operator.create()
        operator.run("switchover", "--yes")
        producer = transactions.producer(standby, "shop")

        def transact(count):
            for _ in range(count):
                producer.begin_transaction()
                producer.produce(operator.orders, key=os.urandom(8).hex())
                producer.commit_transaction(30)

        def slow_down_filler():
            time.sleep(0.7)
            transact(next(new_transactions, 0))
            kafka.relay.run_before(WRITE_TXN_MARKERS, 1, slow_down_filler)

        # The first pass backfills 6 transactions, the second 30, and the third 3.
        transact(6)
        new_transactions = iter([30, *[0] * 10, 3])
        # The dry run and the real run each test the permission to write markers first.
        kafka.relay.run_before(WRITE_TXN_MARKERS, 3, slow_down_filler)
        output = operator.run("failback", "--from", kafka.far, "--yes")
        assert output.index("not catching up") < output.index("Stop your applications")
        assert "--shift-offsets" in output[output.index("not catching up"):]
        offsets = [record.offset for record in read(kafka, operator.orders, 1)]
        assert len(offsets) == 10 + 39
        has_filler = offsets[-1] - offsets[-2] == 2
        assert has_filler


@pytest.mark.long
def test_applications_with_state_get_advice_and_a_compacted_topic_follows_again(operator):
    changelog = operator.add_topic("counts-changelog", **{"cleanup.policy": "compact"})
    harness.create_topic(operator.kafka, "_schemas", 1, **{"cleanup.policy": "compact"})
    output = operator.run(*operator.creation(f"{operator.stem}-.*,_schemas"), "--yes")
    assert "schema registry" in output and "Kafka Streams" in output and "--forward" in output

    operator.lose_link()
    for topic in "_schemas", changelog:
        produce(operator.kafka, topic, 1, "kafka-")
    assert "placeholder schema" in operator.run("failover", "--yes")
    for topic in "_schemas", changelog:
        produce(operator.standby, topic, 1, "standby-")
    operator.restore_link()
    for options in [], ["--until", "copied"]:
        refusal = operator.run("failback", "--yes", *options, code=REFUSED)
        assert "Both clusters have written" in refusal
    assert "state directories" in operator.run("failback", "--force", "--yes")
    assert operator.keys(operator.standby, changelog)[-2:] == ["kafka-0", "standby-0"]
    admin = harness.admin(operator.kafka.bootstrap)
    admin.delete_topics(["_schemas"])["_schemas"].result(20)


@pytest.mark.long
def test_failover_goes_on_if_kafka_has_lost_all_topics_and_turns_the_port_after_a_stop(operator):
    operator.create("--bootstrap-port", "0")
    tool(operator.kafka, "kafka-topics", "--delete", "--topic", operator.orders)
    harness.eventually(lambda: "cannot read from Kafka" in operator.run("failover", "--dry-run"))
    operator.standby.mirrors().stop("main", operator.orders)
    assert "port are now sent to the standby" in " ".join(
        operator.run("failover", "--yes").split())


@pytest.mark.long
def test_standby_below_its_minimum_isr_is_not_ready(source, tmp_path, unique):
    with harness.Heliograph(3, {"min.insync.replicas": 3}) as standby:
        operator = Operator(source, standby, tmp_path, unique("shop"))
        operator.create()
        standby.chaos("crash", node=3)
        harness.eventually(lambda: "too few replicas" in operator.run("status", code=2), 90)
        standby.chaos("undo-all")
        harness.eventually(lambda: operator.verdict(code=0), 90)


@pytest.mark.long
def test_switchover_ends_when_a_colleague_fails_over(operator):
    operator.create()
    operator.lose_link()
    command = [harness.heliograph_binary(), "standby", "switchover", "--force", "--yes",
               "--on", operator.standby.bootstrap]
    switchover = harness.Process(command, operator.directory / "switchover.log")
    try:
        harness.eventually(lambda: "Waiting for" in switchover.log.read_text(), 60)
        operator.run("failover", "--yes")
        assert switchover.child.wait(60) == 1
        assert "has failed over meanwhile" in switchover.log.read_text()
    finally:
        switchover.kill()


@pytest.mark.long
def test_failback_copies_nothing_while_a_forgotten_consumer_is_on_kafka(operator, unique):
    group = unique("billing")
    operator.create()
    operator.lose_link()
    operator.run("failover", "--yes")
    produce(operator.standby, operator.orders, 5, "standby-")
    commit(operator.standby, group, operator.orders, [15])
    assert "cannot reach Kafka" in operator.run("failback", "--yes", code=1)
    operator.restore_link()
    forgotten = Consumer({"bootstrap.servers": operator.kafka.bootstrap, "group.id": group})
    forgotten.subscribe([operator.orders])
    harness.eventually(lambda: forgotten.poll(0.1) or forgotten.assignment())
    command = [harness.heliograph_binary(), "standby", "failback", "--yes",
               "--on", operator.standby.bootstrap]
    failback = harness.Process(command, operator.directory / "failback.log")
    try:
        harness.eventually(lambda: f"consumers on Kafka: {group}" in failback.log.read_text(), 60)
        assert forgotten.poll(5) is None and len(operator.keys(operator.kafka)) == 10
        forgotten.close()
        assert failback.child.wait(90) == 0
        assert len(operator.keys(operator.kafka)) == 15
    finally:
        failback.kill()


def test_secured_source_is_not_copied_to_an_open_standby(operator):
    with harness.Heliograph(1, arguments=["--acls", "--user", "admin:hunter2",
                                          "--topic", "wages:1"]) as secured:
        file = secured.ready["users"]["admin"]["java"]
        creation = ["create", "--from", file, "--on", operator.standby.bootstrap, "--yes"]
        assert "requires a login" in operator.run(*creation, code=REFUSED)
        assert operator.standby.mirrors().must("--list") == "No mirrors found\n"
        output = operator.run(*creation, "--force") + operator.run(*creation)
        assert "no setting differs" in output and "hunter2" not in output
        [remembered] = (operator.directory / "laptop").rglob("*.json")
        assert file in remembered.read_text() and "hunter2" not in remembered.read_text()
