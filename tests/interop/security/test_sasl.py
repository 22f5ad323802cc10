"""Java, librdkafka and kafka-python log in with every mechanism, and only with valid secrets."""

import contextlib
import logging
import re
import time

import harness
import kafka
import pytest
from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import (
    AdminClient,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)
from harness.clusters import servers
from harness.security.certificates import Issuer
from harness.security.token_endpoint import KeyEndpoint
from kafka.net.sasl.oauth import AbstractTokenProvider

pytestmark = pytest.mark.mirroring

SCRAM = ["SCRAM-SHA-256", "SCRAM-SHA-512"]
MECHANISMS = ["PLAIN", *SCRAM, "OAUTHBEARER"]
PASSWORD, WRONG, TOPIC = "open-sesame", "open-barley", "logins"
PACKAGE = "org.apache.kafka.common.security"
PLAIN_MODULE = f"{PACKAGE}.plain.PlainLoginModule required"
SCRAM_MODULE = f"{PACKAGE}.scram.ScramLoginModule required"
OAUTH_MODULE = f"{PACKAGE}.oauthbearer.OAuthBearerLoginModule required"


def format_with_users(node, *users):
    added = [f"--add-scram={mechanism}=[name={user},password={PASSWORD}]"
             for user in users for mechanism in SCRAM]
    done = servers.run("kafka-storage", "format", "-t", "secured", "-c", node.file(), *added)
    assert done.returncode == 0, done
    return done


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """One node. `secure` has the client settings for SASL_SSL; `brief` for a listener without TLS
    whose sessions last 1.5 s."""
    issuer = Issuer(tmp_path_factory.mktemp("certificates"))
    identity = issuer.identity("localhost", "subjectAltName=DNS:localhost,IP:127.0.0.1")
    with KeyEndpoint(identity) as keys, servers.Cluster([servers.COMBINED], start=False) as it:
        node = it.nodes[1]
        secure, brief = (f"127.0.0.1:{port}" for port in harness.free_ports(2))
        node.settings["listeners"] += f",SASL_SSL://{secure},SASL_PLAINTEXT://{brief}"
        node.settings.update({
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,"
                                              "SASL_SSL:SASL_SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
            "ssl.keystore.type": "PEM", "ssl.keystore.location": identity,
            "sasl.enabled.mechanisms": ",".join(MECHANISMS),
            "sasl.oauthbearer.jwks.endpoint.url": keys.url,
            "sasl.oauthbearer.expected.audience": "kafka",
            "sasl.oauthbearer.expected.issuer": keys.url,
            "connection.failed.authentication.delay.ms": 0,
            "listener.name.sasl_ssl.plain.sasl.jaas.config":
                f'{PLAIN_MODULE} user_alice="{PASSWORD}";',
            "listener.name.sasl_ssl.oauthbearer.sasl.jaas.config":
                f'{OAUTH_MODULE} ssl.truststore.location="{issuer.file}";',
            "listener.name.sasl_plaintext.sasl.enabled.mechanisms": SCRAM[0],
            "listener.name.sasl_plaintext.connections.max.reauth.ms": 1500})
        format_with_users(node, "alice")
        it.environment = {"RUST_LOG": "debug"}
        harness.create_topic(it.start(), TOPIC, 1)
        it.secure = {"bootstrap.servers": secure, "security.protocol": "SASL_SSL"}
        it.brief = {"bootstrap.servers": brief, "security.protocol": "SASL_PLAINTEXT"}
        it.ca = str(issuer.file)
        it.tokens = {PASSWORD: keys.token("alice", "kafka"), WRONG: keys.token("alice", "mail")}
        yield it
        logged = it.processes[1].logged()
        assert not any(secret in logged for secret in (PASSWORD, WRONG, *it.tokens.values()))


def librdkafka(cluster, mechanism, password=PASSWORD, user="alice"):
    settings = {**cluster.secure, "sasl.mechanism": mechanism, "ssl.ca.location": cluster.ca}
    if mechanism == "OAUTHBEARER":
        return {**settings, "oauth_cb": lambda _: (cluster.tokens[password], time.time() + 3600)}
    return {**settings, "sasl.username": user, "sasl.password": password}


def can_write(settings):
    """True once a record is acknowledged, False once the login is refused."""
    outcomes = []

    def on_error(error):
        if error.code() == KafkaError._AUTHENTICATION:
            outcomes.append(False)
    producer = Producer({**settings, "error_cb": on_error, "log_level": 0})
    # It is larger than any request may be before the login.
    producer.produce(TOPIC, bytes(600_000),
                     on_delivery=lambda error, _: outcomes.append(error or True))
    harness.eventually(lambda: producer.poll(0.02) and outcomes, interval=0)
    assert isinstance(outcomes[0], bool), outcomes
    return outcomes[0]


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_librdkafka_needs_a_valid_secret(cluster, mechanism):
    assert can_write(librdkafka(cluster, mechanism))
    assert not can_write(librdkafka(cluster, mechanism, WRONG))


