"""What `standby restore` and `standby failback` ask or refuse after a loss of data, and the steps
that they print. A Heliograph plays Kafka; `standby/test_restore.py` has a real one."""

import contextlib
import json
import pty
import re
import shutil
import subprocess
import sys
from pathlib import Path

import harness
import pytest
from confluent_kafka import Producer
from harness.clients.confluent import consumer, produce
from harness.clusters.topics import delete_records
from harness.commands.guides import blocks, page
from harness.commands.terminal import paste
from harness.standby.backfill import REFUSED, codes, exported, read

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

PROMPTLY = "--quiet-period 100ms"
SETTINGS = {"mirror.metadata.refresh.interval.ms": 500, "mirror.topic.num.partitions": 1,
            "offsets.topic.num.partitions": 1}
WITH_ACLS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
             "super.users": "User:ANONYMOUS"}
OPEN_UNLESS_DENIED = {"authorizer.class.name": WITH_ACLS["authorizer.class.name"],
                      "allow.everyone.if.no.acl.found": "true"}
DENY = "kafka-acls --add --deny-principal User:ANONYMOUS --operation Describe"


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Starts clusters, and gives the operator a machine of their own."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    with contextlib.ExitStack() as stack:
        yield lambda settings=None, arguments="", nodes=1: stack.enter_context(
            harness.Heliograph(nodes, SETTINGS | (settings or {}), arguments=arguments.split()))


def run(line, code=0, answers=""):
    """Runs a standby command on a terminal. Returns its JSON, with its text under "text"."""
    keyboard, terminal = pty.openpty()
    with open(keyboard, "wb", 0) as keys, open(terminal, "rb") as stdin:
        keys.write("".join(f"{answer}\n" for answer in answers).encode())
        done = subprocess.run([harness.heliograph_binary(), "standby", *line.split(), "--json"],
                              stdin=stdin, text=True, capture_output=True, timeout=200)
    print(f"$ heliograph standby {line}\n{done.stderr}")
    assert done.returncode == code
    return {**json.loads(done.stdout), "text": done.stderr}


def tool(cluster, line):
    command = [harness.heliograph_binary(), *line.split(), "--bootstrap-server", cluster.bootstrap]
    return subprocess.check_output(command, text=True, timeout=60)


def protect(kafka, standby, **settings):
    """Returns the records of the topic `orders`."""
    produce(kafka, harness.create_topic(kafka, "orders", 1, **settings), 5)
    harness.create_topic(kafka, "other", 1)
    run(f"create --from {kafka.bootstrap} --on {standby.bootstrap} --yes")
    return read(kafka, "orders", 1)


def test_printed_steps_save_and_delete_a_topic_that_was_created_again(start):
    kafka = start()
    records = protect(kafka, start())
    tool(kafka, "kafka-topics --delete --topic orders")
    produce(kafka, harness.create_topic(kafka, "orders", 1), 2)
    newer, newer_contents = read(kafka, "orders", 1), contents(kafka, 0, 2)
    steps = run("restore --yes", REFUSED)["text"]
    saved = run(re.search("heliograph standby (restore .*)", steps)[1])
    assert exported(Path(saved["exportFile"]), "orders") == newer == read(kafka, "orders", 1)
    paste(steps)
    _, restore = re.findall("heliograph standby (restore.*)", steps)
    run(f"{restore} --yes {PROMPTLY}")
    assert read(kafka, "orders", 1) == records
    assert "nothing to restore" in run("restore --yes")["text"]

    _, script = blocks("python", page("restore"))
    subprocess.run([sys.executable, "-c", script, kafka.bootstrap, saved["exportFile"]],
                   check=True, timeout=60)
    assert contents(kafka, 5, 2) == newer_contents


def contents(cluster, offset, count):
    """Some records of the topic `orders`, without their offsets."""
    fields = [f"--property print.{field}=true" for field in ("timestamp", "headers", "key")]
    return tool(cluster, "kafka-console-consumer --topic orders --partition 0 "
                         f"--offset {offset} --max-messages {count} {' '.join(fields)}")


def test_status_lists_deleted_topics_beside_a_recreated_one(start):
    kafka = start()
    harness.create_topic(kafka, "survivor", 1)
    protect(kafka, start())
    tool(kafka, "kafka-topics --delete --topic orders|other")
    produce(kafka, harness.create_topic(kafka, "orders", 1), 2)
    status = run("status --timeout 60s", 2)["text"]
    assert re.findall("standby restore --topics (.*)", status) == ["orders", "other"]
    assert "Kafka's new topics" in run("drop --topics orders --yes")["text"]
    assert "Kafka's new topics" not in run("drop --topics other --yes")["text"]


def test_create_points_to_the_restore_if_kafka_has_a_new_cluster_id(start):
    protect(start(), start())
    assert "standby restore" in run(f"create --from {start().bootstrap} --yes", 1)["text"]


