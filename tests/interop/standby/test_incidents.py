"""Causes incidents on a real Kafka of three brokers, and checks how a standby reacts.

Two forwarding standbys watch it, each with its own topic and producer. One waits for a person,
and so shows the status and the alert. The other has automatic failover.
"""

import contextlib
import os
import signal
import socketserver
import ssl
import subprocess
import sys
import threading
import time

import harness
import pytest
from harness.clients.running_clients import LOOPS
from harness.clients.steady_producers import (
    PARTITIONS,
    SteadyProducer,
    assert_stored_once_in_order,
)
from harness.clusters.metrics import assert_alerts
from harness.hosts import namespaces
from harness.security.certificates import Issuer
from harness.security.scram_kafka import SCRAM, at_source
from harness.standby.cluster import Standby

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(900)]

BROKERS, CONTROLLER = (1, 2, 3), 4
CAN_MOUNT = namespaces.available()
TIMEOUT_S = 200

# The alerts that name a situation. Exactly those in REACTIONS must fire.
MAIN_ALERTS = "MirrorKafka.*|MirrorNotReady"


class Kafka(harness.Kafka):
    """Three brokers, and a separate controller. Sessions with SCRAM last only a few seconds."""

    def __init__(self, directory):
        super().__init__(len(BROKERS) + 1, directory=directory)
        self.issuer = Issuer(directory)
        self.identity = self.issuer.identity("broker", "subjectAltName=IP:127.0.0.1")
        self.ports = self.ports[:len(BROKERS)]
        self.listeners = {"PLAINTEXT": self.ports, "SSL": harness.free_ports(3),
                          "SASL_PLAINTEXT": harness.free_ports(3)}

    def _settings(self, node):
        controller = f"127.0.0.1:{self.controllers[0]}"
        listeners = f"CONTROLLER://{controller}" if node == CONTROLLER else ",".join(
            f"{name}://127.0.0.1:{ports[node - 1]}" for name, ports in self.listeners.items())
        self.overrides = {
            "node.id": node, "log.dirs": self.data(node),
            "process.roles": "controller" if node == CONTROLLER else "broker",
            "controller.quorum.voters": f"{CONTROLLER}@{controller}",
            "listeners": listeners, "advertised.listeners": listeners,
            "listener.security.protocol.map":
                "CONTROLLER:PLAINTEXT," + ",".join(f"{name}:{name}" for name in self.listeners),
            "default.replication.factor": 3, "min.insync.replicas": 2,
            "ssl.keystore.type": "PEM", "ssl.keystore.location": self.identity,
            "sasl.enabled.mechanisms": "SCRAM-SHA-256", "connections.max.reauth.ms": 10_000,
            "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": f"{SCRAM};",
        }
        return super()._settings(BROKERS[0])

    def wait_ready(self):
        super().wait_ready(len(BROKERS))
        addresses = self.bootstrap.split(",")
        harness.eventually(lambda: all(map(harness.accepts_connections, addresses)),
                           180, "all brokers to listen", interval=1)

    def set_password(self, password):
        at_source(self, "configs --alter --entity-type users --entity-name standby --add-config "
                        f"SCRAM-SHA-256=[password={password}]")

    def client_settings(self, protocol):
        addresses = ",".join(f"127.0.0.1:{port}" for port in self.listeners[protocol])
        lines = [f"bootstrap.servers={addresses}", f"security.protocol={protocol}"]
        if protocol == "SSL":
            lines += ["ssl.truststore.type=PEM", f"ssl.truststore.location={self.issuer.file}"]
        if protocol == "SASL_PLAINTEXT":
            self.set_password("old")
            lines += ["sasl.mechanism=SCRAM-SHA-256",
                      f'sasl.jaas.config={SCRAM} username="standby" password="old";']
        return "\n".join(lines)


@pytest.fixture(scope="module")
def shared_kafka(tmp_path_factory):
    kafka = Kafka(tmp_path_factory.mktemp("kafka"))
    with contextlib.ExitStack() as stack:
        for disk in map(kafka.data, BROKERS if CAN_MOUNT else ()):
            disk.mkdir(parents=True)
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", disk], check=True)
            stack.callback(subprocess.run, ["umount", "--lazy", disk])
        yield stack.enter_context(kafka)


class WatchingStandby(Standby):
    def __init__(self, nodes, topic):
        super().__init__(nodes)
        self.topic, self.producer = topic, None

    def wait_status(self, verdict, *phrases):
        def is_shown():
            done = self.run("status", code=None)
            text = " ".join((done.stdout + done.stderr).split())
            return text.startswith(verdict) and all(phrase in text for phrase in phrases)
        harness.eventually(is_shown, 120, f"{verdict} with {phrases}", interval=3)


