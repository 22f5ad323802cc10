"""Applications keep their permissions through a failover and a failback, with real logins."""

import contextlib
import subprocess

import harness
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from harness.security.users import PLAIN, User, login

pytestmark = pytest.mark.mirroring

USERS = ["admin", "mirror", "oncall", "shop"]
PERMISSIONS = [
    "--allow-principal User:shop --producer --consumer --topic ord --group bill "
    "--resource-pattern-type prefixed",
    "--deny-principal User:shop --operation Read --topic ordeal",
    "--allow-principal User:mirror --operation Read --operation DescribeConfigs --topic *",
    "--allow-principal User:mirror --operation Describe --group * --cluster",
]
TOPICS = ["orders", "ordeal", "wages"]
START = "mirrors --start --mirror m --topics orders --wait"
EXPECTED = {"write orders", "write ordeal", "read orders"}


def heliograph(topics=()):
    arguments = [f"--user={user}:x" for user in USERS] + [f"--topic={name}:1" for name in topics]
    return harness.Heliograph(nodes=1, arguments=["--acls", *arguments])


def permissions_of_shop(bootstrap):
    """Returns the actions that were not denied. Commits of the group billing must succeed."""
    settings = {"bootstrap.servers": bootstrap, "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanism": "PLAIN", "sasl.username": "shop", "sasl.password": "x",
                "log_level": 0}
    errors = {}
    producer = Producer(settings)
    for topic in TOPICS:
        producer.produce(topic, b"v", on_delivery=lambda error, message:
                         errors.update({f"write {message.topic()}": error}))
    assert producer.flush(30) == 0

    def consumer(group):
        return contextlib.closing(Consumer({**settings, "group.id": group, "fetch.wait.max.ms": 10,
                                            "enable.auto.commit": False}))
    for topic in ("orders", "ordeal"):
        with consumer("billing") as client:
            client.assign([TopicPartition(topic, 0, 0)])
            errors[f"read {topic}"] = client.poll(30).error()
            client.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
    with consumer("payroll") as client:
        client.subscribe(["orders"])
        errors["join payroll"] = client.poll(30).error()
    assert all("AUTHORIZATION" in error.name() for error in errors.values() if error), errors
    return {action for action, error in errors.items() if not error}


def move(bootstrap, destination):
    """Mirrors the topics with their ACLs and cuts over, with the permissions from the guide."""
    admin, oncall = User(destination, "admin"), User(destination, "oncall")
    admin.create("m", [f"bootstrap.servers={bootstrap}", "security.protocol=SASL_PLAINTEXT",
                       login("mirror"), "mirror.acl.include=*;*;*;*;User:(shop|mirror)"])
    allow = "acls --add --allow-principal User:oncall --operation"
    admin.run(f"{allow} Alter --cluster-mirror m")
    admin.run(f"{allow} AlterConfigs --operation Write --topic " + " --topic ".join(TOPICS))
    oncall.run(f"mirrors --start --mirror m --topics {','.join(TOPICS)} --wait")
    oncall.run(f"mirrors --stop --mirror m --topics {','.join(TOPICS)} --wait")
    harness.eventually(lambda: permissions_of_shop(destination.bootstrap) == EXPECTED,
                       what="the same permissions as at the source")


def test_failover_and_failback_work_between_secured_clusters():
    with heliograph(TOPICS) as main, heliograph() as standby:
        for permission in PERMISSIONS:
            User(main, "admin").run(f"acls --add {permission}")
        assert permissions_of_shop(main.bootstrap) == EXPECTED
        move(main.bootstrap, standby)
        User(standby, "admin").run(
            "acls --add --allow-principal User:mirror --operation Describe --cluster-mirror m")
        move(standby.bootstrap, main)


def test_first_write_to_a_forwarded_new_topic_waits_for_its_acls():
    with heliograph(["orders"]) as main, heliograph() as standby:
        User(main, "admin").run(f"acls --add {PERMISSIONS[0]}")
        admin = User(standby, "admin")
        admin.create("m", [f"bootstrap.servers={main.bootstrap}", "mirror.writes=forward",
                           "security.protocol=SASL_PLAINTEXT", login("admin"),
                           "mirror.acl.include=*"])
        admin.run("mirrors --start --mirror m --topics .* --wait")
        harness.eventually(lambda: "User:shop" in admin.run("acls --list"))
        errors = {}
        producer = Producer({
            "bootstrap.servers": standby.bootstrap, "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN", "sasl.username": "shop", "sasl.password": "x"})
        for topic in ("ordeal", "wages"):
            producer.produce(topic, b"v", on_delivery=lambda error, message:
                             errors.update({message.topic(): error and error.name()}))
            producer.list_topics(topic, timeout=30)
        assert producer.flush(30) == 0
        assert errors == {"ordeal": None, "wages": "TOPIC_AUTHORIZATION_FAILED"}
        assert "wages" not in User(main, "admin").run("topics --list")


