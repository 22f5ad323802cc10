"""The texts, columns, checks and exit codes of `heliograph kafka-mirrors`."""

import json
import os
import re
import signal
import subprocess
import time

import harness
import pytest
from harness.clusters.topics import create_topic, produce
from harness.commands.configs_tool import must as configs
from harness.commands.dump_log import mirror_states
from harness.commands.terminal import Terminal
from harness.mirroring.commits import commit

pytestmark = pytest.mark.mirroring


def run_as(path, *arguments):
    return subprocess.run([str(path), *map(str, arguments)], text=True, capture_output=True,
                          timeout=30)


@pytest.fixture(scope="module")
def cli(destination):
    return destination.mirrors()


def refused(cli, *arguments, code=None):
    """Runs a command that must fail; `code` is the name and number of the expected error."""
    done = cli.run(*arguments)
    assert done.returncode == 1, done.stdout
    assert done.stderr.strip(), "no message"
    if code is not None:
        name, number = code
        assert f"{name} ({number}): " in done.stderr, done.stderr
    return done.stderr


INVALID_CONFIG = "INVALID_CONFIG", 40
INVALID_MIRROR_NAME = "INVALID_MIRROR_NAME", 135
MIRROR_ALREADY_EXISTS = "MIRROR_ALREADY_EXISTS", 136
UNKNOWN_MIRROR = "UNKNOWN_MIRROR", 137
UNKNOWN_TOPIC = "UNKNOWN_TOPIC_OR_PARTITION", 3


def test_an_empty_cluster_has_nothing_to_show(cli):
    assert cli.must("--list") == "No mirrors found\n"
    assert cli.must("--describe") == "No mirror partitions found\n"
    assert cli.must("--describe", "--json") == "[]\n"


def test_tool_runs_under_its_aliases(tmp_path):
    for name in ("kafka-mirrors", "kafka-mirrors.sh"):
        link = tmp_path / name
        os.symlink(harness.heliograph_binary(), link)
        done = run_as(link, "--help")
        assert done.returncode == 0 and "--mirror-config" in done.stdout, done.stderr
        assert run_as(link).returncode == 1


def test_help_begins_with_the_options_of_the_kip():
    text = run_as(harness.heliograph_binary(), "kafka-mirrors", "--help").stdout
    of_kip, additions = text.split("Options that Heliograph adds to KIP-1279:")
    assert sorted(re.findall(r"(?m)^  (?:-\w,|   ) --([a-z-]+)", of_kip)) == [
        "bootstrap-server", "command-config", "create", "delete", "describe", "exclude", "help",
        "json", "list", "mirror", "mirror-config", "pause", "resume", "start", "stop", "topics",
        "version"]
    assert "--verbose" in additions and "--drain" in additions


def test_option_errors_are_reported_in_a_fixed_order(cli, tmp_path):
    binary = harness.heliograph_binary()
    bare = run_as(binary, "kafka-mirrors")
    assert bare.returncode == 1
    assert "Create cluster mirrors and manage mirrored topics." in bare.stderr + bare.stdout
    for arguments, message in [
        ((), "--create, --start, --stop, --pause, --resume, --delete, --list, --describe"),
        (("--create", "--list"), "exactly one"),
        (("--create",), "--mirror must be specified"),
        (("--create", "--mirror", "m"),
         "--mirror-config must be specified when creating a mirror"),
        (("--start", "--mirror", "m"),
         "--topics must be specified when starting mirror topic(s)"),
        (("--stop", "--mirror", "m"),
         "--topics must be specified when stopping mirror topic(s)"),
        (("--stop", "--mirror", "m", "--topics", "t", "--exclude", "x"),
         "--exclude is only valid with --start"),
        (("--list", "--json"), "--json is only supported for describing mirrors"),
    ]:
        assert message in refused(cli, *arguments), arguments
    alone = run_as(binary, "kafka-mirrors", "--list")
    assert alone.returncode == 1 and "--bootstrap-server must be specified" in alone.stderr


