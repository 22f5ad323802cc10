"""The audit log: who changed what, without secrets, and without the repetitions of a drain."""

import json
import struct

import harness
import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from harness.clusters import servers
from harness.protocol import wire
from harness.protocol.wire import TAGS, compact_array, compact_string

pytestmark = pytest.mark.mirroring

SECRET = "Never-In-The-Log"
LOGINS = ('org.apache.kafka.common.security.plain.PlainLoginModule required '
          f'user_bob="{SECRET}";')


@pytest.fixture(scope="module")
def cluster():
    """Tools need no login and have every permission. Bob has a listener of his own."""
    settings = {
        **servers.CHAOS, "super.users": "User:ANONYMOUS", "sasl.enabled.mechanisms": "PLAIN",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "listener.security.protocol.map":
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
        "listener.name.users.plain.sasl.jaas.config": LOGINS}
    with servers.Cluster([servers.COMBINED], settings, arguments=["--log-format", "json"],
                         start=False) as it:
        users = f"127.0.0.1:{harness.free_ports(1)[0]}"
        it.nodes[1].settings["listeners"] += f",USERS://{users}"
        it.bob = {"bootstrap.servers": users, "security.protocol": "SASL_PLAINTEXT",
                  "sasl.mechanism": "PLAIN", "sasl.username": "bob", "sasl.password": SECRET}
        yield it.start()


@pytest.fixture
def new_lines(cluster):
    """Returns the audit log's lines since its last call."""
    def read():
        lines = [json.loads(line) for line in log if '"target":"audit"' in line]
        assert SECRET not in str(lines)
        return lines

    with cluster.processes[1].log.open() as log:
        read()
        yield read


def tool(cluster, command, code=0):
    done = servers.run(*command.split(), "--bootstrap-server", cluster.bootstrap)
    assert done.returncode == code, done


def test_change_is_logged_with_its_caller_and_the_outcome_for_each_resource(cluster, new_lines):
    tool(cluster, "kafka-acls --add --allow-principal User:bob --operation Create --topic his")
    (line,) = new_lines()
    assert '"User:bob", host: "*", operation: Create, permission_type: Allow' in line["request"]

    bob = AdminClient(cluster.bob)
    topics = [NewTopic("his", 1, config={"retention.ms": "7"}), NewTopic("a\nb", 1)]
    for is_dry in True, False:
        bob.create_topics(topics, validate_only=is_dry)["his"].result(30)
    (line,) = new_lines()
    assert [line[it] for it in ("message", "principal", "address", "outcome")] == [
        "CreateTopics", "User:bob", "127.0.0.1", r'ok ["his"], TopicAuthorizationFailed ["a\nb"]']
    assert '{name: "retention.ms", value: "7"}' in line["request"]


def test_padding_cannot_push_a_change_out_of_the_log(cluster, new_lines):
    tool(cluster, "kafka-topics --create --topic victim")
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.delete_topics([*(f"{it:0200}" for it in range(1000)), "victim"])["victim"].result(30)
    _, *parts = new_lines()
    assert parts[0]["outcome"].startswith('ok ["victim"]')
    assert [part["part"] for part in parts] == list(range(1, 8))
    assert '"victim"' in parts[-1]["request"] and all(len(str(it)) < 60_000 for it in parts)


def test_passwords_are_hidden(cluster, new_lines):
    alter = "kafka-configs --alter --add-config"
    tool(cluster, f"{alter} SCRAM-SHA-256=[password={SECRET}] --user carol")
    tool(cluster, f"{alter} ssl.key.pasword={SECRET},{SECRET}=x --topic missing", code=1)
    jaas = LOGINS.replace("user_bob", 'username="bob" password')
    with pytest.raises(AssertionError, match="INVALID_CONFIG"):
        harness.Mirrors(cluster).create("plain", "localhost:1", **{"sasl.jaas.config": jaas})
    user, misspelled, mirror = (line["request"] for line in new_lines())
    assert '"carol"' in user and "salted_password: (hidden)" in user
    assert "ssl.key.pasword" in misspelled and '"sasl.jaas.config", value: (hidden)' in mirror


