"""`heliograph chaos test` with services that use librdkafka. test_services.py has the others."""

import contextlib
import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import harness
import pytest
from harness import eventually
from harness.commands import chaos_test

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(1800)]

PIPELINE = Path(__file__).parent / "services" / "pipeline.py"
TOPICS = ["--input", "orders", "--output", "invoices"]
EXACTLY_ONCE = ["--guarantee", "exactly-once"]
ACCEPT_FILTER = ["--accept", "no-faults:filtered"]
COUNT = (f"{sys.executable} -c 'import sqlite3, sys; database = sqlite3.connect(\"counts.db\"); "
         "sys.exit(database.execute(\"select count(*) from seen\").fetchone() != ({records},))'")

# Each variant of the service with its options, the scenario that finds its bug, and the cause.
COMMON_BUGS = {
    "commits_first": ([], "kill-at-commit", "commit-before-result"),
    "auto_commit": ([], "kill-before-output", "commit-before-result"),
    "worker_thread": ([], "kill-before-output", "commit-before-result"),
    "ignores_delivery_errors": ([], "write-fails", "ignored-write-error"),
    "acks_1": ([], "leader-crash", "weak-acks"),
    "offsets_outside_the_transaction": (
        EXACTLY_ONCE, "kill-before-commit", "offsets-outside-transaction"),
    "dies_on_a_failed_commit": ([], "commit-fails", "dies-on-failed-commit"),
}
OTHER_BUGS = {
    "skips_the_rest_of_a_batch": ([], "bad-record", "skipped-batch"),
    "ignores_errors_in_a_second_topic": (
        ["--output", "audit"], "write-fails", "ignored-write-error"),
    "stops_at_a_bad_record": ([], "bad-record", "stops-at-unreadable-record"),
    "acks_1_with_an_exit": ([], "leader-crash", "weak-acks"),
    "starts_at_the_end": ([], "new-partition", "starts-at-end"),
    "reads_uncommitted": (EXACTLY_ONCE, "aborted-input", "reads-uncommitted"),
    "reverses_its_batches": (["--ordered"], "rebalance", "unordered"),
    "correct": (EXACTLY_ONCE, "kill-before-commit", "not-idempotent"),
}
# A shorter wait can only add findings, so the tests that expect one use it.
IMPATIENT = ["--wait", "2s", "--stuck-after", "15s"]


@pytest.fixture
def run(tmp_path):
    def run(variant, *options):
        command = [sys.executable, PIPELINE, variant, "{instance}"]
        return chaos_test.run("--report", tmp_path, *options, command=command, cwd=tmp_path)
    return run


def statuses(run):
    return {it["scenario"]: it["status"] for it in run.rounds if it["scenario"] != "no-faults"}


def assert_not_checked(run, pattern):
    assert (run.code, run.verdict["verdict"]) == (1, "not-checked"), str(run)
    assert re.search(pattern, run.verdict["summary"], re.S), str(run)


def test_loss_is_explained_by_the_story_of_one_record(run, tmp_path):
    found = run("commits_first", *TOPICS, "--only", "kill-at-commit", "--wait", "1s")
    assert (found.code, found.causes) == (2, {"commit-before-result"}), str(found)
    [failure] = found.rounds[-1]["failures"]
    assert re.search(r"(orders-\d@\d+) was sent.*billing committed past \1.*killed.*\1 never",
                     " ".join(failure["story"]))
    assert "--only kill-at-commit -- " in failure["repeat"]
    [case] = ElementTree.parse(tmp_path / "junit.xml").iter("testcase")
    assert "Cure: " in case.find("failure").text
    html = (tmp_path / "report.html").read_text()
    assert re.search(r'FAILED.*<svg.*was killed.*href="instance-1.log".*<table', html, re.S)
    assert not re.search('src=|href="http', html)
    chaos_test.assert_same_replay(found, tmp_path)
    assert "was killed" in (tmp_path / "instance-1.log").read_text()


def test_correct_service_passes_with_a_filter_a_fan_out_and_dead_letters(run, tmp_path):
    (tmp_path / "samples").write_text('{"id": {id}, "items": 0}\nk\t{"id": "{id}", "items": 2}\n')
    passed = run("correct_with_a_filter", "--input", "orders=samples", "--output", "invoices",
                 "--dead-letters", "rejected", "--wait", "2s", *ACCEPT_FILTER,
                 "--only", "kill-before-commit,lost-ack,bad-record")
    assert passed.code == 0 and set(statuses(passed).values()) == {"passed"}, str(passed)
    assert "0 to 2 results" in passed.rounds[0]["summary"]
    assert "sample 1 never has a result in invoices" in passed.verdict["learned"]
    assert "duplicated" in passed.rounds[1]["summary"]


