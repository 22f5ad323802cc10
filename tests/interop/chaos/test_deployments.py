"""`heliograph chaos test` lets two instances share the partitions, and names each exit of its
application. The services are in services/deployed.py."""

from xml.etree import ElementTree

import harness
import pytest
from harness.commands import chaos_services
from harness.commands.chaos_services import EXACTLY_ONCE, options_for, python, story

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(900)]

TOPICS = ["--input", "orders", "--output", "invoices"]


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.fixture
def run(tmp_path):
    def run(variant, *options, cured=False):
        variables = [f"PORT={harness.free_ports(1)[0]}"]
        command = python("deployed.py", variant, variables=variables, cured=cured)
        return chaos_services.run(tmp_path, *TOPICS, *options, command=command)
    return run


@pytest.mark.parametrize("variant, finding, cured", [
    ("forgets_the_partitions_that_it_keeps", "deployment:lost", False),
    long("forgets_the_partitions_that_it_keeps", "deployment:lost", True),
    long("pauses_what_it_has_lost", "deployment:stuck", False),
    long("pauses_what_it_has_lost", "deployment:stuck", True),
])
def test_deployment_finds_a_bug_in_the_handover(run, variant, finding, cured):
    done = run(variant, *options_for(finding, cured), cured=cured)
    assert (done.code, done.findings) == ((0, []) if cured else (2, [finding])), str(done)
    assert cured or "Instance 2 was started, to share" in story(done), str(done)


@pytest.mark.long
def test_stalled_deployment_is_not_charged_to_the_next_scenario(run):
    done = run("pauses_what_it_has_lost", "--only", "deployment,lost-ack", "--wait", "3s",
               "--stuck-after", "15s")
    assert (done.findings, done.verdict["passed"]) == (["deployment:stuck"], 1), str(done)


@pytest.mark.long
@pytest.mark.parametrize("variant, options", [
    ("correct", ["--ordered"]),
    ("correct_with_stored_offsets", ["--instances", "2"]),
    ("correct_with_transactions", [*EXACTLY_ONCE, "--ordered"]),
])
def test_correct_service_passes_although_sigterm_ends_it_at_once(tmp_path, variant, options):
    done = chaos_services.run(tmp_path, *TOPICS, *options, "--only", "deployment,lost-ack",
                              command=python("pipeline.py", variant, "{instance}"))
    assert (done.code, done.verdict["passed"]) == (0, 2), str(done)


@pytest.mark.parametrize("variant, reason", [
    ("has_a_fixed_port", "keeps exiting"),
    long("waits_for_a_lock", "takes on no work"),
    long("joins_and_then_waits_for_a_lock", "takes on no work"),
    long("has_a_static_member_id", "group.instance.id"),
    long("has_a_transactional_id", "transactional.id"),
])
def test_service_that_cannot_run_twice_is_told_so_and_not_failed(run, variant, reason):
    done = run(variant, "--only", "deployment,lost-ack", "--wait", "2s", "--stuck-after", "20s")
    deployment, following = done.rounds[1:]
    assert (deployment["status"], following["status"]) == ("not-exercised", "passed"), str(done)
    assert "cannot run twice" in deployment["summary"] and reason in deployment["summary"]


def test_exit_that_loses_nothing_is_in_the_verdict_and_both_reports(run, tmp_path):
    done = run("exits_at_a_failed_commit", "--only", "commit-fails", "--wait", "2s")
    assert done.code == 0, str(done)
    assert "exited by itself 1 time, in commit-fails" in done.verdict["summary"], str(done)
    line = "| cannot commit, <oops> password=HIDDEN"
    [only] = done.verdict["exits"]
    assert (only["status"], only["last_lines"][-1]) == ("exit status: 3", line)
    [case] = ElementTree.parse(tmp_path / "report/junit.xml").iter("testcase")
    assert line in case.find("system-out").text
    assert "cannot commit, &lt;oops&gt;" in (tmp_path / "report/report.html").read_text()
