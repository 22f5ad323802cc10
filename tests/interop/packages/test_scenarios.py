"""The packages have one API: each passes scenarios.txt, which covers the OpenAPI document.

A language's runner reads a step from each line of its input, such as
{"on": "cluster.chaos", "call": "cut", "args": [1, 2], "options": {"one_way": true}}, calls the
package's method for it, and prints a line with {"result": VALUE} or {"error": MESSAGE}.
"""

import inspect
import json
import re
import subprocess
import sys
from pathlib import Path

import harness
import pytest
from harness.packages import java_packages, package_sources

sys.path += [str(package_sources.PYTHON), str(package_sources.PYTHON.parent)]
import generate  # noqa: E402
import heliograph  # noqa: E402

pytestmark = pytest.mark.mirroring

HERE = Path(__file__).parent
STEP = re.compile(r"(\S+)\.(\w+)( \[.*?\])?( \{.*?\})?(?: ([=!]> .*))?")

# Each gets an empty directory, and returns the command line.
RUNNERS = {
    "python": lambda _: [sys.executable, HERE / "python" / "runner.py"],
    "javascript": lambda directory: ["node", package_sources.javascript_project(
        directory, [HERE / "javascript" / "runner.mjs"]) / "runner.mjs"],
    "java": java_packages.scenario_runner,
    "go": lambda directory: [
        package_sources.build_go(directory / "runner", HERE / "go" / "runner" / "main.go")],
}


def parse_step(line):
    on, call, args, options, expected = STEP.fullmatch(line).groups()
    return {"on": on, "call": call, "args": json.loads(args or "[]"),
            "options": json.loads(options or "{}")}, expected or "=> *"


def read_scenarios():
    text = (HERE / "scenarios.txt").read_text().replace("\n    ", " ")
    for scenario in text.split("\n## ")[1:]:
        name, *lines = scenario.splitlines()
        yield name, [line for line in lines if line and not line.startswith("#")]


SCENARIOS = dict(read_scenarios())
STEPS = [parse_step(line)[0] for lines in SCENARIOS.values() for line in lines]


@pytest.fixture(scope="module", params=RUNNERS)
def runner_command(request, tmp_path_factory):
    return RUNNERS[request.param](tmp_path_factory.mktemp(request.param))


@pytest.fixture(scope="module")
def runner(runner_command):
    with subprocess.Popen(runner_command, env=package_sources.environment(), text=True,
                          cwd=harness.ROOT, stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE) as process:
        yield process
        process.kill()


@pytest.fixture(scope="module")
def document():
    return generate.read_document(harness.heliograph_binary())


@pytest.fixture(scope="module")
def commands(document):
    return generate.parse_commands(document)


def marked(scenario):
    """Only the scenarios with a schema registry need an addition."""
    has_registry = any("schema_registry" in line for line in SCENARIOS[scenario])
    return pytest.param(scenario, marks=[] if has_registry else [pytest.mark.core])


@pytest.mark.parametrize("scenario", [marked(scenario) for scenario in SCENARIOS])
def test_package_passes_the_scenario(runner, scenario):
    previous = None
    for line in SCENARIOS[scenario]:
        step, expected = parse_step(line.replace('"$previous"', json.dumps(previous)))
        print(json.dumps(step), file=runner.stdin, flush=True)
        printed = runner.stdout.readline()
        assert printed, f"the runner ended at {line}"
        response = json.loads(printed)
        previous = response.get("result", previous)
        outcome = f"!> {response['error']}" if "error" in response else (
            "=> " + json.dumps(response["result"], sort_keys=True, separators=(",", ":")))
        if not re.fullmatch(re.escape(expected).replace(r"\*", ".*"), outcome, re.DOTALL):
            pytest.fail(f"{line}\nbut got {outcome}")


def test_package_warns_of_an_ignored_setting_and_of_an_unknown_group(runner_command):
    lines = ['new.cluster {"nodes": 1, "settings": {"background.threads": "7"}}',
             'cluster.events {"group": "typo"}']
    steps = "".join(json.dumps(parse_step(line)[0]) + "\n" for line in lines)
    done = subprocess.run(runner_command, env=package_sources.environment(), text=True,
                          input=steps, capture_output=True, timeout=100)
    assert re.search(r"heliograph: warning: .*background\.threads", done.stderr), done
    assert "heliograph: warning: the journal has seen no group 'typo'" in done.stderr, done