def create_mirror(admin, source, user, *settings):
    admin.create("m", [f"bootstrap.servers={source.bootstrap}", "security.protocol=SASL_PLAINTEXT",
                       login(user), *settings])


def test_destination_without_an_authorizer_copies_only_once_that_is_accepted():
    with heliograph(["orders"]) as main, \
            harness.Heliograph(1, arguments=["--user=admin:x", "--user=shop:x"]) as standby:
        admin = User(standby, "admin")
        create_mirror(admin, main, "admin")
        admin.run(START, "add check:authorizer to mirror.check.exclude")
        assert "orders" not in admin.run("topics --list")

        admin.set("m", "mirror.check.exclude=check:authorizer")
        admin.run(START.replace("orders", "orders.*"))

        # A missing topic would hold back the offsets of all groups.
        admin.set("m", "mirror.check.exclude=nobody")
        User(main, "admin").run("topics --create --topic orders-eu")
        harness.eventually(lambda: "orders-eu" in admin.run("topics --list"), 40)
        harness.eventually(lambda: "is NOT READY" in admin.run("mirrors --describe --mirror m"))


def test_denials_must_be_visible_for_a_start_and_can_be_removed_after_the_stop():
    denial = "--deny-principal User:shop --operation Read --topic orders"
    with heliograph(["orders"]) as main, heliograph() as standby:
        at_source, admin = User(main, "admin"), User(standby, "admin")
        for permission in denial, PERMISSIONS[2]:
            at_source.run(f"acls --add {permission}")
        create_mirror(admin, main, "mirror")
        admin.run(START, "add check:acls to mirror.check.exclude")

        at_source.run(f"acls --add {PERMISSIONS[3]}")
        admin.run(START)
        assert "still cannot read" in admin.run("mirrors --stop --mirror m --topics orders --wait")
        listed = admin.run("acls --list --topic orders")
        assert "Denials from a mirror's source" in listed and "User:shop" in listed

        admin.run(f"acls --remove --force {denial}")
        assert "User:shop" not in admin.run("acls --list")


def test_copied_acl_that_the_tool_adds_again_outlasts_its_revocation():
    def permission(user):
        return f"--allow-principal User:{user} --operation Read --topic orders"

    with heliograph(["orders"]) as main, heliograph() as standby:
        at_source, admin = User(main, "admin"), User(standby, "admin")
        for user in "shop", "oncall":
            at_source.run(f"acls --add {permission(user)}")
        create_mirror(admin, main, "admin", "mirror.acl.include=*")
        admin.run(START)
        assert "already exists" in admin.run(f"acls --add {permission('shop')}")

        at_source.run("acls --remove --force --topic orders")
        admin.set("m", "mirror.groups.exclude=a-change-starts-a-sync")
        harness.eventually(lambda: "User:oncall" not in admin.run("acls --list"), 40)
        assert "User:shop" in admin.run("acls --list")


@pytest.mark.long
def test_a_user_of_kafka_has_the_same_permissions_after_a_failover():
    kafka = harness.Kafka()
    kafka.ports[0], kafka.controllers[0], port = harness.free_ports(3)
    secured = f"127.0.0.1:{port}"
    listeners = f"PLAINTEXT://{kafka.address(1)},SASL_PLAINTEXT://{secured}"
    kafka.overrides = {
        "listeners": f"{listeners},CONTROLLER://127.0.0.1:{kafka.controllers[0]}",
        "advertised.listeners": listeners,
        "listener.security.protocol.map":
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config":
            f'{PLAIN} user_shop="x" user_mirror="x";',
    }
    with kafka, heliograph() as standby:
        for permission in PERMISSIONS:
            subprocess.run([standby.binary, "kafka-acls", "--bootstrap-server", kafka.bootstrap,
                            "--add", *permission.split()], check=True, timeout=60)
        for topic in TOPICS:
            harness.create_topic(kafka, topic, 1)
        harness.eventually(lambda: permissions_of_shop(secured) == EXPECTED, 60)
        move(secured, standby)