@pytest.mark.long
def test_empty_topic_is_filled_once_it_keeps_enough_and_its_settings_survive_a_failed_run(start):
    kafka = start()
    records = protect(kafka, start(), **{"cleanup.policy": "compact"})
    tool(kafka, "kafka-topics --delete --topic orders")
    harness.create_topic(kafka, "orders", 1, **{"max.message.bytes": 5000})
    refusal = run("restore --yes", REFUSED)
    assert codes(refusal) == ["topic-keeps-less"]
    paste(refusal["text"])
    describe = "kafka-configs --describe --topic orders"
    own = tool(kafka, describe)
    failed = run("restore --yes --quiet-period 1h --timeout 1s", 1)
    assert "max.message.bytes" in failed["settingDifferences"][0]
    assert "retention.ms=-1" in tool(kafka, describe)
    run(f"restore --yes {PROMPTLY}")
    assert (tool(kafka, describe), read(kafka, "orders", 1)) == (own, records)


@pytest.mark.long
def test_lost_end_is_found_in_a_snapshot_that_runs_at_a_new_address(start, tmp_path):
    kafka, standby = start(), start()
    protect(kafka, standby)
    kafka.kill()
    shutil.copytree(kafka.directory, tmp_path / "snapshot")
    produce(kafka.restart(), "orders", 3)
    records = read(kafka, "orders", 1)
    harness.eventually(lambda: read(standby, "orders", 1) == records)
    kafka.kill()
    with harness.Heliograph(1, SETTINGS, tmp_path / "snapshot") as restored:
        command = f"restore --from {restored.bootstrap} --yes {PROMPTLY}"
        harness.eventually(lambda: run(f"{command} --dry-run")["recordsToCopy"] == 3, 60)
        run(command)
        assert read(restored, "orders", 1) == records


@pytest.mark.long
def test_restored_topic_keeps_its_kind_of_timestamps_and_its_durability(start):
    kafka, standby = start({"min.insync.replicas": 1}, nodes=3), start()
    create = "kafka-topics --create --partitions 1 --replication-factor"
    settings = ["message.timestamp.type=LogAppendTime", "min.insync.replicas=2"]
    for topic in ("orders", "other"):
        tool(kafka, f"{create} 3 --topic {topic} --config {' --config '.join(settings)}")
    run(f"create --from {kafka.bootstrap} --on {standby.bootstrap} --yes")
    tool(standby, "kafka-configs --alter --topic orders --add-config "
                  "min.insync.replicas=1,unclean.leader.election.enable=true")
    tool(kafka, "kafka-topics --delete --topic orders")
    assert "min.insync.replicas=2" in run(f"restore --yes {PROMPTLY}")["text"]
    found = tool(kafka, "kafka-configs --describe --topic orders")
    assert re.findall(r"^ +(\S+=\S+)", found, re.MULTILINE) == settings

    # A consumer creates a topic like this one just by asking for it.
    tool(kafka, "kafka-topics --delete --topic orders")
    tool(kafka, f"{create} 1 --topic orders")
    assert run("restore --dry-run")["topicsWithFewReplicas"] == ["orders"]


@pytest.mark.long
def test_kind_of_timestamps_that_was_not_mirrored_is_left_to_kafka(start):
    kafka, standby = start({"log.message.timestamp.type": "LogAppendTime"}), start()
    protect(kafka, standby)
    tool(standby, "kafka-configs --alter --entity-type mirrors --entity-name main "
                  "--add-config mirror.topic.properties.exclude=message.timestamp.type")
    tool(standby, "kafka-configs --alter --topic orders --delete-config message.timestamp.type")
    tool(kafka, "kafka-topics --delete --topic orders")
    plan = run(f"restore --yes {PROMPTLY}")["text"]
    assert "CreateTime" not in tool(kafka, "kafka-configs --describe --topic orders")
    assert "message.timestamp.type" in plan


@pytest.mark.long
def test_nobody_is_told_to_delete_the_topics_of_a_cluster_that_they_have_not_accepted(start):
    protect(start(), start())
    unrelated = start()
    produce(unrelated, harness.create_topic(unrelated, "orders", 1), 2)
    command = f"restore --from {unrelated.bootstrap} --yes"
    refusal = run(command, REFUSED)
    assert "--delete" not in refusal["text"]
    assert codes(refusal) == ["new-cluster", "topics-exist-at-source"]
    assert "--delete" in run(f"{command} --cluster-id {unrelated.cluster_id}", REFUSED)["text"]


