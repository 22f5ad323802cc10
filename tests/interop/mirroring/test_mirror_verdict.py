"""A plain mirror is READY only if every check has run, with ACLs on both clusters."""

import contextlib
import re
import shlex
import subprocess

import harness
import pytest
import yaml
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from harness.clients.confluent import commit
from harness.clusters import servers
from harness.clusters.metrics import RULES, Scrape
from harness.commands import guides
from harness.security.certificates import Issuer
from harness.security.scram_kafka import SCRAM, at_source, secured_kafka
from harness.security.users import User, login

pytestmark = pytest.mark.mirroring

FAST = {"mirror.metadata.refresh.interval.ms": "1000"}
USERS = ["--acls", "--user=admin:x", "--user=shop:x"]
RESOURCES = {"Topics": "--topic *", "Groups": "--group *", "Cluster": "--cluster",
             "Transactional ids": "--transactional-id *"}
SHOP_READS = "acls --add --allow-principal User:shop --operation Read --topic"


def documented_permissions():
    """The rows of the guide's table for the source, as options of kafka-acls."""
    text = guides.section("The mirror's user on the source", guides.page("permissions"))
    rows = re.findall(r"^\| ([\w ]+?) +\| `(\w+)` +\|", text, re.MULTILINE)
    assert rows
    return [f"--operation {operation} {RESOURCES[resource]}" for resource, operation in rows]


class Mirror:
    """A mirror of all topics and ACLs. `on_source` runs a tool as the source's administrator."""

    def __init__(self, destination, address, on_source):
        self.cluster, self.address, self.on_source = destination, address, on_source
        self.admin = User(destination, "admin")
        self.changes = 0

    def allow(self, *permissions, action="--add"):
        for permission in permissions:
            self.on_source(f"acls {action} --allow-principal User:mirror {permission}")

    def start(self, *settings, topics=".*"):
        self.admin.create("m", [
            f"bootstrap.servers={self.address}", "security.protocol=SASL_PLAINTEXT",
            "sasl.mechanism=SCRAM-SHA-256", "mirror.acl.include=*",
            f'sasl.jaas.config={SCRAM} username="mirror" password="x";', *settings])
        self.admin.run(f"mirrors --start --mirror m --topics {topics} --wait")

    def describe(self, options="--verbose"):
        return self.admin.run(f"mirrors --describe --mirror m {options}")

    def check_now(self):
        """Changing a setting makes the brokers check again, without the usual pause."""
        self.changes += 1
        self.admin.set("m", f"mirror.groups.exclude=unused-{self.changes}")

    def wait_for(self, verdict, *phrases):
        """Waits until the tool and the metric agree on the verdict. Returns the tool's text."""
        def is_shown():
            text = self.describe()
            assert f"Mirror m is {verdict}" in text and all(it in text for it in phrases), text
            state = verdict.lower().replace(" ", "-")
            assert Scrape(self.cluster).values("mirror_state", state=state) == [1]
            return text
        self.check_now()
        return harness.eventually(is_shown, 40, interval=0.3)

    def standby(self, command, *options):
        on = self.admin.file.with_suffix(".on")
        on.write_text(f"bootstrap.servers={self.cluster.bootstrap}\n{self.admin.file.read_text()}")
        line = self.cluster.mirrors().standby_command(command, "m", *options, on=on)
        return subprocess.run(line, text=True, capture_output=True, timeout=120,
                              cwd=self.cluster.directory)

    def may_read(self, user, topic):
        client = AdminClient({
            "bootstrap.servers": self.cluster.bootstrap, "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": "x"})
        with contextlib.suppress(KafkaException):
            return client.list_topics(topic, timeout=10).topics[topic].error is None
        return False


@pytest.fixture
def mirror():
    with harness.Heliograph(1, arguments=[*USERS, "--user=mirror:x"]) as source, \
            harness.Heliograph(1, FAST, arguments=USERS) as destination:
        admin = User(source, "admin")
        for topic in "orders", "wages":
            admin.run(f"topics --create --topic {topic}")
            admin.run(f"{SHOP_READS} {topic}")
        found = Mirror(destination, source.bootstrap, admin.run)
        found.source_admin = admin
        yield found


def printed_commands(text):
    return set(re.findall(r"^ +heliograph (.*)", text.replace("\\\n", ""), re.MULTILINE))


