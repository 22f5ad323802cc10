"""`heliograph chaos test` finds services that rely on what Kafka does not promise, and names the
assumption. The services are in services/assuming.py."""

import re
import shlex
import subprocess
import sys

import harness
import pytest
from harness.commands import chaos_services
from harness.commands.chaos_services import EXACTLY_ONCE, assert_outcome, options_for, python
from harness.commands.guides import page

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(900)]

TOPICS = ["--input", "orders", "--output", "invoices"]
IDS = ("import sqlite3; database = sqlite3.connect('orders.db', timeout=30); "
       "tables = database.execute('select * from sqlite_master').fetchall(); "
       "print(*(tables and database.execute('select id from orders')), sep='\\n')")
TABLE = ["--input", "orders", "--results", shlex.join([sys.executable, "-c", IDS])]
UNUSUAL_INPUT = "aborted-input,unusual-keys,unusual-records,compressed-input,timestamps"

KEYS, RECORDS, TIME = "assumes-usual-keys", "assumes-usual-records", "assumes-current-timestamps"
OFFSETS = "assumes-unique-offsets"
# Each service with its finding, its cause, and the variation that the evidence must name.
SERVICES = {
    "decodes_keys": ("unusual-keys:stuck", KEYS, "without a key"),
    "shards_by_first_byte": ("unusual-keys:stuck", KEYS, "an empty key"),
    "remembers_offsets_by_key": ("unusual-keys:lost", KEYS, "in another partition"),
    "identifies_by_timestamp": ("unusual-records:lost", RECORDS, "the same timestamp"),
    "measures_headers": ("unusual-records:stuck", RECORDS, "value is null"),
    "decodes_headers": ("unusual-records:stuck", RECORDS, "value is not text"),
    "stores_headers_by_name": ("unusual-records:stuck", RECORDS, "headers of the same name"),
    "knows_all_fields": ("unusual-records:stuck", RECORDS, "a further field"),
    "has_a_small_buffer": ("unusual-records:stuck", RECORDS, "300 kB"),
    "inserts_each_id": ("unusual-records:stuck", RECORDS, "written twice"),
    "lacks_snappy": ("compressed-input:stuck", "lacks-codec", "Snappy"),
    "lets_the_latest_timestamp_win": ("timestamps:lost", TIME, "a minute before"),
    "trusts_its_watermark": ("timestamps:lost", TIME, "in the future"),
    "expires_old_orders": ("timestamps:lost", TIME, "400 days old"),
    "resumes_by_time": ("timestamps:lost", TIME, "400 days old"),
    "flushes_at_the_last_offset": ("aborted-input:stuck", "assumes-no-markers", "a marker"),
    "loads_up_to_the_last_offset": ("aborted-input:stuck", "assumes-no-markers", "a marker"),
    "loads_keys": ("unusual-keys:stuck", KEYS, "without a key"),
    "loads_values": ("tombstone:stuck", "stops-at-unreadable-record", "received orders-"),
    "reads_first_byte": ("bad-record:stuck", "stops-at-unreadable-record", "received orders-"),
    "skips_known_offsets": ("recreated-topic:lost", OFFSETS, "created again"),
    "overwrites_known_offsets": ("recreated-topic:lost", OFFSETS, "created again"),
    "keeps_its_offsets_and_overwrites": ("recreated-topic:lost", OFFSETS, "created again"),
    "connects_once": ("start-in-outage:stuck", "gives-up-at-start", "while Kafka was down"),
}
WITH_A_TABLE = {"resumes_by_time", "skips_known_offsets", "overwrites_known_offsets",
                "keeps_its_offsets_and_overwrites"}
with_and_without_the_cure = pytest.mark.parametrize("cured", [False, True], ids=["bug", "cured"])


def run(directory, variant, *options, cured=False):
    return chaos_services.run(directory, *options,
                              command=python("assuming.py", variant, cured=cured))


def evidence(done):
    return done.verdict["failures"][0]["evidence"]


def test_guide_and_readme_have_the_scenarios_of_the_help():
    printed = subprocess.run([harness.heliograph_binary(), "chaos", "test", "--help"], text=True,
                             capture_output=True, check=True).stdout.partition("--only")[2]
    scenarios = re.findall(r"(?m)^ +- ([a-z0-9-]+):", printed)
    assert set(re.findall(r"`([a-z0-9-]+)`:", page("assumptions"))) == {*scenarios, "failover"}
    assert f"its {len(scenarios)} scenarios" in (harness.ROOT / "README.md").read_text()


@pytest.mark.long
@with_and_without_the_cure
@pytest.mark.parametrize("variant", SERVICES)
def test_failure_names_the_assumption(tmp_path, variant, cured):
    finding, cause, variation = SERVICES[variant]
    places = TABLE if variant in WITH_A_TABLE else TOPICS
    done = run(tmp_path, variant, *places, *options_for(finding, cured), cured=cured)
    assert_outcome(done, cured, finding, cause)
    assert cured or variation in evidence(done), str(done)


