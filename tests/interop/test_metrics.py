"""A node's HTTP port: metrics, read by Prometheus's own parser, and health checks."""

import http.client
import re
import time

import harness
import pytest
from prometheus_client.parser import text_string_to_metric_families
from test_mirror import create_topic, produce

pytestmark = pytest.mark.mirroring

TABLE = harness.ROOT / "actors" / "METRICS.md"
PREFIX = "heliograph_"


def request(url, path, method="GET", timeout=15):
    """The status, the headers and the text of a response."""
    connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=timeout)
    try:
        connection.request(method, path)
        response = connection.getresponse()
        return response.status, response.headers, response.read().decode()
    finally:
        connection.close()


class Scrape:
    """The metrics of all nodes at one time."""

    def __init__(self, cluster):
        self.samples = []
        for node in cluster.ready["nodes"]:
            status, headers, text = request(node["http"], "/metrics")
            assert status == 200 and headers["Content-Type"].startswith("text/plain")
            for family in text_string_to_metric_families(text):
                assert family.documentation and family.type in ("counter", "gauge"), family
                assert family.samples, family
                self.samples += family.samples

    def names(self):
        return {sample.name.removeprefix(PREFIX) for sample in self.samples}

    def of(self, name, **labels):
        """The samples with these labels."""
        return [sample for sample in self.samples if sample.name == PREFIX + name
                and labels.items() <= sample.labels.items()]

    def values(self, name, **labels):
        return [sample.value for sample in self.of(name, **labels)]

    def states(self, topic):
        """The state of each partition, which only its leader reports."""
        found = self.of("mirror_partition_state", topic=topic)
        assert all(sample.value == 1 for sample in found)
        return sorted((sample.labels["partition"], sample.labels["state"]) for sample in found)


def documented():
    """The names in the table."""
    return set(re.findall(r"^\| `heliograph_(\w+)", TABLE.read_text(), re.MULTILINE))


def test_metrics_follow_a_mirror_through_a_failover_and_back(unique):
    overrides = {"mirror.metadata.refresh.interval.ms": "1000"}
    with harness.Heliograph(nodes=1) as source, \
            harness.Heliograph(nodes=3, overrides=overrides) as cluster:
        topic, cli, seen = create_topic(source, unique("measured"), 2), cluster.mirrors(), set()
        produce(source, topic, 100, size=1000)
        cli.create("dr", source.bootstrap)
        cli.start("dr", topic)
        cli.wait_state("dr", topic, "MIRRORING", partitions=2, lag=0)

        def scrape():
            found = Scrape(cluster)
            seen.update(found.names())
            return found

        now = scrape()
        assert now.states(topic) == [("0", "MIRRORING"), ("1", "MIRRORING")]
        assert now.values("mirror_lag_records", mirror="dr", topic=topic) == [0, 0]
        assert sum(now.values("mirror_records_total", topic=topic)) == 100
        assert sum(now.values("mirror_bytes_total", topic=topic)) > 100_000
        assert now.values("mirror_source_up", mirror="dr") == [1, 1, 1]
        assert sorted(now.values("active_controller")) == [0, 0, 1]
        assert now.values("offline_partitions") == [0]
        assert sum(now.values("requests_total", request="Metadata")) > 0
        harness.eventually(lambda: len(scrape().of(
            "mirror_sync_last_success_timestamp_seconds", sync="topics")) == 1, what="a sync")
        synced = scrape().values("mirror_sync_last_success_timestamp_seconds", sync="topics")[0]
        assert abs(time.time() - synced) < 30

        produce(source, topic, 50, first=100)
        harness.eventually(lambda: sum(scrape().values("mirror_records_total")) == 150)
        cli.stop("dr", topic)
        cli.wait_state("dr", topic, "STOPPED", partitions=2)
        now = scrape()
        assert now.states(topic) == [("0", "STOPPED"), ("1", "STOPPED")]
        assert now.of("mirror_lag_records", topic=topic) == []
        took = now.values("mirror_failover_seconds", topic=topic)
        assert len(took) == 2 and all(0 < seconds < 30 for seconds in took), took

        produce(cluster, topic, 20)
        cli.start("dr", topic, discard=True)
        cli.wait_state("dr", topic, "MIRRORING", partitions=2, lag=0)
        now = scrape()
        assert sum(now.values("mirror_truncated_records_total", topic=topic)) == 20
        assert now.values("mirror_lag_records", topic=topic) == [0, 0]
        assert seen == documented(), seen ^ documented()


def test_only_the_three_pages_can_be_read(single):
    url = single.ready["nodes"][0]["http"]
    assert request(url, "/healthz")[::2] == (200, "ok\n")
    assert request(url, "/readyz")[::2] == (200, "ready\n")
    status, headers, text = request(url, "/metrics", "HEAD")
    assert (status, text) == (200, "") and int(headers["Content-Length"]) > 1000
    assert request(url, "/")[0] == 404
    status, headers, _ = request(url, "/metrics", "POST")
    assert (status, headers["Allow"]) == (405, "GET,HEAD")


def test_a_node_is_ready_only_while_clients_can_use_it():
    first = harness.free_ports(3)[0]
    with harness.Heliograph(nodes=3, arguments=["--http-port", first]) as cluster:
        urls = [node["http"] for node in cluster.ready["nodes"]]
        assert urls == [f"http://127.0.0.1:{first + index}" for index in range(3)]

        def wait(url, status, words=""):
            harness.eventually(lambda: request(url, "/readyz")[0] == status
                               and words in request(url, "/readyz")[2], what=f"{status} of {url}")

        for url in urls:
            wait(url, 200)
        cluster.chaos("stop", node=2)
        assert request(urls[1], "/healthz")[0] == 503
        wait(urls[0], 200)
        # The last node is cut off from every controller: it cannot know that it is fenced.
        cluster.chaos("crash", node=3)
        wait(urls[0], 503, "no controller has answered for")
        assert request(urls[0], "/healthz")[0] == 200
        for node in (2, 3):
            cluster.chaos("start", node=node)
        for url in urls:
            wait(url, 200)


def test_ports_in_use_or_that_overlap_are_refused(single):
    from test_dev import assert_one_sentence, dev
    taken = single.ready["nodes"][0]["http"].split(":")[-1]
    assert_one_sentence(dev("--nodes", 1, "--port", 0, "--http-port", taken), taken, "in use")
    done = dev("--port", 9092, "--http-port", 9094)
    assert_one_sentence(done, "--port 9092 and --http-port 9094 overlap")
