"""Sources that answer a Fetch without records: with a preferred follower, with an error, or with a
batch that is too large. The mirror copies what it can, and says why the rest waits."""

import json
import subprocess

import harness
import pytest
from harness.clusters.topics import (
    create_topic,
    delete_records,
    produce,
    wait_in_sync,
    write_to_each_partition,
)
from harness.mirroring.mirrors import wait_copied, wait_equal

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(600)]

MIB = 1 << 20


def wait_reason(cli, mirror, topic, text):
    """Waits until the only partition shows the text as its reason, and returns its row."""
    def shown():
        (row,) = cli.rows(mirror, topic)
        assert text in json.dumps(row.get("reason")), row
        return row
    return harness.eventually(shown, 30, f"the reason {text!r}", interval=0.2)


@pytest.fixture(scope="module")
def redirecting():
    with harness.Kafka(nodes=2, overrides={"replica.selector.class": "FollowerSelector"}) as kafka:
        yield kafka


@pytest.mark.long
def test_source_that_prefers_followers_is_copied_across_a_pause_and_a_new_leader(
        redirecting, single, unique, tmp_path):
    topic, cli = create_topic(redirecting, unique("preferred")), single.mirrors()
    produce(redirecting, topic, 500, **{"compression.type": "zstd"})
    cli.create(topic, redirecting.bootstrap)
    cli.start(topic, topic)
    wait_copied(cli, topic, topic, 500)

    cli.must("--pause", "--mirror", topic, "--topics", topic)
    cli.wait_state(topic, topic, "PAUSED")
    produce(redirecting, topic, 500, first=500)
    cli.must("--resume", "--mirror", topic, "--topics", topic)
    wait_copied(cli, topic, topic, 1000)

    redirecting.stop_node(harness.leader(redirecting, topic))
    redirecting.restart()
    wait_in_sync(redirecting, topic, nodes=(1, 2))
    produce(redirecting, topic, 500, first=1000)
    wait_copied(cli, topic, topic, 1500)
    wait_equal(redirecting, single, topic, 2)

    config = tmp_path / "source.properties"
    config.write_text(f"bootstrap.servers={redirecting.bootstrap}\n")
    report = cli.must("--verify", "--mirror", topic, "--mirror-config", config, "--topics", topic)
    equal = [line.split()[3] for line in report.splitlines() if line.startswith(f"{topic} ")]
    assert sum(int(offsets.removeprefix("0-")) + 1 for offsets in equal) == 1500, report


@pytest.mark.long
def test_console_consumer_reads_from_a_kafka_that_prefers_followers(redirecting, unique):
    topic = create_topic(redirecting, unique("consumed"), 1)
    produce(redirecting, topic, 10)
    command = [harness.heliograph_binary(), "kafka-console-consumer", "--bootstrap-server",
               redirecting.bootstrap, "--topic", topic, "--partition", "0", "--offset", "earliest",
               "--max-messages", "10", "--timeout-ms", "20000"]
    done = subprocess.run(command, text=True, capture_output=True, timeout=60)
    assert len(done.stdout.splitlines()) == 10, done


def test_unknown_server_error_is_shown_and_retried_without_failing_the_partition(single, unique):
    with harness.Heliograph(nodes=1) as origin:
        topic, cli = create_topic(origin, unique("unknown"), 1), single.mirrors()
        produce(origin, topic, 10)
        cli.create(topic, origin.bootstrap)
        cli.start(topic, topic)
        wait_copied(cli, topic, topic, 10)

        origin.chaos("inject", api="Fetch", topic=topic, count=100_000,
                     effect={"error": "UNKNOWN_SERVER_ERROR"})
        produce(origin, topic, 10, first=10)
        row = wait_reason(cli, topic, topic, "fetches fail at the source")
        assert row["state"] == "MIRRORING", row

        origin.chaos("undo-all")
        wait_copied(cli, topic, topic, 20)
        harness.eventually(lambda: not cli.rows(topic, topic)[0].get("reason"))


def start_behind_large_batch(origin, node, name):
    """Mirrors a topic whose second batch has 44 MiB, and checks that others are copied meanwhile.
    There are more of those than the mirror has fetchers."""
    large = create_topic(origin, f"{name}-large", 1, **{"max.message.bytes": 50 * MIB})
    small, cli = create_topic(origin, f"{name}-small", 16), node.mirrors()
    produce(origin, large, 1)
    produce(origin, large, 1, size=44 * MIB, **{"message.max.bytes": 50 * MIB})
    produce(origin, large, 1)
    cli.create(name, origin.bootstrap)
    cli.start(name, large, small)

    for rounds in (1, 2):
        write_to_each_partition(origin, small, 16, 100)
        wait_copied(cli, name, small, 16 * rounds)
        row = wait_reason(cli, name, large, f"allows only {128 * MIB // 3}")

    assert (row["state"], row["destinationOffset"], row["lag"]) == ("MIRRORING", 1, 2), row
    assert "memory.limit.bytes" in cli.notes("--describe", "--mirror", name)
    assert not any(row.get("reason") for row in cli.rows(name, small))
    logged = node.process.logged()
    assert "a batch cannot be copied" in logged and "does not answer" not in logged, logged
    return large


def test_batch_above_the_memory_limit_delays_only_its_partition_until_the_limit_is_raised(unique):
    name, limit = unique("raised"), {"memory.limit.bytes": 128 * MIB}
    with harness.Heliograph(nodes=1) as origin, harness.Heliograph(1, limit) as node:
        large = start_behind_large_batch(origin, node, name)

        node.kill()
        node.overrides["memory.limit.bytes"] = 3 * 45 * MIB
        node.restart()
        wait_copied(node.mirrors(), name, large, 3)


def test_copied_batch_that_is_too_large_to_compare_makes_its_partition_wait(unique):
    with harness.Heliograph(nodes=1) as origin, harness.Heliograph(nodes=1) as node:
        topic = create_topic(origin, unique("lowered"), 1, **{"max.message.bytes": 50 * MIB})
        produce(origin, topic, 1, size=44 * MIB, **{"message.max.bytes": 50 * MIB})
        cli = node.mirrors()
        cli.create(topic, origin.bootstrap)
        cli.start(topic, topic)
        wait_copied(cli, topic, topic, 1)

        node.kill()
        node.overrides["memory.limit.bytes"] = 128 * MIB
        node.restart()
        row = wait_reason(cli, topic, topic, "allows only")
        assert (row["state"], row["reason"]["code"]) == ("MIRRORING", "batch-exceeds-memory"), row


@pytest.mark.long
def test_partition_continues_once_kafka_has_deleted_the_batch_above_the_memory_limit(unique):
    name, limit = unique("deleted"), {"memory.limit.bytes": 128 * MIB}
    with harness.Kafka() as kafka, harness.Heliograph(1, limit) as node:
        large = start_behind_large_batch(kafka, node, name)
        assert node.process.memory("VmHWM") < 128 * MIB

        delete_records(kafka, large, 2)
        wait_copied(node.mirrors(), name, large, 3)
        assert "memory limit" not in json.dumps(node.mirrors().rows(name, large))