def test_librdkafka_renews_its_login_on_an_open_connection(cluster, caplog):
    caplog.set_level(logging.DEBUG, "librdkafka")
    producer = Producer({**librdkafka(cluster, SCRAM[0]), **cluster.brief, "debug": "broker",
                         "logger": logging.getLogger("librdkafka")})

    def has_renewed():
        producer.produce(TOPIC, b"record")
        assert producer.flush(30) == 0
        states = " ".join(re.findall(r"/1: Broker changed state \w+ -> (\w+)", caplog.text))
        return "UP REAUTH AUTH_HANDSHAKE AUTH_REQ UP" in states
    harness.eventually(has_renewed)


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_kafka_python_logs_in(cluster, mechanism):
    class Tokens(AbstractTokenProvider):
        def token(self):
            return cluster.tokens[PASSWORD]
    settings = {key.replace(".", "_"): value for key, value in cluster.secure.items()}
    with contextlib.closing(kafka.KafkaProducer(
            **settings, ssl_cafile=cluster.ca, sasl_mechanism=mechanism,
            sasl_plain_username="alice", sasl_plain_password=PASSWORD,
            sasl_oauth_token_provider=Tokens())) as producer:
        assert producer.send(TOPIC, b"record").get(30).offset >= 0


def test_java_needs_a_valid_secret_and_renews_its_login(cluster, tmp_path, unique):
    def file(mechanism, password, more=()):
        path = tmp_path / unique("client")
        module = PLAIN_MODULE if mechanism == "PLAIN" else SCRAM_MODULE
        settings = {**cluster.secure, "sasl.mechanism": mechanism, "enable.idempotence": "false",
                    "ssl.truststore.type": "PEM", "ssl.truststore.location": cluster.ca,
                    "sasl.jaas.config": f'{module} username="alice" password="{password}";',
                    **dict(more)}
        if mechanism == "OAUTHBEARER":
            token = path.with_suffix(".jwt")
            token.write_text(cluster.tokens[password])
            settings |= {"sasl.jaas.config": f"{OAUTH_MODULE};",
                         "sasl.oauthbearer.token.endpoint.url": token.as_uri(),
                         "sasl.login.callback.handler.class":
                             f"{PACKAGE}.oauthbearer.OAuthBearerLoginCallbackHandler"}
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return path
    files = [file(mechanism, secret) for mechanism in MECHANISMS for secret in (PASSWORD, WRONG)]
    files.append(file(SCRAM[0], PASSWORD, {**cluster.brief, "await.renewal": "true"}))
    output = harness.java("LoginRound", TOPIC, *files, timeout=150)
    assert re.findall(r"(?m)^[a-z-]+$", output) == ["ok", "refused"] * 4 + ["ok"], output


def test_scram_user_can_log_in_from_its_creation_until_its_deletion(cluster):
    admin, sha512 = AdminClient(librdkafka(cluster, "PLAIN")), ScramMechanism.SCRAM_SHA_512
    user = "b=o,b"
    upsertion = UserScramCredentialUpsertion(user, ScramCredentialInfo(sha512, 5000), b"his")
    admin.alter_user_scram_credentials([upsertion])[user].result(30)
    described = admin.describe_user_scram_credentials().result(30)
    assert {name: [info.iterations for info in one.scram_credential_infos]
            for name, one in described.items()} == {"alice": [4096, 4096], user: [5000]}
    assert can_write(librdkafka(cluster, SCRAM[1], "his", user))
    assert not can_write(librdkafka(cluster, SCRAM[0], "his", user))

    deletion = UserScramCredentialDeletion(user, sha512)
    admin.alter_user_scram_credentials([deletion])[user].result(30)
    assert not can_write(librdkafka(cluster, SCRAM[1], "his", user))
    with pytest.raises(KafkaException, match="RESOURCE_NOT_FOUND"):
        admin.describe_user_scram_credentials([user])[user].result(30)


def test_nodes_log_in_as_initial_users_and_a_deleted_one_stays_deleted_after_a_crash():
    secured = {
        "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
        "inter.broker.listener.name": "PLAINTEXT", "sasl.enabled.mechanisms": SCRAM[0],
        "sasl.mechanism.controller.protocol": SCRAM[0],
        "sasl.mechanism.inter.broker.protocol": SCRAM[0],
        "sasl.jaas.config": f'{SCRAM_MODULE} username="node" password="{PASSWORD}";'}
    roles = [servers.CONTROLLER, servers.CONTROLLER, servers.BROKER]
    with servers.Cluster(roles, secured, start=False) as nodes:
        for node in nodes.nodes.values():
            warnings = format_with_users(node, "node", "alice").stderr
            assert ("--add-scram is ignored" in warnings) == (node.roles == servers.BROKER)
            assert not any(PASSWORD.encode() in file.read_bytes() for file in node.data.iterdir())
        # Their stores may not show yet that the cluster's creation is committed.
        nodes.start(1, 2).kill(1, 2)
        alice = {"bootstrap.servers": nodes.start().bootstrap, "sasl.mechanism": SCRAM[0],
                 "security.protocol": "SASL_PLAINTEXT", "sasl.username": "alice",
                 "sasl.password": PASSWORD, "log_level": 0}
        admin = AdminClient(alice)
        deletion = UserScramCredentialDeletion("alice", ScramMechanism.SCRAM_SHA_256)
        admin.alter_user_scram_credentials([deletion])["alice"].result(30)
        nodes.kill()
        nodes.start()
        assert not can_write(alice)
        assert can_write({**alice, "sasl.username": "node"})