class Incident:
    """The clusters of one row. Each subclass causes an incident, and says what differs for it."""

    protocol = "PLAINTEXT"
    standby_nodes = 1
    failover_after_seconds = 20
    # What the status must say, and the exit code of a failover without --force.
    phrases = ("A failover would work now", "heliograph standby failover")
    exit_code = 0

    def __init__(self, kafka, stack):
        self.kafka, self.stack = kafka, stack
        kafka.restart()
        self.clear_kafka()
        self.manual = self.standby("orders")
        self.automatic = self.standby(
            "payments", "--failover-after", f"{self.failover_after_seconds}s")
        self.manual.wait_state("ready", "mirror_state", TIMEOUT_S)
        self.automatic.wait_state("armed", timeout=TIMEOUT_S)

    def clear_kafka(self):
        def is_empty():
            topics = list(client.list_topics(timeout=10).topics)
            for topic in topics:
                client.delete_topics([topic])[topic].result(30)
            return not topics
        client = harness.admin(self.kafka.bootstrap)
        harness.eventually(is_empty, 120, interval=1)

    def create_topics(self, topic):
        harness.create_topic(self.kafka, topic, PARTITIONS)

    def standby(self, topic, *options):
        self.create_topics(topic)
        standby = self.stack.enter_context(WatchingStandby(self.standby_nodes, topic))
        file = standby.directory / "kafka.properties"
        file.write_text(self.kafka.client_settings(self.protocol))
        standby.run("create", "--from", str(file), "--on", standby.bootstrap, "--yes", "--force",
                    "--topics", f"{topic}.*", "--forward", *options)
        at_source(standby, "configs --alter --entity-type mirrors --entity-name main --add-config "
                           f"mirror.check.exclude=[{self.protocol},standby,orders.*,payments.*]")
        standby.producer = SteadyProducer([sys.executable, LOOPS / "steady_producer.py"],
                                          standby.bootstrap, topic, standby.directory)
        self.stack.callback(standby.producer.kill)
        standby.producer.write_to(topic)
        standby.producer.wait_for_more()
        return standby

    def kill(self, *nodes):
        for node in nodes:
            self.kafka.kill(node)


class OneBroker(Incident):
    phrases, exit_code = (), 3

    def cause(self):
        self.kill(3)
        harness.eventually(lambda: harness.lists_brokers(self.kafka.bootstrap, 2), 90, interval=1)
        self.manual.producer.wait_for_more()


class OnePartition(Incident):
    phrases = ("in 1 of its 4", "No leader", ": orders-audit", "It moves all topics")

    def create_topics(self, topic):
        super().create_topics(topic)
        harness.create_topic(self.kafka, f"{topic}-audit", 1, replicas=[[3]])

    def cause(self):
        self.kill(3)


class TwoBrokers(Incident):
    phrases = ("3 of 3", "min.insync.replicas", *Incident.phrases)

    def cause(self):
        self.kill(2, 3)


class AllBrokers(Incident):
    phrases = ("Kafka is down", *Incident.phrases)

    def cause(self):
        self.kill(*BROKERS)


class FrozenBrokers(Incident):
    def cause(self):
        for node in BROKERS:
            os.kill(self.kafka.processes[node].pid, signal.SIGSTOP)
            self.stack.callback(os.kill, self.kafka.processes[node].pid, signal.SIGCONT)


class FullDisks(Incident):
    def cause(self):
        if not CAN_MOUNT:
            pytest.skip(namespaces.NEEDS_ROOT)
        self.stack.callback(self.kill, *BROKERS)
        fillers = [self.kafka.data(node) / "filler" for node in BROKERS]
        for filler in fillers:
            self.stack.callback(filler.unlink)

        # Kafka frees some space when it removes the topics of earlier incidents. A broker ends
        # when its only disk refuses a write.
        def fill():
            for filler in fillers:
                with contextlib.suppress(OSError), open(filler, "ab") as file:
                    file.write(bytes(8 << 20))
            return sum(self.kafka.processes[node].alive() for node in BROKERS) < 2
        harness.eventually(fill, 120, "the brokers to run out of space", interval=0.2)


class Ingress(socketserver.ThreadingTCPServer):
    """A proxy without a backend, which then presents a default certificate of its own."""

    allow_reuse_address = daemon_threads = True

    def __init__(self, port, identity):
        super().__init__(("127.0.0.1", port), None)
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(identity)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, client, _address):
        with contextlib.suppress(OSError):
            self.context.wrap_socket(client, server_side=True).close()


