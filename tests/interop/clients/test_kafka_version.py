"""`dev --kafka-version`: clients get what that release has, and our own software all it needs."""

import json
import re
import urllib.request

import harness
import pytest
from harness.clients import confluent, transactions
from harness.clusters import releases, servers
from harness.commands import dev_tool
from harness.protocol import wire

PRODUCE, LIST_GROUPS, CONSUMER_GROUP_HEARTBEAT, FIRST_MIRROR_KEY = 0, 16, 68, 94


def dev(release, *arguments, **options):
    return harness.Heliograph(arguments=["--kafka-version", release, *arguments], **options)


@pytest.fixture(scope="module")
def old():
    with dev("3.6", "--topic", "orders:1", links="tcp",
             overrides={"offsets.topic.num.partitions": 3}) as cluster:
        yield cluster


def test_newer_apis_are_neither_offered_nor_served(old):
    address = old.bootstrap.split(",")[0]
    offer = releases.offer(address)
    assert offer.apis[PRODUCE] == 9 and max(offer.apis) < CONSUMER_GROUP_HEARTBEAT
    assert offer.supported == offer.finalized == {"metadata.version": 14}
    with wire.Connection(address) as connection:
        connection.call(LIST_GROUPS, 4, wire.compact_array([]) + wire.TAGS)
        with pytest.raises(ConnectionError):
            connection.call(LIST_GROUPS, 5, wire.compact_array([]) * 2 + wire.TAGS)


def test_clients_tools_console_and_mirrors_work(old):
    # A marker is written after its commit has returned, so it could follow a later record.
    confluent.write_read_and_commit(old, "orders")
    transactions.begin(transactions.producer(old, "payer"), "a", "orders").commit_transaction(20)
    described = servers.run("kafka-consumer-groups", "--bootstrap-server", old.bootstrap,
                            "--describe", "--group", "readers")
    assert "orders" in described.stdout, described.stderr
    with urllib.request.urlopen(f"{old.http}/api/groups", timeout=30) as response:
        assert "readers" in json.dumps(json.load(response))
    with dev("3.9", "--mirror-from", old.bootstrap, "--topics", "orders", nodes=1) as standby:
        harness.eventually(lambda: transactions.committed(standby, "orders") == ["0", "a"])


def test_newer_features_are_disabled_and_not_only_hidden(old):
    shown = servers.run("kafka-features", "--bootstrap-server", old.bootstrap, "describe").stdout
    assert re.findall(r"Feature: (\S+) .* FinalizedVersionLevel: 0", shown) == [
        "eligible.leader.replicas.version", "group.version", "share.version", "streams.version",
        "transaction.version"]


def test_an_unknown_release_is_refused():
    done = dev_tool.dev("--kafka-version", "3.5")
    assert done.returncode == 1 and "3.6, 3.7" in done.stderr


@pytest.mark.long
@pytest.mark.parametrize("patch", releases.PATCHES)
def test_the_offer_is_that_of_the_real_release(patch):
    with releases.kafka(patch) as kafka:
        real = releases.offer(kafka.bootstrap)
    with harness.Heliograph(nodes=1) as unlimited:
        built = releases.offer(unlimited.bootstrap)
    with dev(patch, "--topic", "orders:1", nodes=1) as cluster:
        offer = releases.offer(cluster.bootstrap)
        confluent.write_read_and_commit(cluster, "orders")
        assert "Leader: 1" in harness.tool("TopicCommand", "--bootstrap-server", cluster.bootstrap,
                                           "--describe", "--topic", "orders")
    # Kafka's own key 94 is another API, and its level of kraft.version depends on the formatting.
    real.apis.pop(FIRST_MIRROR_KEY, None)
    offer.finalized.pop("kraft.version", None)
    for ours, theirs, available in zip(offer, real, built):
        assert ours == {key: min(value, available[key])
                        for key, value in theirs.items() if key in available}
