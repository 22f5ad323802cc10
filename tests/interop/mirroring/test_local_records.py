"""Starting a failed-over topic again loses no record without consent: the tool refuses, previews,
and saves what a start would discard, even records that are written meanwhile."""

import base64
import json

import harness
import pytest
from harness.clients import load
from harness.mirroring.diverged import LOCAL, PARTITIONS, mirrored_then_failed_over
from harness.mirroring.mirrors import first_write, wait_equal

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(240)]


@pytest.fixture
def failed_over():
    with harness.Kafka(nodes=1) as source, harness.Heliograph(nodes=3) as destination:
        yield source, destination, *mirrored_then_failed_over(source, destination)


@pytest.mark.promise_acknowledged_is_kept
def test_local_records_block_a_start_until_they_are_exported(failed_over, tmp_path):
    source, destination, cli, topic = failed_over
    start = ("--start", "--mirror", "standby", "--topics", topic)
    for arguments in (start, (*start, "--dry-run")):
        refused = cli.run(*arguments)
        assert refused.returncode == 1 and refused.stdout == "", refused.stdout
        assert f"Topic {topic} has {LOCAL} records from 20" in refused.stderr, refused.stderr
    previewed = cli.must(*start, "--dry-run", "--discard-local-records")
    assert "They would be discarded." in previewed
    assert {row["state"] for row in cli.rows("standby", topic)} == {"STOPPED"}
    first_write(destination, topic)

    # Clients write until the topic takes no more. Whatever was acknowledged is in the file.
    file = tmp_path / "local.jsonl"
    with load.Load(destination.bootstrap, topic, rate=500,
                   **{"message.timeout.ms": 5000}) as steady:
        harness.eventually(lambda: len(steady.acknowledged) > 500, 20, "local records")
        output = cli.must(*start, "--discard-local-records", "--export", file, timeout=120)
        acknowledged = steady.abandon()
    saved = [json.loads(line) for line in file.read_text().splitlines()]
    assert output.startswith(f"Saved {len(saved)} records to {file}\n"), output
    places = {base64.b64decode(record["key"]).decode(): (record["partition"], record["offset"])
              for record in saved}
    lost = {key for key, (partition, offset) in acknowledged.items()
            if places.get(key) != (partition, offset)}
    assert not lost, f"{len(lost)} of {len(acknowledged)} were discarded unsaved"
    assert len(saved) > LOCAL + 500

    cli.wait_state("standby", topic, "MIRRORING", partitions=PARTITIONS, lag=0)
    wait_equal(source, destination, topic, PARTITIONS)
    again = cli.run(*start, "--discard-local-records", "--export", file)
    assert again.returncode == 1 and f"{file} exists" in again.stderr


@pytest.mark.long
def test_a_previewed_stop_changes_nothing(failed_over):
    _, _, cli, topic = failed_over
    cli.start("standby", topic, discard=True)
    cli.wait_state("standby", topic, "MIRRORING", partitions=PARTITIONS, lag=0)
    exact = f"Topic {topic} would become writable; 0 records of the source "
    harness.eventually(lambda: cli.must(
        "--stop", "--mirror", "standby", "--topics", topic, "--dry-run").startswith(exact))
    assert {row["state"] for row in cli.rows("standby", topic)} == {"MIRRORING"}
