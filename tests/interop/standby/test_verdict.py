"""Each fault turns a mirror NOT READY in every view without a check by the operator, and the
commands that `heliograph standby status` prints make it READY again."""

import json
import re
import subprocess

import harness
import pytest
from harness.clients.confluent import commit
from harness.clusters.metrics import Scrape, request
from harness.commands.terminal import paste, printed_commands
from harness.security.scram_kafka import SCRAM, at_source, secured_kafka
from harness.security.users import User

pytestmark = pytest.mark.mirroring

USER = "configs --alter --entity-type users --entity-name"
PASSWORD = "--add-config SCRAM-SHA-256=[password=x]"
MIRROR_MAY = "--allow-principal User:mirror --operation"
READ = f"{MIRROR_MAY} Read --operation DescribeConfigs"


def scram_login(user):
    return ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-256",
            f'sasl.jaas.config={SCRAM} username="{user}" password="x";']


class Pair:
    """A secured Kafka, and the standby that mirrors all its topics."""

    def __init__(self, kafka, standby):
        self.kafka, self.standby, self.admin = kafka, standby, User(standby, "admin")

    def mirrors(self, *arguments):
        return self.standby.mirrors().run("--command-config", self.admin.file, *arguments).stderr

    def verdicts(self):
        """What the console, the metric of the alerts, and the tool say. None of these requests
        compares the clusters."""
        url, token = self.standby.ready["console"].split("#token=")
        status, _, text = request(url.rstrip("/"), "/api/mirrors", Authorization=f"Bearer {token}")
        assert status == 200, text
        lines = [self.mirrors(action, "--verbose") for action in ("--list", "--describe")]
        words = [re.search("Mirror m is (NOT READY|READY)", it)[1] for it in lines]
        return [json.loads(text)["mirrors"][0]["protection"]["state"],
                *(it.labels["state"] for it in Scrape(self.standby).of("mirror_state")),
                *(it.lower().replace(" ", "-") for it in words)]

    def reach(self, verdict):
        def reached():
            assert (found := self.verdicts()) == [verdict] * 4, found
            return True
        harness.eventually(reached, 60, verdict, interval=0.5)

    def status(self, verdict):
        """The texts of `standby status` without and with `--all`, which compare the clusters."""
        on = self.standby.ready["users"]["admin"]["java"]
        command = [harness.heliograph_binary(), "standby", "status", "--on", on]
        done = subprocess.run(command, text=True, capture_output=True, timeout=60)
        assert done.stdout.startswith(verdict), done
        assert done.returncode == (0 if verdict == "READY" else 2), done
        complete = self.standby.mirrors().status("m", on=on).stdout
        assert complete.startswith(verdict), complete
        return done.stdout, complete

    def diagnose(self, problem):
        """Returns the status, if it and `--all` name only `problem`, with the same commands."""
        status, complete = self.status("NOT READY")
        for text in status, complete:
            problems = re.findall(r"^\d+\. .*", text, re.MULTILINE)
            assert len(problems) == 1 and problem.lower() in problems[0].lower(), text
        (entry,) = (it + "\n" for it in complete.split("\n\n") if it.startswith("1. "))
        assert printed_commands(entry) == printed_commands(status), (status, complete)
        for section in entry.split("\n  On ")[1:]:
            for command in printed_commands(section + "\n"):
                is_for_standby = self.standby.bootstrap in command
                assert is_for_standby == section.startswith("the standby"), complete
        return status

    def repair(self, problem):
        self.reach("not-ready")
        status = harness.eventually(lambda: self.diagnose(problem), 60, interval=0.5)
        print(status)
        if "THEIR-PASSWORD" in status:
            with pytest.raises(subprocess.CalledProcessError):
                paste(status, self.standby.directory)
        first_choice = status.split("\n  To exclude them instead")[0]
        paste(first_choice.replace("THEIR-PASSWORD", "x"), self.standby.directory)
        self.reach("ready")
        harness.eventually(lambda: self.status("READY"), 60, interval=0.5)