def test_create_refuses_invalid_names_and_settings(cli, source, destination, tmp_path):
    def create(name, code, *words, **settings):
        file = tmp_path / "mirror.properties"
        file.write_text("".join(f"{key.replace('_', '.')}={value}\n"
                                for key, value in settings.items()))
        message = refused(cli, "--create", "--mirror", name, "--mirror-config", file, code=code)
        assert all(word in message for word in words), message
    at_source = {"bootstrap_servers": source.bootstrap}
    create("no-bootstrap", INVALID_CONFIG, "'bootstrap.servers' is required")
    create("unknown-key", INVALID_CONFIG, "'no.such.key'", **at_source, no_such_key="1")
    create("no-user", INVALID_CONFIG, "'sasl.jaas.config'", "is required", **at_source,
           security_protocol="SASL_SSL")
    create("itself", INVALID_CONFIG, "this cluster itself",
           bootstrap_servers=destination.bootstrap)
    for name in ("a/b", ".", "x" * 250, "m.paused", "m.stopped"):
        create(name, INVALID_MIRROR_NAME, **at_source)
    assert cli.must("--list") == "No mirrors found\n"


LIST = ("MIRROR", "TOPICS", "CLUSTER-ID", "BOOTSTRAP-SERVER")
DESCRIBE = ("MIRROR", "TOPIC", "PARTITION", "SOURCE-OFFSET", "DESTINATION-OFFSET", "LAG", "STATE")


def table(*rows):
    """Left-aligned columns as wide as their content, with one space in between."""
    widths = [max(len(str(cell)) for cell in column) for column in zip(*rows, strict=True)]
    return [" ".join(str(cell).ljust(width) for cell, width in zip(row, widths, strict=True))
            .rstrip() for row in rows]


def test_list_and_describe_have_their_columns(cli, source, unique):
    topic = create_topic(source, unique("columns"), 2)
    produce(source, topic, 10)
    cli.create("columns", source.bootstrap)
    refused(cli, "--create", "--mirror", "columns", "--mirror-config", _config(source),
            code=MIRROR_ALREADY_EXISTS)
    cli.start("columns", topic)
    offsets = [row["sourceOffset"] for row in
               cli.wait_state("columns", topic, "MIRRORING", partitions=2, lag=0)]
    assert sum(offsets) == 10

    assert cli.must("--list").splitlines() == table(
        LIST, ["columns", 1, source.cluster_id, source.bootstrap])
    described = table(DESCRIBE, *(["columns", topic, partition, offset, offset, 0, "MIRRORING"]
                                  for partition, offset in enumerate(offsets)))

    def has_exact_lags():
        assert cli.must("--describe", "--mirror", "columns").splitlines() == described
        return True

    # A lag is only a lower bound until the mirror has checked the source's in-sync replicas.
    harness.eventually(has_exact_lags)

    text = cli.must("--describe", "--mirror", "columns", "--json")
    assert text.count("\n") == 1
    first = json.loads(text)[0]
    assert list(first)[:8] == ["mirror", "topic", "partition", "sourceOffset",
                               "destinationOffset", "lag", "state", "lastMirrorEpoch"]


def _config(source):
    file = harness.ROOT / ".kafka" / "columns.properties"
    file.write_text(f"bootstrap.servers={source.bootstrap}\n")
    return file


def on_a_terminal(columns, *command):
    """The lines that a command writes to a terminal of this width."""
    return Terminal(*command, columns=columns).finish().splitlines()


