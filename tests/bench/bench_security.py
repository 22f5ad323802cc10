"""Measures what TLS and ACLs cost, and how closely a quota holds.

Both brokers run from the same settings: a plain listener for the setup, one with TLS, and one with
SCRAM.
"""

import os
import statistics
import subprocess
import time

import harness
import rival
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AclBinding, AclBindingFilter
from harness.security.certificates import Issuer
from harness.security.scram_kafka import SCRAM
from measure import RECORD_BYTES, cpu_seconds, create, temporary_topic

RECORDS = int(os.environ.get("BENCH_PRODUCE_RECORDS", 1_000_000))
QUOTA_SECONDS = int(os.environ.get("BENCH_QUOTA_SECONDS", 60))
QUOTA = 2_000_000
ACLS = 10_000
ACL_ROUNDS = 5
# Permissions are checked once per request, so their cost shows best in small requests.
SMALL_BATCHES = {"batch.size": 16384}


class Broker(rival.Kafka):
    """Apache Kafka with an authorizer, under which no client is a super user."""

    def __init__(self):
        super().__init__()
        issuer = Issuer(self.directory)
        secure = f"127.0.0.1:{harness.free_ports(1)[0]}"
        self.scram_address = f"127.0.0.1:{harness.free_ports(1)[0]}"
        listeners = f"PLAINTEXT://{self.bootstrap},SSL://{secure},SCRAM://{self.scram_address}"
        self.plain = {"bootstrap.servers": self.bootstrap, "log_level": 0}
        self.tls = {"bootstrap.servers": secure, "log_level": 0, "security.protocol": "SSL",
                    "ssl.ca.location": str(issuer.file)}
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        self.overrides = {
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{self.controllers[0]}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map":
                "PLAINTEXT:PLAINTEXT,SSL:SSL,SCRAM:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": issuer.identity("broker", "subjectAltName=IP:127.0.0.1"),
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.controller.plain.sasl.jaas.config":
                f'{module} required username="node" password="x" user_node="x";',
            "listener.name.scram.sasl.enabled.mechanisms": "SCRAM-SHA-256",
            "listener.name.scram.scram-sha-256.sasl.jaas.config": f"{SCRAM};",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:node",
            "allow.everyone.if.no.acl.found": "true"}

    def cpu_for(self, work, *arguments):
        before = cpu_seconds(self.processes[1])
        work(*arguments)
        return cpu_seconds(self.processes[1]) - before


class OurBroker(rival.Counterpart, Broker):
    """Heliograph with the same listeners and authorizer."""


def produce(settings, topic, records):
    def fail(error, _message):
        raise AssertionError(error)
    client = Producer({"batch.size": 131072, "linger.ms": 5, "queue.buffering.max.kbytes": 65536,
                       "delivery.report.only.error": True, "on_delivery": fail, **settings})
    value = b"v" * RECORD_BYTES
    while records:
        try:
            client.produce(topic, value)
            records -= 1
        except BufferError:
            client.poll(0.01)
    assert client.flush(300) == 0


def fetch(settings, topic, records):
    client = Consumer({"group.id": "bench", "enable.auto.commit": False,
                       "fetch.queue.backoff.ms": 10, **settings})
    client.assign([TopicPartition(topic, 0, 0)])
    while records:
        messages = client.consume(min(records, 1000), 60)
        assert messages and not messages[-1].error(), f"{records} records of {topic} are missing"
        records -= len(messages)
    client.close()


def over_tls(broker):
    """MB per broker CPU second for produce and for fetch, after a warm-up."""
    def workload():
        with temporary_topic(broker, 1) as topic:
            return [broker.cpu_for(work, broker.tls, topic, RECORDS) for work in (produce, fetch)]
    [used] = rival.warm_runs(workload, rival.jvms(broker))
    return [RECORDS * RECORD_BYTES / 1e6 / seconds for seconds in used]


def with_acls(broker):
    """Broker CPU time for the same produce load with the ACLs, in percent of that with none."""
    admin = harness.admin(broker.bootstrap)
    permissions = [(f"team-{n}", ("LITERAL", "PREFIXED")[n % 2], f"User:{n}")
                   for n in range(ACLS - 1)]
    acls = [AclBinding("TOPIC", *permission, "*", "WRITE", "ALLOW")
            for permission in [*permissions, ("team-", "PREFIXED", "User:ANONYMOUS")]]
    create(broker, "team-1-orders", 1)
    load = produce, broker.plain | SMALL_BATCHES, "team-1-orders", RECORDS // ACL_ROUNDS
    every = AclBindingFilter("TOPIC", None, "ANY", None, None, "ANY", "ANY")

    def cpu_with(count):
        harness.eventually(lambda: len(admin.describe_acls(every).result(60)) == count)
        return broker.cpu_for(*load)

    def workload():
        without = cpu_with(0)
        for first in range(0, ACLS, 1000):
            for created in admin.create_acls(acls[first:first + 1000]).values():
                created.result(60)
        share = 100 * cpu_with(ACLS) / without
        for pattern in ("LITERAL", "PREFIXED"):
            half = AclBindingFilter("TOPIC", None, pattern, None, None, "ANY", "ANY")
            assert admin.delete_acls([half])[half].result(60)
        return share
    return statistics.median(rival.warm_runs(workload, rival.jvms(broker), ACL_ROUNDS))


def under_quota(broker):
    """By how many percent the rates of a producer and of a consumer differ from their quotas."""
    subprocess.run([harness.heliograph_binary(), "kafka-configs", "--bootstrap-server",
                    broker.bootstrap, "--client", "limited", "--alter", "--add-config",
                    f"producer_byte_rate={QUOTA},consumer_byte_rate={QUOTA}"],
                   check=True, stdout=subprocess.DEVNULL)
    create(broker, "limited", 1)
    settings = broker.plain | {"client.id": "limited"}
    for work in (produce, fetch):
        began = time.monotonic()
        work(settings, "limited", QUOTA * QUOTA_SECONDS // RECORD_BYTES)
        yield abs(100 * QUOTA_SECONDS / (time.monotonic() - began) - 100)


def figures(kind):
    with kind() as broker:
        return over_tls(broker), with_acls(broker), list(under_quota(broker))


def measure(report):
    kafka_tls, kafka_acls, kafka_quota = figures(Broker)
    tls, acls, quota = figures(OurBroker)
    for what, ours, kafka in zip(("produce", "fetch"), tls, kafka_tls):
        report.line(f"{what} over TLS, per broker CPU second", ours, "MB/CPU s", kafka, 3 * kafka)
    report.line(f"CPU time added by {ACLS:,} ACLs", acls - 100, "%", kafka_acls - 100, 5, True)
    for what, ours, kafka in zip(("produce", "fetch"), quota, kafka_quota):
        report.line(f"{what} rate: deviation from its quota", ours, "%", kafka, 10, True)
