"""Quotas and connection limits, set with our tool. Unit tests check the rates."""

import contextlib
import socket

import harness
import pytest
from harness.clusters.topics import create_topic, produce, write_small_batches
from harness.commands.configs_tool import kafkas, must, refused
from harness.mirroring.mirrors import copied, wait_copied

pytestmark = pytest.mark.mirroring

# ApiVersions in version 0, without a client id.
API_VERSIONS = bytes.fromhex("0000000a 0012 0000 00000001 ffff")


@pytest.fixture(scope="module")
def cluster():
    with harness.Heliograph(nodes=1, overrides={"quota.window.num": 2}) as started:
        yield started


def test_a_quota_for_a_mirrors_fetcher_delays_only_that_mirror(cluster, single, unique):
    mirrors = single.mirrors()
    limited, free = (create_topic(cluster, unique(name), 2) for name in ("limited", "free"))
    client = ["--entity-type", "clients", "--entity-name", "broker-1-fetcher-0-mirror-my-mirror"]
    must(cluster, *client, "--alter", "--add-config", "consumer_byte_rate=1024")
    for mirror, topic in (("my-mirror", limited), ("unlimited", free)):
        write_small_batches(cluster, topic)
        mirrors.create(mirror, cluster.bootstrap)
        mirrors.start(mirror, topic)
    wait_copied(mirrors, "unlimited", free, 4000)
    harness.eventually(
        lambda: "a quota at the source" in mirrors.notes("--describe", "--verbose",
                                                         "--mirror", "my-mirror"),
        what="the quota in describe")
    harness.eventually(lambda: 0 < copied(mirrors, "my-mirror", limited) < 1000)
    must(cluster, *client, "--alter", "--delete-config", "consumer_byte_rate")
    wait_copied(mirrors, "my-mirror", limited, 4000)


def test_a_quota_survives_a_kill_and_librdkafka_reports_the_throttle(cluster, unique):
    changed = must(cluster, "--client", "shop", "--alter", "--add-config", "producer_byte_rate=10")
    assert changed == "Completed updating config for client shop.\n"
    cluster.kill()
    cluster.restart()
    assert (must(cluster, "--client", "shop", "--describe")
            == "Quota configs for client-id 'shop' are producer_byte_rate=10.0\n")
    events = []
    produce(cluster, create_topic(cluster, unique("shop"), 1), 1, size=10_000,
            throttle_cb=events.append, **{"client.id": "shop"})
    assert 900 < events[0].throttle_time < 1100


def test_invalid_changes_are_explained(cluster):
    for change, reason in [
            ("--add-config producer_byte_rate=0", "above 0"),
            ("--add-config retention.ms=1", "consumer_byte_rate"),
            ("--delete-config request_percentage", "is not set"),
            ("--add-config SCRAM-SHA-1=[password=sesame]", "not a number"),
            ("--add-config SCRAM-SHA-256=[password=sesame],request_percentage=1", "together")]:
        error = refused(cluster, "--user", "nobody", "--alter", *change.split())
        assert reason in error and "sesame" not in error, error


def test_the_limit_of_an_address_changes_while_the_broker_runs(cluster):
    setting = "max.connections.per.ip.overrides"
    with contextlib.ExitStack() as connections:
        def is_served():
            connection = connections.enter_context(socket.create_connection(
                ("127.0.0.1", cluster.ports[0]), 20, source_address=("127.0.0.2", 0)))
            with contextlib.suppress(ConnectionError):
                connection.sendall(API_VERSIONS)
                return bool(connection.recv(1))

        assert is_served()
        must(cluster, "--broker-defaults", "--alter", "--add-config", f"{setting}=127.0.0.2:2")
        assert is_served() and not is_served()
        must(cluster, "--broker-defaults", "--alter", "--delete-config", setting)
        assert is_served()


@pytest.mark.long
def test_quotas_and_credentials_are_printed_as_by_kafkas_tool(cluster):
    for entity, setting in [
            ("--user ada", "producer_byte_rate=10000000,consumer_byte_rate=12345678"),
            ("--user bob", "SCRAM-SHA-512=[iterations=8192,password=secret]"),
            ("--user ada --client app", "controller_mutation_rate=0.5"),
            ("--entity-type users --entity-default --entity-type clients --entity-name app",
             "request_percentage=50"),
            ("--ip 10.0.0.1", "connection_creation_rate=7")]:
        change = [*entity.split(), "--alter", "--add-config", setting]
        assert kafkas(cluster, *change) == must(cluster, *change)
    for types, count in [("users", 2), ("users --entity-type clients", 2), ("ips", 1)]:
        ours, theirs = (tool(cluster, "--describe", "--entity-type", *types.split()).splitlines()
                        for tool in (must, kafkas))
        assert sorted(ours) == sorted(theirs) and len(ours) == count
