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
)

pytestmark = [pytest.mark.long, pytest.mark.mirroring, pytest.mark.timeout(900)]

OUTPUT = ["--output", "invoices"]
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
    assert cured or "A call to db for orders-" in chaos_services.story(done), str(done)


def test_uuid_works_in_the_url_and_the_headers_of_a_request(tmp_path):
    port = harness.free_ports(1)[0]
    (tmp_path / "samples").write_text('{"amount": 5}')
    done = chaos_services.run(
        tmp_path, "--post", f"http://127.0.0.1:{port}/payments/{{uuid}}", "--samples", "samples",
        "--header", "Idempotency-Key: {uuid}", *OUTPUT, "--check-setup",
        command=python("payments.py", "accepts_requests", variables=[f"PORT={port}"]))
    assert done.code == 0 and done.rounds[0]["summary"] == "each record has 1 result", str(done)


def test_uuid_fits_the_type_of_avro(run):
    done = run("reads_avro", {"id": "{uuid}", "amount": 5, "note": "a gift"}, *OUTPUT,
               "--file", SERVICES / "schemas" / "payments.yaml", "--check-setup")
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
