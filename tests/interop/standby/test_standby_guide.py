"""The guides "Set up a standby", "Kafka is down" and "Go back to Kafka" with a real, secured
Kafka. Their commands run as printed, apart from the addresses and --yes. In between, the test
plays the application and the disaster."""

import contextlib
import json
import os
import re
import signal
from pathlib import Path

import harness
import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AclOperation, ResourceType, ScramMechanism
from harness.clients import confluent
from harness.commands.guides import Shell, blocks, confirmed, page, section
from harness.security.certificates import Issuer
from harness.security.secured_kafka import SECRET, SecuredKafka, login
from harness.standby.backfill import ends, exported, read, write_properties

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(600)]

GUIDES = section("Set up a standby", page("standby")) + page("kafka-is-down") + page("failback")
TOPICS = ("orders", "invoices")
PARTITIONS = 2


class Site:
    """A cluster as the user `billing` sees it."""

    def __init__(self, bootstrap, ca):
        self.bootstrap = bootstrap
        self.login = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(ca),
                      "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "billing",
                      "sasl.password": "billing-secret", "broker.address.family": "v4"}

    def read(self, topic):
        return read(self, topic, PARTITIONS, "billing", **self.login)

    def state(self):
        """All records, also those of open transactions, and the group's offsets."""
        settings = {**self.login, "isolation.level": "read_uncommitted"}
        with contextlib.closing(confluent.consumer(self, "billing", **settings)) as client:
            client.list_topics(timeout=20)
            positions = client.committed(
                [TopicPartition("orders", index) for index in range(PARTITIONS)], 20)
        return ([it.offset for it in positions],
                [read(self, topic, PARTITIONS, "billing", **settings) for topic in TOPICS])


class Billing(contextlib.AbstractContextManager):
    """One run of the application, which writes an invoice for each order, and of its customers."""

    def __init__(self, site, ordered):
        self.ordered = ordered
        self.customers = confluent.producer(site, **site.login, **{"enable.idempotence": True})
        self.producer = confluent.producer(site, **site.login, **{"transactional.id": "billing"})
        self.customers.list_topics("orders", timeout=30)
        self.producer.list_topics("invoices", timeout=30)
        self.producer.init_transactions(60)
        self.consumer = confluent.consumer(site, "billing", **site.login)
        self.consumer.subscribe(["orders"])

    def order(self, count, partitions=range(PARTITIONS)):
        errors = []
        for number in range(count):
            self.ordered.append(b"%06d" % len(self.ordered))
            self.customers.produce("orders", "an order", self.ordered[-1],
                                   partitions[number % len(partitions)],
                                   on_delivery=lambda error, _: errors.append(error))
        assert self.customers.flush(30) == 0 and not any(errors), errors

    def begin(self, count):
        """Bills the next orders in a transaction that is aborted, and in one that stays open."""
        orders = self.consumer.consume(count, 60)
        assert len(orders) == count and not any(it.error() for it in orders)
        for is_aborted in (True, False):
            self.producer.begin_transaction()
            for it in orders:
                self.producer.produce("invoices", "an invoice", it.key(), it.partition())
            assert self.producer.flush(30) == 0
            if is_aborted:
                self.producer.abort_transaction(30)

    def commit(self):
        positions = self.consumer.position(self.consumer.assignment())
        self.producer.send_offsets_to_transaction(
            positions, self.consumer.consumer_group_metadata(), 30)
        self.producer.commit_transaction(30)

    def bill(self, count):
        self.begin(count)
        self.commit()

    def __exit__(self, *_):
        self.consumer.close()
        del self.producer, self.customers


