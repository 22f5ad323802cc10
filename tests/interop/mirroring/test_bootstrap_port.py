"""`mirror.bootstrap.port` and `--redirect-clients`: where the port leads, and what moves it."""

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
from pathlib import Path

import harness
import pytest
from confluent_kafka.admin import AdminClient
from harness.clients import confluent
from harness.clusters.topics import create_topic, produce
from harness.mirroring.mirrors import assert_refuses_writes
from harness.protocol import wire

pytestmark = pytest.mark.mirroring

PORT, REDIRECT = "mirror.bootstrap.port", "--redirect-clients"
ORDERS = "--mirror", "source", "--topics", "orders"
SMALL = {"mirror.topic.num.partitions": 1, "offsets.topic.num.partitions": 1,
         "transaction.state.log.num.partitions": 1}


@pytest.fixture
def main():
    with harness.Heliograph(nodes=1, overrides=SMALL) as cluster:
        produce(cluster, create_topic(cluster, "orders", 1), 10)
        yield cluster


@contextlib.contextmanager
def standby_of(main, port=0, nodes=2, overrides=None, topics="orders"):
    arguments = ["--mirror-from", main.bootstrap, "--topics", topics, "--bootstrap-port", port]
    overrides = SMALL | {"default.replication.factor": min(nodes, 3)} | (overrides or {})
    with harness.Heliograph(nodes=nodes, overrides=overrides, links="tcp",
                            arguments=map(str, arguments)) as standby:
        standby.mirrors().wait_state("source", "orders", "MIRRORING", lag=0)
        yield standby, standby.ready["mirror_bootstrap"]["source"].split(",")


def behind(address):
    """The id of the cluster that answers; None if the connection is refused."""
    try:
        with wire.Connection(address) as connection:
            return wire.metadata(connection).cluster_id
    except ConnectionRefusedError:
        return None


def wait_behind(addresses, cluster):
    expected = {cluster and cluster.cluster_id}
    harness.eventually(lambda: set(map(behind, addresses)) == expected, what=f"{expected}")


def notes(cluster, *arguments, code=0):
    done = cluster.mirrors().run(*arguments)
    assert done.returncode == code, done
    return done.stderr


def assert_closed(connection):
    with pytest.raises(ConnectionError):
        connection.receive(1)


@contextlib.contextmanager
def draining(standby, log, *options):
    drain = harness.Process([standby.binary, "kafka-mirrors", "--bootstrap-server",
                             standby.bootstrap, "--stop", "--drain", "--quiet-period", "1h",
                             "--verbose", *ORDERS, *options], log)
    try:
        harness.eventually(lambda: "Draining" in drain.tail(), what="the start of the drain")
        yield drain
    finally:
        drain.kill()


def test_only_a_redirect_turns_the_port_and_it_survives_a_restart(main, tmp_path):
    ports = harness.free_ports(2)
    with standby_of(main, ports[0], topics="orders,(other|typo)") as (standby, addresses):
        cli = standby.mirrors()
        assert addresses == [f"127.0.0.1:{port}" for port in ports]
        assert cli.describe()[0]["bootstrap"] == {
            "servers": ",".join(addresses), "leadsTo": "source", "problems": []}
        with wire.Connection(addresses[1]) as old:
            assert "would be sent" in notes(standby, "--stop", *ORDERS, REDIRECT, "--dry-run")
            assert f"--stop with {REDIRECT}" in notes(standby, "--stop", *ORDERS)
            assert wire.metadata(old).cluster_id == main.cluster_id
            assert "the source is alive. Clients" in notes(standby, "--stop", *ORDERS, REDIRECT)
            assert_closed(old)
        wait_behind(addresses, standby)
        produce(standby, "orders", 1)
        standby.kill()
        standby.restart()
        assert set(map(behind, addresses)) == {standby.cluster_id}

        start = "--start", "--mirror", "source", "--topics"
        with wire.Connection(addresses[1]) as old:
            other = create_topic(main, "other", 1)
            assert f"--start with {REDIRECT}" in notes(standby, *start, other)
            assert "every topic" in notes(standby, *start, "other,typo", REDIRECT, code=1)
            preview = notes(standby, *start, other, REDIRECT, "--dry-run")
            assert "both clusters: orders" in preview and "Restart the clients" in preview
            assert "still mirrored: other" in notes(standby, "--stop", *ORDERS, REDIRECT)
            assert wire.metadata(old).cluster_id == standby.cluster_id
            cli.must("--start", *ORDERS, REDIRECT, "--discard-local-records", "--export",
                     tmp_path / "saved", "--wait")
            assert_closed(old)
        wait_behind(addresses, main)
        assert f",{addresses[1]}) leads to the source" in cli.notes("--describe", "--verbose")


