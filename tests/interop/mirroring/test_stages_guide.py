"""The guide "migrate-in-stages" with a real, secured Kafka, three servers and applications that
run all the time, unless the guide stops them. All of its commands run as printed."""

import contextlib
import re
import threading

import harness
import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AclOperation, ResourceType, ScramMechanism
from harness.clients import confluent
from harness.commands.guides import blocks, confirmed, page
from harness.hosts.machines import Machines
from harness.security.certificates import Issuer
from harness.security.secured_kafka import SECRET, SecuredKafka, login
from harness.standby.backfill import write_properties

pytestmark = [pytest.mark.mirroring, pytest.mark.long, pytest.mark.timeout(900)]

COMPUTER = 4
READ, WRITE = AclOperation.READ, AclOperation.WRITE
PERMISSIONS = [
    ("shop", WRITE, ResourceType.TOPIC, "orders"),
    ("billing", READ, ResourceType.TOPIC, "orders"),
    ("billing", READ, ResourceType.GROUP, "billing"),
    ("payroll", WRITE, ResourceType.TOPIC, "wages"),
    ("payroll", READ, ResourceType.TOPIC, "wages"),
    ("payroll", READ, ResourceType.GROUP, "payroll"),
]
USERS = sorted({user for user, *_ in PERMISSIONS})


class Site:
    """A cluster as applications reach it."""

    def __init__(self, bootstrap, ca):
        self.bootstrap, self.ca = bootstrap, ca

    def login(self, user):
        return {"security.protocol": "SASL_SSL", "ssl.ca.location": str(self.ca),
                "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user,
                "sasl.password": f"{user}-secret", "broker.address.family": "v4"}


class Application:
    """Runs in a thread, and lists the numbers of the records that it has handled."""

    def __init__(self, user, topic):
        self.user, self.topic = user, topic
        self.numbers, self.errors = [], []
        self.stopping, self.thread = threading.Event(), None

    def start(self, site):
        def run():
            try:
                self.run(site)
            except KafkaException as error:
                self.errors.append(error)
        self.stopping.clear()
        self.thread = threading.Thread(target=run, daemon=True)
        self.thread.start()

    def stop(self):
        self.stopping.set()
        self.thread.join(60)
        assert not self.thread.is_alive() and not self.errors, self.errors

    def wait_for(self, count):
        harness.eventually(lambda: len(self.numbers) >= count or self.errors, 90,
                           f"{count} records of {self.user}")
        assert not self.errors, self.errors


class Producer(Application):
    def run(self, site):
        def delivered(error, record):
            if error:
                raise KafkaException(error)
            self.numbers.append(int(record.value()))
        client = confluent.producer(site, **site.login(self.user))
        while not self.stopping.wait(0.1):
            client.produce(self.topic, str(len(self.numbers)), on_delivery=delivered)
            client.flush()


class Consumer(Application):
    """Its group has the name of its user."""

    def run(self, site):
        client = confluent.consumer(site, self.user, **site.login(self.user))
        with contextlib.closing(client):
            client.subscribe([self.topic])
            while not self.stopping.is_set():
                records = client.consume(100, 0.2)
                for record in records:
                    if record.error():
                        raise KafkaException(record.error())
                    self.numbers.append(int(record.value()))
                if records:
                    client.commit(asynchronous=False)


def assert_flows(producer, consumer):
    """New records arrive, and the consumer has got each one once."""
    count = len(producer.numbers) + 3
    producer.wait_for(count)
    consumer.wait_for(count)
    numbers = list(consumer.numbers)
    assert numbers == [*range(len(numbers))]


class Reader:
    """Pastes the guide's blocks, and knows which it has left out."""

    def __init__(self, machines, kafka):
        self.machines, self.kafka, self.syncs = machines, kafka, 0
        self.blocks = blocks("sh", page("migrate-in-stages"))
        self.unused = set(self.blocks)

    def run(self, commands):
        # The nodes share a machine, and so one path of Kafka's CA.
        ca = self.machines.path(COMPUTER, "kafka-ca.pem")
        commands = commands.replace("=/etc/heliograph/kafka-ca.pem", f"={ca}")
        commands = commands.replace("kafka.example.com:9093", self.kafka.listener("SASL"))
        output = self.machines.run(confirmed(commands), COMPUTER)
        print(commands, output)
        return " ".join(output.split())

    def block(self, phrase):
        (found,) = [block for block in self.blocks if phrase in block]
        self.unused.discard(found)
        return found

    def paste(self, phrase):
        return self.run(self.block(phrase))

    def connect_source(self):
        for block in blocks("sh", page("mirror-kafka"))[:3]:
            self.run(block)
        for user in USERS:
            self.run(f"on_destination kafka-configs --user {user} --alter "
                     f"--add-config 'SCRAM-SHA-512=[password={user}-secret]'")

    def wait_until_ready(self):
        """First waits for a copy of Kafka's present ACLs, which a changed setting starts."""
        self.syncs += 1
        witness = f"witness-{self.syncs}"
        self.kafka.set_permissions("payroll", [(WRITE, ResourceType.TRANSACTIONAL_ID)],
                                   name=witness)
        self.run("on_destination kafka-configs --entity-type mirrors --entity-name main --alter "
                 f"--add-config mirror.groups.exclude={witness}")
        listing = f"on_destination kafka-acls --list --transactional-id {witness}"
        harness.eventually(lambda: "User:payroll" in self.run(listing), 60, interval=1)
        verdict = "mirror --describe --verbose"
        harness.eventually(lambda: re.search("(?<!NOT )READY", self.run(verdict)), 60, "READY",
                           interval=2)


