"""A JAAS file and unsigned tokens admit the same logins as on Apache Kafka."""

import harness
import pytest
from confluent_kafka.admin import AdminClient
from harness.clusters import servers
from harness.security.users import PLAIN

pytestmark = pytest.mark.mirroring

SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
OAUTH = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
UNSIGNED = {"sasl.oauthbearer.unsafe.allow.unsigned.tokens": "true"}
FILE = rf"""
/** The users. **/
KafkaServer{{
    {PLAIN} serviceName="kafka" username="node" password="x"
    user_node=x // user_gone="x"
    user_ada="a//\"{{;" user_bob="${{bob.password}}";
    {PLAIN} user_ada="second" user_eve="x";
    {SCRAM} user_scram="x";
}};
tokens.KafkaServer {{ {OAUTH} unsecuredLoginStringClaim_sub="node"; }};
own.KafkaServer {{ {PLAIN} user_own="x"; }};
KafkaClient {{ {PLAIN} username="eve" password="x"; }};
Client {{ org.apache.zookeeper.server.auth.DigestLoginModule required username="zk"; }};
"""
LISTENERS = ["SHARED", "OWN", "INLINE", "TOKENS"]
SETTINGS = {
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT," + ",".join(
        f"{name}:SASL_PLAINTEXT" for name in [*LISTENERS, "CONTROLLER"]),
    "sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.controller.protocol": "PLAIN",
    "listener.name.tokens.sasl.enabled.mechanisms": "OAUTHBEARER",
    "listener.name.inline.plain.sasl.jaas.config": f'{PLAIN} user_inline="x";'}
LOGINS = {
    ("SHARED", "ada", r'a//\"{;'): True, ("SHARED", "ada", "second"): False,
    ("SHARED", "bob", "his"): True, ("SHARED", "eve", "x"): True, ("SHARED", "gone", "x"): False,
    ("SHARED", "scram", "x"): False, ("SHARED", "own", "x"): False,
    ("OWN", "own", "x"): True, ("OWN", "eve", "x"): False,
    ("INLINE", "inline", "x"): True, ("INLINE", "eve", "x"): False}


class Setup:
    def __init__(self, directory, text=FILE):
        self.client, file = directory / "client.properties", directory / "jaas.conf"
        file.write_text(text)
        self.options = ["-Dbob.password=his", f"-Djava.security.auth.login.config={file}"]
        self.environment = {"KAFKA_OPTS": " ".join(self.options)}
        self.at = {name: f"127.0.0.1:{harness.free_ports(1)[0]}" for name in LISTENERS}
        self.listeners = "".join(f",{name}://{address}" for name, address in self.at.items())

    def admits(self, listener, module="", mechanism="PLAIN"):
        self.client.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n"
                               "sasl.jaas.config=" + module.replace("\\", "\\\\"))
        return servers.run("kafka-topics", "--bootstrap-server", self.at[listener], "--list",
                           "--command-config", self.client,
                           environment=self.environment).returncode == 0

    def check(self):
        assert LOGINS == {
            (at, user, secret): self.admits(at, f'{PLAIN} username="{user}" password="{secret}";')
            for at, user, secret in LOGINS}
        assert self.admits("SHARED"), "tools take the section KafkaClient"
        token = f'{OAUTH} unsecuredLoginStringClaim_sub="ada"'
        assert self.admits("TOKENS", f"{token};", "OAUTHBEARER")
        expired = f'{token} unsecuredLoginLifetimeSeconds="0";'
        assert not self.admits("TOKENS", expired, "OAUTHBEARER")
        client = AdminClient({
            "bootstrap.servers": self.at["TOKENS"], "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "OAUTHBEARER", "enable.sasl.oauthbearer.unsecure.jwt": True,
            "sasl.oauthbearer.config": "principal=ada"})
        assert client.list_topics(timeout=30).brokers


def test_nodes_and_tools_take_their_logins_from_the_file(tmp_path):
    setup = Setup(tmp_path)
    with servers.Cluster([servers.CONTROLLER, servers.BROKER], SETTINGS | UNSIGNED, start=False,
                         environment=setup.environment) as cluster:
        cluster.nodes[2].settings["listeners"] += setup.listeners
        cluster.start()
        setup.check()
        for variable in ("JAVA_TOOL_OPTIONS", "KAFKA_JMX_OPTS"):
            setup.environment = {variable: " ".join(setup.options)}
            assert setup.admits("SHARED"), variable
        assert "TOKENS accepts unsigned tokens" in cluster.processes[2].logged()


@pytest.mark.long
def test_kafka_admits_the_same_logins(tmp_path):
    setup = Setup(tmp_path)
    kafka = harness.Kafka(java_options=setup.options)
    clients = f"PLAINTEXT://{kafka.bootstrap}{setup.listeners}"
    kafka.overrides = {
        **SETTINGS, "advertised.listeners": clients,
        "listeners": f"{clients},CONTROLLER://127.0.0.1:{kafka.controllers[0]}"}
    with kafka:
        setup.check()


@pytest.mark.parametrize("text, expected", [
    (FILE, "unsafe.allow.unsigned.tokens=true"),
    (f'KafkaServer {{ {PLAIN} user_a="hunter2" }};', "semicolon"),
    (f'{PLAIN} user_a="hunter2";', "Name { login modules }"),
    (f'KafkaServer {{ {PLAIN} user_a="${{hunter2}}"; }};', "no -D option"),
], ids=["unsigned", "semicolon", "section", "property"])
def test_unusable_file_stops_the_start(tmp_path, text, expected):
    setup, node = Setup(tmp_path, text), servers.Node(1, servers.COMBINED, tmp_path, "127.0.0.1")
    node.settings |= {**SETTINGS, "listeners": node.settings["listeners"] + setup.listeners}
    done = servers.run("server", node.file(), "--check", environment=setup.environment)
    assert done.returncode == 1 and expected in done.stderr and "hunter2" not in done.stderr, done
