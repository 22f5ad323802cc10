"""Which services `chaos test --compose` starts, and in which order, with real Docker."""

import test_compose

pytestmark = test_compose.pytestmark
engine, tmp_path = test_compose.engine, test_compose.tmp_path
project, run = test_compose.project, test_compose.run

FILE = ["--compose", "needs/compose.yaml", "--check-setup"]
PRICING = [*FILE, "--service", "pricing", "--input", "orders", "--output", "priced"]
QUOTING = [*FILE, "--service", "quoting", "--input", "a", "--output", "b"]


def test_service_with_a_profile_starts_after_what_it_needs_and_without_the_rest(run, project):
    (project / "kafka.yaml").write_text("topics:\n  orders:\n")
    done = run(*PRICING, "--compose", "needs/excluding.yaml", "--file", "kafka.yaml")
    assert done.code == 0, str(done)
    assert set(done.verdict["left_out"]) == {"crashing", "prices", "quoting", "topics", "traefik"}
    warnings = " ".join(done.verdict["warnings"])
    assert "The service topics was not run" in warnings and "exited" not in warnings


def test_application_that_does_not_start_gets_the_names_of_the_services_left_out(run):
    done = run(*QUOTING, "--wait", "1s")
    assert done.code == 1, str(done)
    assert "prices" in done.verdict["summary"].split("were left out:")[1]


def test_with_adds_services_and_the_exit_of_one_is_reported(run):
    done = run(*QUOTING, "--with", "prices,crashing")
    assert done.code == 0, str(done)
    assert "The service crashing has exited with code 3." in done.verdict["warnings"]


def test_exit_of_a_server_is_named_before_the_error_that_follows(run):
    done = run(*PRICING, "--results", "docker compose stop -t 0 db; false")
    assert done.verdict["summary"].startswith("NOT CHECKED: the service db has exited"), str(done)


def test_exit_of_a_server_during_a_scenario_is_no_finding(run, tmp_path):
    """The second run of --verify stops the server, and fails."""
    verify = f"mkdir {tmp_path}/verified || {{ docker compose stop -t 0 prices; false; }}"
    options = [option for option in QUOTING if option != "--check-setup"]
    done = run(*options, "--with", "prices", "--verify", verify, "--only", "stop", "--wait", "3s")
    assert (done.code, done.findings) == (1, []), str(done)
    assert "the service prices has exited" in done.verdict["summary"]
