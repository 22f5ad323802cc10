"""No broker lists the groups of a coordinator that is offline. A mirror must notice that they are
missing, although its user may not describe `__consumer_offsets`."""

import itertools
import re

import harness
import pytest
from harness.clients import confluent
from harness.mirroring.mirror_sync import committed
from harness.mirroring.mirrors import assert_drain_waits
from harness.protocol.group_offsets import coordinator
from harness.security.scram_kafka import at_source
from harness.security.users import PLAIN, User

pytestmark = pytest.mark.mirroring

OFFLINE = "groups have no coordinator"
HIDDEN = "may not ask whether all of the source's coordinators are running"
DRAIN = "--drain", "--quiet-period", "100ms"
ALLOW = "acls --add --allow-principal User:mirror"
LOGIN = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
         "sasl.jaas.config": f'{PLAIN} username="mirror" password="x";'}
ONE_REPLICA = {"offsets.topic.replication.factor": 1, "offsets.topic.num.partitions": 6}


class KafkaWithLogins(harness.Kafka):
    """Three nodes with an authorizer. The test is a super user on their plain listeners."""

    def __init__(self):
        super().__init__(3, ONE_REPLICA)
        self.with_login = [f"127.0.0.1:{port}" for port in harness.free_ports(3)]

    def _settings(self, node):
        listeners = f"PLAINTEXT://{self.address(node)},LOGIN://{self.with_login[node - 1]}"
        self.overrides = {
            **ONE_REPLICA,
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{self.controllers[node - 1]}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map":
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.login.plain.sasl.jaas.config": f'{PLAIN} user_mirror="x";'}
        return super()._settings(node)


def secured_source(nodes):
    arguments = ["--acls", "--user=admin:x", "--user=mirror:x"]
    return harness.Heliograph(nodes, ONE_REPLICA, arguments=arguments)


def create_topic(admin, topic, node):
    """With the permissions that a mirror needs on it."""
    admin.run(f"topics --create --topic {topic} --replica-assignment {node}")
    admin.run(f"{ALLOW} --operation Read --operation DescribeConfigs --topic {topic}")


def commit(admin, group, topic):
    """Commits the offset 0, and returns the group's coordinator."""
    admin.run(f"consumer-groups --group {group} --topic {topic} --reset-offsets --to-earliest "
              "--execute")
    state = admin.run(f"consumer-groups --group {group} --describe --state")
    return int(re.search(r":\d+\s+\((\d+)\)", state)[1])


def description(cli, mirror):
    done = cli.succeed("--describe", "--verbose", "--mirror", mirror)
    return " ".join((done.stdout + done.stderr).split())


def assert_offsets_are_reported_missing(cli, topic):
    """For a mirror that has the name of its only topic, and has just been created."""
    selection = "--mirror", topic, "--topics", topic
    cli.must("--start", *selection)
    cli.wait_state(topic, topic, "MIRRORING")
    drain = cli.run("--stop", *selection, *DRAIN, "--timeout", "3s")
    assert drain.returncode != 0, drain.stdout

    harness.eventually(lambda: OFFLINE in description(cli, topic), what="a warning")
    assert "group offsets ?" in description(cli, topic)
    if OFFLINE not in " ".join(drain.stderr.split()):
        assert_drain_waits(cli, OFFLINE, *selection, *DRAIN)


@pytest.mark.parametrize("groups", [
    "*", pytest.param("shop- --resource-pattern-type prefixed", marks=pytest.mark.long)])
def test_drain_waits_for_an_offline_coordinator(destination, unique, groups):
    topic, cli = unique("orders"), destination.mirrors()
    with secured_source(3) as source:
        admin = User(source, "admin")
        survivor = source.resolve("controller")
        create_topic(admin, topic, survivor)
        admin.run(f"{ALLOW} --operation Describe --group {groups}")
        by_coordinator = {}
        for group in (f"shop-{topic}-{number}" for number in itertools.count()):
            by_coordinator[commit(admin, group, topic)] = group
            if survivor in by_coordinator and len(by_coordinator) > 1:
                break
        victim = min(set(by_coordinator) - {survivor})
        source.chaos("crash", node=victim)
        harness.eventually(lambda: "Leader: none" in admin.run(
            "topics --describe --topic __consumer_offsets"))

        cli.create(topic, source.bootstrap, **LOGIN)
        assert_offsets_are_reported_missing(cli, topic)
        harness.eventually(lambda: committed(destination, topic, by_coordinator[survivor]) == 0)
        listed = User(source, "mirror").run("consumer-groups --list", OFFLINE)
        assert by_coordinator[survivor] in listed.split()

        source.chaos("start", node=victim)
        cli.must("--stop", "--mirror", topic, "--topics", topic, *DRAIN)
    assert committed(destination, topic, by_coordinator[victim]) == 0


def test_drain_needs_names_or_a_waiver_if_the_user_may_describe_only_single_groups(destination,
                                                                                   unique):
    named, waived, cli = unique("named"), unique("waived"), destination.mirrors()
    with secured_source(1) as source:
        admin = User(source, "admin")
        for topic, settings in (named, {"mirror.groups.include": named}), (waived, {}):
            create_topic(admin, topic, 1)
            commit(admin, topic, topic)
            admin.run(f"{ALLOW} --operation Describe --group {topic}")
            cli.create(topic, source.bootstrap, **LOGIN, **settings)
            cli.must("--start", "--mirror", topic, "--topics", topic, "--wait")
        cli.must("--stop", "--mirror", named, "--topics", named, *DRAIN)

        selection = "--mirror", waived, "--topics", waived
        assert committed(destination, waived, waived) == 0
        assert HIDDEN in description(cli, waived)
        assert_drain_waits(cli, HIDDEN, *selection, *DRAIN)

        at_source(destination, f"configs --entity-type mirrors --entity-name {waived} --alter "
                               "--add-config mirror.check.exclude=__consumer_offsets")
        cli.must("--stop", *selection, *DRAIN)


@pytest.mark.long
@pytest.mark.timeout(400)
def test_drain_waits_for_an_offline_coordinator_of_kafka(destination, unique):
    topic, cli = unique("orders"), destination.mirrors()
    with KafkaWithLogins() as kafka:
        victim = kafka.bootstrap.split(",").index(coordinator(kafka, topic)) + 1
        harness.create_topic(kafka, topic, 1, replicas=[[victim % 3 + 1]])
        confluent.commit(kafka, topic, topic, [0])
        at_source(kafka, f"{ALLOW} --operation Read --operation DescribeConfigs --topic {topic}")
        at_source(kafka, f"{ALLOW} --operation Describe --group *")
        kafka.stop_node(victim)
        kafka.wait_ready(2)

        cli.create(topic, ",".join(kafka.with_login), **LOGIN)
        assert_offsets_are_reported_missing(cli, topic)

        kafka.start_node(victim)
        cli.must("--stop", "--mirror", topic, "--topics", topic, *DRAIN)
    assert committed(destination, topic, topic) == 0