def test_names_are_shortened_on_a_narrow_terminal(cli):
    name = "left-end-" + "m" * 40 + "-right-end"
    bootstrap = ",".join(f"127.0.0.1:{port}" for port in harness.free_ports(3))
    cli.create(name, bootstrap)
    assert [name, "0", "-", bootstrap] in [line.split() for line in
                                           cli.must("--list").splitlines()]
    command = [cli.cluster.binary, "kafka-mirrors", "--bootstrap-server", cli.cluster.bootstrap,
               "--list"]
    narrow = on_a_terminal(80, *command)
    assert max(map(len, narrow)) <= 80, narrow
    truncated = [line for line in narrow if "-right-end " in line]
    assert truncated[0].startswith("...") and truncated[0].endswith(bootstrap[-10:]), narrow
    assert any(name in line and bootstrap in line for line in on_a_terminal(160, *command))


def test_unknown_mirror_or_topic_is_an_error(cli, source):
    assert "no-such-mirror" in refused(cli, "--describe", "--mirror", "no-such-mirror",
                                       code=UNKNOWN_MIRROR)
    refused(cli, "--start", "--mirror", "no-such-mirror", "--topics", "t", code=UNKNOWN_MIRROR)
    refused(cli, "--stop", "--mirror", "no-such-mirror", "--topics", "t", code=UNKNOWN_MIRROR)
    cli.create("alone", source.bootstrap)
    for action in ("--start", "--stop"):
        assert "Topic no-such-topic failed: " in refused(
            cli, action, "--mirror", "alone", "--topics", "no-such-topic", code=UNKNOWN_TOPIC)


def test_mirror_with_an_unreachable_source_can_be_created_and_deleted(cli, source, tmp_path):
    """--create accepts an unreachable source, and says so; the mirror can be deleted and created
    again."""
    port = harness.free_ports(1)[0]
    file = tmp_path / "source.properties"
    file.write_text(f"bootstrap.servers=127.0.0.1:{port}\n")
    created = cli.run("--create", "--mirror", "far-away", "--mirror-config", file)
    assert (created.returncode, created.stdout) == (0, "Created mirror far-away\n")
    assert f"127.0.0.1:{port} cannot be reached: " in created.stderr, created.stderr
    assert "The mirror keeps trying." in " ".join(created.stderr.split()), created.stderr
    assert ["far-away", "0", "-", f"127.0.0.1:{port}"] in [
        line.split() for line in cli.must("--list").splitlines()]
    refused(cli, "--start", "--mirror", "far-away", "--topics", "t.*",
            code=("BROKER_NOT_AVAILABLE", 8))
    problem = "Mirror far-away: the source has not answered for "
    harness.eventually(lambda: problem in cli.notes("--describe", "--mirror", "far-away"), 20,
                       "the problem of a mirror without topics")
    deleted = cli.run("--delete", "--mirror", "far-away", "--verbose")
    assert (deleted.returncode, deleted.stdout) == (0, "Deleted mirror far-away\n")
    assert not deleted.stderr, "it never had topics to fail back"
    refused(cli, "--delete", "--mirror", "far-away", code=UNKNOWN_MIRROR)
    assert "far-away" not in cli.must("--list")
    cli.create("far-away", source.bootstrap)
    assert source.bootstrap in cli.must("--list")


def test_delete_is_refused_while_mirroring_and_later_removes_all_state(source, unique):
    """Refused while a topic is mirrored. Afterwards, its settings and states are gone too."""
    with harness.Heliograph(nodes=1) as destination:
        cli, topic = destination.mirrors(), create_topic(source, unique("held"), 1)
        produce(source, topic, 10)
        cli.create("holding", source.bootstrap)
        cli.start("holding", topic)
        cli.wait_state("holding", topic, "MIRRORING", lag=0)
        assert topic in refused(cli, "--delete", "--mirror", "holding",
                                code=("MIRROR_NOT_EMPTY", 143))
        assert "holding" in cli.must("--list")
        cli.must("--stop", "--mirror", "holding", "--topics", topic, "--wait")
        deleted = cli.run("--delete", "--mirror", "holding", "--verbose")
        assert (deleted.returncode, deleted.stdout) == (0, "Deleted mirror holding\n")
        assert "first delete them at the source" in " ".join(deleted.stderr.split())
        assert cli.must("--list") == "No mirrors found\n"
        assert "holding" not in configs(destination, "--entity-type", "mirrors", "--describe")

        def tombstones_end_the_log():
            return [(key["type"], value) for key, value in mirror_states(destination)[-2:]] == [
                ("2", None), ("1", None)]
        harness.eventually(tombstones_end_the_log, 20, "the tombstones of both records")


