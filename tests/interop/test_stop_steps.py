"""kill -9 of the whole destination inside each step of stop, with the source dead: after a restart
the stop completes. If only the leader dies, its successor completes it: see
`tests/it/mirror_successors.rs`.

Needs a binary with fail points (HELIOGRAPH_FAILPOINTS_BIN, built by the gate). The steps are the
two states, and the fail points found in the sources of `actors/`. Each reports on standard error
that it is holding, and only then is everything killed.
"""

import os
import re
import subprocess
from pathlib import Path

import harness
import load
import pytest
import segments
from confluent_kafka import Producer
from test_failover import first_write, settled
from test_mirror import create_topic
from test_transactions import wait_until_complete

BINARY = os.environ.get("HELIOGRAPH_FAILPOINTS_BIN")
pytestmark = [
    pytest.mark.mirroring,
    pytest.mark.skipif(not BINARY, reason="HELIOGRAPH_FAILPOINTS_BIN is not set"),
]

TOPIC, MIRROR, PARTITIONS = "ledger", "standby", 2
ABORT, RESET = 0, 7

# No request over the wire can make the bump necessary: fetched epochs stay below our leader epoch
# by a margin, and a stop before the logs were compared keeps the offset of the previous one. A
# script of the state machine covers it (stop_needs_a_bump_when_the_epoch_is_not_above.script in
# src/mirror).
NEVER_NEEDED = "mirror-stop-bump"


def steps():
    """The fail points of the stop flow, in the order of the sources."""
    sources = sorted((harness.ROOT / "actors").rglob("*.rs"))
    text = "\n".join(path.read_text() for path in sources)
    found = re.findall(r'crash_point_of\(\s*"([\w-]*stop[\w-]*)"', text)
    found = [step for step in found if step != NEVER_NEEDED]
    return ["STOPPING", *found, "STOPPED"] if found else ["none"]


class Ledger:
    """The topic at the source: committed and plain records, and two transactions left open."""

    def __init__(self, source):
        create_topic(source, TOPIC, PARTITIONS)
        self.transaction(source, "done").commit_transaction(20)
        wait_until_complete(source, "done")
        plain = Producer({"bootstrap.servers": source.bootstrap, "acks": "all", "log_level": 0})
        write(plain, "plain", 50)
        self.committed = keys("done") | keys("plain", 50)
        self.open = [self.transaction(source, name) for name in ("left-open", "left-open-too")]
        self.batches = [segments.replicas(source.data(1), TOPIC, partition)[0]
                        for partition in range(PARTITIONS)]

    @staticmethod
    def transaction(source, name):
        producer = Producer({"bootstrap.servers": source.bootstrap, "transactional.id": name,
                             "transaction.timeout.ms": 600_000, "log_level": 0})
        producer.init_transactions(20)
        producer.begin_transaction()
        write(producer, name, 3)
        return producer

    def open_producers(self, partition):
        """The producer ids of the open transactions, in the order of their first offsets."""
        log = self.batches[partition]
        ended = {batch.producer_id for batch in log if batch.is_control}
        open_ = [batch.producer_id for batch in log if batch.attributes & segments.TRANSACTIONAL
                 and batch.producer_id not in ended]
        return list(dict.fromkeys(open_))


def keys(tag, count=3):
    return {f"{tag}-{i}-{partition}" for i in range(count) for partition in range(PARTITIONS)}


def write(producer, tag, count):
    for i in range(count):
        for partition in range(PARTITIONS):
            producer.produce(TOPIC, key=f"{tag}-{i}-{partition}", value=tag, partition=partition)
    assert producer.flush(20) == 0


def reached(destination, step):
    log = destination.process.log.read_text(errors="replace")
    return f"crash point reached: {step}-{TOPIC}" in log