def test_package_puts_no_password_into_the_arguments_of_a_process(runner_command, tmp_path):
    calls, recorder = tmp_path / "calls", tmp_path / "heliograph"
    recorder.write_text(f'#!/bin/sh\necho "$*" >>{calls}\n'
                        f'exec {harness.heliograph_binary()} "$@"\n')
    recorder.chmod(0o755)
    lines = ['new.cluster {"nodes": 1, "users": {"admin": "secret-1"}, '
             '"settings": {"ssl.key.password": "secret-2"}}',
             'cluster.run ["kafka-configs", "--alter", "--entity-type", "users", '
             '"--entity-name", "bob", "--add-config", "SCRAM-SHA-256=[password=secret-3]"]',
             "cluster.stop"]
    steps = "".join(json.dumps(parse_step(line)[0]) + "\n" for line in lines)

    environment = {**package_sources.environment(), "HELIOGRAPH_BIN": str(recorder)}
    done = subprocess.run(runner_command, env=environment, text=True, input=steps,
                          capture_output=True, timeout=100)

    assert [list(json.loads(line)) for line in done.stdout.splitlines()] == [["result"]] * 3, done
    assert [call.split()[0] for call in calls.read_text().splitlines()] == ["dev", "kafka-configs"]
    assert "secret" not in calls.read_text()


def test_admin_operations_log_in_on_the_admin_port_and_log_no_password(monkeypatch):
    monkeypatch.setenv("HELIOGRAPH_BIN", str(harness.heliograph_binary()))
    monkeypatch.setenv("RUST_LOG", "info")
    with (heliograph.Cluster(1, users={"copier": "source-secret"}) as source,
          heliograph.Cluster(1, tls=True, users={"admin": "own"}, acls=True,
                             arguments=["--admin-port=0"]) as cluster):
        lines = Path(source.client_file()).read_text().splitlines()
        cluster.create_mirror("copy", dict(line.split("=", 1) for line in lines if "=" in line))
        cluster.chaos.restart(1)
        assert cluster.list_mirrors()[0]["source_cluster_id"] == source.cluster_id
        with pytest.raises(heliograph.HeliographError, match="admin port"):
            cluster.run("kafka-mirrors", "--delete", "--mirror", "copy")
        with pytest.raises(heliograph.ChaosError, match="'done' is not a state: .*STOPPED"):
            cluster.await_mirror("copy", "done")
        cluster.delete_mirror("copy")
    assert re.search("POST /api/admin.*sasl.jaas.config", cluster.output)
    assert "source-secret" not in cluster.output


@pytest.mark.long
def test_consume_returns_while_a_start_truncates_the_log(monkeypatch):
    """About one read in six finds the log's end before the truncation, and fetches after it."""
    monkeypatch.setenv("HELIOGRAPH_BIN", str(harness.heliograph_binary()))
    with heliograph.Cluster(1, topics={"orders": 1}) as source, heliograph.Cluster(1) as copy:
        source.produce("orders", "copied")
        copy.create_mirror("main", {"bootstrap.servers": source.bootstrap})
        copy.start_mirror_topics("main", "orders")
        copy.await_records("orders", 1)
        for _ in range(50):
            copy.await_mirror("main", "MIRRORING")
            copy.stop_mirror_topics("main", "orders")
            copy.await_mirror("main", "STOPPED")
            copy.produce("orders", "local")
            copy.start_mirror_topics("main", "orders", discard_local_records=True)
            copy.describe_mirrors()
            assert copy.consume("orders")[0]["value"] == "copied"


def test_scenarios_use_every_command_and_option_of_the_http_api(commands):
    for command in commands:
        uses = [step for step in STEPS if step["call"] == command.name.replace("-", "_")
                and step["on"].endswith(".chaos") == command.is_fault]
        assert uses, f"add {command.name} to scenarios.txt"
        used = {option for step in uses for option in step["options"]}
        assert used == {field.name for field in command.optional}, command.name


def test_scenarios_use_every_method_and_option_of_the_python_package():
    classes = [heliograph.Cluster, heliograph.Chaos, heliograph.MirroredPair]
    methods = {name for it in classes for name, _ in inspect.getmembers(it, inspect.isfunction)
               if not name.startswith("_")}
    options = set(inspect.signature(heliograph.Cluster).parameters)
    # The exceptions depend on a language's Kafka client, or on having a process.
    assert methods - {step["call"] for step in STEPS} == {"client_config", "command"}
    used = {option for step in STEPS if step["on"] == "new" for option in step["options"]}
    # A scenario cannot name a free port; test_packages.py covers that option.
    assert options - used == {"arguments", "port", "timeout"}


@pytest.mark.parametrize("query", ["events", "requests"])
def test_scenarios_use_every_filter_of_the_http_api(document, query):
    filters = {it["name"] for it in document["paths"][f"/api/{query}"]["get"]["parameters"]}
    assert {name for step in STEPS if step["call"] == query for name in step["options"]} == filters


def test_scenarios_use_every_effect_of_the_http_api(document):
    variants = document["components"]["schemas"]["Effect"]["oneOf"]
    effects = [step["args"][1] for step in STEPS if step["call"] == "inject"]
    used = {it if isinstance(it, str) else next(iter(it)) for it in effects}
    assert used == {name for it in variants for name in it.get("enum") or it["properties"]}


def test_generated_code_is_up_to_date(document):
    for path, text in generate.render(document).items():
        assert path.read_text() == text, "run src/testing/packages/generate.py"
