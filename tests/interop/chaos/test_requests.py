"""`heliograph chaos test` sends its input to an HTTP API, and compares the API's sinks.

test_correct_dependents.py has the default runs of an outbox and of Debezium.
"""

import re
import shlex
import subprocess
import sys

import harness
import pytest
from harness.commands import chaos_services
from harness.commands.chaos_services import (
    DATABASE,
    EXACTLY_ONCE,
    assert_outcome,
    options_for,
    python,
    rows,
)
from harness.commands.guides import page

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(900)]

OUTPUT = ["--output", "orders"]
with_and_without_the_cure = pytest.mark.parametrize("cured", [False, True], ids=["bug", "cured"])


@pytest.fixture
def port():
    return harness.free_ports(1)[0]


@pytest.fixture
def run(tmp_path, port):
    def run(variant, *options, variables=(), cured=False):
        command = python("shop.py", variant, port, variables=variables, cured=cured)
        return chaos_services.run(tmp_path, "--post", f"http://127.0.0.1:{port}/orders", *options,
                                  command=command)
    return run


@pytest.fixture
def database(tmp_path):
    with chaos_services.database(tmp_path) as server:
        yield server


def test_api_that_responds_before_its_write_breaks_its_promise(run):
    found = run("responds_early", *OUTPUT, "--only", "kill-after-promise", "--wait", "1s")
    assert_outcome(found, False, "kill-after-promise:lost", "responds-before-write")


@pytest.mark.parametrize("form", [[], pytest.param(["--json"], marks=pytest.mark.long)],
                         ids=["text", "json"])
def test_no_password_or_header_value_is_printed_or_saved(tmp_path, port, form):
    service = python("shop.py", "responds_early", port,
                     variables=["DATABASE_URL=postgresql://shop:hush-1@127.0.0.1/shop"])
    command = [harness.heliograph_binary(), "chaos", "test", *form, *OUTPUT,
               "--post", f"http://shop:hush-2@127.0.0.1:{port}/orders",
               "--header", "X-Api-Key: hush-3", "--header=Cookie: session=hush-4",
               "--verify", "true postgresql://shop:hush-5@127.0.0.1/shop",
               "--only", "kill-after-promise", "--wait", "1s", "--report", tmp_path,
               "--", *service]
    done = subprocess.run([str(word) for word in command], text=True, capture_output=True)
    assert done.returncode == 2 and "X-Api-Key" in done.stdout, done.stdout + done.stderr
    texts = {file.name: file.read_text() for file in tmp_path.iterdir()}
    assert {"events.jsonl", "junit.xml", "report.html"} <= set(texts)
    for name, text in {**texts, "the output": done.stdout + done.stderr}.items():
        assert "hush" not in text, name


@pytest.mark.long
@with_and_without_the_cure
def test_api_must_wait_for_kafka_before_it_responds(run, cured):
    finding = "kill-after-promise:lost"
    done = run("responds_early", *OUTPUT, *options_for(finding, cured), cured=cured)
    assert_outcome(done, cured, finding, "responds-before-write")


@pytest.mark.long
@with_and_without_the_cure
@pytest.mark.parametrize("variant, scenario", [
    ("writes_a_row_and_an_event", "kill-before-output"),
    ("writes_an_event_and_a_row", "kill-before-call"),
])
def test_kill_between_two_writes_finds_a_dual_write(run, database, variant, scenario, cured):
    finding = f"{scenario}:inconsistent"
    done = run(variant, *OUTPUT, *rows(database, "orders"), *options_for(finding, cured),
               variables=[DATABASE], cured=cured)
    assert_outcome(done, cured, finding, "dual-write")
    assert cured or "outbox" in done.verdict["failures"][0]["cure"], str(done)


@pytest.mark.long
@with_and_without_the_cure
def test_request_that_is_sent_again_is_charged_twice(run, database, cured):
    finding = "lost-response:duplicated"
    done = run("charges", *rows(database, "orders" if cured else "charges"), *EXACTLY_ONCE,
               *options_for(finding, cured), variables=[DATABASE], cured=cured)
    assert_outcome(done, cured, finding, "repeated-request")


@pytest.mark.long
@with_and_without_the_cure
def test_old_event_must_be_declined_or_get_its_result(run, tmp_path, cured):
    (tmp_path / "samples").write_text('{"id": "{id}", "created_at": "2026-06-01T12:00:00Z"}')
    finding = "timestamps:lost"
    done = run("ignores_old_orders", "--samples", "samples", *OUTPUT, *options_for(finding, cured),
               cured=cured)
    assert_outcome(done, cured, finding, "assumes-current-timestamps")
    assert cured or "400 days old" in done.verdict["failures"][0]["evidence"], str(done)


@pytest.mark.long
def test_guide_names_the_scenarios_that_requests_leave_out(run):
    done = run("responds_early", *OUTPUT, "--dead-letters", "rejected", "--outage", "1s",
               cured=True)
    statuses = {it["scenario"]: it["status"] for it in done.rounds}
    assert done.code == 0, str(done)
    assert (statuses["bad-record"], statuses["unusual-records"]) == ("passed", "passed")
    assert statuses["timestamps"] == "not-exercised" and "created_at" in str(done)
    sections = dict(part.split("\n", 1) for part in page("assumptions").split("\n## ")[1:])

    def names(text):
        return set(re.findall(r"`([a-z0-9-]+)`", text))

    left_out = names(sections["Offsets and partitions"] + sections["Requests"].split("\n\n")[0])
    claimed = set(re.findall(r"`([a-z0-9-]+)`:", page("assumptions")))
    of_dependencies = {*names(sections["Databases and other services"]), "kill-before-call",
                       "down-and-stop"}
    assert claimed - left_out - of_dependencies == statuses.keys() - {"no-faults"}


@pytest.mark.long
@with_and_without_the_cure
def test_command_is_fed_with_the_samples_of_a_file(tmp_path, port, cured):
    (tmp_path / "samples").write_text('{"id": "{id}", "note": "it\'s $HOME"}\n')
    program = ("import sys, urllib.request; body = sys.stdin.read().strip(); "
               "assert body == sys.argv[1]; "
               f"urllib.request.urlopen('http://127.0.0.1:{port}/orders', body.encode())")
    finding = "kill-after-promise:lost"
    done = chaos_services.run(
        tmp_path, "--feed", shlex.join([sys.executable, "-c", program]) + " {sample}",
        "--samples", "samples", *OUTPUT, *options_for(finding, cured),
        command=python("shop.py", "responds_early", port, cured=cured))
    assert_outcome(done, cured, finding, "responds-before-write")
