"""`heliograph chaos test` breaks a consumer's database or HTTP service, and names the bug's cause.

test_correct_dependents.py has the default runs of correct services.
"""

import functools
import re
import shlex
import signal
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import harness
import pytest
from harness.commands import chaos_services
from harness.commands.chaos_services import (
    DATABASE,
    EXACTLY_ONCE,
    MAILER,
    assert_outcome,
    options_for,
    psql,
    python,
    rows,
    story,
)

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(900)]

STUB = ["--stub", "mailer"]
with_and_without_the_cure = pytest.mark.parametrize("cured", [False, True], ids=["bug", "cured"])


@pytest.fixture
def run(tmp_path):
    return functools.partial(chaos_services.run, tmp_path, "--input", "orders")


@pytest.fixture
def database(tmp_path):
    with chaos_services.database(tmp_path) as server:
        yield server


@pytest.fixture
def mailer(tmp_path):
    """The address of an HTTP server that appends the body of each request to the file `mails`."""
    class Mails(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            with open(tmp_path / "mails", "ab") as mails:
                mails.write(body + b"\n")
            self.send_response(202)
            self.end_headers()

        def log_message(self, *_):
            pass

    (tmp_path / "mails").touch()
    with ThreadingHTTPServer(("127.0.0.1", 0), Mails) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def notify(cured):
    return python("notify.py", "correct" if cured else "swallows_errors", "http://{mailer}/send")


def test_story_of_a_swallowed_error_names_the_call(run):
    found = run(*STUB, "--only", "call-gets-500", "--wait", "1s", command=notify(cured=False))
    assert_outcome(found, False, "call-gets-500:lost", "ignored-call-error")
    assert re.search(r"POST /send.*500", story(found)) and "mailer" in story(found), str(found)


def test_verdict_says_how_long_the_outage_was(run, tmp_path):
    done = run(*STUB, "--only", "dependency-down", "--outage", "2s", command=notify(cured=True))
    assert (done.code, done.verdict["outage_seconds"]) == (0, 2), str(done)
    report = (tmp_path / "report" / "report.html").read_text()
    assert re.search(r"Outages lasted 2s, and up to 1\ds while the application retried", report)


def test_stub_that_is_never_called_is_not_exercised(run):
    done = run(*STUB, "--output", "invoices", "--only", "call-fails,tombstone", "--wait", "1s",
               command=python("pipeline.py", "correct"))
    statuses = {it["scenario"]: it["status"] for it in done.rounds}
    assert statuses["call-fails"] == "not-exercised", str(done)
    assert (done.code, done.verdict["verdict"]) == (1, "not-checked"), str(done)
    assert "mailer" in done.verdict["summary"], str(done)


def test_mend_runs_after_ctrl_c(tmp_path):
    command = [harness.heliograph_binary().resolve(), "chaos", "test", "--input", "orders",
               "--output", "invoices", "--break", "touch broken", "--mend", "rm -f broken",
               "--only", "dependency-down", "--outage", "10m", "--wait", "1s",
               "--report", tmp_path, "--", *python("pipeline.py", "correct")]
    with subprocess.Popen(command, cwd=tmp_path) as test:
        try:
            harness.eventually((tmp_path / "broken").exists, 120, "the command of --break")
        finally:
            test.send_signal(signal.SIGINT)
    assert test.returncode == 1 and not (tmp_path / "broken").exists()


@pytest.mark.long
@with_and_without_the_cure
@pytest.mark.parametrize(
    "scenario", ["dependency-down", "call-fails", "call-gets-500", "call-gets-429"])
def test_swallowed_http_error_loses_a_record(run, scenario, cured):
    finding = f"{scenario}:lost"
    done = run(*STUB, *options_for(finding, cured), command=notify(cured))
    assert_outcome(done, cured, finding, "ignored-call-error")


@pytest.mark.long
@with_and_without_the_cure
@pytest.mark.parametrize("scenario", ["call-gets-401", "call-gets-403"])
def test_refused_credentials_are_not_the_fault_of_a_record(run, scenario, cured):
    finding = f"{scenario}:lost"
    command = python("dependents.py", "skips_client_errors", variables=[MAILER], cured=cured)
    done = run(*STUB, *options_for(finding, cured), command=command)
    assert_outcome(done, cured, finding, "ignored-call-error")
    assert cured or "credentials" in done.verdict["failures"][0]["cure"], str(done)


@pytest.mark.long
@with_and_without_the_cure
def test_relay_responds_with_an_error_in_place_of_a_real_server(run, mailer, cured):
    finding = "call-gets-500:lost"
    done = run("--dependency", f"mailer=http://{mailer}", "--results", "cat mails",
               *options_for(finding, cured), command=notify(cured))
    assert_outcome(done, cured, finding, "ignored-call-error")


@pytest.mark.long
@with_and_without_the_cure
@pytest.mark.parametrize("variant, options, finding, cause", [
    ("retries_a_call", EXACTLY_ONCE, "lost-response:duplicated", "repeated-call"),
    ("retries_through_a_topic", ["--ordered"], "call-fails:reordered", "detour"),
    ("consumes_in_a_thread", [], "call-fails:stuck", "dies-on-failed-call"),
    ("writes_dead_letters", ["--dead-letters", "rejected"], "dead-letter-fails:lost",
     "lost-dead-letter"),
], ids=["repeated-call", "detour", "dies-on-failed-call", "lost-dead-letter"])
def test_caller_of_a_stub_has_its_cause(run, variant, options, finding, cause, cured):
    done = run(*STUB, *options, *options_for(finding, cured),
               command=python("dependents.py", variant, variables=[MAILER], cured=cured))
    assert_outcome(done, cured, finding, cause)


@pytest.mark.long
@with_and_without_the_cure
def test_insert_that_is_retried_without_a_key_is_duplicated(run, database, cured):
    finding = "lost-response:duplicated"
    command = python("dependents.py", "retries_an_insert", variables=[DATABASE], cured=cured)
    done = run(*rows(database, "invoices" if cured else "charges"), *EXACTLY_ONCE,
               *options_for(finding, cured), command=command)
    assert_outcome(done, cured, finding, "repeated-call")


@pytest.mark.long
def test_each_of_several_dependencies_has_its_own_scenarios(run, database):
    consumers = [shlex.join(map(str, command)) for command in [
        python("dependents.py", "correct_with_an_inbox", variables=[DATABASE]),
        notify(cured=False)]]
    found = run(*rows(database, "charges"), *STUB, *options_for("call-fails", cured=False),
                command=["sh", "-c", " & ".join(consumers)])
    assert_outcome(found, False, "call-fails@mailer:lost", "ignored-call-error")
    assert {it["scenario"]: it["status"] for it in found.rounds}["call-fails@db"] == "passed"


@pytest.mark.long
def test_stub_does_not_silence_the_warning_about_a_database_without_a_relay(run, database):
    address = f"127.0.0.1:{database.port}"
    inbox = python("dependents.py", "correct_with_an_inbox",
                   variables=[DATABASE.replace("{db}", address)])
    consumers = [shlex.join(map(str, command)) for command in [inbox, notify(cured=True)]]
    done = run("--results", psql("SELECT id FROM charges").replace("{db}", address), *STUB,
               "--only", "kill-at-commit", command=["sh", "-c", " & ".join(consumers)])
    assert done.code == 0, str(done)
    assert any("--dependency" in warning for warning in done.verdict["warnings"]), str(done)


@pytest.mark.long
@with_and_without_the_cure
def test_pool_does_not_hide_that_a_service_gives_up(run, database, cured):
    finding = "dependency-down:lost"
    command = python("dependents.py", "gives_up_behind_a_pool", variables=[DATABASE], cured=cured)
    done = run(*rows(database, "invoices"), *options_for(finding, cured), command=command)
    assert_outcome(done, cured, finding, "ignored-call-error")
    assert "--break" not in done.verdict["summary"], str(done)


@pytest.mark.long
def test_verdict_names_break_if_tls_hides_the_calls(run, database, tmp_path):
    url = chaos_services.encrypt(database, tmp_path)
    done = run(*rows(database, "invoices"), "--only", "dependency-down",
               command=python("dependents.py", "gives_up_behind_a_pool", variables=[url]))
    assert re.match(r"PASSED.*calls to db.*TLS.*--break", done.verdict["summary"]), str(done)


@pytest.mark.long
@with_and_without_the_cure
def test_default_error_handler_of_spring_loses_records_behind_its_pool(
        run, database, tmp_path, cured):
    finding = "dependency-down:lost"
    command = [*chaos_services.java("SpringLedger", "jdbc", tmp_path),
               "jdbc:postgresql://{db}/postgres?user=postgres", "cured" if cured else "default"]
    done = run(*rows(database, "invoices"), *options_for(finding, cured), command=command)
    assert_outcome(done, cured, finding, "ignored-call-error")
    assert "--break" not in done.verdict["summary"], str(done)


@pytest.mark.long
@with_and_without_the_cure
def test_default_error_handler_of_spring_skips_refused_rows(run, database, tmp_path, cured):
    def direct(statement):
        return psql(statement).replace("{db}", address)

    address, finding = f"127.0.0.1:{database.port}", "dependency-down:lost"
    command = [*chaos_services.java("SpringLedger", "jdbc", tmp_path),
               f"jdbc:postgresql://{address}/postgres?user=postgres",
               "cured" if cured else "default"]
    done = run("--results", direct("SELECT id FROM invoices"),
               "--break", direct("ALTER TABLE invoices ADD CONSTRAINT no CHECK (false) NOT VALID"),
               "--mend", direct("ALTER TABLE invoices DROP CONSTRAINT IF EXISTS no"),
               *options_for(finding, cured), command=command)
    assert_outcome(done, cured, finding, "ignored-call-error")