@pytest.fixture(scope="module")
def clusters():
    with secured_kafka() as (kafka, address), harness.Heliograph(
            nodes=1, overrides={"mirror.metadata.refresh.interval.ms": "1000"},
            arguments=["--acls", "--user=admin:x"]) as standby:
        for line in [f"{USER} mirror {PASSWORD}", f"{USER} kafka-admin {PASSWORD}",
                     f"acls --add {MIRROR_MAY} Describe --cluster --topic * --group * "
                     "--transactional-id *",
                     f"acls --add {MIRROR_MAY} DescribeConfigs --cluster",
                     f"acls --add {READ} --topic orders --topic wages --topic taken"]:
            at_source(kafka, line)
        for topic in "orders", "wages":
            harness.create_topic(kafka, topic, 1)
        commit(kafka, "audit", "orders", [0])
        pair = Pair(kafka, standby)
        pair.admin.run(f"{USER} kafka-admin {PASSWORD}")
        administrator_file = standby.directory / "KAFKA-ADMIN.properties"
        administrator_file.write_text("\n".join(scram_login("kafka-admin")))
        pair.admin.create("m", [
            f"bootstrap.servers={address}", *scram_login("mirror"), "mirror.topics.include=.*",
            "mirror.topic.properties.exclude=max.message.bytes,min.insync.replicas"])
        yield pair


@pytest.fixture
def pair(clusters):
    clusters.reach("ready")
    return clusters


def test_topic_that_the_mirror_may_not_read(pair):
    harness.create_topic(pair.kafka, "customers", 1)
    pair.repair("may not read them: customers")


@pytest.mark.long
def test_permission_to_read_that_is_revoked(pair):
    at_source(pair.kafka, f"acls --remove --force {MIRROR_MAY} Read --topic wages")
    pair.repair("may not read topics at Kafka: wages")


@pytest.mark.long
def test_paused_topic(pair):
    pair.admin.run("mirrors --pause --mirror m --topics orders")
    pair.repair("topics are paused: orders")


@pytest.mark.long
def test_stopped_topic(pair):
    pair.admin.run("mirrors --stop --mirror m --topics wages --wait")
    pair.repair("no longer copied: wages")


@pytest.mark.long
def test_topic_whose_name_is_taken_on_the_standby(pair):
    pair.admin.run("topics --create --topic taken")
    harness.create_topic(pair.kafka, "taken", 1)
    pair.repair("have their names: taken")


@pytest.mark.long
def test_missing_user_whose_name_needs_quotes(pair):
    at_source(pair.kafka, f"{USER} o'brien;$x {PASSWORD}")
    pair.repair("cannot log in to the standby: o'brien;$x")


@pytest.mark.long
def test_missing_acl(pair):
    at_source(pair.kafka,
              "acls --add --allow-principal User:shop --operation Write --topic orders")
    pair.repair("User:shop WRITE on TOPIC orders")


@pytest.mark.long
def test_groups_that_the_mirror_may_not_see(pair):
    at_source(pair.kafka, f"acls --remove --force {MIRROR_MAY} Describe --group *")
    pair.repair("DESCRIBE on groups")


@pytest.mark.long
def test_topic_that_would_refuse_writes_on_the_standby(pair):
    at_source(pair.kafka, "configs --alter --topic orders --add-config max.message.bytes=5000000")
    pair.repair("would refuse writes")


@pytest.mark.long
def test_forwarding_without_the_permissions_to_write_and_to_commit(pair):
    at_source(pair.kafka, f"acls --add {MIRROR_MAY} Read --group *")
    pair.admin.set("m", "mirror.writes=forward")
    pair.repair("WRITE")
    at_source(pair.kafka, f"acls --remove --force {MIRROR_MAY} Read --group *")
    pair.repair("READ on groups")
    pair.admin.set("m", "mirror.writes=refuse")
