"""A drain waits for what a real Kafka's groups have yet to do: pending offsets, and Connect."""


import harness
import pytest
from harness.clients import confluent, transactions
from harness.clients.connect import Connect
from harness.mirroring.mirrors import assert_drain_waits
from harness.standby import backfill
from harness.standby.backfill import DRAIN, RoundTrip

pytestmark = pytest.mark.mirroring


@pytest.mark.parametrize("earlier", [None, pytest.param(3, marks=pytest.mark.long)])
def test_drain_waits_for_offsets_in_a_transaction(source, destination, unique, tmp_path, earlier):
    """An open transaction without records looks like a committed one whose markers have reached
    its topics, but not the group."""
    trip = RoundTrip(source, destination, unique("pending"), tmp_path)
    trip.mirror()
    group = trip.topic
    if earlier:
        confluent.commit(source, group, trip.topic, [earlier])
    client = transactions.producer(source, trip.topic)
    client.begin_transaction()
    transactions.send_offset(client, source, group, trip.topic, 7)
    assert_drain_waits(trip.cli, f"the end of a transaction: {group}", *trip.selection(), *DRAIN)
    client.commit_transaction(30)
    trip.must("--stop", *DRAIN)
    assert trip.position(group, destination).offset == 7


@pytest.mark.long
@pytest.mark.timeout(400)
def test_drain_waits_for_the_idle_workers_of_kafka_connect(destination, tmp_path):
    rows, cli = tmp_path / "rows.txt", destination.mirrors()
    selection = "--mirror", "connect", "--topics", "rows,connect-.*"
    rows.write_text("first\n")
    with harness.Kafka(nodes=1) as kafka:
        for topic in "rows", "unrelated":
            harness.create_topic(kafka, topic, 1)
        with Connect(kafka, tmp_path) as connect:
            connect.call("PUT", "/connectors/in/config", {
                "connector.class": "FileStreamSource", "file": str(rows), "topic": "rows"})
            harness.eventually(lambda: backfill.ends(kafka, "rows", 1) == [1], 60)
            cli.create("connect", kafka.bootstrap)
            cli.must("--start", *selection, "--wait")
            assert_drain_waits(cli, "workers of Kafka Connect, in the groups: connect",
                               *selection, *DRAIN)

            unrelated = "--mirror", "unrelated", "--topics", "unrelated"
            cli.create("unrelated", kafka.bootstrap, **{"mirror.groups.exclude": "connect"})
            cli.must("--start", *unrelated, "--wait")
            cli.must("--stop", *unrelated, *DRAIN)

            with rows.open("a") as file:
                file.write("second\n")
            harness.eventually(lambda: backfill.ends(kafka, "rows", 1) == [2], 60)
        cli.must("--stop", *selection, *DRAIN)
    assert [it.value for it in backfill.read(destination, "rows", 1)] == [b"first", b"second"]