def test_no_request_turns_the_audit_log_off(cluster, new_lines):
    tool(cluster, "kafka-configs --broker-logger 1 --alter --add-config audit=FATAL", code=1)
    tool(cluster, "kafka-configs --broker-logger 1 --alter --add-config root=WARN")
    assert new_lines()[-1]["outcome"] == 'ok ["1"]'


def test_drain_and_backfill_log_only_their_changes_of_phase(cluster, new_lines):
    def count_lines(api, key, topic, options, run=b""):
        with wire.Connection(cluster.bootstrap) as connection:
            body = compact_string("main") + run + compact_array([topic + TAGS]) + options + TAGS
            response, _ = connection.call(key, 0, body)
        assert (response.int32(), response.int16()) == (0, 0)
        messages = [line["message"] for line in new_lines()]
        assert set(messages) <= {api}
        return len(messages)

    def lease(ms):
        topic = bytes(16) + compact_string("orders")
        options = compact_array([]) + struct.pack(">i??qi", ms, False, False, 7, 0)
        return count_lines("LeaseMirrorDrain", wire.LEASE_MIRROR_DRAIN, topic, options)

    def push(version, phase):
        update = struct.pack(">iibqqiqi", 0, version, phase, 0, 0, 0, 0, 0)
        update += compact_string("") + TAGS
        topic = compact_string("orders") + compact_array([update])
        return count_lines("UpdateBackfill", wire.UPDATE_BACKFILL, topic, b"")

    def stage(action):
        partition = struct.pack(">iqq?", 5, 0, 0, False) + TAGS
        topic = compact_string("orders") + bytes(16) + compact_array([partition])
        run = struct.pack(">qb", 7, action)
        return count_lines("StageMirrorTopics", wire.STAGE_MIRROR_TOPICS, topic, b"", run)

    with harness.Heliograph(1, arguments=["--topic", "orders:1"]) as source:
        mirrors = harness.Mirrors(cluster)
        mirrors.create("main", source.bootstrap)
        mirrors.must("--start", "--mirror", "main", "--topics", "orders", "--wait")
        messages = [line["message"] for line in new_lines()]
        assert messages == ["CreateMirror", "StartMirroring", "CopyMirrorOffsets"]
        assert [lease(ms) for ms in (30_000, 30_000, 0, 0)] == [1, 0, 1, 0]
        mirrors.must("--stop", "--mirror", "main", "--topics", "ord.*", "--wait")
        assert [line["outcome"] for line in new_lines()] == ['ok ["orders"]']
        assert [push(*it) for it in enumerate([1, 1, 1, 2, 2, 2])] == [0, 1, 0, 1, 0, 0]
        # Staging, renewing, sealing and releasing.
        assert [stage(action) for action in (1, 0, 2, 4)] == [1, 0, 1, 1]


def test_wrong_tokens_are_logged_at_a_limited_rate_and_commands_always(cluster, new_lines):
    for _ in range(200):
        with pytest.raises(harness.ChaosError, match="unauthorized"):
            harness.chaos_request(cluster.http, token=SECRET)
    cluster.chaos("undo-all")
    *wrong, command = new_lines()
    assert 20 <= len(wrong) < 200 and {line["principal"] for line in wrong} == {"wrong token"}
    assert [command[it] for it in ("message", "principal", "address", "outcome")] == [
        "POST /api/chaos", "chaos.token", "127.0.0.1", "ok"]
    assert json.loads(command["request"]) == {"command": "undo-all"}


def test_short_token_is_refused():
    done = servers.run("dev", "--port=0", "--override", "console.token=guessable", timeout=20)
    assert done.returncode != 0 and "at least 16" in done.stderr and "guessable" not in done.stderr