def test_describe_has_a_line_for_every_problem(unique):
    """The source is silent and the lag unknown. The periodic syncs need --verbose."""
    settings = {"mirror.metadata.refresh.interval.ms": 1000, "log.retention.ms": 7000000}
    with (harness.Heliograph(nodes=1) as source,
          harness.Heliograph(nodes=1, overrides=settings) as destination):
        cli, stem = destination.mirrors(), unique("problems")
        topic = create_topic(source, f"{stem}-1", 2)
        produce(source, topic, 10)
        cli.create("watched", source.bootstrap,
                   **{"mirror.topic.properties.exclude": "retention.ms"})
        started = cli.run("--start", "--mirror", "watched", "--topics", f"{stem}-.*", "--verbose")
        assert started.returncode == 0, started.stderr
        assert f"Topic {topic}: Some settings will differ from the source's: retention.ms is " in (
            started.stderr), started.stderr
        cli.wait_state("watched", topic, "MIRRORING", partitions=2, lag=0)
        late = create_topic(source, f"{stem}-2", 1)
        cli.wait_state("watched", late, "MIRRORING", partitions=1, lag=0)
        assert "Mirror watched, last syncs: topics" in cli.notes("--describe", "--verbose")
        source.kill()
        rows = cli.wait_state("watched", topic, "MIRRORING", partitions=2, lag=-1)
        assert sum(row["sourceOffset"] for row in rows) == 10
        assert all(row["sourceOffsetAgeMs"] >= 5000 and row["problems"] for row in rows), rows
        done = cli.succeed("--describe")
        assert " ?   MIRRORING" in done.stdout and "READY" not in done.stderr, done
        text = done.stderr
        for part in (f"{topic} 0-1, {late} 0: the source has not answered a fetch for ",
                     "Mirror watched: the source has not answered for ",
                     "Mirror watched: sync of topics, partitions, settings, "):
            assert part in text, text
        source.restart()
        produce(source, topic, 10, first=10)
        cli.wait_state("watched", topic, "MIRRORING", partitions=2, lag=0)
        harness.eventually(lambda: "has not answered" not in cli.notes("--describe"), 3,
                           "a description without the outage")


@pytest.mark.long
def test_a_stop_before_the_first_copy_is_complete_warns(unique):
    """The exit code is still 0: the topic has failed over with the records copied so far."""
    with harness.Heliograph(nodes=1) as source, harness.Heliograph(nodes=1) as destination:
        cli, topic = destination.mirrors(), create_topic(source, unique("large"), 2)
        produce(source, topic, 200_000, size=1000, **{"queue.buffering.max.messages": 200_000})
        cli.create("hasty", source.bootstrap)
        cli.start("hasty", topic)
        harness.eventually(
            lambda: any(row["sourceOffset"] > 0 for row in cli.rows("hasty", topic)), 20,
            "the first response from the source", interval=0)
        done = cli.run("--stop", "--mirror", "hasty", "--topics", topic, "--verbose")
        assert done.returncode == 0, done.stderr
        assert f"Warning: topic {topic} was stopped before its first copy was complete" in (
            done.stderr)


