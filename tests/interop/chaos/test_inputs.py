"""`heliograph chaos test` gives services UUIDs and odd records, and reads compressed calls."""

import json

import harness
import pytest
from harness.commands import chaos_services
from harness.commands.chaos_services import (
    DATABASE,
    EXACTLY_ONCE,
    MAILER,
    SERVICES,
    assert_outcome,
    options_for,
    python,
    rows,
    story,
)

pytestmark = [pytest.mark.long, pytest.mark.mirroring, pytest.mark.timeout(900)]

OUTPUT = ["--output", "invoices"]
WIDE = {"id": "{id}", **{f"field{index}": index for index in range(60)},
        "lines": [{"size": 2}], "details": {"amount": 5}}
with_and_without_the_cure = pytest.mark.parametrize("cured", [False, True], ids=["bug", "cured"])


@pytest.fixture
def run(tmp_path):
    def run(variant, sample, *options, variables=(), cured=False):
        (tmp_path / "samples").write_text(json.dumps(sample))
        command = python("payments.py", variant, variables=variables, cured=cured)
        return chaos_services.run(tmp_path, "--input", "orders=samples", *options, command=command)
    return run


@with_and_without_the_cure
def test_service_that_stores_uuids_in_binary_must_deduplicate_by_them(run, tmp_path, cured):
    finding = "lost-response:duplicated"
    with chaos_services.database(tmp_path) as server:
        server.query(f"CREATE TABLE payments (id uuid {'UNIQUE' * cured}, number serial)")
        done = run("stores_uuids", {"id": "{uuid}"}, *rows(server, "payments"), *EXACTLY_ONCE,
                   *options_for(finding, cured), variables=[DATABASE], cured=cured)
    assert_outcome(done, cured, finding, "repeated-call")
    # Only the relay can know which record a call was for.
    assert cured or "A call to db for orders-" in story(done), str(done)


def test_uuid_works_in_the_url_and_the_headers_of_a_request(tmp_path):
    port = harness.free_ports(1)[0]
    (tmp_path / "samples").write_text('{"amount": 5}')
    done = chaos_services.run(
        tmp_path, "--post", f"http://127.0.0.1:{port}/payments/{{uuid}}", "--samples", "samples",
        "--header", "Idempotency-Key: {uuid}", *OUTPUT, "--check-setup",
        command=python("payments.py", "accepts_requests", variables=[f"PORT={port}"]))
    assert done.code == 0 and done.rounds[0]["summary"] == "each record has 1 result", str(done)


@pytest.mark.parametrize("encoding, cured", [("gzip", False), ("deflate", True)])
def test_stub_reads_compressed_calls(run, encoding, cured):
    finding = "call-gets-500:lost"
    done = run("compresses_its_calls", {"id": "{uuid}"}, "--stub", "mailer",
               *options_for(finding, cured), variables=[MAILER, f"ENCODING={encoding}"],
               cured=cured)
    assert_outcome(done, cured, finding, "ignored-call-error")


def test_encoding_that_a_stub_cannot_read_is_named_as_the_obstacle(run):
    done = run("compresses_its_calls", {"id": "{uuid}"}, "--stub", "mailer", "--check-setup",
               variables=[MAILER, "ENCODING=br"])
    assert done.code == 1 and "Content-Encoding" in done.verdict["summary"], str(done)


@with_and_without_the_cure
def test_negative_amount_in_a_wide_sample_stops_a_service_that_survives_garbage(run, cured):
    finding = "bad-record:stuck"
    done = run("trusts_its_amounts", WIDE, *OUTPUT, *EXACTLY_ONCE, "--ordered",
               "--dead-letters", "rejected", *options_for(finding, cured), cured=cured)
    assert_outcome(done, cured, finding, "stops-at-odd-record")
    assert cured or "details.amount" in story(done), str(done)


def test_scenario_after_an_odd_record_finds_the_service_working_again(run):
    done = run("trusts_its_amounts", WIDE, *OUTPUT, "--only", "bad-record,new-partition",
               "--wait", "3s", "--stuck-after", "20s")
    assert (done.findings, done.verdict["passed"]) == (["bad-record:stuck"], 1), str(done)


def test_odd_record_must_not_take_its_batch_along(run):
    sample = {"id": "{id}", "details": {"amount": 5}}
    finding = "bad-record:lost"
    done = run("drops_a_batch_with_an_odd_amount", sample, *OUTPUT, *options_for(finding, False))
    assert_outcome(done, False, finding, "skipped-batch")
    assert "details.amount is negative" in story(done), str(done)


@with_and_without_the_cure
def test_amount_that_the_database_refuses_must_not_be_retried_for_ever(run, tmp_path, cured):
    finding = "bad-record:stuck"
    with chaos_services.database(tmp_path) as server:
        server.query("CREATE TABLE payments "
                     "(id uuid UNIQUE, amount int NOT NULL CHECK (amount > 0), number serial)")
        done = run("retries_what_its_database_refuses", {"id": "{uuid}", "amount": 5},
                   *rows(server, "payments"), *options_for(finding, cured), variables=[DATABASE],
                   cured=cured)
    assert_outcome(done, cured, finding, "stops-at-odd-record")
    assert cured or "amount is negative" in story(done), str(done)


@with_and_without_the_cure
def test_avro_record_with_a_uuid_is_varied_only_within_its_schema(run, cured):
    finding = "bad-record:stuck"
    done = run("reads_avro", {"id": "{uuid}", "amount": 5, "note": "a gift"}, *OUTPUT,
               "--file", SERVICES / "schemas" / "payments.yaml", *options_for(finding, cured),
               cured=cured)
    assert_outcome(done, cured, finding, "stops-at-odd-record")
    assert cured or "note is null" in story(done), str(done)


@with_and_without_the_cure
def test_api_must_decline_a_request_that_would_stop_its_worker(tmp_path, cured):
    port = harness.free_ports(1)[0]
    (tmp_path / "samples").write_text('{"amount": 5}')
    done = chaos_services.run(
        tmp_path, "--post", f"http://127.0.0.1:{port}/payments/{{uuid}}", "--samples", "samples",
        "--header", "Idempotency-Key: {uuid}", *OUTPUT, *options_for("bad-record:stuck", cured),
        command=python("payments.py", "accepts_requests", variables=[f"PORT={port}"], cured=cured))
    expected = (0, []) if cured else (2, ["bad-record:lost"])
    assert (done.code, done.findings) == expected, str(done)
    assert cured or "amount is negative" in story(done), str(done)


def test_join_that_rejects_an_odd_half_is_not_left_waiting(run):
    done = run("joins_valid_halves", {"id": "{uuid}", "amount": 5}, *OUTPUT, *EXACTLY_ONCE,
               "--input", "payments=samples", "--same-ids", "--only", "bad-record")
    assert done.code == 0, str(done)


def test_verify_leaves_the_odd_records_out_and_says_so(run):
    done = run("trusts_its_amounts", WIDE, *OUTPUT, "--verify", "true", "--only", "bad-record")
    assert done.code == 0 and "--verify" in " ".join(done.verdict["warnings"]), str(done)