def stop_and_kill_at(destination, step):
    """Requests the stop, waits until the step reports that it is holding, and kills everything."""
    assert not reached(destination, step), "the step was reached before the stop"
    command = subprocess.Popen(
        [str(destination.binary), "kafka-mirrors", "--bootstrap-server", destination.bootstrap,
         "--stop", "--mirror", MIRROR, "--topics", TOPIC],
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        harness.eventually(lambda: reached(destination, step), 20, f"{step} being reached")
        kind = {"mirror-stop-aborts-appended": ABORT, "mirror-stop-reset-appended": RESET}
        if step in kind:
            harness.eventually(lambda: kind[step] in kinds_on_disk(destination), 20,
                               "the control batch in the leader's log")
    finally:
        destination.kill()
        command.kill()
        command.wait()


def kinds_on_disk(destination):
    logs = (log for partition in range(PARTITIONS)
            for log in segments.replicas(destination.data(), TOPIC, partition))
    return {batch.control_type() for log in logs for batch in log if batch.is_control}


@pytest.mark.promise_stop_never_needs_the_source
@pytest.mark.promise_mirrored_is_byte_equal
@pytest.mark.parametrize("step", [
    pytest.param(step, marks=pytest.mark.long if index != 6 else ())
    for index, step in enumerate(steps())])
def test_stop_completes_after_a_crash_in_any_step(step):
    assert step != "none", "actors/ names no fail point of the stop flow"
    with harness.Kafka(nodes=1) as source:
        ledger = Ledger(source)
        environment = {"FAILPOINTS": f"{step}-{TOPIC}=return(hold)"}
        destination = harness.Heliograph(nodes=3, binary=Path(BINARY), environment=environment)
        with destination:
            cli = destination.mirrors()
            cli.create(MIRROR, source.bootstrap)
            cli.start(MIRROR, TOPIC)
            cli.wait_state(MIRROR, TOPIC, "MIRRORING", partitions=PARTITIONS, lag=0)
            # Records that only the leader has are not committed, and may be lost when all nodes
            # are killed.
            for partition in range(PARTITIONS):
                settled(destination, TOPIC, partition)
            source.kill()
            stop_and_kill_at(destination, step)
            destination.environment = {}
            destination.restart()
            # The stop was recorded, and completes by itself.
            rows = cli.wait_state(MIRROR, TOPIC, "STOPPED", partitions=PARTITIONS)
            assert_stopped_once(destination, ledger, rows)


def assert_stopped_once(destination, ledger, rows, local=frozenset()):
    """The log has the source's batches, then one ABORT per open transaction and one reset, even if
    steps were repeated. Consumers read the records committed at the source and written here."""
    last = {row["partition"]: row["lastMirroredOffset"] for row in rows}
    for partition, original in enumerate(ledger.batches):
        what = f"{TOPIC}-{partition}"
        opened = ledger.open_producers(partition)
        assert len(opened) == 2
        for copy in settled(destination, TOPIC, partition):
            segments.assert_equal(original, copy[:len(original)], what)
            segments.assert_monotonic(copy, what)
            added = copy[len(original):]
            control = [batch for batch in added if batch.is_control]
            found = [batch.control_type() for batch in control]
            assert found == [ABORT, ABORT, RESET], [batch.summary() for batch in added]
            assert [batch.producer_id for batch in control[:2]] == opened
            assert all(batch.leader_epoch > original[-1].leader_epoch for batch in added)
            assert last[partition] == original[-1].last_offset
    found = [key for _, _, key, _ in load.read_all(destination.bootstrap, TOPIC, PARTITIONS)]
    assert sorted(found) == sorted(ledger.committed | local)
    first_write(destination, TOPIC)


def test_stop_names_topics_with_too_few_replicas_for_acks_all():
    all_in_sync = {"min.insync.replicas": 3}
    with (harness.Heliograph(nodes=1) as source,
          harness.Heliograph(overrides=all_in_sync) as standby):
        harness.create_topic(source, "orders", 1)
        mirrors = standby.mirrors()
        mirrors.create("standby", source.bootstrap)
        mirrors.start("standby", "orders")
        mirrors.wait_state("standby", "orders", "MIRRORING")
        standby.chaos("stop", node=3)
        done = mirrors.run("--stop", "--mirror", "standby", "--topics", "orders")
        assert done.returncode == 0, done.stderr
        assert "Warning: orders: cannot take writes with acks=all yet" in done.stderr
