"""The names under which Apache Kafka is adopting KIP-1279, with `--recover` and `--failed`."""

import json
import shutil

import harness
import pytest
from harness.clients import load
from harness.clusters import servers
from harness.clusters.topics import create_topic, produce
from harness.security.users import User, login

pytestmark = pytest.mark.mirroring


def failed(cluster):
    done = servers.run("kafka-cluster-mirrors", "--bootstrap-server", cluster.bootstrap,
                       "--describe", "--failed", "--json")
    return {row["topic"]: (row["reason"] or {}).get("text") for row in json.loads(done.stdout)}


def test_settings_are_stored_under_our_names(single):
    single.mirrors().create("names", "127.0.0.1:1",
                            **{"acls.include": "*", "groups.exclude": "gone"})
    configs = ["kafka-configs", "--bootstrap-server", single.bootstrap,
               "--entity-type", "mirrors", "--entity-name", "names"]
    servers.run(*configs, "--alter", "--add-config", "topics.exclude=b",
                "--delete-config", "groups.exclude")
    shown = servers.run(*configs, "--describe").stdout
    assert "mirror.acl.include=*" in shown and "mirror.topics.exclude=b" in shown
    assert "gone" not in shown


def test_recover_retries_failed_partitions_and_leaves_paused_ones(single):
    arguments = "--user admin:x --user op:x --acls --topic denied --topic paused".split()
    with harness.Heliograph(1, arguments=arguments) as source:
        admin, cli = User(source, "admin"), single.mirrors()
        allow = "acls --add --allow-principal User:op --topic"
        admin.run(f"{allow} paused")
        admin.run(f"{allow} denied --operation Describe --operation DescribeConfigs")
        key, value = login("op").split("=", 1)
        cli.create("m", source.bootstrap, **{"security.protocol": "SASL_PLAINTEXT", key: value})
        cli.start("m", "denied", "paused")
        cli.wait_state("m", "paused", "MIRRORING")
        cli.must("--pause", "--mirror", "m", "--topics", "paused")
        cli.wait_state("m", "denied", "FAILED")
        assert list(failed(single)) == ["denied"]

        admin.run(f"{allow} denied")
        assert "1 FAILED partition in mirror m: [denied]" in cli.must("--recover", "--mirror", "m")
        # By itself, it would retry after a minute.
        cli.wait_state("m", "denied", "MIRRORING", lag=0, timeout=30)
        cli.wait_state("m", "paused", "PAUSED")
        assert "No partition" in cli.must("--recover", "--mirror", "m")
        assert cli.must("--describe", "--failed") == "No partition is FAILED\n"


@pytest.mark.long
def test_recover_keeps_records_that_the_source_has_lost(tmp_path):
    logged = {"RUST_LOG": "actors::partition::mirror=info"}
    with harness.Heliograph(1) as source, harness.Heliograph(1, environment=logged) as standby:
        produce(source, create_topic(source, "restored", 1), 10)
        source.process.interrupt()
        shutil.copytree(source.data(), tmp_path / "backup")
        produce(source.restart(), "restored", 5)
        cli = standby.mirrors()
        cli.create("m", source.bootstrap)
        cli.start("m", "restored", discard=True)
        cli.wait_state("m", "restored", "MIRRORING", lag=0)
        source.kill()
        shutil.rmtree(source.data())
        shutil.copytree(tmp_path / "backup", source.data())
        source.restart()
        harness.eventually(lambda: "5 records" in failed(standby).get("restored", ""), 60)

        failures = standby.tail().count("→ FAILED")
        cli.must("--recover", "--mirror", "m")
        harness.eventually(lambda: standby.tail().count("→ FAILED") > failures)
        assert len(load.read_all(standby.bootstrap, "restored", 1)) == 15
