"""The status and the metrics of a standby whose certificates expire."""

import datetime
import json
import re
import shutil

import harness
import pytest
from harness.clusters import servers
from harness.security.certificates import Issuer

pytestmark = pytest.mark.mirroring

PROTOCOLS = {"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,APPS:SSL"}
AUTHORITY = """
[ca]
default_ca = own
[own]
database = index
new_certs_dir = .
rand_serial = yes
default_md = sha256
policy = any
[any]
commonName = supplied
"""


def keystore_ending_in(issuer, days):
    """A keystore that was issued a year ago. Only `openssl ca` can choose such dates."""
    def date(days):
        return f"{datetime.datetime.now(datetime.UTC) + datetime.timedelta(days):%Y%m%d%H%M%SZ}"

    keystore = issuer.identity(f"days{days}")
    key, request, certificate = map(keystore.with_suffix, (".key", ".csr", ".crt"))
    (issuer.directory / "ca.cnf").write_text(AUTHORITY)
    (issuer.directory / "index").touch()
    issuer.run("openssl", "ca", "-batch", "-notext", "-config", "ca.cnf", "-cert", issuer.file,
               "-keyfile", f"{issuer.name}.key", "-startdate", date(-365), "-enddate", date(days),
               "-in", request, "-out", certificate)
    keystore.write_text(key.read_text() + certificate.read_text())
    return keystore


def test_certificate_of_any_broker_warns_then_blocks_until_it_is_replaced(tmp_path):
    issuer = Issuer(tmp_path)
    valid, expiring, expired = (keystore_ending_in(issuer, days) for days in (100, 5, -1))
    keystore = shutil.copy(expiring, tmp_path / "keystore")
    with (harness.Heliograph(1) as kafka,
          servers.Cluster(overrides=PROTOCOLS, start=False) as standby):
        for node, port in zip(standby.nodes.values(), harness.free_ports(3), strict=True):
            node.settings["listeners"] += f",APPS://127.0.0.1:{port}"
            node.settings["ssl.keystore.location"] = keystore if node.id == 3 else valid
        standby.start()
        harness.create_topic(kafka, "orders", 1)

        def run(*arguments):
            return servers.run("standby", *arguments, "--on", standby.address(1),
                               environment={"XDG_CONFIG_HOME": str(tmp_path)})

        def status():
            result = json.loads(run("status", "--json").stdout)
            codes = [finding["code"] for finding in result["check"]["findings"]]
            return result["verdict"], [code for code in codes if code.startswith("certificates")]

        def metric(name):
            series = f'heliograph_certificate_{name}{{store="keystore of listener APPS"}}'
            text = standby.nodes[3].get("/metrics")[1]
            return float(re.search(re.escape(series) + r" (\S+)", text)[1])

        assert run("create", "--from", kafka.bootstrap, "--yes").returncode == 0
        harness.eventually(lambda: status() == ("ready", ["certificates-expiring"]), 60)
        assert ("the keystore of listener APPS on broker 3 (expires within 5 days)"
                in " ".join(run("status", "--all").stdout.split()))
        assert metric("needs_renewal") == 1 and metric("remaining_seconds") > 0
        shutil.copy(expired, keystore)
        harness.eventually(lambda: status() == ("not-ready", ["certificates-expired"]), 60)
        assert metric("remaining_seconds") < 0
        shutil.copy(valid, keystore)
        harness.eventually(lambda: status() == ("ready", []), 60)
        assert metric("needs_renewal") == 0


def test_expiring_certificate_of_kafka_is_a_warning_until_it_is_replaced(tmp_path):
    issuer = Issuer(tmp_path)
    keystore = keystore_ending_in(issuer, 5)
    settings = {**PROTOCOLS, "ssl.keystore.location": keystore}
    with (servers.Cluster([servers.COMBINED], settings, start=False) as kafka,
          harness.Heliograph(1) as standby):
        address = f"127.0.0.1:{harness.free_ports(1)[0]}"
        kafka.nodes[1].settings["listeners"] += f",APPS://{address}"
        harness.create_topic(kafka.start(), "orders", 1)
        client = tmp_path / "kafka.properties"
        trusted = issuer.file.read_text().replace("\n", " ")
        client.write_text(f"bootstrap.servers={address}\nsecurity.protocol=SSL\n"
                          f"ssl.truststore.type=PEM\nssl.truststore.certificates={trusted}\n"
                          "ssl.endpoint.identification.algorithm=\n")

        def run(*arguments):
            done = servers.run("standby", *arguments, "--on", standby.bootstrap,
                               environment={"XDG_CONFIG_HOME": str(tmp_path)})
            return " ".join((done.stdout + done.stderr).split())

        print(run("create", "--from", str(client), "--yes", "--force"))
        warning = "certificates of Kafka's brokers need to be renewed: the keystore on broker 1"
        harness.eventually(lambda: warning in run("status", "--all"), 30)
        shutil.copy(keystore_ending_in(issuer, 100), keystore)
        harness.eventually(lambda: warning not in run("status", "--all"), 30)
