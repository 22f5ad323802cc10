"""A secured Kafka loses its disks, and the standby fills a new one that shares nothing with it:
neither the cluster id, the address, the CA nor the mirror's password. Meanwhile exactly-once
Streams, a plain group and a reader that stores its own offsets go on."""

import contextlib
import re
import shutil
import subprocess
from collections import Counter

import harness
import pytest
from confluent_kafka import TopicPartition
from harness.clients import confluent, load
from harness.security.certificates import Issuer
from harness.security.secured_kafka import MODULES, SECRET, login
from harness.standby.backfill import write_properties
from harness.standby.forwarding import FEW_PARTITIONS, TIMEOUT_S, ForwardingStandby

pytestmark = [pytest.mark.mirroring, pytest.mark.long, pytest.mark.timeout(1200)]

PARTITIONS = 2
MECHANISM = "SCRAM-SHA-512"
# Each line has its number and these words, whose counts depend on the whole history of the store.
COMMON_WORDS = "a b c d"
EXIT_REFUSED = 3


def heliograph(*arguments):
    done = subprocess.run([harness.heliograph_binary(), *arguments], capture_output=True,
                          text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


class Site:
    """A cluster as the user `app` sees it."""

    def __init__(self, bootstrap, ca):
        self.bootstrap, self.ca = bootstrap, ca
        self.login = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(ca),
                      "sasl.mechanism": MECHANISM, "sasl.username": "app",
                      "sasl.password": SECRET, "broker.address.family": "v4"}

    def java_login(self):
        return ["security.protocol=SASL_SSL", f"sasl.mechanism={MECHANISM}",
                "ssl.truststore.type=PEM", f"ssl.truststore.location={self.ca}",
                (f"sasl.jaas.config={MODULES}scram.ScramLoginModule required "
                 f'username="app" password="{SECRET}";')]

    def read(self, topic):
        return sorted(load.read_all(self.bootstrap, topic, PARTITIONS, **self.login))


class Kafka(harness.Kafka):
    """Has TLS, SCRAM and ACLs. Only its brokers and the test's setup use the plain listener."""

    def __init__(self, files, name, nodes):
        super().__init__(nodes)
        ports = harness.free_ports(3 * nodes)
        self.ports, self.controllers, self.secured = ports[0::3], ports[1::3], ports[2::3]
        self.issuer, self.files = Issuer(files, f"{name}-ca"), files / name
        self.site = Site(",".join(f"localhost:{port}" for port in self.secured), self.issuer.file)
        self.passwords = {"admin": SECRET, "app": SECRET, "mirror": f"{name}-secret"}
        self.overrides = {
            **FEW_PARTITIONS, "default.replication.factor": self.replication,
            "listener.security.protocol.map":
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_SSL",
            "inter.broker.listener.name": "PLAINTEXT",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS;User:admin",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.issuer.identity(name, "subjectAltName=DNS:localhost"),
            "listener.name.sasl.sasl.enabled.mechanisms": MECHANISM,
            "listener.name.sasl.scram-sha-512.sasl.jaas.config":
                f"{MODULES}scram.ScramLoginModule required;",
        }

    def _settings(self, node):
        return re.sub(r"^(advertised\.)?listeners=.*",
                      rf"\g<0>,SASL://localhost:{self.secured[node - 1]}",
                      super()._settings(node), flags=re.MULTILINE)

    def start(self):
        users = [f"--add-scram={MECHANISM}=[name={user},password={password}]"
                 for user, password in self.passwords.items()]
        return super().start(dict.fromkeys(range(1, self.nodes + 1), users))

    def client_file(self, user, has_address=True):
        file = self.files.with_suffix(f".{user}.properties")
        address = {"bootstrap.servers": self.site.bootstrap} if has_address else {}
        write_properties(file, address | login(self.issuer, MECHANISM, user, self.passwords[user]))
        return str(file)

    def set_up(self):
        """Creates what the rebuilt Kafka has to get from the standby."""
        for topic in ("lines", "counts"):
            harness.create_topic(self, topic, PARTITIONS)
        allow = ["kafka-acls", "--bootstrap-server", self.bootstrap, "--add",
                 "--allow-principal", "User:mirror"]
        heliograph(*allow, "--allow-principal", "User:app", "--operation", "All", "--topic", "*",
                   "--group", "*", "--transactional-id", "*")
        heliograph(*allow, "--operation", "Describe", "--operation", "DescribeConfigs",
                   "--cluster")


class SecuredStandby(ForwardingStandby):
    # On a busy machine, the copy to three brokers cannot keep up with Streams' transactions.
    requests_to_stop = ("Stop your applications", "stop the applications early")

    def __init__(self):
        super().__init__(3, ["--tls", "--acls", "--user", f"admin:{SECRET}",
                             "--user", f"app:{SECRET}"])
        self.client_file = str(self.data() / "security" / "admin.properties")

    @property
    def site(self):
        return Site(self.bootstrap, self.ready["ca_certificate"])

    def create(self, kafka, *options):
        self.run("create", "--from", kafka.client_file("mirror"), "--on", self.client_file,
                 "--yes", *options)

    def fail_back_to(self, kafka, applications):
        options = ["--from", kafka.client_file("admin"), "--cluster-id", kafka.cluster_id]
        refused = self.run("failback", "--yes", *options, code=EXIT_REFUSED)
        assert "kafka-configs" in refused.stdout + refused.stderr
        heliograph("kafka-configs", "--bootstrap-server", self.bootstrap, "--command-config",
                   self.client_file, "--entity-type", "mirrors", "--entity-name", "main",
                   "--alter", "--add-config-file", kafka.client_file("mirror", has_address=False))
        printed = self.fail_back(applications.stop, *options)
        if "state directories" in " ".join(printed.split()):
            shutil.rmtree(applications.state)
        self.wait_ready()