@pytest.mark.parametrize("api, settings", [("Produce", {"enable.idempotence": True}),
                                           ("AddPartitionsToTxn", {"transactional.id": "early"})])
def test_write_that_comes_during_a_drain_is_stored_after_the_stop(main, tmp_path, api, settings):
    with standby_of(main) as (standby, _):
        assert_refuses_writes(standby, "orders")
        results, statistics = [], ['{"brokers": {}}']
        producer = confluent.producer(standby, stats_cb=statistics.append, **settings,
                                      **{"statistics.interval.ms": 100})
        if "transactional.id" in settings:
            producer.init_transactions(30)
            producer.begin_transaction()

        def attempts():
            producer.poll(0.1)
            brokers = json.loads(statistics[-1])["brokers"].values()
            return sum(broker["req"].get(api, 0) for broker in brokers)
        with draining(standby, tmp_path / "drain"):
            producer.produce("orders", "early", on_delivery=lambda error, _: results.append(error))
            harness.eventually(lambda: attempts() > 1 or results, what="a retry")
            notes(standby, "--stop", *ORDERS)
        assert producer.flush(30) == 0 and [*map(str, results)] == ["None"]


def test_port_refuses_connections_only_during_a_drain_that_redirects(main, tmp_path):
    with standby_of(main) as (standby, addresses):
        def leads_to():
            return standby.mirrors().describe()[0]["bootstrap"]["leadsTo"]
        with draining(standby, tmp_path / "drill"):
            assert leads_to() == "source"
        with draining(standby, tmp_path / "cancelled", REDIRECT) as drain:
            wait_behind(addresses, None)
            assert leads_to() == "nowhere"
            drain.interrupt()
            assert leads_to() == "source"
        wait_behind(addresses, main)
        notes(standby, "--stop", "--drain", "--quiet-period", "100ms", *ORDERS, REDIRECT)
        wait_behind(addresses, standby)


@pytest.mark.long
def test_lease_outlasts_a_frozen_source_but_not_a_killed_tool(main, tmp_path):
    with standby_of(main) as (standby, addresses):
        with draining(standby, tmp_path / "drain", REDIRECT) as drain:
            wait_behind(addresses, None)
            os.kill(main.process.pid, signal.SIGSTOP)
            opened = []

            def check_has_timed_out():
                opened.extend(filter(harness.accepts_connections, addresses))
                return "- the source:" in drain.tail()
            harness.eventually(check_has_timed_out)
            os.kill(main.process.pid, signal.SIGCONT)
            assert not opened
        wait_behind(addresses, main)


@pytest.mark.promise_stop_never_needs_the_source
def test_connection_that_waits_for_a_dead_source_is_served_after_the_redirect(main):
    patient = {"socket.connection.setup.timeout.ms": 60_000}
    with standby_of(main, nodes=1, overrides=patient) as (standby, [address]):
        main.kill()
        with wire.Connection(address) as waiting:
            assert "is alive" not in notes(standby, "--stop", *ORDERS, REDIRECT)
            assert wire.metadata(waiting).cluster_id == standby.cluster_id


def test_describe_reports_growth_at_the_source_unless_it_mirrors_back(main):
    with standby_of(main, nodes=1) as (standby, _):
        cli, back = standby.mirrors(), main.mirrors()
        cli.stop("source", "orders")
        assert "sourceGrowth" not in cli.describe()[0]
        produce(main, "orders", 3)
        harness.eventually(lambda: cli.describe()[0].get("sourceGrowth") == 3)
        harness.eventually(
            lambda: "orders 0: the source has grown by 3 records" in cli.notes("--describe"))
        produce(standby, "orders", 5)
        back.create("back", standby.bootstrap)
        back.start("back", "orders", discard=True)
        back.wait_state("back", "orders", "MIRRORING", lag=0)
        assert "sourceGrowth" not in cli.describe()[0]


