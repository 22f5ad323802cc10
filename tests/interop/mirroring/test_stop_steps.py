"""kill -9 of the whole destination inside each step of stop, with the source dead: after a restart
the stop completes. If only the leader dies, its successor completes it: see
`tests/it/mirroring/successors.rs`.

Needs a binary with fail points (HELIOGRAPH_FAILPOINTS_BIN, built by the gate). The steps are the
two states, and the fail points found in the sources of `actors/`. Each reports on standard error
that it is holding, and only then is everything killed.
"""

import os
import re
import subprocess
from pathlib import Path

import harness
import pytest
from harness.clusters import segments
from harness.mirroring.ledger import (
    ABORT,
    MIRROR,
    PARTITIONS,
    RESET,
    TOPIC,
    Ledger,
    assert_stopped_once,
)
from harness.mirroring.mirrors import settled

BINARY = os.environ.get("HELIOGRAPH_FAILPOINTS_BIN")
pytestmark = [
    pytest.mark.mirroring,
    pytest.mark.skipif(not BINARY, reason="HELIOGRAPH_FAILPOINTS_BIN is not set"),
]

# No request over the wire can make the bump necessary: fetched epochs stay below our leader epoch
# by a margin, and a stop before the logs were compared keeps the offset of the previous one. A
# script of the state machine covers it (stop_needs_a_bump_when_the_epoch_is_not_above.script in
# src/broker/mirror).
NEVER_NEEDED = "mirror-stop-bump"


def steps():
    """The fail points of the stop flow, in the order of the sources."""
    sources = sorted((harness.ROOT / "actors").rglob("*.rs"))
    text = "\n".join(path.read_text() for path in sources)
    found = re.findall(r'crash_point_of\(\s*"([\w-]*stop[\w-]*)"', text)
    found = [step for step in found if step != NEVER_NEEDED]
    return ["STOPPING", *found, "STOPPED"] if found else ["none"]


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