class Applications:
    """A producer writes `lines`, which Streams counts and the group reads. The reader reads
    `counts`, whose offsets have gaps for the transactions' markers."""

    def __init__(self, running, state):
        self.running, self.state = running, state
        self.site = self.streams = self.input = None
        self.read_by_group, self.read_by_reader = [], []
        self.stored_offsets = dict.fromkeys(range(PARTITIONS), 0)

    @contextlib.contextmanager
    def on(self, site):
        command = harness.java_command(
            "WordCount", site.bootstrap, self.state, "processing.guarantee=exactly_once_v2",
            "statestore.cache.max.bytes=0", "num.stream.threads=2", "heartbeat.interval.ms=500",
            "repartition.purge.interval.ms=5000", *site.java_login(), level="WARN")
        lines = load.Load(site.bootstrap, "lines", 5, **site.login, **{"message.timeout.ms": 0})
        lines.padding, lines.sent = COMMON_WORDS, self.input.sent if self.input else 0
        self.site = site
        with self.running(command) as self.streams, lines as self.input:
            self.make_progress()
            yield

    def stop(self):
        self.input.stop()
        assert not self.input.failed, self.input.failed[:3]
        # WordCount replaces a thread that fails. By default, Streams would have shut down.
        assert not re.findall("^failed: .*", self.streams.log.read_text(), re.MULTILINE)
        self.streams.stop()

    def make_progress(self):
        """Waits until new lines are counted. The consumers read only a part of what is there."""
        expected = words(self.input.sent + 20).keys()
        harness.eventually(
            lambda: {word for _, _, word, _ in self.site.read("counts")} >= expected,
            TIMEOUT_S, "the counts of new lines", interval=1)
        self.read_as_group(10)
        self.read_from_stored_offsets(50)

    def read_as_group(self, count):
        client = confluent.consumer(self.site, "audit", **self.site.login)
        with contextlib.closing(client):
            client.subscribe(["lines"])
            self.read_by_group += take(client, count)
            client.commit(asynchronous=False)

    def read_from_stored_offsets(self, count):
        settings = {**self.site.login, "auto.offset.reset": "error"}
        with contextlib.closing(confluent.consumer(self.site, "reader", **settings)) as client:
            client.assign([TopicPartition("counts", *it) for it in self.stored_offsets.items()])
            self.read_by_reader += take(client, count)
        self.stored_offsets |= {index: offset + 1 for index, offset, _, _ in self.read_by_reader}

    def assert_exact(self):
        """Each line was counted once, and each record was read once, at the offset that it has."""
        self.input.stop()
        expected = sorted((word, step + 1) for word, count in words(self.input.sent).items()
                          for step in range(count))
        harness.eventually(lambda: len(self.site.read("counts")) >= len(expected), TIMEOUT_S,
                           "all counts", interval=1)
        self.stop()
        lines, counts = self.site.read("lines"), self.site.read("counts")
        assert sorted((word, int(count)) for _, _, word, count in counts) == expected
        self.read_as_group(len(lines) - len(self.read_by_group))
        self.read_from_stored_offsets(len(counts) - len(self.read_by_reader))
        assert sorted(self.read_by_group) == lines
        assert sorted(self.read_by_reader) == counts


def words(lines):
    return Counter(word for number in range(lines) for word in f"{number} {COMMON_WORDS}".split())


def take(client, count):
    records = []
    for _ in range(count):
        it = client.poll(60)
        assert it is not None and not it.error(), it and it.error()
        records.append((it.partition(), it.offset(), it.key().decode(), it.value()))
    return records


@pytest.fixture
def applications(running, tmp_path):
    return Applications(running, tmp_path / "state")


@pytest.mark.promise_acknowledged_is_kept
def test_results_are_exact_through_a_rebuilt_kafka_and_its_loss(applications, tmp_path):
    with (Kafka(tmp_path, "old", 3) as old, SecuredStandby() as standby,
          contextlib.ExitStack() as stack):
        old.set_up()
        standby.create(old, "--forward")
        with applications.on(standby.site):
            old.close()
            standby.run("failover", "--yes")
            applications.make_progress()
            new = stack.enter_context(Kafka(tmp_path, "new", 3))
            standby.fail_back_to(new, applications)
        # The group and the reader find their positions on Kafka itself.
        applications.site = new.site
        applications.read_from_stored_offsets(50)
        assert positions(new.site) == positions(standby.site)
        with applications.on(standby.site):
            assert set(standby.site.read("counts")) <= set(new.site.read("counts"))
            new.kill()
            standby.run("failover", "--yes")
            applications.make_progress()
            applications.assert_exact()


def test_applications_continue_on_a_rebuilt_kafka_3_9(applications, tmp_path):
    new = Kafka(tmp_path, "new", 1)
    new.libs = harness.download("old", "3.9.1")
    with Kafka(tmp_path, "old", 1) as old, SecuredStandby() as standby, new:
        old.set_up()
        with applications.on(old.site):
            applications.stop()
        standby.create(old)
        standby.wait_ready()
        old.close()
        standby.run("failover", "--yes")
        with applications.on(standby.site):
            standby.fail_back_to(new, applications)
        with applications.on(new.site):
            applications.assert_exact()
        harness.eventually(lambda: standby.site.read("counts") == new.site.read("counts"),
                           what="a complete copy")


def positions(site):
    with contextlib.closing(confluent.consumer(site, "audit", **site.login)) as client:
        partitions = [TopicPartition("lines", index) for index in range(PARTITIONS)]
        return [it.offset for it in client.committed(partitions, 30)]
