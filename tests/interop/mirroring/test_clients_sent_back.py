"""A live Heliograph sends running clients back to their bootstrap servers when their topics become
mirror topics, and so they reach the other cluster."""

import itertools
import time

import harness
import pytest
from harness.running_clients import LIBRARIES, ROLES, Failover

pytestmark = [pytest.mark.mirroring, pytest.mark.long, pytest.mark.timeout(600)]

# Java 3.9 does not know KIP-1102.
ROWS = [(library, "default") for library in LIBRARIES if library != "Java 3.9"]


def test_clients_leave_a_source_that_mirrors_their_topics_back(tmp_path):
    with (harness.Heliograph() as source, harness.Heliograph() as standby,
          Failover(source, standby, ROWS, tmp_path) as failover):
        failover.start()
        failover.stop()
        cli = source.mirrors()
        cli.create("back", standby.bootstrap)
        cli.must("--start", "--mirror", "back", "--topics", ",".join(failover.topics),
                 "--discard-local-records", "--wait")
        failover.lost_at = time.time()
        assert not failover.wait_followed(list(itertools.product(ROWS, ROLES)), 100)
        for application, role in itertools.product(failover.applications.values(), ROLES):
            assert not application.events(role, "failed"), application.log
