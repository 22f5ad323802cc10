"""The Python and the npm package, from their sources: what test_scenarios.py leaves out."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import harness
import pytest
from confluent_kafka import Producer
from harness.commands import guides
from harness.packages import package_sources

sys.path.append(str(package_sources.PYTHON))
from heliograph import Cluster, HeliographError, MirroredPair  # noqa: E402

pytestmark = pytest.mark.mirroring


@pytest.fixture(autouse=True)
def binary_under_test(monkeypatch):
    monkeypatch.setenv("HELIOGRAPH_BIN", str(harness.heliograph_binary().resolve()))


def binary_that_hangs(directory):
    path = directory / "hangs"
    path.write_text("#!/bin/sh\nexec cat\n")
    path.chmod(0o755)
    return path


def test_failed_start_reports_the_output_of_the_process(monkeypatch, tmp_path):
    with pytest.raises(HeliographError, match=r"exit code 1\):\n.*num\.partitions"):
        Cluster(settings={"num.partitions": "many"})
    monkeypatch.setenv("HELIOGRAPH_BIN", str(binary_that_hangs(tmp_path)))
    with pytest.raises(HeliographError, match="not ready within"):
        Cluster(timeout=0.05)
    monkeypatch.setenv("HELIOGRAPH_BIN", "/no/such/binary")
    with pytest.raises(HeliographError, match="cannot run /no/such/binary"):
        Cluster()


def test_topics_as_a_list_are_refused():
    with pytest.raises(TypeError, match="topics must map names to numbers of partitions"):
        Cluster(topics=["orders"])


def test_stop_reports_a_cluster_that_has_died():
    cluster = Cluster(1)
    cluster._process.kill()
    with pytest.raises(HeliographError, match="ended with exit code -9"):
        cluster.stop()
    cluster.stop()


def test_failed_tool_and_stopped_cluster_are_reported():
    with Cluster(1, settings={"auto.create.topics.enable": False}) as cluster:
        with pytest.raises(HeliographError, match="exit code 1:\n.*--nonsense"):
            cluster.run("kafka-mirrors", "--nonsense")
        with pytest.raises(HeliographError, match="did not end within"):
            cluster.run("kafka-mirrors", "--describe", "--watch", timeout=0.1)
    with pytest.raises(HeliographError, match="does not respond"):
        cluster.chaos.status()


def test_secured_pair_mirrors_a_new_topic_and_drains():
    with MirroredPair(1, tls=True, acls=True, users={"admin": "a=b:c", "alice": "secret"}) as pair:
        assert pair.source.client_config("alice")["sasl.username"] == "alice"
        producer = Producer(pair.source.client_config())
        producer.produce("later", "one")
        assert producer.flush(60) == 0
        pair.catch_up()
        assert pair.destination.chaos.status()["mirrors"] == [pair.mirror]
        rows = pair.fail_over(drain=True)["partitions"]
        assert [(row["topic"], row["lastMirroredOffset"]) for row in rows] == [("later", 0)]
        with pytest.raises(HeliographError, match="has failed over"):
            pair.catch_up()


PARENTS = {
    "python": [sys.executable, "-c", "import heliograph; cluster = heliograph.Cluster(1); "
               "print(cluster.http, flush=True); input()"],
    "javascript": ["node", "-e", "require(process.argv[1]).Cluster.start({ nodes: 1 })"
                   ".then(cluster => { console.log(cluster.http); process.stdin.resume() })",
                   package_sources.JAVASCRIPT],
}


@pytest.mark.parametrize("ending", ["is killed", "forgets to stop it"])
@pytest.mark.parametrize("language", PARENTS)
def test_cluster_ends_with_its_parent_and_leaves_no_files(language, ending, tmp_path):
    environment = {**package_sources.environment(), "TMPDIR": str(tmp_path)}
    with subprocess.Popen(PARENTS[language], env=environment, stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, text=True) as parent:
        assert parent.stdout.readline().startswith("http://")
        assert list(tmp_path.iterdir())
        if ending == "is killed":
            os.kill(parent.pid, signal.SIGKILL)
        else:
            parent.communicate("\n", timeout=60)
    # The cluster deletes its data last.
    harness.eventually(lambda: not list(tmp_path.iterdir()), what="the cluster ends")


def test_javascript_api_tests_pass(tmp_path):
    tests = [Path(__file__).parent / "javascript" / "package.test.mjs"]
    project = package_sources.javascript_project(tmp_path, tests)
    binary_that_hangs(project)
    subprocess.run(["node", "--test"], cwd=project, env=package_sources.environment(),
                   timeout=140, check=True)


def test_example_of_the_guide_passes(tmp_path):
    (example,) = guides.blocks("python", guides.page("develop"))
    (tmp_path / "test_orders.py").write_text(example)
    done = subprocess.run([sys.executable, "-m", "pytest", "-p", "heliograph.pytest_plugin"],
                          cwd=tmp_path, env=package_sources.environment(), text=True,
                          capture_output=True, timeout=90)
    assert "1 passed" in done.stdout, done.stdout + done.stderr
