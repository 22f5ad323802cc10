"""Broker, topic and client settings of public projects (settings.json) work as they stand."""

import re
from types import SimpleNamespace

import harness
import pytest
from confluent_kafka.admin import ConfigResource, NewTopic, ResourceType
from harness.clients.confluent import write_read_and_commit
from harness.clusters import servers
from harness.clusters.real_settings import BROKERS, CLIENTS, TOPICS, WITH_JAAS_FILE
from harness.security.certificates import STORE_PASSWORD, Issuer
from harness.security.users import PLAIN

pytestmark = pytest.mark.mirroring

PORT = re.compile(r"(?<=127\.0\.0\.1:)\d+")


def properties_file(entry, directory):
    """Writes the entry's settings, with free ports and a log directory of the test's."""
    settings = {**entry["settings"], "log.dirs": directory / "data"}
    text = "".join(f"{key}={value}\n" for key, value in settings.items())
    ports = set(PORT.findall(text))
    free = dict(zip(ports, harness.free_ports(len(ports))))
    path = directory / "server.properties"
    path.write_text(PORT.sub(lambda port: str(free[port[0]]), text))
    return path


@pytest.mark.parametrize("entry", BROKERS)
def test_broker_starts_takes_a_write_and_commits_an_offset(entry, tmp_path):
    environment = {"CLUSTER_ID": entry["cluster_id"]} if "cluster_id" in entry else {}
    if entry in WITH_JAAS_FILE:
        (tmp_path / "jaas").write_text(f'KafkaServer {{ {PLAIN} user_a="x"; }};')
    # Without SASL, the file need not exist.
    environment["KAFKA_OPTS"] = f"-Djava.security.auth.login.config={tmp_path}/jaas"
    server = servers.Server([properties_file(entry, tmp_path)], tmp_path / "run", environment)
    try:
        ready = server.wait_ready()
        if "cluster_id" in entry:
            assert ready["cluster_id"] == entry["cluster_id"]
        cluster = SimpleNamespace(bootstrap=ready["bootstrap"], replication=1)
        if entry in WITH_JAAS_FILE:
            text = (tmp_path / "server.properties").read_text()
            cluster.bootstrap = re.search(r"PLAIN://([\d.:]+)", text)[1]
        write_read_and_commit(cluster, harness.create_topic(cluster, "orders", 1))
        for name in {"max.request.size", "num.network.threads"} & set(entry["settings"]):
            assert server.logged().count(name) == 1, server.logged()
    finally:
        server.kill()


@pytest.mark.parametrize("entry", WITH_JAAS_FILE)
def test_broker_without_its_jaas_file_is_refused(entry, tmp_path):
    done = servers.run("server", properties_file(entry, tmp_path), "--format")
    assert done.returncode == 1 and "KAFKA_OPTS" in done.stderr, done
    assert not (tmp_path / "data").exists()


def test_topics_created_on_demand_follow_the_brokers_file():
    with servers.Cluster([servers.CONTROLLER, servers.BROKER], start=False) as cluster:
        for name in ("offsets.topic.replication.factor", "offsets.topic.num.partitions"):
            cluster.nodes[1].settings[name] = None
        cluster.nodes[2].settings.update({"num.partitions": 2, "offsets.topic.num.partitions": 3})
        write_read_and_commit(cluster.start(), "orders")
        topics = harness.admin(cluster.bootstrap).list_topics(timeout=10).topics
        sizes = {name: len(topic.partitions) for name, topic in topics.items()}
        assert sizes == {"orders": 2, "__consumer_offsets": 3}


@pytest.mark.parametrize("entry", TOPICS)
def test_topic_keeps_its_settings_and_takes_a_write(entry):
    with harness.Heliograph(nodes=3) as cluster:
        admin = harness.admin(cluster.bootstrap)
        topic = NewTopic("orders", entry["partitions"], entry["replication_factor"],
                         config=entry["settings"])
        admin.create_topics([topic])["orders"].result(20)
        write_read_and_commit(cluster, "orders")
        resource = ConfigResource(ResourceType.TOPIC, "orders")
        shown = admin.describe_configs([resource])[resource].result(20)
        assert {key: shown[key].value for key in entry["settings"]} == entry["settings"]


def test_client_files_create_mirrors_with_a_note_on_ignored_keys(tmp_path):
    issuer, key_password = Issuer(tmp_path), "schlüssel"
    local = {"bootstrap.servers": "SSL://:1", "ssl.keystore.location": issuer.keystore("user"),
             "ssl.truststore.location": issuer.truststore("JKS"),
             **{f"ssl.{of}.password": STORE_PASSWORD for of in ("key", "keystore", "truststore")}}
    files = [{key: local.get(key, value) for key, value in file.items()} for file in CLIENTS]
    files.append(local | {"security.protocol": "SSL", "ssl.key.password": key_password,
                          "ssl.keystore.location": issuer.jks_keystore("old", key_password)})
    with harness.Heliograph(nodes=1) as cluster:
        port = cluster.bootstrap.rsplit(":", 1)[1]
        for number, settings in enumerate(files):
            path = tmp_path / "client.properties"
            path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
            created = servers.run("kafka-mirrors", "--bootstrap-server", f":{port}", "--create",
                                  "--mirror", f"m{number}", "--mirror-config", path)
            assert created.returncode == 0, created
            shown = servers.run("kafka-configs", "--bootstrap-server", f"PLAINTEXT://:{port}",
                                "--describe", "--entity-type", "mirrors",
                                "--entity-name", f"m{number}")
            for key in settings:
                is_used = key.startswith(("bootstrap.", "security.", "sasl.", "ssl."))
                assert (f" {key}=" in shown.stdout) == is_used, shown
                assert is_used or key in created.stderr, created
