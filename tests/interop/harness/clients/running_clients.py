"""Takes running clients through one failover, and records what each of them saw.

Each client library has a program: java/RunningClients.java, or clients/loops/running_clients.*.
Its arguments are the bootstrap servers, a NAME and optionally a sample file. Its idempotent
producer writes five records a second to the partitions of the topic NAME in turn. Its two
consumers read the topics of INPUTS, in the groups NAME-classic and NAME-consumer. It never
replaces a client, and prints a line for each event: Unix time in ms, role, event, details.
"""

import contextlib
import functools
import itertools
import re
import shutil
import signal
import subprocess
import sys
import time

from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition

import harness
from harness.clients import confluent, load
from harness.packages.package_sources import build_go

LOOPS = harness.ROOT / "tests" / "interop" / "clients" / "loops"
SAMPLES = harness.ROOT / "config" / "samples" / "clients"
LIBRARIES = {"Java 4.4": "java.properties", "Java 3.9": "java-3.9.properties",
             "librdkafka 2.16": "librdkafka.properties", "franz-go 1.22": "franz-go.go"}
PROTOCOLS = ("classic", "consumer")
ROLES = ("producer", *PROTOCOLS)
# The standby misses the last records of "lagging", and gives their offsets to new ones.
INPUTS = ("current", "lagging")
PARTITIONS = 3
INPUT_PARTITIONS = list(itertools.product(INPUTS, range(PARTITIONS)))
MIRROR = "standby"


@functools.cache
def program(library, directory):
    if library == "Java 4.4":
        return harness.java_command("RunningClients")
    if library == "Java 3.9":
        subprocess.run([harness.ROOT / "scripts" / "kafka.sh", "old", "3.9.1"], check=True)
        return harness.java_command("RunningClients", libs=harness.LIBS.with_name("3.9.1"))
    if library.startswith("librdkafka"):
        return [sys.executable, LOOPS / "running_clients.py"]
    sources = [shutil.copy(file, directory)
               for file in (LOOPS / "running_clients.go", SAMPLES / LIBRARIES[library])]
    return [build_go(directory / "running_clients", *sources)]


class Application:
    """One of the programs, with the "default" or the "sample" settings of its library."""

    def __init__(self, library, settings, directory):
        self.name = f"{library}-{settings}".replace(" ", "-").lower()
        self.program = program(library, directory)
        self.sample = [SAMPLES / LIBRARIES[library]] if settings == "sample" else []
        self.log = directory / f"{self.name}.log"

    def start(self, bootstrap):
        return harness.Process([*self.program, bootstrap, self.name, *self.sample], self.log)

    def events(self, role, event):
        """[(Unix time, details)]"""
        found = re.findall(rf"(?m)^(\d+) {role} {event} (.*)\n", self.log.read_text())
        return [(int(ms) / 1000, details) for ms, details in found]

    def acknowledged(self):
        """{key: (Unix time, offset)}; the offset is -1 if the client does not know it."""
        return {int(details.split()[0]): (at, int(details.split()[1]))
                for at, details in self.events("producer", "acknowledged")}

    def read(self, protocol):
        return [key for _, key in self.events(protocol, "read")]