class Proxy(Incident):
    protocol = "SSL"
    phrases = ("certificate", *Incident.phrases)

    def cause(self):
        identity = Issuer(self.kafka.directory, "ingress").identity("default")
        for node, port in zip(BROKERS, self.kafka.listeners["SSL"]):
            self.kill(node)
            self.stack.callback(self.stack.enter_context(Ingress(port, identity)).shutdown)


class Controllers(Incident):
    phrases = ("controllers have not responded", "heliograph standby failover")

    def cause(self):
        self.kill(CONTROLLER)


class ControllersAndBroker(Incident):
    phrases = ("3 of 3", "leader does not respond", "writes keep failing", "controllers")

    def cause(self):
        self.kill(CONTROLLER, 3)


class LostTail(Incident):
    # Kafka must be back before its silence causes the failover.
    failover_after_seconds = 120
    phrases = ("heliograph standby restore", "heliograph standby failover")

    def cause(self):
        self.kill(*BROKERS)
        for topic in self.manual.topic, self.automatic.topic:
            for segment in self.kafka.directory.glob(f"node-*/data/{topic}-?/*.log"):
                os.truncate(segment, 500)
        self.kafka.restart()
        self.automatic.wait_state("kafka-lost-data", "mirror_state", TIMEOUT_S)


class Password(Incident):
    protocol = "SASL_PLAINTEXT"
    phrases = ("If the login has changed", "heliograph standby create")

    def cause(self):
        self.kafka.set_password("new")
        # The status checks Kafka anew, so it knows sooner than the metrics.
        self.manual.wait_state("not-ready", "mirror_state", TIMEOUT_S)


class StandbyQuorum(Incident):
    standby_nodes = 3
    phrases, exit_code = ("lost its quorum", "nodes 2, 3 do not respond"), 1

    def cause(self):
        for standby in self.manual, self.automatic:
            for node in 2, 3:
                standby.chaos("crash", node=node)
            del standby.ready["nodes"][1:]


UNAVAILABLE, CONTROLLERS_DOWN = "MirrorKafkaUnavailable", "MirrorKafkaControllersDown"

# The status, the alerts, and whether automatic failover acts.
REACTIONS = {
    OneBroker: ("READY", [], False),
    OnePartition: ("KAFKA UNAVAILABLE", [UNAVAILABLE], False),
    TwoBrokers: ("KAFKA UNAVAILABLE", [UNAVAILABLE], True),
    AllBrokers: ("KAFKA UNAVAILABLE", [UNAVAILABLE], True),
    FrozenBrokers: ("KAFKA UNAVAILABLE", [UNAVAILABLE], True),
    FullDisks: ("KAFKA UNAVAILABLE", [UNAVAILABLE], True),
    Proxy: ("KAFKA UNAVAILABLE", [UNAVAILABLE], True),
    Controllers: ("READY", [CONTROLLERS_DOWN], False),
    ControllersAndBroker: ("KAFKA UNAVAILABLE", [UNAVAILABLE, CONTROLLERS_DOWN], True),
    LostTail: ("KAFKA LOST DATA", ["MirrorKafkaLostData"], True),
    Password: ("NOT READY", ["MirrorNotReady"], False),
    StandbyQuorum: ("NOT READY", ["MirrorNotReady"], False),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", REACTIONS, ids=lambda kind: kind.__name__)
def test_incident_has_the_status_alert_and_automatic_failover_of_its_row(shared_kafka, kind):
    verdict, alerts, fails_over = REACTIONS[kind]
    with contextlib.ExitStack() as stack:
        incident = kind(shared_kafka, stack)
        manual, automatic = incident.manual, incident.automatic
        stack.callback(automatic.run, "status", code=None)
        incident.cause()
        manual.wait_status(verdict, *incident.phrases)
        assert_alerts(manual, *alerts, among=MAIN_ALERTS)
        manual.run("failover", "--yes", code=incident.exit_code)
        writable = [manual] if incident.exit_code == 0 else []
        if fails_over:
            automatic.wait_state("failed-over", "mirror_state", TIMEOUT_S)
            writable.append(automatic)
        else:
            time.sleep(2 * incident.failover_after_seconds)
            automatic.wait_status(verdict)
        for standby in writable:
            standby.producer.flush()
            assert_stored_once_in_order(standby, standby.topic, [standby.producer])
