"""Servers with TLS and logins on every listener: stores, principals, kill -9, new certificates."""

import shutil
import socket
import ssl

import harness
import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from harness.clients import load
from harness.clusters import servers
from harness.clusters.metrics import Scrape
from harness.security.certificates import STORE_PASSWORD, Issuer

pytestmark = pytest.mark.mirroring

HOSTS = "subjectAltName=IP:127.0.0.1"
LOGINS = ('org.apache.kafka.common.security.plain.PlainLoginModule required username="node" '
          'password="ours" user_node="ours" user_app="theirs";')
ACLS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/L", "super.users": "User:node;User:app"}


@pytest.fixture(scope="module")
def issuers(tmp_path_factory):
    """The old and the new issuer, each with a PEM keystore for `nodes`."""
    both = [Issuer(tmp_path_factory.mktemp(name), name) for name in ("old", "new")]
    for issuer in both:
        issuer.nodes = issuer.identity("NODE", HOSTS)
    return both


def served(address):
    """The certificate that a new connection gets."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with context.wrap_socket(socket.create_connection(address.split(":"), 20)) as connection:
        return ssl.DER_cert_to_PEM_cert(connection.getpeercert(True))


def certificate(keystore):
    return keystore.with_suffix(".crt").read_text()


def client_file(path, settings):
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return path


@pytest.mark.timeout(300)
@pytest.mark.promise_acknowledged_is_kept
def test_three_processes_survive_kill_and_a_new_issuer_under_load(issuers, tmp_path):
    old, new = issuers
    keystore, truststore, both = (tmp_path / name for name in ("keys", "trust", "both"))
    both.write_text(old.file.read_text() + new.file.read_text())
    shutil.copy(old.nodes, keystore)
    shutil.copy(old.file, truststore)
    settings = {
        **ACLS, **servers.CHAOS, "min.insync.replicas": 2,
        "listener.security.protocol.map": "PLAINTEXT:SASL_SSL,CONTROLLER:SSL",
        "ssl.keystore.location": keystore, "ssl.truststore.location": truststore,
        "ssl.client.auth": "required", "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN", "connections.max.reauth.ms": 2000,
        "listener.name.plaintext.plain.sasl.jaas.config": LOGINS}
    client = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(both), "log_level": 0,
              "sasl.mechanism": "PLAIN", "sasl.username": "app", "sasl.password": "theirs",
              "reconnect.backoff.max.ms": 200, "topic.metadata.refresh.interval.ms": 1000}
    with servers.Cluster(overrides=settings, arguments=["--strict"], start=False) as cluster:
        for node in cluster.nodes.values():
            node.settings["http.listener"] = f"https://{node.http}"
        admin = AdminClient({"bootstrap.servers": cluster.start().bootstrap, **client})
        admin.create_topics([NewTopic("orders", 3, 3)])["orders"].result(30)

        def is_in_sync():
            partitions = admin.list_topics("orders", 5).topics["orders"].partitions.values()
            return [len(partition.isrs) for partition in partitions] == [3] * 3

        def wait_progress():
            count = producer.sent + 20
            harness.eventually(lambda: len(producer.acknowledged) > count and is_in_sync(), 60)

        with load.Load(cluster.bootstrap, "orders", 200, **client) as producer:
            steps = (both, truststore), (new.nodes, keystore), (new.file, truststore)
            for source, target in steps:
                wait_progress()
                shutil.copy(source, target)
            for node in cluster.nodes.values():
                addresses = node.address, node.controller_address, node.http
                assert set(map(served, addresses)) == {certificate(new.nodes)}
            # It returns knowing only the new issuer, so the others must have reloaded both stores.
            cluster.kill(1)
            cluster.start()
            wait_progress()
            cluster.kill()
            cluster.start()
            wait_progress()
            acknowledged = producer.stop()
        assert not producer.failed
        load.assert_kept(acknowledged, load.read_all(cluster.bootstrap, "orders", 3, **client), "")

        for issuer, code in (new, 0), (old, 1):
            file = client_file(tmp_path / "client", {"security.protocol": "SSL",
                                                     "ssl.truststore.location": issuer.file})
            done = servers.run("chaos", "--http", cluster.http.replace("http:", "https:"),
                               "--command-config", file, "status",
                               environment={"HELIOGRAPH_TOKEN": servers.CHAOS["chaos.token"]})
            assert done.returncode == code, done


def test_replication_stream_ends_with_its_login_and_is_opened_again(issuers):
    """Replication also works without streams, so only the count of requests shows them."""
    issuer = issuers[0]
    settings = {
        **ACLS, "listener.security.protocol.map": "PLAINTEXT:SASL_SSL,CONTROLLER:SSL",
        "ssl.keystore.location": issuer.nodes, "ssl.truststore.location": issuer.file,
        "ssl.client.auth": "required", "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN", "connections.max.reauth.ms": 4000,
        "listener.name.plaintext.plain.sasl.jaas.config": LOGINS, "min.insync.replicas": 3}
    with servers.Cluster(overrides=settings) as cluster:
        client = {"bootstrap.servers": cluster.bootstrap, "security.protocol": "SASL_SSL",
                  "ssl.ca.location": str(issuer.file), "sasl.mechanism": "PLAIN",
                  "sasl.username": "app", "sasl.password": "theirs", "log_level": 0}
        admin = AdminClient(client)
        admin.create_topics([NewTopic("orders", 1, 3)])["orders"].result(30)
        producer = Producer({**client, "linger.ms": 0})

        def fetches():
            return sum(Scrape(cluster).values("requests_total", request="Fetch"))

        def writes_need_no_fetch():
            before, errors = fetches(), []
            for _ in range(5):
                producer.produce("orders", b"1", on_delivery=lambda error, _: errors.append(error))
                producer.flush(30)
            return errors == [None] * 5 and fetches() == before

        harness.eventually(writes_need_no_fetch, 60)
        while_streaming = fetches()
        harness.eventually(lambda: fetches() > while_streaming, 60)
        harness.eventually(writes_need_no_fetch, 60)


def test_kafka_configs_replaces_a_keystore_after_the_broker_has_checked_it(issuers, tmp_path):
    issuer, untrusted = issuers
    jks, pkcs12 = issuer.jks_keystore("Node", "key-secret"), issuer.keystore("node")
    settings = {
        **ACLS, "listener.security.protocol.map": "PLAINTEXT:SSL,CONTROLLER:SSL",
        "ssl.keystore.location": jks, "ssl.keystore.password": STORE_PASSWORD,
        "ssl.key.password": "key-secret", "ssl.truststore.location": issuer.file,
        "ssl.client.auth": "requested", "ssl.allow.dn.changes": "true",
        "ssl.endpoint.identification.algorithm": ""}
    anonymous = {"security.protocol": "SSL", "ssl.truststore.location": issuer.file,
                 "ssl.endpoint.identification.algorithm": ""}
    known = {**anonymous, "ssl.keystore.location": issuer.nodes}
    with servers.Cluster([servers.CONTROLLER, servers.BROKER], settings, start=False) as cluster:
        cluster.nodes[2].settings |= {
            "controller.quorum.voters": None,
            "controller.quorum.bootstrap.servers": cluster.nodes[1].controller_address}
        key = "listener.name.plaintext.ssl.keystore.location"

        def configs(*arguments, client=known):
            done = servers.run("kafka-configs", "--bootstrap-server", cluster.bootstrap,
                               "--command-config", client_file(tmp_path / "client", client),
                               "--entity-type", "brokers", "--entity-name", 2, *arguments)
            return " ".join((done.stdout + done.stderr).split())

        def replace(path, **more):
            return configs("--alter", "--add-config", f"{key}={path}", **more)

        cluster.start()
        assert "CLUSTER_AUTHORIZATION_FAILED" in replace(tmp_path / "none", client=anonymous)
        assert "cannot be read" in replace(tmp_path / "none")
        assert "would refuse" in replace(untrusted.nodes)
        assert served(cluster.bootstrap) == certificate(jks)
        assert "Completed" in replace(pkcs12)
        assert served(cluster.bootstrap) == certificate(pkcs12)
        cluster.kill(2)
        assert served(cluster.start().bootstrap) == certificate(pkcs12)
        assert f"{key}={pkcs12}" in configs("--describe")
        configs("--alter", "--delete-config", key)
        assert served(cluster.bootstrap) == certificate(jks)

        done = servers.run("server", cluster.nodes[2].file(), "--check",
                           "--override", "ssl.keystore.password=hunter2")
        assert done.returncode == 1 and "password is wrong" in done.stderr, done
        assert "hunter2" not in done.stderr


def test_server_warns_once_about_each_listener_that_is_open_to_other_machines(issuers):
    with servers.Cluster([servers.COMBINED], start=False) as cluster:
        node = cluster.nodes[1]
        node.settings["listeners"] += ",SSL://:0,MUTUAL://:0,SASL_SSL://:0"
        node.settings |= {
            **ACLS, "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,MUTUAL:SSL",
            "ssl.keystore.location": issuers[0].nodes, "ssl.truststore.location": issuers[0].file,
            "listener.name.mutual.ssl.client.auth": "required",
            "sasl.enabled.mechanisms": "SCRAM-SHA-256", "http.listener": ":0", **servers.CHAOS}
        lines = cluster.start().processes[1].logged().splitlines()
        (warning,) = [line for line in lines if "without a login" in line]
        assert " WARN " in warning and "listener SSL " in warning
        assert sum("chaos.token" in line and "unencrypted" in line for line in lines) == 1
