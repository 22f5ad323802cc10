"""The Python and the npm package, from their sources: what test_scenarios.py leaves out."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import harness
import pytest
from confluent_kafka import Producer
from harness.packages import package_sources

sys.path.append(str(package_sources.PYTHON))
from heliograph import Cluster, HeliographError, MirroredPair, failure_report  # noqa: E402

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


def test_fixed_port_is_that_of_the_first_node_or_of_the_source():
    (port,) = harness.free_ports(1)
    with Cluster(1, port=port) as cluster:
        assert cluster.bootstrap.endswith(f":{port}")
    with MirroredPair(1, arguments=["--port", str(port)]) as pair:
        assert pair.source.bootstrap.endswith(f":{port}")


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


@pytest.fixture(scope="module")
def shared_cluster():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HELIOGRAPH_BIN", str(harness.heliograph_binary().resolve()))
        with Cluster(1, topics={"orders": 1}) as cluster:
            yield cluster


@pytest.fixture
def cluster(shared_cluster):
    yield shared_cluster
    shared_cluster.reset()


def test_single_name_or_record_is_a_list_of_one(cluster):
    assert cluster.produce("orders", "one") == ["orders-0@0"]
    assert cluster.produce("orders", {"key": "gone"}) == ["orders-0@1"]
    assert cluster.produce("orders", map(str, [2, 3])) == ["orders-0@2", "orders-0@3"]
    assert [it["value"] for it in cluster.consume("orders")] == ["one", None, "2", "3"]
    assert cluster.clear("orders") == ["topic/orders"]
    with pytest.raises(HeliographError, match="billing"):
        cluster.await_idle("billing", timeout_ms=1)
    with pytest.raises(TypeError, match="base64=True"):
        cluster.produce("orders", [b"bytes"])


def test_warning_is_given_at_once(cluster):
    with pytest.warns(RuntimeWarning, match="heliograph: warning: .*misspelt"):
        cluster.chaos.inject("Heartbeat", "count", group="misspelt")


def test_plugin_finds_the_file_from_a_subdirectory_and_warns_in_a_passing_test(tmp_path):
    shutil.copy(Path(__file__).parent / "kafka.yaml", tmp_path)
    (tmp_path / "pytest.ini").touch()
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests" / "test_file.py").write_text(
        "import pytest\n@pytest.mark.heliograph(file='kafka.yaml')\n"
        "def test_nodes(heliograph_cluster): assert len(heliograph_cluster.nodes) == 2\n")
    done = subprocess.run([sys.executable, "-m", "pytest", "-p", "heliograph.pytest_plugin"],
                          cwd=tmp_path / "tests", env=package_sources.environment(), text=True,
                          capture_output=True, timeout=140)
    assert "1 passed, 1 warning" in done.stdout and "background.threads" in done.stdout, done


def test_rule_without_a_hit_gives_a_warning_at_the_end():
    with (pytest.warns(RuntimeWarning, match="has hit no Produce request"),
          Cluster(nodes=1) as cluster):
        cluster.chaos.inject("Produce", "close")


def test_held_request_is_released_and_found_in_the_journal(cluster):
    before = cluster.requests().next
    rule = cluster.chaos.inject("Produce", "hold")
    with ThreadPoolExecutor() as pool:
        pool.submit(cluster.run, "kafka-console-producer", "--topic", "orders", input="held")
        cluster.chaos.await_rule(rule)
        assert cluster.consume("orders") == []
        cluster.chaos.release(rule)
    requests = cluster.requests(after=before, api=["Produce", "EndTxn"])
    assert [(it["rule"], it["responded"]) for it in requests] == [(rule, True)]
    assert not requests.dropped


def test_saved_journal_says_that_entries_were_dropped(cluster, monkeypatch, tmp_path):
    page = cluster.requests()
    page.dropped = True
    monkeypatch.setattr(cluster, "requests", lambda **_: page)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    failure_report.describe(cluster, "full")
    (file,) = tmp_path.iterdir()
    assert "dropped" in json.loads(file.read_text().splitlines()[0])["note"]


@pytest.fixture(scope="module")
def failed_run(tmp_path_factory):
    """What pytest prints about each test of failing.py, and the files that it leaves."""
    directory = tmp_path_factory.mktemp("failed")
    (directory / "tmp").mkdir()
    shutil.copy(Path(__file__).parent / "python" / "failing.py", directory)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "heliograph.pytest_plugin", "failing.py"],
        cwd=directory, text=True, capture_output=True, timeout=140,
        env={**package_sources.environment(), "TMPDIR": str(directory / "tmp"), "TZ": "IST-5:30"})
    assert "3 failed, 1 passed, 11 warnings, 1 error" in done.stdout, done.stdout + done.stderr
    _, *parts = re.split(r"(?m)^_+ (.+) _+$", done.stdout)
    return dict(zip(parts[::2], parts[1::2], strict=True)), set((directory / "tmp").iterdir())


def saved_journals(printed):
    return [Path(it) for it in re.findall(r"The whole journal is in (.+)", printed)]


def test_failed_test_shows_the_last_events_and_saves_the_journal(failed_run):
    printed = failed_run[0]["test_fails[a/b]"]
    lines = re.findall(r"(?m)^(\d\d:\d\d:\d\d\.\d{3}) (\S+) +(.+)", printed)
    assert len(lines) == 15
    (file,) = saved_journals(printed)
    entries = [json.loads(line) for line in file.read_text().splitlines()]
    assert {"topic-created", "Metadata"} <= {it.get("kind") or it["api"] for it in entries}
    (refused,) = [it for it in entries if it.get("error") == "INVALID_RECORD"]
    minute = time.strftime("%H:%M", time.gmtime(refused["time_ms"] / 1000))
    assert [(at[:5], text) for at, kind, text in lines if kind == "Produce"] == [
        (minute, "shop -> node 1 orders-0 INVALID_RECORD [refuse]")]


def test_failed_test_of_a_pair_saves_both_journals(failed_run):
    printed = failed_run[0]["test_fails_with_a_pair"]
    assert re.search("(?s)Journal of the Heliograph source.*Heliograph destination", printed)
    source, destination = saved_journals(printed)
    assert "at-the-source" in source.read_text()
    assert "at-the-source" not in destination.read_text()


def test_failure_is_still_reported_if_the_cluster_is_gone(failed_run):
    printed = failed_run[0]["test_fails_after_its_cluster_has_ended"]
    assert "Failed: the real failure" in printed
    assert "The journal could not be saved: heliograph dev does not respond" in printed


def test_only_failed_tests_leave_journals(failed_run):
    reports, files = failed_run
    assert saved_journals(reports["ERROR at setup of test_has_a_broken_fixture"])
    assert files == set(saved_journals("".join(reports.values())))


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


def test_failed_javascript_test_shows_the_journal(tmp_path, tmp_path_factory):
    tests = [Path(__file__).parent / "javascript" / "failing.mjs"]
    project = package_sources.javascript_project(tmp_path_factory.mktemp("failing"), tests)
    environment = {**package_sources.environment(), "TMPDIR": str(tmp_path)}
    printed = subprocess.run(["node", "--test", "failing.mjs"], cwd=project, env=environment,
                             text=True, capture_output=True, timeout=140).stdout
    reported = re.findall(r"Output of the Heliograph (\w+)", printed)
    assert reported == ["cluster", "source", "destination"], printed
    assert printed.count("The journal could not be saved") == 2
    [file] = tmp_path.iterdir()
    package_sources.assert_shows_refused_write(printed, file, "orders")
