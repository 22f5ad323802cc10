"""The one state of a mirror, in the tool and in the metrics, and the alerts that it raises."""

import json
import signal

import harness
import pytest
from harness.clusters import servers
from harness.clusters.metrics import Scrape, assert_alerts
from harness.clusters.topics import create_topic, produce

pytestmark = pytest.mark.mirroring

QUICK = {"mirror.metadata.refresh.interval.ms": "1000"}


def reach(cluster, state, cause=None):
    """Waits until the tool and exactly one broker's metrics report the state, and returns it."""
    def reached():
        found = cluster.mirrors().describe("dr")[0]["protection"]
        assert (found["state"], found["cause"]) == (state, cause), found
        assert [it.labels["state"] for it in Scrape(cluster).of("mirror_state")] == [state]
        return found
    return harness.eventually(reached, 60, interval=0.2)


def wait_blockers(cluster, count):
    harness.eventually(lambda: Scrape(cluster).values("mirror_check_blockers") == [count], 60,
                       "a check by the brokers", interval=0.2)


def start(source, standby):
    for topic in "ab":
        produce(source, create_topic(source, topic, 3), 10)
    standby.mirrors().start("dr", "a", "b")
    reach(standby, "ready")
    wait_blockers(standby, 0)


def test_state_and_check_are_kept_although_nobody_has_asked_for_them():
    with harness.Heliograph(nodes=1) as source, harness.Heliograph(nodes=1) as standby:
        cli = standby.mirrors()
        cli.create("dr", source.bootstrap)
        details = cli.notes("--describe", "--verbose")
        assert "Mirror dr is NOT READY: nothing is mirrored yet." in details
        start(source, standby)
        cli.must("--pause", "--mirror", "dr", "--topics", "a,b")
        listed = cli.succeed("--list", "--verbose")
        assert listed.stdout.splitlines()[1].split()[:2] == ["dr", "2"]
        assert "is NOT READY since " in listed.stderr
        assert "topics are paused (a, b)" in listed.stderr

        def since():
            return reach(standby, "not-ready", "paused")["sinceMs"]
        paused_at = harness.eventually(lambda: (first := since()) == since() and first)
        source.kill()
        standby.kill()
        standby.restart()
        assert since() == paused_at
        preview = cli.must("--stop", "--mirror", "dr", "--topics", ".*", "--dry-run", "--json")
        assert json.loads(preview)["check"]["checkedMs"]

        cli.stop("dr", "a", "b")
        failed_over = reach(standby, "failed-over")
        standby.kill()
        standby.restart()
        assert reach(standby, "failed-over") == failed_over and failed_over["sinceMs"] > paused_at


def before_a_failed_sync(cluster):
    def errors(scrape):
        return sum(scrape.values("mirror_sync_errors_total"))
    before = Scrape(cluster, by=None)
    harness.eventually(lambda: errors(Scrape(cluster)) > errors(before), 60, interval=0.3)
    return before


@pytest.mark.long
def test_alerts_fire_on_the_metrics_of_a_real_run():
    with servers.Cluster(roles=(servers.COMBINED,)) as source, \
            servers.Cluster(overrides=QUICK) as standby:
        cli = standby.mirrors()
        cli.create("dr", source.bootstrap)
        start(source, standby)
        assert_alerts(standby)

        user = ["kafka-configs", "--bootstrap-server", source.bootstrap, "--alter",
                "--entity-type", "users", "--entity-name", "shop"]
        servers.run(*user, "--add-config", "SCRAM-SHA-256=[password=x]")
        wait_blockers(standby, 1)
        assert_alerts(standby, "MirrorNotReady")
        servers.run(*user, "--delete-config", "SCRAM-SHA-256")

        cli.must("--pause", "--mirror", "dr", "--topics", "a")
        cli.wait_state("dr", "a", "PAUSED")
        wait_blockers(standby, 0)
        assert_alerts(standby, "MirrorNotReady")
        assert Scrape(standby).values("mirror_behind_seconds")
        cli.stop("dr", "a")
        reach(standby, "not-ready", "partly-stopped")
        assert_alerts(standby, "MirrorNotReady")
        cli.stop("dr", "b")
        reach(standby, "failed-over")
        assert_alerts(standby)

        def is_in_use():
            produce(source, "a", 1)
            return Scrape(standby).values("mirror_source_in_use") == [1]
        harness.eventually(is_in_use, interval=0.3)
        assert_alerts(standby, "MirrorSourceStillInUse")
        cli.start("dr", "a", "b")
        reach(standby, "ready")

        source.signal(signal.SIGSTOP, 1)
        harness.eventually(lambda: Scrape(standby).of("mirror_state", state="kafka-unavailable"),
                           what="a frozen source to be noticed", interval=0.3)
        source.kill(1)
        reach(standby, "kafka-unavailable", "source-down")
        for topic in "ab":
            cli.wait_state("dr", topic, "FAILED", timeout=90)
        harness.eventually(lambda: max(Scrape(standby).values(
            "mirror_source_offset_age_seconds")) > 60, 90, interval=2)
        assert_alerts(standby, "MirrorKafkaUnavailable", "MirrorSourceDown", "MirrorSyncFailing",
                      "MirrorPartitionsFailed", "MirrorLagUnknown",
                      before=before_a_failed_sync(standby))
        cli.stop("dr", "a", "b")
        reach(standby, "failed-over")
        assert_alerts(standby, before=before_a_failed_sync(standby))
