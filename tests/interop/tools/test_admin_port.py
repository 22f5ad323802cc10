"""`dev --admin-port`, and what the tools say on the other ports."""

import harness
import pytest
from harness.clusters import servers
from harness.commands import dev_tool, guides

pytestmark = pytest.mark.mirroring


def test_changes_on_the_port_for_clients_are_refused_with_the_admin_port(single, unique, tmp_path):
    topic = harness.create_topic(single, unique("orders"), 1)
    settings = tmp_path / "source.properties"
    settings.write_text(f"bootstrap.servers={single.bootstrap}\n")
    options = ["--admin-port", "0", "--mirror-from", single.bootstrap, "--topics", topic]
    with harness.Heliograph(2, links="tcp", arguments=options) as cluster:
        def run(command, address):
            return servers.run(*command.format(address).split(),
                               environment={"XDG_CONFIG_HOME": str(tmp_path)})

        admin = cluster.ready["admin"]
        (name,) = {row["mirror"] for row in cluster.mirrors().describe()}
        mirrors = f"kafka-mirrors --bootstrap-server {{}} --mirror {name}"
        actions = ["--start", "--pause", "--resume", "--stop", "--stop --drain"]
        for command in [
                f"{mirrors}-2 --create --mirror-config {settings}", f"{mirrors} --delete",
                "kafka-configs --bootstrap-server {} --alter --entity-type mirrors "
                f"--entity-name {name} --add-config mirror.keep.tombstones=true",
                *(f"{mirrors} {action} --topics {topic}" for action in actions),
                "standby failover --on {} --force --yes"]:
            done = run(command, cluster.bootstrap)
            said = " ".join((done.stdout + done.stderr).split())
            print(command, said)
            assert done.returncode != 0 and "Apache Kafka" not in said
            assert any(f"admin port, {address}" in said for address in admin.split(","))
        assert topic in run(f"{mirrors} --describe", cluster.bootstrap).stdout
        assert run(f"{mirrors} --stop --topics {topic} --wait", admin).returncode == 0


def test_admin_ports_must_not_overlap_those_for_clients():
    dev_tool.assert_one_sentence(dev_tool.dev("--admin-port", 9094), "--admin-port", "overlap")


def test_settings_of_the_guide_are_valid_for_a_server(tmp_path):
    settings = guides.blocks("properties", guides.page("kafka-mirrors").split("## The admin")[1])
    file = tmp_path / "server.properties"
    file.write_text((harness.ROOT / "config/samples/server.properties").read_text() + settings[0])
    done = servers.run("server", file, "--check", "--strict")
    assert done.returncode == 0, done.stderr