def test_port_in_use_is_reported_and_retried_until_the_setting_is_removed(main):
    [port] = harness.free_ports(1)
    address = f"127.0.0.1:{port}"
    with harness.Heliograph(nodes=1, overrides=SMALL) as standby:
        cli = standby.mirrors()
        with socket.create_server(("127.0.0.1", port)):
            cli.create("m", f"127.0.0.1:1,{main.bootstrap}", **{PORT: port})
            assert "the bootstrap port on broker 1: " in cli.notes("--describe")
            cli.start("m", "orders")
            assert "unusable on broker 1" in notes(
                standby, "--stop", "--mirror", "m", "--topics", "orders", REDIRECT, "--dry-run")
        wait_behind([address], main)
        assert {behind(address) for _ in range(10)} == {main.cluster_id}
        subprocess.run([standby.binary, "kafka-configs", "--bootstrap-server", standby.bootstrap,
                        "--entity-type", "mirrors", "--entity-name", "m", "--alter",
                        "--delete-config", PORT], check=True)
        wait_behind([address], None)


class FewFiles(harness.Heliograph):
    def command(self, ready_file):
        return ["bash", "-c", 'ulimit -n 512 && exec "$@"', "-", *super().command(ready_file)]


def connect_from(source, address):
    """A full port may reset the connection before `connect` returns. It then counts as closed."""
    host, port = address.split(":")
    connection = socket.socket()
    connection.settimeout(20)
    connection.bind((source, 0))
    with contextlib.suppress(ConnectionResetError):
        connection.connect((host, int(port)))
    return connection


def is_open(connection):
    return not select.select([connection], [], [], 0)[0]


@pytest.mark.parametrize("settings, limit", [({}, 26), ({"max.connections": 20}, 20)],
                         ids=["its own limit", "max.connections"])
def test_full_port_closes_connections_of_the_address_that_has_the_most(main, settings, limit):
    arguments = ["--mirror-from", main.bootstrap, "--topics", "orders", "--bootstrap-port", "0"]
    with FewFiles(1, SMALL | settings, arguments=arguments) as standby, \
            contextlib.ExitStack() as stack:
        address = standby.ready["mirror_bootstrap"]["source"]
        older = stack.enter_context(wire.Connection(address))
        assert wire.metadata(older).cluster_id == main.cluster_id
        silent = [stack.enter_context(connect_from("127.0.0.2", address)) for _ in range(45)]
        assert behind(address) == main.cluster_id
        assert wire.metadata(older).cluster_id == main.cluster_id
        if settings:
            # Beyond max.connections they wait, and one is closed for each of another address.
            assert limit // 2 < sum(map(is_open, silent)) < len(silent)
        else:
            harness.eventually(lambda: limit // 2 < sum(map(is_open, silent)) < limit)


def test_idle_relayed_connection_is_closed(main):
    with standby_of(main, nodes=1, overrides={"connections.max.idle.ms": 2000}) as (_, [address]):
        with wire.Connection(address) as relayed:
            wire.metadata(relayed)
            assert_closed(relayed)
        wait_behind([address], main)


def test_tls_and_logins_are_end_to_end(tmp_path):
    def secured(*more):
        return harness.Heliograph(1, SMALL, arguments=["--tls", "--user", "alice:secret", *more])

    def answers(cluster):
        """Each cluster has a CA of its own."""
        client = AdminClient({
            "bootstrap.servers": f"127.0.0.1:{port}", "security.protocol": "SASL_SSL",
            "ssl.ca.location": cluster.ready["ca_certificate"], "sasl.mechanism": "PLAIN",
            "sasl.username": "alice", "sasl.password": "secret"})
        return client.list_topics(timeout=20).cluster_id == cluster.cluster_id

    [port] = harness.free_ports(1)
    with secured("--topic", "orders") as main, secured() as standby:
        cli, settings = standby.mirrors(), tmp_path / "mirror.properties"
        login = "--command-config", standby.ready["client_config"]["java"]
        settings.write_text(Path(main.ready["client_config"]["java"]).read_text()
                            + f"\nbootstrap.servers={main.bootstrap}\n{PORT}={port}\n")
        cli.must("--create", "--mirror", "source", "--mirror-config", settings, *login)
        cli.must("--start", *ORDERS, *login)
        assert answers(main)
        cli.must("--stop", *ORDERS, REDIRECT, *login)
        assert answers(standby)
