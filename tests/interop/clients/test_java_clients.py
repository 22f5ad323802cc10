"""The Java client and AdminClient against the cluster under test."""

import harness
import pytest


@pytest.mark.quick
@pytest.mark.client_timing(
    reason="a request times out after 10 s, starting from a cold JVM, and the AdminClient's "
           "changes are not idempotent when it repeats them")
def test_java_admin_client_works(sut, unique):
    lines = harness.java("AdminRound", sut.bootstrap, unique("admin"), sut.replication)
    assert lines.count("ok ") >= 25, lines


@pytest.mark.quick
def test_java_producer_and_consumer_work(sut, unique):
    lines = harness.java("ClientRound", sut.bootstrap, unique("round"), sut.replication)
    assert lines.count("ok ") == 10, lines