@pytest.mark.long
def test_interrupted_restore_of_a_deleted_topic_continues_without_questions_about_acls(start):
    kafka, standby = start(), start(WITH_ACLS)
    admit(standby, "local")
    records = protect(kafka, standby)
    tool(kafka, "kafka-topics --delete --topic orders")
    harness.eventually(lambda: "standby restore" in run("status")["text"])
    run("restore --yes --quiet-period 1h --timeout 1s", 1)
    run(f"restore --yes {PROMPTLY}")
    assert read(kafka, "orders", 1) == records


def delete_topic_that_needs_padding(kafka, standby):
    """Returns the records of the topic `orders`, whose log begins at offset 3."""
    produce(kafka, harness.create_topic(kafka, "orders", 1), 5)
    delete_records(kafka, "orders", 3)
    harness.create_topic(kafka, "other", 1)
    run(f"create --from {kafka.bootstrap} --on {standby.bootstrap} --yes")
    records = read(kafka, "orders", 1)
    tool(kafka, "kafka-topics --delete --topic orders")
    harness.eventually(lambda: "standby restore" in run("status")["text"])
    return records


@pytest.mark.long
def test_no_padding_is_written_while_a_group_that_the_standby_does_not_know_would_read_it(start):
    kafka = start()
    records = delete_topic_that_needs_padding(kafka, start())
    harness.create_topic(kafka, "orders", 1)
    with contextlib.closing(consumer(kafka, "newcomers")) as reader:
        reader.subscribe(["orders"])
        harness.eventually(lambda: reader.poll(0.1) is None and reader.assignment())
        refusal = run(f"restore --yes --timeout 20s {PROMPTLY}", 1)
        assert codes(refusal) == ["padding-would-be-read"]
        assert "newcomers" in refusal["text"]
        assert reader.get_watermark_offsets(reader.assignment()[0], 30) == (0, 0)
    run(f"restore --yes {PROMPTLY}")
    assert read(kafka, "orders", 1) == records


@pytest.mark.long
@pytest.mark.parametrize("is_granted", [True, False])
def test_padding_needs_the_permission_to_delete_it(start, is_granted):
    kafka = start(WITH_ACLS | {"super.users": "User:nobody",
                               "allow.everyone.if.no.acl.found": "true"})
    records = delete_topic_that_needs_padding(kafka, start(WITH_ACLS))
    tool(kafka, "kafka-acls --add --allow-principal User:ANONYMOUS --topic orders --operation "
                "Create --operation Read --operation Write --operation AlterConfigs")
    command = f"restore --yes {PROMPTLY}"
    refusal = run(command, REFUSED)
    assert codes(refusal) == ["missing-permission"]
    assert "--shift-offsets" in refusal["text"]
    if is_granted:
        paste(refusal["text"].replace("MIRROR_USER", "ANONYMOUS"))
        run(command)
    else:
        run(f"{command} --shift-offsets")
        records = [record._replace(offset=record.offset - 3) for record in records]
    assert read(kafka, "orders", 1) == records


def admit(cluster, user):
    tool(cluster, f"kafka-acls --add --allow-principal User:{user} --operation Read --topic *")
    tool(cluster, f"kafka-configs --alter --user {user} --add-config producer_byte_rate=9999")


def permitted(cluster):
    return set(re.findall(r"User:(\w+)", tool(cluster, "kafka-acls --list")))


def lose_secured_kafka(start):
    """The standby has copied the ACL and the quota of `copied`, and has its own for `local`."""
    kafka, standby = start(WITH_ACLS), start(WITH_ACLS)
    admit(kafka, "copied")
    admit(standby, "local")
    protect(kafka, standby)
    harness.eventually(lambda: "copied" in permitted(standby) & limited(standby))
    kafka.kill()
    return standby


def limited(cluster):
    quotas = tool(cluster, "kafka-configs --describe --entity-type users")
    return set(re.findall(r"'(\w+)'.*producer_byte_rate", quotas))


@pytest.mark.long
@pytest.mark.parametrize(("action", "options", "answers", "expected"), [
    ("restore", "", "yyy", {"copied", "own"}),
    ("failback", "--acls merge", "yy", {"copied", "own"}),
    ("failback", "--acls kafka", "yy", {"own"})])
def test_new_cluster_and_differing_acls_each_need_their_own_consent(
        start, action, options, answers, expected):
    standby, rebuilt = lose_secured_kafka(start), start(WITH_ACLS)
    if action == "failback":
        run("failover --yes")
    admit(rebuilt, "own")
    command = f"{action} --from {rebuilt.bootstrap} {PROMPTLY}"
    refusal = run(f"{command} --yes --force", REFUSED)
    assert codes(refusal) == ["new-cluster", "acls-differ"]
    assert re.findall(r"User:(\w+)", str(refusal["aclDifferences"])) == ["copied", "own"]
    assert codes(run(command, REFUSED, "yyn")) == ["acls-differ"]
    assert (permitted(rebuilt), permitted(standby)) == ({"own"}, {"copied", "local"})

    run(f"{command} {options}", answers=answers)
    assert (permitted(rebuilt), limited(rebuilt)) == (expected, {"copied", "own"})
    harness.eventually(lambda: permitted(standby) == expected | {"local"})
    # The machine remembers the new address.
    assert "nothing to restore" in run("restore --yes")["text"]


