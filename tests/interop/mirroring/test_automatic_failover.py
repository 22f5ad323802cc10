"""A standby with `--failover-after` takes over from a real Kafka that is gone, and only then."""

import json
import os
import signal
import subprocess
import time
from contextlib import contextmanager

import harness
import pytest
from harness.clients.confluent import produce
from harness.clusters.metrics import Scrape
from harness.mirroring.backfill import read
from harness.security.users import User

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(600)]

AFTER = 3
IDEMPOTENT = {"enable.idempotence": True, "retry.backoff.max.ms": 100}


class Standby:
    def __init__(self, cluster, topic):
        self.cluster, self.topic, self.written = cluster, topic, []

    def run(self, *arguments):
        directory = self.cluster.directory
        done = subprocess.run([harness.heliograph_binary(), "standby", *arguments], text=True,
                              capture_output=True, cwd=directory, timeout=180,
                              env={**os.environ, "XDG_CONFIG_HOME": str(directory)})
        print(f"$ heliograph standby {' '.join(arguments)}\n{done.stdout}{done.stderr}")
        assert done.returncode in ((0, 2) if arguments[0] == "status" else (0,)), done.stderr
        return done.stdout

    def await_state(self, state):
        """Reads the metric, because `status` waits for a Kafka that is silent."""
        def is_reached():
            samples = Scrape(self.cluster).of("mirror_automatic_failover")
            assert [sample.labels["state"] for sample in samples] == [state]
            return True
        harness.eventually(is_reached, 90, state, interval=0.3)

    def write(self):
        began = time.monotonic()
        self.written += produce(self.cluster, self.topic, 5, f"{len(self.written)}-", **IDEMPOTENT)
        print(f"The write took {time.monotonic() - began:.2f} s.")

    def assert_all_written_is_on(self, cluster):
        assert [record.key.decode() for record in read(cluster, self.topic, 1)] == self.written


@contextmanager
def armed_standby(kafka, topic, nodes, *options, after=AFTER):
    harness.create_topic(kafka, topic, 1)
    with harness.Heliograph(nodes, environment={"RUST_LOG": "warn,audit=info"}) as cluster:
        standby = Standby(cluster, topic)
        standby.run("create", "--from", kafka.bootstrap, "--on", cluster.bootstrap, "--yes",
                    "--topics", topic, "--forward", *options)
        standby.run("create", "--yes", "--failover-after", f"{after}s")
        standby.write()
        standby.await_state("armed")
        yield standby


def test_broken_link_causes_the_same_failover_as_the_command(source, unique):
    port = harness.free_ports(1)[0]
    with armed_standby(source, unique("orders"), 1, "--bootstrap-port", str(port)) as standby:
        standby.run("disarm", "--yes")
        assert "heliograph standby arm" in standby.run("status")
        standby.run("arm", "--yes")
        standby.await_state("armed")
        assert json.loads(standby.run("status", "--json"))["automaticFailover"] == {
            "state": "armed", "afterMs": 1000 * AFTER, "reason": None}
        standby.cluster.chaos("cut", **{"from": "mirror:main"}, to="source")
        standby.write()
        standby.await_state("failed-over")
        standby.cluster.chaos("undo-all")
        standby.assert_all_written_is_on(standby.cluster)
        client = harness.admin(f"127.0.0.1:{port}")
        assert client.list_topics(timeout=30).cluster_id == standby.cluster.cluster_id
        assert "This failover was automatic" in standby.run("status")
        assert standby.topic in standby.run("status", "--report")
        log = standby.cluster.process.log.read_text().splitlines()
        [entry] = [line for line in log if "System:automatic-failover" in line]
        assert "StopMirroring" in entry and f'ok ["{standby.topic}"]' in entry


@pytest.mark.long
def test_standby_arms_again_after_each_failback_but_not_after_its_own_restart():
    with harness.Kafka() as kafka, armed_standby(kafka, "orders", 3) as standby:
        # A frozen Kafka still accepts connections.
        for death in signal.SIGKILL, signal.SIGSTOP:
            os.kill(kafka.processes[1].pid, death)
            standby.write()
            standby.await_state("failed-over")
            kafka.kill()
            kafka.restart()
            standby.run("failback", "--yes")
            standby.await_state("armed")
        standby.cluster.kill()
        time.sleep(2 * AFTER)
        standby.cluster.restart()
        standby.await_state("armed")
        # After a power cut of both sites, the standby is back first.
        standby.cluster.kill()
        kafka.kill()
        standby.cluster.restart()
        standby.await_state("refused")
        assert "heliograph standby failover" in standby.run("status")
        kafka.restart()
        standby.await_state("armed")
        standby.write()
        standby.assert_all_written_is_on(kafka)


@pytest.mark.long
def test_rolling_restart_of_kafka_is_no_disaster_but_the_death_of_its_last_broker_is():
    after = 2 * AFTER
    with harness.Kafka(3) as kafka, armed_standby(kafka, "orders", 1, after=after) as standby:
        for node in 1, 2, 3:
            kafka.stop_node(node)
            standby.write()
            time.sleep(after)
            kafka.start_node(node)
            harness.eventually(lambda: len(harness.in_sync(kafka, "orders")) == 3, 90, interval=1)
        standby.assert_all_written_is_on(kafka)
        for node in 1, 2, 3:
            standby.await_state("armed")
            kafka.kill(node)
            time.sleep(2 * after)
        standby.await_state("failed-over")
        standby.write()
        standby.assert_all_written_is_on(standby.cluster)


@pytest.mark.long
def test_source_that_refuses_the_login_is_not_silent(tmp_path):
    with (harness.Heliograph(1, directory=tmp_path) as source,
          armed_standby(source, "orders", 1, after=3 * AFTER) as standby):
        for security in ["--user", "admin:secret"], ["--tls"]:
            source.kill()
            source.arguments = security
            source.restart()
            time.sleep(4 * AFTER)
            assert json.loads(standby.run("status", "--json"))["verdict"] == "not-ready"


@pytest.mark.long
def test_standby_does_not_arm_while_the_source_may_hide_groups():
    secured = ["--user", "admin:x", "--user", "mirror:x", "--acls"]
    with harness.Heliograph(1, arguments=secured) as source, harness.Heliograph(1) as cluster:
        admin, login = User(source, "admin"), User(source, "mirror").file
        allow = "acls --add --allow-principal User:mirror"
        admin.run("topics --create --topic orders")
        admin.run(f"{allow} --topic orders --group billing")
        login.write_text(f"{login.read_text()}bootstrap.servers={source.bootstrap}\n")
        standby = Standby(cluster, "orders")
        standby.run("create", "--from", str(login), "--on", cluster.bootstrap, "--yes", "--force",
                    "--forward", "--failover-after", "1m")

        def lacks_permission():
            status = json.loads(standby.run("status", "--json"))["automaticFailover"]
            return "to see all groups" in str(status["reason"])
        harness.eventually(lacks_permission, interval=1)
        admin.run(f"{allow} --cluster --operation Describe")
        harness.eventually(lambda: not lacks_permission(), interval=1)
