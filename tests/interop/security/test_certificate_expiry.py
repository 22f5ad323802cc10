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
    protocols = {"listener.security.protocol.map":
                 "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,APPS:SSL"}
    with (harness.Heliograph(1) as kafka,
          servers.Cluster(overrides=protocols, start=False) as standby):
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