@pytest.mark.long
def test_kill_before_commit_lets_the_commits_of_filtered_records_pass(run, tmp_path):
    (tmp_path / "samples").write_text('{"id": {id}, "items": 0}\n{"id": {id}, "items": 1}\n')
    passed = run("correct_with_a_filter_and_a_commit_for_each_order", "--input", "orders=samples",
                 "--output", "invoices", "--only", "kill-before-commit", *ACCEPT_FILTER)
    assert (passed.code, statuses(passed)) == (0, {"kill-before-commit": "passed"}), str(passed)


@pytest.mark.parametrize("options, program, pattern", [
    (["--input", "orders"], "true", "nothing to judge.*--output"),
    (TOPICS, "echo no such table >&2; exit 3", "keeps exiting.*no such table"),
    ([*TOPICS, "--stuck-after", "1s"], "echo waiting; exec sleep 600", "not connected.*waiting"),
])
def test_service_that_does_not_run_is_not_checked(options, program, pattern, tmp_path):
    done = chaos_test.run("--report", tmp_path, *options, command=["sh", "-c", program])
    assert_not_checked(done, pattern)
    assert ElementTree.parse(tmp_path / "junit.xml").getroot().get("errors") == "1"


@pytest.mark.parametrize("options, pattern", [
    (["--input", "orders", "--output", "misspelt", "--wait", "1s"], "no result in misspelt"),
    pytest.param([*TOPICS, "--only", "transaction-crash", "--wait", "1s"],
                 "transaction-crash was not exercised"),
    pytest.param([*TOPICS, "--results", "echo denied; false"], "--results failed.*denied",
                 marks=pytest.mark.long),
    pytest.param([*TOPICS, "--verify", "false", "--wait", "1s"], "even without faults",
                 marks=pytest.mark.long),
    pytest.param([*TOPICS, "--verify", "./missing"], "cannot be run", marks=pytest.mark.long),
])
def test_run_that_cannot_judge_never_passes(run, options, pattern):
    assert_not_checked(run("correct", *options), pattern)


@pytest.mark.long
def test_service_that_ends_when_idle_is_told_so_and_not_asked_for_its_samples(run, tmp_path):
    (tmp_path / "samples").write_text('{"id": {id}}\n')
    done = run("ends_when_idle", "--input", "orders=samples", "--output", "invoices")
    assert_not_checked(done, "exiting with status 0.*when it is idle")
    assert "samples" not in done.verdict["summary"]


@pytest.mark.long
def test_dependency_without_calls_for_records_is_not_said_to_have_none_at_all(run):
    done = run("correct", *TOPICS, "--check-setup", "--stub", "mailer", "--verify", "true")
    assert_not_checked(done, "not called mailer while it handled records")


@pytest.mark.long
def test_producer_that_already_runs_may_create_the_input_topic(run):
    port = harness.free_ports(3)[0]
    program = ("import confluent_kafka, contextlib, time\n"
               f"producer = confluent_kafka.Producer({{'bootstrap.servers': '127.0.0.1:{port}', "
               "'reconnect.backoff.ms': 1, 'reconnect.backoff.max.ms': 1})\n"
               "while True:\n"
               "    with contextlib.suppress(confluent_kafka.KafkaException):\n"
               "        producer.list_topics('orders', 1), time.sleep(0.002)")
    with subprocess.Popen([sys.executable, "-c", program], stderr=subprocess.DEVNULL) as producer:
        try:
            done = run("correct", *TOPICS, "--check-setup", "--port", port)
        finally:
            producer.kill()
    assert done.code == 0, str(done)


@pytest.mark.parametrize("ending, launcher", [(signal.SIGINT, "setsid"), (signal.SIGKILL, "")])
def test_no_process_is_left_behind(ending, launcher, tmp_path):
    def is_running(pid):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"

    file = tmp_path / "pids"
    program = f"trap '' INT TERM; {launcher} sleep 600 & echo $$ $! > {file}; wait"
    with subprocess.Popen([harness.heliograph_binary(), "chaos", "test", *TOPICS,
                           "--", "sh", "-c", program], stdout=subprocess.DEVNULL,
                          env={**os.environ, "TMPDIR": str(tmp_path)}) as test:
        pids = eventually(lambda: file.exists() and file.read_text().split())
        assert all(map(is_running, pids))
        test.send_signal(ending)
    assert test.returncode == (1 if ending == signal.SIGINT else -ending)
    eventually(lambda: not any(map(is_running, pids)))


@pytest.mark.long
@pytest.mark.parametrize("variant", COMMON_BUGS)
def test_default_run_finds_a_common_bug(run, variant):
    options, scenario, cause = COMMON_BUGS[variant]
    found = run(variant, *TOPICS, *options)
    assert (found.code, found.causes) == (2, {cause}), str(found)
    assert statuses(found)[scenario] == "failed" and len(statuses(found)) == 31