def run_printed_commands(mirror, text):
    commands = printed_commands(text)
    for command in commands:
        line = command.replace("SOURCE-ADMIN.properties", str(mirror.source_admin.file))
        subprocess.run([mirror.cluster.binary, *shlex.split(line)], check=True, timeout=60)
    return len(commands)


def test_refused_check_is_not_ready_until_the_printed_commands_have_run(mirror):
    mirror.allow("--operation Read --operation DescribeConfigs --topic *",
                 "--operation Describe --group *")
    mirror.start("mirror.acl.include=", "mirror.check.exclude=check:acls")
    mirror.admin.set("m", "mirror.check.exclude=nobody")
    assert not mirror.may_read("shop", "orders")
    text = mirror.wait_for("NOT READY", "ACLs could not be compared", "check:acls")
    assert "Mirror m is NOT READY" in mirror.describe(options="")
    assert "heliograph standby" not in text

    assert run_printed_commands(mirror, text) == 3

    # A check that has run between two of those commands still advises the later one.
    def advice_about_acls_alone():
        text = mirror.wait_for("NOT READY", "ACLs that allow access are missing")
        return text if len(printed_commands(text)) == 1 else None
    run_printed_commands(mirror, harness.eventually(advice_about_acls_alone))
    mirror.wait_for("READY")
    harness.eventually(lambda: mirror.may_read("shop", "orders"))
    assert "Mirror m" not in mirror.describe(options="")


def test_only_the_literal_name_waives_a_check(mirror):
    mirror.allow(*[it for it in documented_permissions()
                   if it != "--operation DescribeConfigs --cluster"])
    mirror.start("mirror.check.exclude=.*,check:.*,check:acls")
    mirror.wait_for("NOT READY", "Quotas could not be compared")

    mirror.admin.set("m", "mirror.check.exclude=check:quotas")
    mirror.wait_for("READY", "waived by mirror.check.exclude: check:quotas")


def test_topic_that_acls_hide_fails_the_status_and_the_drill(mirror):
    mirror.allow(*documented_permissions())
    mirror.on_source("acls --add --deny-principal User:mirror --operation All --topic wages")
    mirror.start()
    mirror.wait_for("NOT READY", "from the mirror's user: wages.")

    status = mirror.standby("status")
    assert status.returncode == 2 and "wages" in status.stdout, status
    drill = mirror.standby("drill")
    assert drill.returncode == 2 and "wages" in drill.stdout, drill

    mirror.admin.set("m", "mirror.topics.exclude=[__.*,wages]")
    mirror.wait_for("READY")


def test_pattern_that_is_wider_than_the_permissions_is_not_ready(mirror):
    mirror.allow(*[it.replace("--topic *", "--topic orders") for it in documented_permissions()])
    mirror.start()
    mirror.wait_for("NOT READY", "from the mirror's user: .*, wages.")


@pytest.mark.parametrize("pattern, hidden, prefix", [
    ("orders|payments-.*", "payments-.*", "payments-"),
    ("orders(-[0-9]+)?", "orders(-[0-9]+)?", "orders-"),
    # No example is found for this one, so only a permission for all topics is enough.
    ("orders|x{300}", "orders|x{300}", None),
])
def test_each_alternative_of_a_pattern_needs_its_permission(mirror, pattern, hidden, prefix):
    mirror.allow(*[it.replace("--topic *", "--topic orders") for it in documented_permissions()])
    mirror.start(topics=pattern)
    mirror.wait_for("NOT READY", f"from the mirror's user: {hidden}.")

    topics = f"{prefix} --resource-pattern-type prefixed" if prefix else "*"
    mirror.allow(f"--operation Read --operation DescribeConfigs --topic {topics}")
    mirror.wait_for("READY")


