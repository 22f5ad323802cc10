"""Files as Windows, spreadsheets and people save them, and text as people type it."""

import codecs
import subprocess

import harness
import pytest
from harness.clusters import records, servers
from harness.commands import configs_tool
from harness.commands.tools import Tools

BOM = codecs.BOM_UTF8
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
CLUSTER_FILE = """\
topics:
  payments:
    records:
      - value: {paid: False, rate: .5}
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    file = tmp_path_factory.mktemp("saved") / "kafka.yaml"
    file.write_text(CLUSTER_FILE, encoding="utf-8-sig", newline="\r\n")
    overrides = {"offsets.topic.num.partitions": 1}
    with harness.Heliograph(1, overrides, arguments=["--file", file]) as started:
        yield started


@pytest.fixture(scope="module")
def tools(cluster):
    tools = Tools(cluster)
    tools.create("orders", 2)
    keyed = "".join(f"{number}\tv\n" for number in range(100))
    tools("console-producer", "--topic orders --property parse.key=true", keyed)
    return tools


@pytest.fixture(scope="module")
def mirrors():
    with harness.Heliograph(1, {"offsets.topic.num.partitions": 1}) as destination:
        yield destination.mirrors()


@pytest.fixture
def save(tmp_path):
    def write(content):
        (tmp_path / "saved").write_bytes(content)
        return tmp_path / "saved"
    return write


def unwrapped(text):
    return " ".join(text.split())


def test_offsets_file_of_a_spreadsheet_sets_every_row(tools, save):
    file = save(BOM + b"billing,orders,0,10\r\nbilling,orders,1,20\r\nother,orders,0,1\r\n,,,\r\n")

    done = tools.run("consumer-groups",
                     f"--reset-offsets --group billing --from-file {file} --execute")

    assert tools.offsets("billing") == ["10", "20"]
    assert "Line 3 is skipped, because the group 'other' is not selected" in done.stderr


def test_negative_offset_in_a_file_is_refused(tools, save):
    file = save(b"orders,0,-1")

    error = tools.refusal("consumer-groups",
                          f"--reset-offsets --group audit --from-file {file} --execute")

    assert "line 1: Invalid negative offset" in error


def test_first_line_of_server_properties_counts_after_a_mark(tmp_path):
    node = servers.Node(1, servers.COMBINED, tmp_path, "127.0.0.1")
    node.settings["controller.quorum.voters"] = f"1@{node.controller_address}"
    file = node.file()
    rest = file.read_bytes().replace(b"\n", b" \r\n")
    file.write_bytes(BOM + b"log.retention.hours=-1\r\n# M\xfcller\r\n" + rest)

    server = servers.Server([file, "--strict"], tmp_path / "server")
    try:
        server.wait_ready()
        shown = servers.run("kafka-configs", "--bootstrap-server", node.address, "--describe",
                            "--broker", "1", "--all")
    finally:
        server.stop()

    assert "  log.retention.hours=-1 " in shown.stdout, shown


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_command_config_with_a_mark_is_accepted(tools, save, encoding):
    file = save("# staging\r\nclient.id=me\r\n".encode(encoding))

    done = tools.run("topics", f"--list --command-config {file}")

    assert "orders" in done.stdout.split() and not done.stderr


def test_foreign_key_of_a_command_config_is_ignored(tools, save):
    file = save(b"application.id=billing")

    assert "orders" in tools("topics", f"--list --command-config {file}").split()


@pytest.mark.parametrize(("content", "expected"), [
    (b"secruity.protocol=SSL", "Did you mean 'security.protocol'?"),
    (b"# a\nssl.key.password=hunter2\xe4", "Line 2: it is not valid UTF-8"),
    ("security.protocol=SSL".encode("utf-16-le"), "Line 1: it is not valid UTF-8"),
    (b"ssl.key.password=\nhunter2", "Line 2: it seems to continue 'ssl.key.password'"),
    (b"security.protocol=SSL\\\nssl.key.password=hunter2", "Line 2: its secret would join"),
])
def test_mistake_in_a_command_config_is_refused_without_the_password(tools, save, content,
                                                                     expected):
    error = tools.refusal("topics", f"--list --command-config {save(content)}")

    assert expected in unwrapped(error) and "hunter2" not in error.lower(), error


def test_separator_keeps_its_last_space(tools, save):
    topic = tools.create("separated", 1)
    file = save(b"parse.key=true\nkey.separator=: \n")

    tools("console-producer", f"--topic {topic} --reader-config {file}", "k: v\n")

    assert tools.read(topic, 1, "--property print.key=true") == ["k\tv"]


def test_records_of_the_console_producer_stay_bytes(tools):
    topic, lines = tools.create("bytes", 1), BOM + b"a\n\xe4\xff\n"

    subprocess.run(tools.command("console-producer", f"--topic {topic}"), input=lines, check=True,
                   timeout=60)

    read = tools.command("console-consumer", f"--topic {topic} --from-beginning --max-messages 2")
    assert subprocess.run(read, capture_output=True, check=True, timeout=60).stdout == lines


def test_json_files_of_the_tools_may_have_a_mark(tools, save):
    topic = tools.create("trimmed", 1)
    tools("console-producer", f"--topic {topic}", "a\nb\n")
    text = '{"partitions": [{"topic": "trimmed", "partition": 0, "offset": 1}]}'

    tools("delete-records", f"--offset-json-file {save(text.encode('utf-16'))}")

    assert tools.read(topic, 1) == ["b"]


def test_scram_password_may_have_a_comma(save):
    with harness.Heliograph(1, arguments=["--user", "admin:x"]) as secured:
        def run(user, password, tool, *options):
            file = save(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
                        f'sasl.jaas.config={SCRAM} required username="{user}" '
                        f'password="{password}"; // staging'.encode())
            Tools(secured)(tool, " ".join(["--command-config", str(file), *options]))

        run("admin", "x", "configs", "--alter --user shop",
            "--add-config SCRAM-SHA-256=[password=a,b]")

        harness.eventually(lambda: run("shop", "a,b", "broker-api-versions") is None)


def test_record_in_the_cluster_file_is_typed_as_yaml(cluster):
    assert records.values(cluster, "payments") == ['{"paid":false,"rate":0.5}']


def test_pattern_that_can_match_no_topic_is_refused(cluster, mirrors, save):
    file = save(f"bootstrap.servers={cluster.bootstrap}\n"
                "mirror.topics.exclude=pii  # personal data\n".encode())
    created = mirrors.run("--create", "--mirror", "commented", "--mirror-config", file)
    assert created.returncode == 1 and "a comment needs its own line" in unwrapped(created.stderr)

    mirrors.create("typed", cluster.bootstrap)
    for options in ["--topics", ".*", "--exclude", "pii;audit"], ["--topics", "pii audit"]:
        started = mirrors.run("--start", "--mirror", "typed", *options)
        assert started.returncode == 1, started
        assert "patterns are separated by commas" in unwrapped(started.stderr)

    altered = configs_tool.refused(mirrors.cluster, "--entity-type", "mirrors", "--entity-name",
                                   "typed", "--alter", "--add-config", "mirror.topics.exclude='a'")
    assert "leave out the quotes" in unwrapped(altered)
    assert mirrors.describe("typed") == []


def test_start_names_exclusions_and_patterns_of_groups_that_match_nothing(tools, mirrors):
    tools("consumer-groups", "--reset-offsets --group shop --topic orders --to-latest --execute")
    mirrors.create("idle", tools.cluster.bootstrap, **{"mirror.groups.include": "shop,biling"})

    notes = unwrapped(mirrors.notes("--start", "--mirror", "idle", "--topics", "orders",
                                    "--exclude", "pay.*,pi"))

    assert "exclusions match no topic of the source: pi." in notes
    assert "patterns match no group of the source: biling." in notes


def test_start_names_the_topics_that_a_dot_excludes_too(tools, mirrors):
    for topic in "pii.raw", "pii-raw", "pii-clean":
        tools("topics", f"--create --topic {topic}")
    mirrors.create("dots", tools.cluster.bootstrap)

    notes = unwrapped(mirrors.notes("--start", "--mirror", "dots", "--topics", "pii.*",
                                    "--exclude", "pii.raw"))

    assert "so these topics are not copied either: pii-raw." in notes


def test_file_of_mirrormaker_is_answered_with_a_mirror_that_works(cluster, mirrors, save):
    file = save(f"clusters=a,b\na.bootstrap.servers={cluster.bootstrap}\n"
                "a->b.enabled=true\n".encode())

    done = mirrors.run("--create", "--mirror", "a", "--mirror-config", file)

    assert done.returncode == 1 and "a file of MirrorMaker 2" in unwrapped(done.stderr)
    shown = done.stderr.split("a.properties:\n")[1].split("Then run:")[0]
    assert shown.split() == [f"bootstrap.servers={cluster.bootstrap}",
                             "mirror.topics.exclude=.*[-.]internal,.*[.]replica,__.*",
                             "mirror.groups.exclude=console-consumer-.*,connect-.*,__.*"]
    mirrors.must("--create", "--mirror", "a", "--mirror-config", save(shown.encode()))