class Operator(Shell):
    """Pastes the guides' blocks in their order."""

    def __init__(self, directory, kafka):
        super().__init__(directory)
        text = confirmed(GUIDES).replace("9192", str(harness.free_ports(3)[0]))
        text = text.replace("STANDBY", "admin.properties")
        self.blocks = blocks("sh", text.replace("kafka.example.com:9093", kafka))
        self.run("trap 'echo \"command failed: $BASH_COMMAND\"' ERR")

    def expect(self, commands, *patterns):
        output = self.run(commands, timeout=180)
        print(commands, output)
        assert "command failed" not in output
        for pattern in patterns:
            assert re.search(pattern, " ".join(output.split()))

    def next(self, *patterns):
        self.expect(self.blocks.pop(0), *patterns)

    def permissions_of_mirror(self):
        listed = self.run("on_kafka kafka-acls --list")
        return sorted(re.findall(r"User:mirror, .*operation=(\w+)", listed))

    def begin_next(self):
        self.run(f"{self.blocks[0].rstrip()} > tool.out 2>&1 &")

    def kill_tool(self):
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if (os.getsid(int(process.name)) == self.process.pid
                        and b"failback" in (process / "cmdline").read_bytes()):
                    os.kill(int(process.name), signal.SIGKILL)
        self.expect('wait $! || echo "exit code $?"; cat tool.out', "exit code 137")

    def await_tool(self, *patterns):
        self.blocks.pop(0)
        self.expect("wait $!; cat tool.out", *patterns)


@pytest.fixture(params=["4.4.0", pytest.param("3.9.1", marks=pytest.mark.long)])
def kafka(request, tmp_path):
    """What the guide's reader has at the beginning."""
    issuer = Issuer(tmp_path, "kafka-ca")
    kafka = SecuredKafka(issuer)
    kafka.overrides |= {"super.users": "User:ANONYMOUS;User:admin",
                        # After a kill, the broker cannot register until this is over.
                        "broker.session.timeout.ms": 5000, "broker.heartbeat.interval.ms": 500}
    if request.param != harness.LIBS.name:
        kafka.libs = harness.download("old", request.param)
    with kafka:
        kafka.set_password("admin", SECRET)
        kafka.set_password("billing", "billing-secret", [ScramMechanism.SCRAM_SHA_512])
        for topic in TOPICS:
            kafka.set_permissions("billing", [(AclOperation.READ, ResourceType.TOPIC),
                                         (AclOperation.WRITE, ResourceType.TOPIC)], name=topic)
        kafka.set_permissions("billing", [(AclOperation.READ, ResourceType.GROUP),
                                     (AclOperation.WRITE, ResourceType.TRANSACTIONAL_ID)],
                         name="billing")
        for topic in TOPICS:
            harness.create_topic(kafka, topic, PARTITIONS)
        write_properties(tmp_path / "kafka-admin.properties",
                         {"bootstrap.servers": kafka.listener("SASL"),
                          **login(issuer, user="admin")})
        yield kafka


@pytest.fixture
def operator(kafka, tmp_path):
    with contextlib.closing(Operator(tmp_path, kafka.listener("SASL"))) as operator:
        yield operator
        assert "panicked at" not in operator.process.log.read_text()