@pytest.mark.long
def test_silent_broker_is_unchecked_unless_it_has_reported_its_certificates(tmp_path):
    settings = {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,APPS:SSL",
        "ssl.keystore.location": Issuer(tmp_path).identity("broker"),
        "broker.session.timeout.ms": 120_000}
    with harness.Heliograph(1) as source, \
            servers.Cluster([servers.COMBINED, servers.BROKER], settings, start=False) as cluster:
        for node, port in zip(cluster.nodes.values(), harness.free_ports(2), strict=True):
            node.settings["listeners"] += f",APPS://127.0.0.1:{port}"
        tool = harness.Mirrors(cluster.start())

        def is_unchecked(name):
            return "certificates-unchecked" in [it["code"] for it in tool.findings(name)]

        tool.create("known", source.bootstrap)
        assert not is_unchecked("known")

        cluster.kill(2)
        tool.create("new", source.bootstrap)
        assert is_unchecked("new") and not is_unchecked("known")

        cluster.nodes[1].settings["broker.session.timeout.ms"] = 3_000
        cluster.kill(1)
        cluster.start(1)
        harness.eventually(lambda: not is_unchecked("new"), 40)


def test_users_of_plain_cannot_be_listed_which_is_only_a_note(mirror):
    mirror.allow(*documented_permissions())
    mirror.start("sasl.mechanism=PLAIN", login("mirror"))
    mirror.wait_for("READY", "can list the users who log in with PLAIN")


@pytest.mark.long
def test_changed_password_shows_in_the_metric_while_the_copy_goes_on(mirror):
    mirror.allow(*documented_permissions())
    mirror.start()
    mirror.wait_for("READY")

    mirror.on_source("configs --alter --entity-type users --entity-name mirror "
                     "--add-config SCRAM-SHA-256=[password=new]")
    harness.eventually(
        lambda: Scrape(mirror.cluster).values("mirror_state", state="not-ready") == [1], 30)
    assert "the last check against the source has failed" in mirror.describe()


@pytest.mark.long
def test_check_that_cannot_run_leaves_automatic_failover_armed(mirror):
    mirror.allow("--operation All --topic * --group * --transactional-id *",
                 "--operation Describe --cluster")
    mirror.start("mirror.writes=forward", "mirror.failover.after.ms=30000")
    mirror.wait_for("NOT READY", "Quotas could not be compared")

    def states():
        scrape = Scrape(mirror.cluster)
        metrics = "mirror_state", "mirror_automatic_failover"
        return [it.labels["state"] for metric in metrics for it in scrape.of(metric)]
    harness.eventually(lambda: states() == ["not-ready", "armed"], 90, interval=1)


def test_commands_of_the_alerts_work_and_an_open_source_becomes_ready_by_itself():
    with harness.Heliograph(1) as source, harness.Heliograph(1) as destination:
        harness.create_topic(source, "orders", 1)
        tool = destination.mirrors()
        tool.create("m", source.bootstrap)
        tool.start("m", "orders")
        harness.eventually(
            lambda: Scrape(destination).values("mirror_state", state="ready") == [1], 20)

        rules = yaml.safe_load(RULES.read_text())["groups"][0]["rules"]
        advice = " ".join(rule["annotations"]["description"] for rule in rules)
        commands = set(re.findall(r"'heliograph (kafka-mirrors [^']*)'", advice))
        assert commands
        for command in commands:
            command = command.replace("BROKER", destination.bootstrap)
            done = subprocess.run(
                [destination.binary, *command.replace("{{ $labels.mirror }}", "m").split()],
                text=True, capture_output=True, timeout=60, check=True)
            assert "--list" in command or "Mirror m is READY" in done.stderr, done


@pytest.mark.long
def test_exactly_the_documented_permissions_make_a_mirror_of_kafka_ready():
    with secured_kafka() as (kafka, address), \
            harness.Heliograph(1, FAST, arguments=USERS) as destination:
        mirror = Mirror(destination, address, lambda line: at_source(kafka, line))
        for user in "mirror", "shop":
            at_source(kafka, f"configs --alter --entity-type users --entity-name {user} "
                             "--add-config SCRAM-SHA-256=[password=x]")
        at_source(kafka, f"{SHOP_READS} orders")
        harness.create_topic(kafka, "orders", 1)
        commit(kafka, "billing", "orders", [0])
        mirror.allow(*documented_permissions())
        mirror.start()
        mirror.wait_for("READY")
        assert mirror.may_read("shop", "orders")

        for permission in documented_permissions():
            mirror.allow(permission, action="--remove --force")
            mirror.wait_for("NOT READY")
            mirror.allow(permission)
            mirror.admin.run("mirrors --recover --mirror m --topics .*")
            mirror.wait_for("READY")