def test_patterns_match_only_the_mirrors_own_topics(cli, source, unique):
    """Requests to pause and resume carry names, so the tool looks them up."""
    stem = unique("patterns")
    names = [create_topic(source, f"{stem}-{part}", 1) for part in ("eu", "us")]
    mirror = unique("pausing")
    cli.create(mirror, source.bootstrap)
    cli.start(mirror, f"{stem}-.*")
    for name in names:
        cli.wait_state(mirror, name, "MIRRORING", lag=0)
    for action, verb, state in (("--pause", "Paused", "PAUSED"),
                                ("--resume", "Resumed", "MIRRORING")):
        assert cli.must(action, "--mirror", mirror, "--topics", f"{stem}-.*") == (
            f"{verb} mirroring for 2 topic(s) in mirror {mirror}: [{names[0]}, {names[1]}]\n")
        for name in names:
            cli.wait_state(mirror, name, state)
    assert refused(cli, "--pause", "--mirror", mirror, "--topics", "nothing.*") == (
        f"Pattern 'nothing.*' matches no topic of mirror {mirror}.\n")


def test_stop_names_the_groups_whose_offsets_were_not_copied(cli, source, unique):
    topic = create_topic(source, unique("ungrouped"), 1)
    commit(source, topic, topic, 0, "")
    cli.create(topic, source.bootstrap, **{"mirror.groups.include": ""})
    cli.start(topic, topic)
    stop = ("--stop", "--mirror", topic, "--topics", topic)
    warning = f"offsets of groups that read these topics are not copied: {topic}"
    harness.eventually(lambda: warning in " ".join(cli.notes(*stop, "--dry-run").split()))
    assert warning in " ".join(cli.notes(*stop).split())


def test_stop_waits_and_prints_a_summary(cli, source, unique):
    topic = create_topic(source, unique("summed"), 2)
    produce(source, topic, 100)
    cli.create("summing", source.bootstrap)
    cli.must("--start", "--mirror", "summing", "--topics", topic, "--wait")
    before = cli.wait_state("summing", topic, "MIRRORING", partitions=2, lag=0)
    done = cli.succeed("--stop", "--mirror", "summing", "--topics", topic, "--wait", "--verbose")
    lines, notes = done.stdout.splitlines(), done.stderr.splitlines()
    assert lines[1].startswith("1 topic is writable on the destination."), lines
    assert lines[3].split() == ["TOPIC", "PARTITION", "LAST-MIRRORED-OFFSET", "EPOCH",
                                "RECORDS-LOST"]
    # On a busy machine, the source's second response may miss the tool's timeout.
    lost = ["0"]
    if "The source did not report its latest offsets in time" in done.stderr:
        lost = ["?"]
    assert "  2 of 2 partitions" in notes
    assert "\nThe source is alive: it answered at 2" in done.stderr, notes
    assert notes[-1] == f"The last sync found no offsets of consumer groups to copy in {topic}."
    for row, line in zip(before, lines[4:], strict=True):
        last = row["sourceOffset"] - 1
        assert line.split()[:3] == [topic, str(row["partition"]), str(last)], lines
        assert line.split()[4:] == lost
    assert [row["state"] for row in cli.rows("summing", topic)] == ["STOPPED"] * 2


def test_start_waits_and_prints_a_summary(cli, source, unique):
    topic, mirror = create_topic(source, unique("awaited"), 2), unique("waiting")
    produce(source, topic, 20_000, size=1000)
    cli.create(mirror, source.bootstrap)
    start = ("--start", "--mirror", mirror, "--topics", topic, "--wait")
    done = cli.succeed(*start)
    assert not done.stderr, "without a terminal, progress needs --verbose"
    lines = done.stdout.splitlines()
    assert [line.split() for line in lines[1:]] == [
        ["TOPIC", "PARTITIONS", "CAUGHT-UP", "FAILED", "LAG"], [topic, "2", "2", "0", "0"]]
    rows = cli.rows(mirror, topic)
    assert sum(row["destinationOffset"] for row in rows) == 20_000, rows
    # A lag from before the stop does not count.
    cli.must("--stop", "--mirror", mirror, "--topics", topic, "--wait")
    produce(source, topic, 20_000, first=20_000, size=1000)
    cli.must(*start)
    rows = cli.rows(mirror, topic)
    assert sum(row["destinationOffset"] for row in rows) == 40_000, rows