@pytest.mark.promise_stop_never_needs_the_source
def test_each_order_is_billed_once_apart_from_the_exported_records(kafka, operator, tmp_path):
    def chaos(**command):
        harness.chaos_request(ready["http"], "", command, ready["http_token"])

    home, ordered = Site(kafka.listener("SASL"), tmp_path / "kafka-ca.pem"), []
    operator.next("User:mirror")
    operator.next()
    operator.next()
    operator.next()
    operator.await_output("ready in")
    ready = json.loads((tmp_path / "standby.ready").read_text())
    standby = Site(ready["bootstrap"], tmp_path / ready["ca_certificate"])
    with Billing(home, ordered) as billing:
        billing.order(200)
        billing.bill(200)
        operator.next("2 topics to copy", "NOT READY", "SCRAM[^.]*billing",
                      "--entity-name billing")
        operator.next("(?<!NOT )READY")
        operator.next("invoices orders")
        permissions_to_copy = operator.permissions_of_mirror()
        assert "READ" in permissions_to_copy
        operator.next(r"The drill passed\.")
        [report] = tmp_path.glob("drill-*.json")
        assert json.loads(report.read_text())["passed"]

        # The link fails first, within a transaction. Only partition 0 is written from here on.
        billing.order(10, [0])
        billing.begin(10)
        harness.eventually(lambda: standby.state() == home.state(), what="a complete copy")
        chaos(command="cut", **{"from": "mirror:main"}, to="source", reset=True)
        billing.commit()
        billing.order(50, [0])
        billing.bill(20)
    kafka.kill()
    chaos(command="undo-all")

    # The first to fail over is a colleague, whose machine remembers no standby.
    operator.expect(f"XDG_CONFIG_HOME=$PWD/colleague {operator.blocks[0]}",
                    "Kafka last responded", "contain 10 records", "FAILED OVER")
    operator.next("FAILED OVER")
    kafka.start_node(1, wait=False)
    with Billing(standby, ordered) as billing:
        billing.order(300)
        for _ in range(7):
            billing.bill(30)
        kafka.wait_ready()
        operator.expect('heliograph standby failback --yes || echo "exit code $?"', "exit code 3",
                        "User:mirror", "--operation Write", "--group billing",
                        "--operation ClusterAction", "administrator to --from")
        # The group has read only a part of the orders that the standby never got.
        failback = operator.blocks[0].rstrip()
        operator.expect(f'{failback} || echo "exit code $?"', "exit code 3", "--offsets")
        operator.blocks[0] = f"{failback} --offsets standby"
        operator.expect(f"{operator.blocks[0].rstrip()} --dry-run", "510 new records",
                        "80 records that the standby never got")
        # A run can finish its copy before the kill, so count only on the invoices that are new.
        for new_invoices in (210, 100):
            midway = sum(ends(kafka, "invoices", PARTITIONS)) + new_invoices // 2
            operator.begin_next()
            harness.eventually(lambda: sum(ends(kafka, "invoices", PARTITIONS)) >= midway, 90,
                               "backfilled invoices", interval=0.002)
            operator.kill_tool()
            billing.order(100)
            billing.bill(100)
        operator.begin_next()
        billing.bill(40)
    operator.await_tool("Stop your applications", "moved 1 group",
                        "Start your applications on Kafka", "4/4")
    for topic in TOPICS:
        at_destination, at_source = ([it for it in site.read(topic) if it.partition == 1]
                       for site in (standby, home))
        assert at_destination == at_source, "Kafka had nothing of its own in partition 1"

    with Billing(home, ordered) as billing:
        billing.order(100)
        billing.bill(160)
    assert operator.permissions_of_mirror() == permissions_to_copy
    operator.next("(?<!NOT )READY")
    operator.expect("heliograph kafka-mirrors --verify --mirror main --mirror-config "
                    f"kafka.properties --bootstrap-server {standby.bootstrap} --command-config "
                    "standby/security/admin.properties", "(EQUAL.*){4}")
    assert not operator.blocks
    harness.eventually(lambda: standby.state() == home.state(), what="a complete copy")
    assert home.state()[0] == ends(kafka, "orders", PARTITIONS), "orders are left to read"

    orders, invoices = map(home.read, TOPICS)
    assert [orders, invoices] == list(map(standby.read, TOPICS))
    assert keys(orders) == ordered
    [export] = tmp_path.glob("only-on-kafka-*.jsonl")
    late_orders, late_invoices = (exported(export, topic) for topic in TOPICS)
    assert (keys(late_orders), keys(late_invoices)) == (ordered[210:260], ordered[200:230])
    assert keys(set(invoices) - set(late_invoices)) == keys(set(orders) - set(late_orders))


def test_round_trip_takes_few_commands_and_options():
    lines = [line.strip() for block in blocks("sh", GUIDES) for line in block.splitlines()]
    commands = [line for line in lines if line.startswith("heliograph standby")]
    assert 0 < len(commands) <= 7
    assert set(re.findall("--[a-z-]+", " ".join(commands))) == {"--from", "--on"}


def keys(records):
    return sorted(it.key for it in records)
