"""Tests that fail on purpose. test_packages.py runs them, and checks what the plugin reports."""

import pytest

pytestmark = pytest.mark.heliograph(nodes=1, topics={"orders": 1})


def test_passes(heliograph_cluster):
    heliograph_cluster.produce("orders", "one")


@pytest.mark.parametrize("unused", ["a/b"])
def test_fails(heliograph_cluster, heliograph_chaos, unused):
    for _ in range(10):
        heliograph_chaos.remove_rule(heliograph_chaos.inject("Fetch", "close"))
    heliograph_chaos.inject("Produce", {"error": "INVALID_RECORD"}, name="refuse")
    heliograph_cluster.run("kafka-console-producer", "--topic", "orders",
                           "--command-property", "client.id=shop", input="one")


def test_fails_with_a_pair(heliograph_pair):
    heliograph_pair.source.chaos.inject("Produce", "close", name="at-the-source")
    pytest.fail("the real failure")


def test_fails_after_its_cluster_has_ended(heliograph_cluster):
    heliograph_cluster.stop()
    pytest.fail("the real failure")


@pytest.fixture
def broken(heliograph_cluster):
    heliograph_cluster.chaos.crash(9)


def test_has_a_broken_fixture(broken):
    pass
