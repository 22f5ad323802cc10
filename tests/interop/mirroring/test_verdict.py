"""Each fault turns a mirror NOT READY in every view without a check by the operator, and the
commands that `kafka-mirrors --check` prints make it READY again."""

import json
import re
import shlex
import subprocess

import harness
import pytest
from harness.confluent import commit
from harness.metrics import Scrape, request
from harness.scram_kafka import SCRAM, at_source, secured_kafka
from harness.users import User

pytestmark = pytest.mark.mirroring

USER = "configs --alter --entity-type users --entity-name"
PASSWORD = "--add-config SCRAM-SHA-256=[password=x]"
MIRROR_MAY = "--allow-principal User:mirror --operation"
READ = f"{MIRROR_MAY} Read --operation DescribeConfigs"


class Pair:
    """A secured Kafka, and the standby that mirrors all its topics."""

    def __init__(self, kafka, standby):
        self.kafka, self.standby, self.admin = kafka, standby, User(standby, "admin")

    def mirrors(self, *arguments):
        return self.standby.mirrors().run("--command-config", self.admin.file, *arguments).stdout

    def verdicts(self):
        """What each view says. None of these requests compares the clusters."""
        url, token = self.standby.ready["console"].split("#token=")
        status, _, text = request(url.rstrip("/"), "/api/mirrors", Authorization=f"Bearer {token}")
        assert status == 200, text
        lines = [self.mirrors(action) for action in ("--list", "--describe")]
        words = [re.search("Mirror m is (NOT READY|READY)", it)[1] for it in lines]
        return [json.loads(text)["mirrors"][0]["protection"]["state"],
                *(it.labels["state"] for it in Scrape(self.standby).of("mirror_state")),
                *(it.lower().replace(" ", "-") for it in words)]

    def reach(self, verdict):
        def reached():
            assert (found := self.verdicts()) == [verdict] * 4, found
            return True
        harness.eventually(reached, 60, verdict, interval=0.5)

    def commands(self, problem):
        """The commands of the blockers, once the only blocker is `problem`."""
        text = self.mirrors("--check", "--mirror", "m")
        entries = [it for it in re.split(r"\n(?=\S)", text) if it.startswith("BLOCKER")]
        assert len(entries) == 1 and problem in entries[0], text
        found = re.findall(r"On the (source|standby), run: (.*)", entries[0])
        assert found, text
        return found

    def repair(self, problem):
        self.reach("not-ready")
        for side, line in harness.eventually(lambda: self.commands(problem), 60, interval=0.5):
            connection = [self.kafka.bootstrap] if side == "source" else [
                self.standby.bootstrap, "--command-config", self.admin.file]
            done = subprocess.run(
                [harness.heliograph_binary(), *shlex.split(line), "--bootstrap-server",
                 *connection], text=True, capture_output=True, timeout=60)
            assert done.returncode == 0, done
        self.reach("ready")


@pytest.fixture(scope="module")
def clusters():
    with secured_kafka() as (kafka, address), harness.Heliograph(
            nodes=1, overrides={"mirror.metadata.refresh.interval.ms": "1000"},
            arguments=["--acls", "--user=admin:x"]) as standby:
        for line in [f"{USER} mirror {PASSWORD}",
                     f"acls --add {MIRROR_MAY} Describe --cluster --topic * --group *",
                     f"acls --add {READ} --topic orders --topic wages --topic taken"]:
            at_source(kafka, line)
        for topic in "orders", "wages":
            harness.create_topic(kafka, topic, 1)
        commit(kafka, "audit", "orders", [0])
        pair = Pair(kafka, standby)
        pair.admin.run(f"{USER} local {PASSWORD}")
        pair.admin.create("m", [
            f"bootstrap.servers={address}", "security.protocol=SASL_PLAINTEXT",
            "sasl.mechanism=SCRAM-SHA-256", "mirror.topics.include=.*",
            "mirror.topic.properties.exclude=max.message.bytes,min.insync.replicas",
            f'sasl.jaas.config={SCRAM} username="mirror" password="x";'])
        yield pair


@pytest.fixture
def pair(clusters):
    clusters.reach("ready")
    return clusters


def test_topic_that_the_mirror_may_not_read(pair):
    harness.create_topic(pair.kafka, "customers", 1)
    pair.repair("may not read them: customers")


@pytest.mark.long
def test_right_to_read_that_is_revoked(pair):
    at_source(pair.kafka, f"acls --remove --force {MIRROR_MAY} Read --topic wages")
    pair.repair("may not read topics at the source: wages")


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
    pair.repair("cannot log in here: o'brien;$x")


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