@pytest.mark.long
def test_protected_records_go_to_a_kafka_without_an_authorizer_only_with_force(start):
    standby, rebuilt = lose_secured_kafka(start), start()
    mistaken = run(f"restore --from {standby.bootstrap} --yes", REFUSED)
    assert codes(mistaken) == ["source-is-standby"]
    command = f"restore --from {rebuilt.bootstrap} --cluster-id {rebuilt.cluster_id} --yes"
    assert codes(run(command, REFUSED)) == ["source-checks-no-acls"]
    run(f"{command} --force {PROMPTLY}")
    assert len(read(rebuilt, "orders", 1)) == 5


@pytest.mark.long
def test_printed_command_gives_the_mirror_the_password_of_a_rebuilt_kafka(start):
    def login(cluster):
        return Path(cluster.ready["users"]["admin"]["java"])

    kafka, standby = start(arguments="--user admin:old --topic orders:1"), start()
    run(f"create --from {login(kafka)} --on {standby.bootstrap} --yes --force")
    kafka.kill()
    run("failover --yes")
    produce(standby, "orders", 3)
    rebuilt = start(arguments="--user admin:new")
    command = f"failback --from {login(rebuilt)} --cluster-id {rebuilt.cluster_id} --yes"
    refusal = run(command, REFUSED)
    assert codes(refusal) == ["mirror-cannot-connect"]
    Path("CHANGED.properties").write_text(re.search("sasl.jaas.*", login(rebuilt).read_text())[0])
    paste(refusal["text"])
    assert run(f"{command} {PROMPTLY}")["recordsCopied"] == 3


def hide_coordinators(standby, topic, option):
    """Coordinators can then be looked up only under the prefix of a key that is in use."""
    tool(standby, f"{DENY} --topic {topic}")
    tool(standby, f"{DENY} {option} ~ --resource-pattern-type prefixed")


def exclude_from_check(standby, entry):
    tool(standby, "kafka-configs --entity-type mirrors --entity-name main --alter "
                  f"--add-config mirror.check.exclude={entry}")


@pytest.mark.long
@pytest.mark.parametrize("remedy", ["prefix", "waiver", "no-forwarding"])
def test_restore_that_may_not_see_the_transaction_coordinators_has_a_way_on(start, remedy):
    kafka, standby = start(OPEN_UNLESS_DENIED), start(OPEN_UNLESS_DENIED)
    records = protect(kafka, standby)
    if remedy != "no-forwarding":
        run("create --forward --yes")
    if remedy == "prefix":
        Producer({"bootstrap.servers": standby.bootstrap,
                  "transactional.id": "shop-1"}).init_transactions(30)
    hide_coordinators(standby, "__transaction_state", "--transactional-id")
    tool(kafka, "kafka-topics --delete --topic orders")

    if remedy == "waiver":
        text = run("restore --yes", 1)["text"]
        assert "Describe" in text and "mirror.check.exclude" in text
        exclude_from_check(standby, "__transaction_state")
    run(f"restore --yes {PROMPTLY}")
    assert read(kafka, "orders", 1) == records


@pytest.mark.long
def test_failback_that_may_not_see_the_group_coordinators_needs_the_literal_waiver(start):
    kafka, standby = start(OPEN_UNLESS_DENIED), start(OPEN_UNLESS_DENIED)
    protect(kafka, standby)
    run("failover --force --yes")
    produce(standby, "orders", 2)
    hide_coordinators(standby, "__consumer_offsets", "--group")

    exclude_from_check(standby, "_.*")
    assert "mirror.check.exclude" in run(f"failback --yes {PROMPTLY}", 1)["text"]
    exclude_from_check(standby, "__consumer_offsets")
    run(f"failback --yes {PROMPTLY} --differences acls=kafka")
    assert len(read(kafka, "orders", 1)) == 7


@pytest.mark.long
def test_source_that_hides_its_mirrors_is_named_by_create_and_before_a_failback_writes(start):
    kafka, standby = start(OPEN_UNLESS_DENIED), start()
    produce(kafka, harness.create_topic(kafka, "orders", 1), 5)
    tool(kafka, f"{DENY} --cluster-mirror *")
    created = run(f"create --from {kafka.bootstrap} --on {standby.bootstrap} --force --yes")
    assert "--cluster-mirror" in created["text"]

    run("failover --force --yes")
    produce(standby, "orders", 2)
    assert "loop" in run(f"failback --yes {PROMPTLY}", 1)["text"]
    assert len(read(kafka, "orders", 1)) == 5