@pytest.mark.long
@with_and_without_the_cure
def test_text_with_special_characters_is_an_odd_field(tmp_path, cured):
    (tmp_path / "samples").write_text('{"id": "{id}", "note": "a gift"}')
    finding = "bad-record:stuck"
    done = run(tmp_path, "builds_its_sql", "--input", "orders=samples", "--output", "invoices",
               *options_for(finding, cured), cured=cured)
    assert_outcome(done, cured, finding, "stops-at-odd-record")
    assert cured or "note is full of special characters" in evidence(done), str(done)


@pytest.mark.long
@with_and_without_the_cure
def test_odd_fields_also_wait_at_a_start(tmp_path, cured):
    (tmp_path / "samples").write_text('{"id": "{id}", "note": "a gift"}')
    finding = "bad-record:stuck"
    done = run(tmp_path, "loads_notes", "--input", "orders=samples", "--output", "invoices",
               *options_for(finding, cured), cured=cured)
    assert_outcome(done, cured, finding, "stops-at-odd-record")
    assert cured or "with that input waiting" in chaos_services.story(done), str(done)


@pytest.mark.long
@pytest.mark.parametrize("variant, finding", [("expires_old_orders", "timestamps:lost"),
                                              ("lacks_snappy", "compressed-input:stuck")])
def test_service_that_does_so_on_purpose_needs_only_the_named_accept(tmp_path, variant, finding):
    scenario = finding.partition(":")[0]
    options = [*TOPICS, "--only", f"{scenario},new-partition,recreated-topic", "--wait", "3s"]
    failed = run(tmp_path, variant, *options)
    assert failed.findings == [finding], str(failed)
    assert f"--accept {finding}." in failed.verdict["failures"][0]["hint"], str(failed)
    accepted = run(tmp_path, variant, *options, "--accept", finding)
    assert (accepted.code, accepted.verdict["passed"]) == (0, 2), str(accepted)
    is_stuck = finding.endswith("stuck")
    assert ("has left out the records" in accepted.verdict["summary"]) == is_stuck, str(accepted)
    assert ('"cut-short"' in (tmp_path / "report/events.jsonl").read_text()) == is_stuck


@pytest.mark.long
def test_empty_value_never_gets_the_key_of_valid_records(tmp_path):
    (tmp_path / "key.avsc").write_text(
        '{"type": "record", "name": "Key", "fields": [{"name": "customer", "type": "long"}]}')
    (tmp_path / "kafka.yaml").write_text("topics:\n  orders:\n    key_schema: key.avsc\n")
    (tmp_path / "samples").write_text('{"customer": 7}\t{"id": "{id}"}\n')
    done = run(tmp_path, "deletes_at_empty_values", "--input", "orders=samples", *TABLE[2:],
               "--file", "kafka.yaml", "--only", "bad-record")
    assert done.code == 0, str(done)
    assert any("empty value" in warning for warning in done.verdict["warnings"]), str(done)


@pytest.mark.long
def test_view_that_rebuilds_itself_may_forget_a_deleted_topic(tmp_path):
    done = run(tmp_path, "rebuilds_its_view", *TABLE, "--only", "recreated-topic")
    assert (done.code, done.verdict["passed"]) == (0, 1), str(done)


@pytest.mark.long
def test_service_with_transactions_keeps_its_guarantee_and_order(tmp_path):
    done = chaos_services.run(
        tmp_path, *TOPICS, *EXACTLY_ONCE, "--ordered",
        "--only", f"start-in-outage,{UNUSUAL_INPUT},recreated-topic",
        command=python("pipeline.py", "correct_with_transactions"))
    assert (done.code, done.verdict["passed"], done.verdict["warnings"]) == (0, 7, []), str(done)


@pytest.mark.long
def test_topic_gets_no_record_that_its_settings_forbid(tmp_path):
    (tmp_path / "kafka.yaml").write_text("""
topics:
  orders:
    settings:
      cleanup.policy: compact
      max.message.bytes: 20000
      message.timestamp.before.max.ms: 3600000
      message.timestamp.after.max.ms: 0
""")
    done = chaos_services.run(tmp_path, *TOPICS, "--file", "kafka.yaml",
                              "--only", f"{UNUSUAL_INPUT},recreated-topic",
                              command=python("pipeline.py", "correct"))
    assert (done.code, done.verdict["passed"]) == (0, 6), str(done)
    tried = re.findall(r'"quirk":"([a-z0-9-]+)"', (tmp_path / "report/events.jsonl").read_text())
    assert {"empty-key", "earlier"} <= set(tried)
    assert not {"no-key", "large-value", "future", "old"} & set(tried)
