"""`standby status` finds what would keep applications out after a failover, and the brokers
remember it when the source is gone."""

import json

import harness
import pytest
from confluent_kafka import Producer
from harness.clients.confluent import commit
from harness.security.scram_kafka import SCRAM, at_source, secured_kafka
from harness.security.users import User, login

pytestmark = pytest.mark.mirroring

USER = "configs --alter --entity-type users --entity-name"
PASSWORD = "--add-config SCRAM-SHA-256=[password=x]"


def mirrors(user, line):
    return user.cluster.mirrors().run("--command-config", user.file, "--mirror", "m",
                                      *line.split())


def status(user, *options):
    on = user.file.with_suffix(".on")
    on.write_text(f"bootstrap.servers={user.cluster.bootstrap}\n{user.file.read_text()}")
    return user.cluster.mirrors().status("m", *options, on=on)


def check(user):
    done = status(user, "--json")
    result = json.loads(done.stdout)["check"]
    assert done.returncode == (0 if result["verdict"] == "ready" else 2), done
    return result


def wait_for(user, severity, **expected):
    """Waits until these are the subjects with this severity, and their names."""
    def is_found():
        findings = check(user)["findings"]
        assert {it["subject"]: [item["text"] for item in it["items"]] for it in findings
                if it["severity"] == severity} == expected, json.dumps(findings)
        return True
    harness.eventually(is_found, interval=0.2)


def fill(kafka):
    for line in [f"{USER} mirror {PASSWORD}", f"{USER} shop {PASSWORD}",
                 f"{USER} shop --add-config producer_byte_rate=1000000",
                 "acls --add --allow-principal User:shop --operation Write --topic orders "
                 "--topic wages",
                 "acls --add --allow-principal User:mirror --operation Read "
                 "--operation DescribeConfigs --topic *"]:
        at_source(kafka, line)
    harness.create_topic(kafka, "orders", 1, **{"message.timestamp.type": "LogAppendTime",
                                                "message.timestamp.after.max.ms": 2**63 - 1})
    harness.create_topic(kafka, "wages", 1)
    commit(kafka, "audit", "orders", [0])
    Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": "till",
              "log_level": 0}).init_transactions(60)


def test_check_finds_what_a_secured_kafka_has_and_outlives_it():
    with secured_kafka() as (kafka, address), harness.Heliograph(
            nodes=1, overrides={"mirror.metadata.refresh.interval.ms": "1000"},
            arguments=["--acls", "--user=admin:x", "--user=viewer:x"]) as standby:
        fill(kafka)
        admin, viewer = User(standby, "admin"), User(standby, "viewer")
        admin.create("m", [f"bootstrap.servers={address}", "security.protocol=SASL_PLAINTEXT",
                           "sasl.mechanism=SCRAM-SHA-256", "mirror.groups.exclude=audit",
                           f'sasl.jaas.config={SCRAM} username="mirror" password="x";',
                           "mirror.pid.reset=on-write", "mirror.check.exclude=check:acls"])
        admin.run("mirrors --start --mirror m --topics orders --wait")
        admin.set("m", "mirror.check.exclude=nobody")
        wait_for(admin, "unknown", logins=[], acls=[], quotas=[], transactions=[])
        wait_for(admin, "blocker", groups=[])

        allow = "acls --add --allow-principal User:mirror --operation"
        at_source(kafka, f"{allow} Describe --cluster --group * --transactional-id *")
        at_source(kafka, f"{allow} DescribeConfigs --cluster")
        wait_for(admin, "blocker", logins=["shop (SCRAM-SHA-256)"],
                 acls=["User:shop WRITE on TOPIC orders"])
        warnings = {
            "topics": ["wages"], "groups": ["audit"], "transactions": ["till"],
            "settings":
                ["orders (message.timestamp.type is CreateTime on the destination, "
                 "LogAppendTime at the source)"],
            "standby": ["mirror.deletion.delay.ms"]}
        wait_for(admin, "warning", quotas=["producer_byte_rate of user shop"], **warnings)
        text = status(admin).stdout
        assert text.startswith("NOT READY") and "\n2. " in text and "\n3. " not in text, text
        preview = mirrors(admin, "--stop --topics .* --dry-run")
        assert "in to the destination: shop" in preview.stderr

        denied = status(viewer)
        assert denied.returncode == 1 and "MIRROR_AUTHORIZATION_FAILED" in denied.stderr, denied
        admin.run("acls --add --allow-principal User:viewer --operation Describe "
                  "--operation AlterConfigs --cluster-mirror m")
        wait_for(viewer, "blocker", logins=[], acls=[])
        seen = json.dumps(check(viewer))
        assert not any(name in seen for name in ("shop", "wages", "audit", "till")), seen
        viewer.set("m", "mirror.quotas.include=.*", "decides which quotas apply")
        viewer.set("m", "mirror.check.exclude=s.*", "guess the source's users")

        admin.set("m", "mirror.quotas.include=.*,mirror.acl.include=*")
        admin.run(f"{USER} shop {PASSWORD}")
        wait_for(admin, "warning", **warnings)
        wait_for(admin, "blocker")

        admin.set("m", "mirror.check.exclude=broker")
        for name in "broker", "late":
            at_source(kafka, f"{USER} {name} {PASSWORD}")
        wait_for(admin, "blocker", logins=["late (SCRAM-SHA-256)"])
        kafka.kill()
        standby.kill()
        standby.restart()
        preview = mirrors(admin, "--stop --topics .* --dry-run")
        assert preview.returncode == 0 and "in to the destination: late" in preview.stderr, preview
        assert "The destination was last compared with the source " in preview.stderr
        assert "The standby was last compared with Kafka " in status(admin).stdout
        harness.eventually(lambda: "heliograph standby failover" in status(admin).stdout, 60)
        admin.run(f"{USER} late {PASSWORD}")
        wait_for(admin, "blocker", copy=[])


def test_check_names_topics_that_are_not_copied_or_closed_to_applications():
    arguments, lenient = ["--acls", "--user=admin:x"], {"allow.everyone.if.no.acl.found": "true"}
    with harness.Heliograph(1, lenient, arguments=arguments) as source, \
            harness.Heliograph(1, arguments=arguments) as standby:
        source_user, standby_user = User(source, "admin"), User(standby, "admin")
        for user, topic in ((source_user, "a1"), (source_user, "a2"), (source_user, "b"),
                            (source_user, "c"), (standby_user, "c")):
            user.run(f"topics --create --topic {topic}")
        standby_user.run("acls --add --allow-principal User:shop --operation Read --topic a "
                 "--resource-pattern-type prefixed")
        standby_user.create("m",
                            [f"bootstrap.servers={source.bootstrap}", "mirror.topics.include=.*",
                          "security.protocol=SASL_PLAINTEXT", login("admin")])
        wait_for(standby_user, "blocker", topics=["c"])
        findings = check(standby_user)["findings"]
        (acls,) = [it for it in findings if it["subject"] == "acls"]
        assert [item["text"] for item in acls["items"]] == ["b"]
        standby_user.set("m", "mirror.topics.exclude=c")
        wait_for(standby_user, "blocker")
