"""A binary without the additions names the Cargo feature of whatever it cannot do, and claims
nothing that it lacks. `scripts/check.sh --long core` builds that binary, and runs these tests."""

import subprocess
import urllib.error
import urllib.request

import harness
import pytest
from harness.commands.dev_tool import assert_one_sentence, dev
from harness.commands.tools import Tools

pytestmark = pytest.mark.only_core

TOKEN = "0123456789abcdef"
SCHEMA = """{type: avro, text: '"string"'}"""


def heliograph(*arguments):
    return subprocess.run([harness.heliograph_binary(), *arguments], text=True,
                          capture_output=True, timeout=30)


def needs(feature):
    return f"needs the Cargo feature '{feature}'"


@pytest.mark.parametrize("command, feature", [
    ("standby", "standby"),
    ("standby --help", "standby"),
    ("standby create --from kafka:9092 --yes", "standby"),
    ("chaos test", "chaos-test"),
    ("chaos test --help", "chaos-test"),
    ("chaos test --input orders --json -- python service.py", "chaos-test"),
    ("demo --console", "console"),
    ("dev --port 0 --schema-registry", "registry"),
    ("dev --port 0 --schema-registry-port 0", "registry"),
    (f"dev --port 0 --override console.token={TOKEN}", "console"),
    (f"dev --port 0 --override console.readonly.token={TOKEN}", "console"),
])
def test_command_or_option_names_its_feature(command, feature):
    assert_one_sentence(heliograph(*command.split()), needs(feature))


@pytest.mark.parametrize("text, key, feature", [
    ("schema_registry: true", "schema_registry", "registry"),
    (f"schemas: {{name: {SCHEMA}}}", "schemas", "registry"),
    (f"topics: {{t: {{key_schema: {SCHEMA}}}}}", "key_schema", "registry"),
    (f"topics: {{t: {{value_schema: {SCHEMA}}}}}", "value_schema", "registry"),
    ("topics: {t: {records: [{value: a, value_subject: name}]}}", "value_subject", "registry"),
    (f"settings: {{console.token: {TOKEN}}}", "console.token", "console"),
])
def test_key_of_the_file_names_its_line_and_its_feature(tmp_path, text, key, feature):
    file = tmp_path / "kafka.yaml"
    file.write_text(f"nodes: 1\n{text}\n")
    assert_one_sentence(dev("--port", 0, "--file", file), "kafka.yaml:2: ",
                        f"'{key}' {needs(feature)}")


@pytest.mark.parametrize("key", ["console.token", "console.readonly.token"])
def test_setting_of_a_server_names_its_feature(key):
    done = heliograph("server", harness.ROOT / "config/samples/cluster/node-1.properties",
                      "--check", "--override", f"{key}={TOKEN}")
    assert_one_sentence(done, f"'{key}' {needs('console')}")


def test_dev_announces_no_console_and_its_page_names_the_feature():
    with harness.Heliograph(nodes=1) as cluster:
        cluster.process.wait_output("Ctrl-C stops it")
        assert "Console:" not in cluster.process.log.read_text()
        assert cluster.ready["console"] is None
        with pytest.raises(urllib.error.HTTPError) as refusal:
            urllib.request.urlopen(cluster.http)
        assert needs("console") in refusal.value.read().decode()


def test_file_without_schemas_seeds_its_records(tmp_path):
    file = tmp_path / "kafka.yaml"
    file.write_text("schema_registry: false\ntopics: {orders: {records: [value: one book]}}")
    with harness.Heliograph(nodes=1, arguments=["--file", file]) as cluster:
        read = Tools(cluster)("console-consumer",
                              "--topic orders --from-beginning --max-messages 1")
        assert read == "one book\n"