@pytest.fixture
def machines(tmp_path):
    with Machines(tmp_path) as machines:
        machines.create_secured_cluster(COMPUTER)
        yield machines


def grant_all(kafka):
    for user, operation, resource_type, name in PERMISSIONS:
        kafka.set_permissions(user, [(operation, resource_type)], name=name)


@pytest.fixture
def kafka(machines):
    home = machines.path(COMPUTER)
    issuer = Issuer(home, "kafka-ca")
    kafka = SecuredKafka(issuer)
    kafka.overrides["super.users"] = "User:ANONYMOUS;User:admin"
    with kafka:
        kafka.set_password("admin", SECRET, [ScramMechanism.SCRAM_SHA_512])
        for user in USERS:
            kafka.set_password(user, f"{user}-secret", [ScramMechanism.SCRAM_SHA_512])
        grant_all(kafka)
        for topic in "orders", "wages":
            harness.create_topic(kafka, topic, 1)
        write_properties(home / "kafka-admin.properties",
                         {"bootstrap.servers": kafka.listener("SASL"),
                          **login(issuer, "SCRAM-SHA-512", user="admin")})
        yield kafka


@pytest.fixture
def applications():
    made = [Producer("shop", "orders"), Consumer("billing", "orders"),
            Producer("payroll", "wages"), Consumer("payroll", "wages")]
    yield made
    for application in made:
        application.stopping.set()


def test_applications_move_in_stages_return_and_move_for_good(machines, kafka, applications):
    old = Site(kafka.listener("SASL"), machines.path(COMPUTER, "kafka-ca.pem"))
    new = Site(machines.address(1), machines.path(COMPUTER, "ca.pem"))
    shop, billing, *payroll = applications
    reader = Reader(machines, kafka)

    def move_group():
        billing.stop()
        assert re.search("have moved.*billing", reader.paste("--stop --groups"))
        billing.start(new)
        assert_flows(shop, billing)

    def move_topic():
        shop.stop()
        reader.paste("--stop --topics orders")
        reader.paste("configure() {")

    def assert_all_is_well():
        reader.wait_until_ready()
        assert_flows(shop, billing)
        assert_flows(*payroll)

    for application in applications:
        application.start(old)
    assert_flows(shop, billing)
    reader.connect_source()
    assert_all_is_well()

    # Both move, and return before anything is written to the destination.
    move_group()
    move_topic()
    reader.paste("--start --topics orders")
    shop.start(old)
    assert_flows(shop, billing)
    billing.stop()
    reader.paste("--start --groups")
    billing.start(old)
    assert_all_is_well()

    # They return with new records.
    move_group()
    move_topic()
    shop.start(new)
    assert_all_is_well()
    shop.stop()
    billing.wait_for(len(shop.numbers))
    billing.stop()
    unexclude, start = reader.block("--start --topics orders").splitlines()
    reader.run(f"{unexclude}\n! {start}")
    reader.paste("standby failback")
    shop.start(old)
    billing.start(old)
    assert_all_is_well()

    # They move for good.
    move_group()
    reader.paste("permission=")
    assert_all_is_well()
    shop.stop()
    drain = reader.block("--stop --topics orders").strip()
    reader.run(f"! {drain}\n{drain} --deletions keep")
    reader.paste("configure() {")
    shop.start(new)
    reader.paste("--deny-principal")
    reader.run(reader.block("--deny-principal").replace("--topic orders", "--topic '*'"))
    assert_all_is_well()
    with pytest.raises(AssertionError, match="TOPIC_AUTHORIZATION_FAILED"):
        confluent.produce(old, "orders", 1, **old.login("shop"))
    reader.paste("kafka-topics --delete")
    assert_all_is_well()

    for application in payroll:
        application.stop()
    reader.paste("mirror --delete")
    kafka.kill()
    for application in payroll:
        application.start(new)
    assert_flows(shop, billing)
    assert_flows(*payroll)
    for application in applications:
        application.stop()
    assert not reader.unused