class Failover:
    """Applications that reach the source through the standby's bootstrap port. `rows` has the
    library and the settings of each."""

    def __init__(self, source, standby, rows, directory):
        self.source, self.standby, self.cli = source, standby, standby.mirrors()
        self.applications = {row: Application(*row, directory) for row in rows}
        self.topics = [*INPUTS, *(one.name for one in self.applications.values())]
        self.admin = harness.admin(standby.bootstrap)
        self.rounds = itertools.count()
        self.processes = contextlib.ExitStack()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.processes.close()

    def start(self):
        """Returns once all clients work, and the consumers have read what the standby lacks."""
        members = list(itertools.product(self.applications.values(), PROTOCOLS))
        for topic in self.topics:
            harness.create_topic(self.source, topic, PARTITIONS)
        # With a first offset, consumers can keep auto.offset.reset=latest, which hides no skip.
        admin = harness.admin(self.source.bootstrap)
        for application, protocol in members:
            harness.eventually(lambda: commit_zero(admin, f"{application.name}-{protocol}"), 60)
        bootstrap = self._create_mirror()
        for application in self.applications.values():
            self.processes.callback(application.start(bootstrap).kill)
        feeder = confluent.producer(self.source, **{"enable.idempotence": True})
        self.committed_keys = self._feed(feeder, 1)
        for application, protocol in members:
            harness.eventually(
                lambda: min(self._committed(application, protocol).values()) == 1
                and len(application.acknowledged()) > PARTITIONS,
                180, f"writes and copied offsets of {application.name}, {protocol}", 0.2)
        self.cli.must("--pause", "--mirror", MIRROR, "--topics", "lagging")
        self.cli.wait_state(MIRROR, "lagging", "PAUSED")
        keys = self._feed(feeder, 3)
        for application, protocol in members:
            harness.eventually(lambda: keys <= set(application.read(protocol)), 60)

    def _create_mirror(self):
        """Returns the addresses of its bootstrap port."""
        self.cli.create(MIRROR, self.source.bootstrap, **{"mirror.bootstrap.port": 0})
        self.cli.start(MIRROR, *self.topics)
        return harness.eventually(lambda: self.cli.describe(MIRROR)[0]["bootstrap"]["servers"])

    def _feed(self, producer, count):
        """Writes `count` records to each input partition, and returns their keys."""
        keys, errors = set(), []
        for number in itertools.islice(self.rounds, count):
            for topic, partition in INPUT_PARTITIONS:
                keys.add(key := f"{topic}-{partition}/{number}")
                producer.produce(topic, "", key, partition,
                                 on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0 and not any(errors), errors
        return keys

    def _committed(self, application, protocol):
        """The group's offsets on the standby."""
        group = ConsumerGroupTopicPartitions(
            f"{application.name}-{protocol}", [TopicPartition(*at) for at in INPUT_PARTITIONS])
        found = self.admin.list_consumer_group_offsets([group])[group.group_id].result(60)
        return {(at.topic, at.partition): at.offset for at in found.topic_partitions}

    def lose_source(self, failure):
        """A "killed" source refuses connections. A "frozen" one accepts them, and is silent."""
        for process in self.source.processes.values():
            process.child.send_signal(signal.SIGSTOP)
        if failure == "killed":
            self.source.kill()
        self.lost_at = time.time()

    def wait_noticed(self):
        """Waits until --describe shows that the source does not respond, which takes 5 s."""
        self.cli.wait_state(MIRROR, "current", "MIRRORING", lag=-1)

    def stop(self):
        """Fails over, and gives the consumers more new records than were lost."""
        self.stopped_at = time.time()
        self.cli.must("--stop", "--mirror", MIRROR, "--topics", ",".join(self.topics),
                      "--redirect-clients", "--wait")
        self.last_mirrored = {(row["topic"], row["partition"]): row["lastMirroredOffset"]
                              for row in self.cli.describe(MIRROR)}
        self.expect_clients_at(self.standby)

    def expect_clients_at(self, cluster):
        """Writes new input to a cluster, which counts as the standby from now on."""
        self.standby, self.admin = cluster, harness.admin(cluster.bootstrap)
        self.new_keys = self._feed(confluent.producer(self.standby), 10)
        self.inputs = {(topic, partition, offset): key for topic in INPUTS
                       for partition, offset, key, _ in self.stored(topic)}

    def stored(self, topic):
        return load.read_all(self.standby.bootstrap, topic, PARTITIONS)

    def sent_before_loss(self, application):
        return sum(at <= self.lost_at for at, _ in application.events("producer", "sent"))

    def delay(self, row, role):
        """Seconds from the stop until the client has used all of its partitions on the standby;
        None if it has not yet."""
        application = self.applications[row]
        if role == "producer":
            old, partitions = self.sent_before_loss(application), PARTITIONS
            uses = [(key % PARTITIONS, at) for key, (at, _) in application.acknowledged().items()
                    if key >= old]
        else:
            partitions = len(INPUT_PARTITIONS)
            uses = [(key.split("/")[0], at) for at, key in application.events(role, "read")
                    if key in self.new_keys]
        first = dict(reversed(uses))
        return max(first.values()) - self.stopped_at if len(first) == partitions else None

    def has_followed(self, row, role):
        """Whether it works on the standby. A consumer must also have committed all input there:
        it can fetch before it has rejoined its group."""
        if self.delay(row, role) is None:
            return False
        ends = {(topic, partition): offset + 1 for topic, partition, offset in self.inputs}
        return role == "producer" or self._committed(self.applications[row], role) == ends

    def wait_followed(self, clients, timeout):
        """Waits for each (row, role), and returns those that have not followed."""
        def have_followed():
            nonlocal clients
            clients = [client for client in clients if not self.has_followed(*client)]
            return not clients
        with contextlib.suppress(AssertionError):
            harness.eventually(have_followed, timeout, interval=0.5, retry_on=())
        return clients


def commit_zero(admin, group):
    offsets = [TopicPartition(*at, 0) for at in INPUT_PARTITIONS]
    done = admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, offsets)])
    return not any(at.error for at in done[group].result(20).topic_partitions)
