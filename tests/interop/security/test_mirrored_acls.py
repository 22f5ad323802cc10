"""Applications keep their permissions through a failover and a failback, with real logins."""

import contextlib
import re
import subprocess
import uuid

import harness
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)
from harness.clients import confluent
from harness.clusters import servers
from harness.hosts.relay import HoldingRelay
from harness.security.certificates import Issuer
from harness.security.secured_kafka import SecuredKafka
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
DESCRIBE_ACLS = 29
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


def client_login(user):
    return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
            "sasl.username": user, "sasl.password": "x"}


def sync_until(admin, condition):
    """Returns the ACLs and denials on the destination, once they meet a condition."""
    admin.set("m", f"mirror.groups.exclude=sync-{uuid.uuid4()}")

    def listed():
        text = admin.run("acls --list")
        return condition(text) and [text]
    return harness.eventually(listed, 40)[0]


@pytest.mark.long
def test_grant_of_an_admin_client_outlasts_the_revocation_but_kafkas_tool_sends_none():
    def permission(user):
        return f"--allow-principal User:{user} --operation Read --topic orders"

    with heliograph(["orders"]) as main, heliograph() as standby:
        at_source, admin = User(main, "admin"), User(standby, "admin")
        at_source.run(f"acls --add {permission('shop')} --allow-principal User:oncall")
        create_mirror(admin, main, "admin", "mirror.acl.include=*")
        admin.run(START)
        sync_until(admin, lambda acls: "User:shop" in acls)

        client = AdminClient({"bootstrap.servers": standby.bootstrap, **client_login("admin")})
        acl = AclBinding(ResourceType.TOPIC, "orders", ResourcePatternType.LITERAL, "User:shop",
                         "*", AclOperation.READ, AclPermissionType.ALLOW)
        client.create_acls([acl])[acl].result(20)
        admin.file.write_text(admin.file.read_text() + "sasl.mechanism=PLAIN\n")
        assert "already exists" in harness.tool(
            "AclCommand", "--bootstrap-server", standby.bootstrap, "--command-config", admin.file,
            "--add", *permission("oncall").split())

        at_source.run("acls --remove --force --topic orders")
        assert "User:shop" in sync_until(admin, lambda acls: "User:oncall" not in acls)


@pytest.mark.long
def test_revocation_spares_what_has_moved_and_nothing_else():
    def commit(cluster, group, topic):
        client = confluent.consumer(cluster, group, **client_login("shop"))
        with contextlib.closing(client):
            (result,) = client.commit(offsets=[TopicPartition(topic, 0, 0)], asynchronous=False)
        return not result.error

    groups = {"excluded": "orders", "with-topic": "wages", "staying": "orders"}
    with heliograph(["orders", "wages"]) as main, heliograph() as standby:
        at_source, admin = User(main, "admin"), User(standby, "admin")
        allow = "--allow-principal User:shop --operation Read"
        revoked = f"{allow} --topic * " + " ".join(f"--group {group}" for group in groups)
        at_source.run(f"acls --add {revoked}")
        assert all(commit(main, group, topic) for group, topic in groups.items())
        create_mirror(admin, main, "admin", "mirror.acl.include=*")
        admin.run(START.replace("orders", "orders,wages"))
        harness.eventually(lambda: set(groups) <= set(admin.run("consumer-groups --list").split()))

        admin.run("mirrors --stop --mirror m --topics wages --wait")
        admin.set("m", "mirror.groups.exclude=excluded")
        for group in "excluded", "with-topic":
            harness.eventually(lambda group=group: commit(standby, group, groups[group]))
        at_source.run(f"acls --remove --force {revoked}")
        at_source.run("acls --add --deny-principal User:shop --operation Read --group excluded")

        acls = sync_until(admin, lambda acls: "name=staying" not in acls)
        assert set(re.findall("name=([^,]+)", acls)) == {"excluded", "with-topic", "wages"}
        assert "DENY" not in acls and commit(standby, "with-topic", "wages")
        harness.eventually(
            lambda: "GROUP excluded" not in admin.run("mirrors --describe --mirror m --verbose"))


@pytest.mark.long
def test_copy_keeps_a_denial_that_is_deleted_with_its_topic_during_a_sync(tmp_path):
    with HoldingRelay() as relay, heliograph() as standby, \
            SecuredKafka(Issuer(tmp_path, "ca"), far=relay.address) as kafka:
        relay.target = kafka.secured["FAR"]
        for user, topic in ("shop", "orders"), ("oncall", "wages"):
            harness.create_topic(kafka, topic, 1)
            kafka.set_permissions(user, [(AclOperation.READ, ResourceType.TOPIC)],
                                  AclPermissionType.DENY, topic)
        admin = User(standby, "admin")
        admin.create("m", [f"bootstrap.servers={relay.address}"])
        admin.run(START.replace("orders", "orders,wages"))
        assert "User:oncall" in admin.run("acls --list")

        def clean_up():
            client = harness.admin(kafka.bootstrap)
            client.delete_topics(["orders"])["orders"].result(20)
            harness.eventually(lambda: "orders" not in client.list_topics(timeout=20).topics)
            tool = ["kafka-acls", "--bootstrap-server", kafka.bootstrap]
            servers.run(*tool, "--remove", "--force", "--topic", "orders", "--topic", "wages")
            harness.eventually(lambda: "DENY" not in servers.run(*tool, "--list").stdout)
        relay.run_before(DESCRIBE_ACLS, 1, clean_up)

        assert "User:shop" in sync_until(admin, lambda acls: "User:oncall" not in acls)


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