def test_ctrl_c_cancels_only_the_wait(cli, source, unique):
    topic, mirror = create_topic(source, unique("slow"), 1), unique("waiting")
    produce(source, topic, 4000, size=1000, **{"batch.size": 16384})
    throttled = {"mirror.replication.throttled.replicas": "*"}
    cli.create(mirror, source.bootstrap, **throttled)
    rate = ("--entity-type", "brokers", "--entity-default", "--alter")
    configs(cli.cluster, *rate, "--add-config", "mirror.replication.throttled.rate=1")
    command = [str(part) for part in (
        cli.cluster.binary, "kafka-mirrors", "--bootstrap-server", cli.cluster.bootstrap,
        "--start", "--mirror", mirror, "--topics", topic, "--wait", "--verbose")]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                          text=True) as waiting:
        cli.wait_state(mirror, topic, "MIRRORING")
        harness.eventually(lambda: "0 of 1 partitions" in waiting.stderr.readline())
        waiting.send_signal(signal.SIGINT)
        output, errors = waiting.communicate(timeout=10)
    assert waiting.returncode == 1 and output.startswith("Started 1 mirror topic(s)"), errors
    assert "Interrupted. Mirroring continues by itself" in errors, errors
    configs(cli.cluster, *rate, "--delete-config", "mirror.replication.throttled.rate")
    cli.wait_state(mirror, topic, "MIRRORING", lag=0)


def test_watch_works_on_a_pipe_and_on_a_terminal(cli, source, unique):
    """A block per look, or one table that is drawn again in place; Ctrl-C is a success."""
    topic = create_topic(source, unique("watched"), 30)
    produce(source, topic, 300)
    mirror = unique("watching")
    cli.create(mirror, source.bootstrap)
    cli.start(mirror, topic)
    cli.wait_state(mirror, topic, "MIRRORING", partitions=30, lag=0)
    command = [str(part) for part in (
        cli.cluster.binary, "kafka-mirrors", "--bootstrap-server", cli.cluster.bootstrap,
        "--describe", "--mirror", mirror, "--watch")]
    header = ["MIRROR", "TOPIC", "PARTITION", "STATE", "LAG", "LAG-MS", "RECORDS/S", "CATCH-UP"]

    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as piped:
        time.sleep(5)
        piped.send_signal(signal.SIGINT)
        output, _ = piped.communicate(timeout=10)
    assert piped.returncode == 0
    blocks = [block.splitlines() for block in output.strip().split("\n\n")]
    assert len(blocks) >= 2 and blocks[0][1].split() == header, output
    assert sum(topic in line for line in blocks[-1]) == 30, output

    drawn = Terminal(*command)
    time.sleep(5)
    drawn.child.send_signal(signal.SIGINT)
    drawn.finish()
    text = drawn.written.decode()
    assert "\x1b[" in text, "it is not drawn in place"
    lines = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", text).replace("\r", "").splitlines()
    assert max(map(len, lines)) <= 80, lines
    rows = [line.split() for line in lines if "MIRRORING" in line]
    assert len(rows) >= 2 and all(row[2] == "all" for row in rows), "30 rows do not fit"


def test_a_cluster_without_mirroring_is_recognised(source):
    """The tool names the way back to Apache Kafka, which cannot mirror by itself."""
    done = run_as(harness.heliograph_binary(), "kafka-mirrors", "--bootstrap-server",
                  source.bootstrap, "--list")
    assert done.returncode == 1
    assert "UNSUPPORTED_VERSION (35): " in done.stderr and "standby failback" in done.stderr


def test_unreachable_server_is_an_error(tmp_path):
    port = harness.free_ports(1)[0]
    done = run_as(harness.heliograph_binary(), "kafka-mirrors", "--bootstrap-server",
                  f"127.0.0.1:{port}", "--list")
    assert done.returncode == 1 and str(port) in done.stderr