@pytest.mark.long
@pytest.mark.parametrize("variant", [*COMMON_BUGS, *OTHER_BUGS])
def test_one_scenario_finds_a_bug_every_time(run, variant):
    options, scenario, cause = (COMMON_BUGS | OTHER_BUGS)[variant]
    for _ in range(10 if variant in COMMON_BUGS else 1):
        found = run(variant, *TOPICS, *options, *IMPATIENT, "--only", scenario)
        assert (found.code, found.causes) == (2, {cause}), str(found)


# The first and the last of these are also the variants above with their cures applied.
@pytest.mark.long
@pytest.mark.parametrize("busy_loops", [0, 0, 2])
@pytest.mark.parametrize("variant, options", [
    ("correct", []),
    ("correct_with_stored_offsets", ["--instances", "2"]),
    ("correct_in_slow_batches", []),
    ("correct_with_transactions", [*EXACTLY_ONCE, "--ordered"]),
], ids=lambda value: value if isinstance(value, str) else "")
def test_correct_service_passes(run, variant, options, busy_loops):
    with chaos_test.busy_loops(busy_loops):
        passed = run(variant, *TOPICS, *options)
    assert passed.code == 0 and passed.verdict["not_exercised"] <= 1, str(passed)


@pytest.mark.long
def test_service_without_ids_is_judged_by_its_invariant(run):
    options = ["--input", "orders", "--verify", COUNT]
    assert run("counts", *options, "--only", "kill-before-commit,tombstone").code == 0


@pytest.mark.long
def test_broken_invariant_is_reported_once(run):
    found = run("counts_twice", "--input", "orders", "--verify", COUNT, "--wait", "2s",
                "--only", "kill-before-commit,tombstone")
    assert (found.code, found.findings) == (2, ["kill-before-commit:verify"]), str(found)
    assert statuses(found) == {"kill-before-commit": "failed", "tombstone": "not-checked"}


@pytest.mark.long
def test_service_that_leaves_its_last_records_uncommitted_is_not_stuck(run):
    passed = run("correct_with_rare_commits", *TOPICS, "--stuck-after", "15s",
                 "--only", "lost-ack,kill-at-commit")
    assert passed.code == 0, str(passed)


@pytest.mark.long
def test_service_that_survives_its_kill_is_not_checked(tmp_path):
    """Without its environment and in a session of its own, it is as far away as in a container."""
    program = ('[ -e pid ] && exec sleep 600; setsid env -i KAFKA_BOOTSTRAP_SERVERS={bootstrap} '
               f'{sys.executable} {PIPELINE} correct & echo $! > pid; wait')
    try:
        done = chaos_test.run(*TOPICS, "--only", "kill-at-commit", "--report", tmp_path,
                              command=["sh", "-c", program], cwd=tmp_path)
    finally:
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)
    assert_not_checked(done, "still sends requests")


@pytest.mark.long
def test_stop_at_a_bad_record_passes_once_it_is_accepted(run, tmp_path):
    accepted = ["tombstone:stuck", "bad-record:stuck"]
    passed = run("stops_at_a_bad_record", *TOPICS, "--only", "tombstone,bad-record,lost-ack",
                 "--accept", ",".join(accepted))
    assert (passed.code, passed.findings) == (0, accepted), str(passed)
    junit = "".join(ElementTree.parse(tmp_path / "junit.xml").getroot().itertext())
    assert "| an order cannot be read" in junit


@pytest.mark.long
@pytest.mark.parametrize("variant, options, restarts, is_warned", [
    ("correct", [], 0, False),
    ("correct_with_own_assignment", [], 1, True),
    ("correct_with_two_groups", ["--output", "audit"], 1, False),
])
def test_new_partition_needs_a_restart_only_if_it_may_be_overlooked(
        run, tmp_path, variant, options, restarts, is_warned):
    passed = run(variant, *TOPICS, *options, "--only", "new-partition")
    assert (passed.code, passed.verdict["passed"]) == (0, 1), str(passed)
    # The last kill ends the test.
    assert (tmp_path / "instance-1.log").read_text().count("was killed") == restarts + 1
    junit = "".join(ElementTree.parse(tmp_path / "junit.xml").getroot().itertext())
    assert ("Warning: The application had not noticed" in junit) == is_warned


@pytest.mark.long
def test_random_mix_repeats_with_its_seed_on_a_fixed_port(run):
    options = [*TOPICS, "--only", "lost-ack,commit-fails,tombstone", "--duration", "20s",
               "--wait", "2s", "--seed", "7", "--port", harness.free_ports(3)[0]]
    first, second = ([it["scenario"] for it in run("correct", *options).rounds] for _ in range(2))
    assert len(first) > 8 and all(one == other for one, other in zip(first, second, strict=False))


@pytest.mark.long
def test_failover_counts_the_cost_of_the_lag_apart_from_bugs(run):
    passed = run("correct_with_transactions", *TOPICS, *EXACTLY_ONCE, "--failover")
    assert statuses(passed) == {"failover": "passed"} and passed.code == 0, str(passed)
    assert re.search(r"[1-9]\d+ input records never reached", passed.rounds[-1]["lag_cost"])
