"""The guide "Run a cluster" and the files in config/samples/ work as written. On this machine
only the ports differ, because tests run side by side."""

import configparser
import contextlib
import re
import shlex
import subprocess

import harness
import pytest
from harness import batches, load, namespaces, servers, wire
from harness.guides import CAUGHT_UP, Ports, Shell, blocks

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

CONFIG = harness.ROOT / "config" / "samples"
GUIDE = (harness.ROOT / "src" / "guides" / "cluster.md").read_text()

# What the output of each shell block shows, in this order.
SHOWN = [
    [],
    [r"(?s)(Ready:.*){3}"],
    ["Created mirror from-main", CAUGHT_UP],
    ["(?m)^2000$", r"orders 0 +EQUAL +0-1999 "],
    ["Ready:"],
    ["Stopped mirroring for 1 topic", r"orders +0 +1999 +\d+ +at least 0\n"],
    ["Ready:"],
    [],
]


def assert_takes_writes(address, topic, replication, resolve=str):
    """Each of the brokers leads a partition, and acknowledges a write that all replicas have."""
    harness.eventually(lambda: len(servers.metadata(address).brokers) == replication)
    with wire.Connection(address) as connection:
        assert wire.create_topic(connection, topic, replication, -1)[0] == 0

    def written(index):
        view = servers.metadata(address)
        leader = view.brokers[view.partitions[topic, index].leader]
        with wire.Connection(resolve(leader.address)) as connection:
            assert batches.produce(connection, topic, index, batches.batch())[0] == 0
            return len(wire.metadata(connection).partitions[topic, index].isr) == replication
    for index in range(replication):
        harness.eventually(lambda: written(index), 60, f"a write to {topic}-{index}")


def test_guide_command_prints_the_guide():
    assert servers.run("guide", "cluster").stdout == GUIDE


@pytest.mark.promise_stop_never_needs_the_source
def test_commands_of_the_guide_run_a_cluster(tmp_path):
    ports = Ports()
    commands = blocks("sh", ports.replace(GUIDE))
    with contextlib.closing(Shell(tmp_path)) as shell:
        shell.run("trap 'echo \"command failed: $BASH_COMMAND\"' ERR")
        for block, shown in zip(commands, SHOWN, strict=True):
            if block is commands[-1]:
                found = load.read_all(ports.replace("127.0.0.1:9194"), "orders", 1)
                assert [int(value) for *_, value in found] == [*range(1, 3001)]
            start = len(shell.process.log.read_text())
            output = shell.run(block)
            assert "command failed" not in output, output
            for text in shown:
                harness.eventually(lambda: re.search(text, shell.process.log.read_text()[start:]),
                                   5, f"{text} in\n{block}\n{output}")
        assert not list(tmp_path.glob("[0-9].ready")), "a node did not stop cleanly"


@pytest.mark.skipif(not namespaces.available(), reason=namespaces.NEEDS_ROOT)
def test_file_for_three_machines_works_and_a_voter_returns_on_another_address(tmp_path):
    (template,) = blocks("properties", GUIDE)
    names = {}

    def start(node, machine):
        name, file = f"standby-{node}.example.com", tmp_path / f"{node}.properties"
        names[name] = network.machines[machine]
        network.set_names(names)
        file.write_text(template.replace("node.id=1", f"node.id={node}")
                        .replace("//standby-1.example.com", f"//{name}"))
        overrides = {**servers.SHORT_TIMEOUTS, "log.dirs": tmp_path / f"data-{node}"}
        options = [f"--override={key}={value}" for key, value in overrides.items()]
        server = servers.Server([file, "--strict", *options], tmp_path / f"machine-{machine}",
                                launcher=names[name].launcher)
        cleanup.callback(server.kill)
        return server

    def resolve(address):
        name, port = address.split(":")
        return f"{names[name].host}:{port}"

    with namespaces.Network(4) as network, contextlib.ExitStack() as cleanup:
        first = start(1, 1)
        # The names of the others do not resolve yet.
        harness.eventually(lambda: "waiting for" in first.logged())
        second, third = start(2, 2), start(3, 3)
        for server in (first, second, third):
            server.wait_ready()
        address = resolve("standby-1.example.com:9092")
        assert_takes_writes(address, "before", 3, resolve)

        # The machine disappears without closing its connections.
        network.cut(network.machines[3], [network.machines[1], network.machines[2]])
        third.kill()
        start(3, 4).wait_ready()
        assert_takes_writes(address, "moved", 3, resolve)
        second.kill()
        with wire.Connection(address, timeout=60) as connection:
            assert wire.create_topic(connection, "needs-its-vote", 1, 1, 50_000)[0] == 0


@pytest.mark.parametrize("pattern, nodes", [("server.properties", 1), ("cluster/*.properties", 3)])
def test_sample_files_start_a_cluster(pattern, nodes, tmp_path):
    ports, started = Ports(), []
    with contextlib.ExitStack() as cleanup:
        for sample in CONFIG.glob(pattern):
            file = tmp_path / sample.name
            file.write_text(ports.replace(sample.read_text()))
            started.append(servers.Server([file, "--strict"], file,
                                          launcher=["env", "-C", tmp_path],
                                          binary=harness.heliograph_binary().resolve()))
            cleanup.callback(started[-1].kill)
        ready = [server.wait_ready() for server in started]
        assert_takes_writes(ready[0]["bootstrap"], "sample", nodes)


def test_command_of_the_systemd_unit_starts_the_sample_and_stops_cleanly(tmp_path):
    unit = configparser.ConfigParser(interpolation=None)
    unit.read(CONFIG / "heliograph.service")
    installed = {"/usr/local/bin/heliograph": harness.heliograph_binary().resolve(),
                 "/etc/heliograph/server.properties": tmp_path / "server.properties"}
    assert all(path in GUIDE for path in [*installed, unit["Service"]["WorkingDirectory"]])
    sample = (CONFIG / "server.properties").read_text()
    (tmp_path / "server.properties").write_text(Ports().replace(sample))
    command = [installed.get(word, word) for word in shlex.split(unit["Service"]["ExecStart"])]
    options = {"cwd": tmp_path, "capture_output": True, "text": True, "timeout": 20}
    assert "is not formatted" in subprocess.run(command, **options).stderr
    (formatting,) = re.findall(r"`heliograph (kafka-storage format -t ID .*?)`", GUIDE)
    formatting = [installed.get(word, word) for word in formatting.split()]
    subprocess.run([command[0], *formatting], check=True, **options)
    process = harness.Process(["env", "-C", tmp_path, *command], tmp_path / "journal")
    try:
        harness.eventually(lambda: "Ready:" in process.log.read_text())
        assert process.stop(int(unit["Service"]["TimeoutStopSec"])) == 0
    finally:
        process.kill()
