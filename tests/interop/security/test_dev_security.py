"""`heliograph dev` with --tls, --user and --acls: clients need nothing but the files it writes."""

import contextlib
import json
import os
from pathlib import Path

import harness
import kafka
import pytest
from confluent_kafka import Producer
from harness.clients import load
from harness.clusters import servers
from harness.protocol import wire

pytestmark = pytest.mark.mirroring

# It needs the escapes of properties files and of JAAS.
PASSWORD = 'p:ä"s\\s; #'


@pytest.fixture(scope="module")
def encrypted():
    with harness.Heliograph(2, {"ssl.client.auth": "required"}, links="tcp",
                            arguments=["--tls", "--strict", "--topic", "orders:2"]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def closed():
    arguments = ["--tls", "--acls", "--user", f"admin:{PASSWORD}", "--user", "bob:his", "--strict",
                 "--topic", "orders:2"]
    with harness.Heliograph(2, links="tcp", arguments=arguments) as cluster:
        yield cluster


def librdkafka(cluster, user=None):
    files = cluster.ready["users"][user] if user else cluster.ready["client_config"]
    return dict(line.split("=", 1) for line in Path(files["librdkafka"]).read_text().splitlines())


def write(settings, value=b"record"):
    """The name of the first error, or None once a record is acknowledged."""
    outcomes = []
    producer = Producer({**settings, "error_cb": outcomes.append, "log_level": 0})
    producer.produce("orders", value, on_delivery=lambda error, _: outcomes.append(error))
    harness.eventually(lambda: producer.poll(0.02) and outcomes, interval=0)
    return outcomes[0] and outcomes[0].name()


def test_java_connects_with_the_generated_files(encrypted, closed, tmp_path):
    files = [cluster.ready["client_config"]["java"] for cluster in (encrypted, closed)]
    older = tmp_path / "older.properties"
    older.write_text(Path(files[0]).read_text() + "ssl.enabled.protocols=TLSv1.2\n")
    assert harness.java("LoginRound", "orders", *files, older).split() == ["ok"] * 3


def test_kafka_python_connects_with_the_generated_certificates(encrypted):
    with contextlib.closing(kafka.KafkaProducer(
            bootstrap_servers=encrypted.bootstrap, security_protocol="SSL",
            ssl_cafile=encrypted.ready["ca_certificate"],
            ssl_certfile=librdkafka(encrypted)["ssl.certificate.location"],
            ssl_keyfile=librdkafka(encrypted)["ssl.key.location"])) as producer:
        assert producer.send("orders", b"record").get(30).offset >= 0


def test_large_records_pass_a_slow_link_and_the_ca_survives_a_restart(encrypted):
    settings, value = librdkafka(encrypted), os.urandom(900_000)
    settings["ssl.ca.pem"] = Path(settings.pop("ssl.ca.location")).read_text()
    assert write(settings, value) is None
    encrypted.process.stop()
    encrypted.restart().chaos("slow", from_="all", to="clients", delay_ms=1)
    records = load.read_all(encrypted.bootstrap, "orders", 2, **settings)
    assert value in [record[3] for record in records]


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
def test_first_user_logs_in_with_each_mechanism(closed, mechanism):
    settings = {**librdkafka(closed), "sasl.mechanism": mechanism}
    assert write(settings) is None
    assert write({**settings, "sasl.password": "his"}) == "_AUTHENTICATION"


def test_other_users_have_no_permissions(closed):
    assert write(librdkafka(closed, "bob")) == "TOPIC_AUTHORIZATION_FAILED"


def test_secrets_are_only_in_files_of_their_owner(closed):
    files = [closed.directory / "ready.json", *(closed.data() / "security").iterdir()]
    assert {file.stat().st_mode & 0o777 for file in files} == {0o600}
    harness.eventually(lambda: "--command-config" in closed.tail(), what="the banner")
    logged = closed.process.log.read_text()
    assert "p:ä" not in logged and closed.ready["http_token"] not in logged


def test_http_api_needs_the_token_which_the_chaos_tool_finds(closed):
    with pytest.raises(harness.ChaosError, match="unauthorized"):
        harness.chaos_request(closed.http)
    assert len(harness.chaos_request(closed.http, token=closed.ready["http_token"])["nodes"]) == 2
    done = servers.run("chaos", "--http", closed.http, "--json", "status")
    assert json.loads(done.stdout)["cluster_id"] == closed.cluster_id, done


def test_user_alone_requires_a_login_and_mirror_from_has_one():
    with harness.Heliograph(1, arguments=["--topic", "orders"]) as source, harness.Heliograph(
            1, arguments=["--user", "a:b", "--mirror-from", source.bootstrap, "--topics", "orders"]
    ) as cluster:
        with pytest.raises(OSError), wire.Connection(cluster.bootstrap) as connection:
            wire.metadata(connection)
        harness.eventually(lambda: "Mirroring 1 topic from" in cluster.tail())
        assert write(librdkafka(cluster)) == "POLICY_VIOLATION"


@pytest.mark.parametrize("arguments", ["--acls", "--user hunter2", "--user ../a:hunter2",
                                       "--user a:", "--user a:hunter2 --user a:hunter2"])
def test_invalid_users_are_refused_without_their_passwords(arguments):
    done = servers.run("dev", "--port", 0, *arguments.split())
    assert done.returncode == 1 and "user" in done.stderr and "hunter2" not in done.stderr
