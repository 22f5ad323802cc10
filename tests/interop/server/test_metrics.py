"""A node's HTTP port: metrics, read by Prometheus's own parser, and health checks."""

import re
import signal
import time

import harness
import pytest
from confluent_kafka import Producer
from harness.clients.confluent import commit
from harness.clusters import segments, servers
from harness.clusters.metrics import PREFIX, RULES, Scrape, http_urls, promtool, request
from harness.clusters.topics import create_topic, delete_records, produce
from harness.commands import guides
from harness.commands.dev_tool import assert_one_sentence, dev
from harness.protocol import wire

pytestmark = pytest.mark.mirroring


def documented():
    """The names in the reference."""
    return set(re.findall(r"(?m)^\| `(?:heliograph_)?(\w+)`", guides.page("metrics")))


def test_metrics_follow_a_mirror_through_a_failover_and_back(unique):
    overrides = {"mirror.metadata.refresh.interval.ms": "1000", "memory.limit.bytes": 1 << 34}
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
        commit(cluster, "readers", topic, [0])
        harness.eventually(lambda: scrape().lags("readers", topic), what="a consumer lag")
        seen.add("share_deliveries_total")  # It takes a Java client: see test_queues.py.
        seen.add("mirror_automatic_failover")  # See test_automatic_failover.py.
        seen |= {"mirror_zero_recovery_point", "mirror_forwarded_records_total",
                 "mirror_direct_records_total"}  # See test_forwarding.py.
        seen.add("mirror_topic_deleted")  # See test_standby.py.
        seen |= {"certificate_needs_renewal",
                 "certificate_remaining_seconds"}  # See test_certificate_expiry.py.
        assert seen == documented(), seen ^ documented()
        alerted = set(re.findall(PREFIX + r"(\w+)", RULES.read_text()))
        assert alerted and alerted <= seen, alerted - seen


def test_deleted_records_are_no_lag(single, unique):
    topic = create_topic(single, unique("emptied"), 1)
    produce(single, topic, 1000)
    commit(single, "readers", topic, [10])
    for start, lag in (400, 600), (1000, 0):
        delete_records(single, topic, start)
        assert Scrape(single).values("consumer_lag_records", topic=topic) == [lag]

    with harness.Heliograph(nodes=1) as cluster:
        cli = cluster.mirrors()
        cli.create("dr", single.bootstrap)
        cli.start("dr", topic)
        harness.eventually(lambda: Scrape(cluster).values("mirror_lag_records") == [0])


def test_topics_are_reported_by_default_and_partitions_on_request(single, unique):
    topic = create_topic(single, unique("wide"), 20)
    produce(single, topic, 100)
    with harness.Heliograph(nodes=1) as cluster:
        cli = cluster.mirrors()
        cli.create("dr", single.bootstrap)
        cli.start("dr", topic)
        cli.wait_state("dr", topic, "MIRRORING", partitions=20, lag=0)
        commit(cluster, "readers", topic, [0] * 20)
        harness.eventually(lambda: Scrape(cluster, by=None).values(
            "consumer_lag_records", topic=topic) == [100], what="the lag of the whole topic")
        topics, partitions = Scrape(cluster, by=None), Scrape(cluster, by="partition")
        assert not any("partition" in sample.labels for sample in topics.samples)
        assert topics.values("mirror_partition_state", state="MIRRORING") == [20]
        for name in "mirror_records_total", "mirror_bytes_total", "log_size_bytes":
            each = partitions.values(name, topic=topic)
            assert len(each) == 20 and topics.values(name, topic=topic) == [sum(each)] != [0]
        for query in "by=broker", "partitions=true":
            status, _, text = request(http_urls(cluster)[1], f"/metrics?{query}")
            assert status == 400 and "?by=partition" in text


def test_consumer_lag_follows_its_coordinator_and_ends_with_its_topic_or_group():
    group = 'a "hostile"\\\n} group'
    with servers.Cluster(overrides=servers.CHAOS) as cluster:
        def wait(what, check):
            def holds():
                now = Scrape(cluster)
                return now if check(now) else None
            return harness.eventually(holds, what=what)

        harness.create_topic(cluster, "spread", 3, replicas=[[1, 2, 3], [2, 3, 1], [3, 1, 2]])
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
        for partition in [0] * 10 + [1] * 20 + [2] * 30:
            producer.produce("spread", b"record", partition=partition)
        assert producer.flush(30) == 0
        # An offset beyond the end is no negative lag.
        commit(cluster, group, "spread", [3, 25, 10])
        lags = [(0, 7), (1, 0), (2, 20)]
        now = wait("the lags", lambda now: now.lags(group, "spread") == lags)
        assert now.values("consumer_committed_offset", group=group) == [3, 25, 10]
        (old,) = {sample.labels["instance"] for sample in now.of("consumer_lag_records")}
        harness.create_topic(cluster, "single", 1, replicas=[[old]])
        commit(cluster, group, "single", [0])
        wait("a lag of 0", lambda now: now.lags(group, "single") == [(0, 0)])

        # The old coordinator cannot learn that it was replaced.
        for other in set(cluster.nodes) - {old}:
            cluster.chaos("cut", from_=old, to=other)
        now = wait("only the new coordinator", lambda now: now.lags(group, "spread") == lags
                   and not now.of("consumer_committed_offset", instance=old))
        assert now.values("consumer_committed_offset", topic="single") == [0]
        assert now.lags(group, "single") == [], "the partition has no leader"

        cluster.chaos("undo-all")
        cluster.wait_in_sync()
        admin = harness.admin(cluster.bootstrap)
        admin.delete_topics(["single"])["single"].result(20)
        wait("no series of the topic", lambda now: now.lags(group, "spread") == lags
             and not any(sample.labels.get("topic") == "single" for sample in now.samples))

        def delete_group():
            # The coordinator moves back, and librdkafka would keep asking the one that it knows.
            client = harness.admin(cluster.bootstrap)
            return client.delete_consumer_groups([group])[group].result(20) is None

        harness.eventually(delete_group)
        assert not any("group" in sample.labels for sample in Scrape(cluster).samples)


def test_stop_of_a_server_is_counted_and_logged_as_a_warning():
    with servers.Cluster(roles=(servers.COMBINED,)) as cluster:
        (before,) = Scrape(cluster).values("stalled_seconds_total")

        cluster.signal(signal.SIGSTOP, 1)
        time.sleep(2)
        cluster.signal(signal.SIGCONT, 1)

        assert Scrape(cluster).values("stalled_seconds_total")[0] - before > 1
        harness.eventually(lambda: re.search(
            r" WARN .*the process stalled for", cluster.processes[1].logged()), what="a warning")


def test_a_group_with_a_huge_id_is_left_out_and_reported():
    with harness.Heliograph(nodes=1) as cluster:
        topic = create_topic(cluster, "read", 1)
        for group, complete in ("short", 1), ("long" * 100, 0):
            commit(cluster, group, topic, [0])
            harness.eventually(
                lambda: Scrape(cluster).values("consumer_metrics_complete") == [complete])
        groups = [sample.labels["group"] for sample in Scrape(cluster).of("consumer_lag_records")]
        assert groups == ["short"]


def test_log_sizes_match_the_files_and_every_response_is_timed(single, unique):
    topic = create_topic(single, unique("sized"), 1)
    produce(single, topic, 100, size=1000)
    now = Scrape(single)
    on_disk = sum(file.stat().st_size for file in segments.find(single.data(), f"{topic}-0/*.log"))
    assert now.values("log_size_bytes", topic=topic, partition="0") == [on_disk]
    assert on_disk > 100_000
    assert now.types["request_duration_seconds"] == "histogram"

    def times(scrape, part, **labels):
        return sum(scrape.values(f"request_duration_seconds_{part}", request="Fetch", **labels))

    # A Fetch at the end of the log waits as long as it may.
    with wire.Connection(single.bootstrap) as connection:
        wire.FetchSession(connection).fetch({topic: [(0, 100)]}, wait_ms=300)
    later = Scrape(single)

    def added(part, **labels):
        return times(later, part, **labels) - times(now, part, **labels)

    assert (added("count"), added("bucket", le="+Inf"), added("bucket", le="0.25")) == (1, 1, 0)
    assert added("sum") > 0.25


@pytest.mark.long
def test_promtool_accepts_the_rules_and_the_metrics(single):
    promtool("check", "rules", "--lint-fatal", RULES.name)
    promtool("test", "rules", "alerts_test.yml")
    cases = RULES.with_name("alerts_test.yml").read_text()
    tested = re.findall(r'alertname(?:: |=")(\w+)', cases)
    assert set(tested) == set(re.findall(r"- alert: (\w+)", RULES.read_text()))
    commit(single, "linted", create_topic(single, "linted", 1), [0])
    for path in "/metrics", "/metrics?by=partition":
        promtool("check", "metrics", text=request(http_urls(single)[1], path)[2])


def test_only_the_three_pages_can_be_read(single):
    url = single.ready["nodes"][0]["http"]
    assert request(url, "/healthz")[::2] == (200, "ok\n")
    assert request(url, "/readyz")[::2] == (200, "ready\n")
    status, headers, text = request(url, "/metrics", "HEAD")
    assert (status, text) == (200, "") and int(headers["Content-Length"]) > 1000
    assert request(url, "/other")[0] == 404
    hosts = "rebound.example:80", "host.docker.internal:80"
    assert [request(url, "/metrics", Host=host)[0] for host in hosts] == [403, 200]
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
    taken = single.ready["nodes"][0]["http"].split(":")[-1]
    assert_one_sentence(dev("--nodes", 1, "--port", 0, "--http-port", taken), taken, "in use")
    done = dev("--port", 9092, "--http-port", 9094)
    assert_one_sentence(done, "--port 9092 and --http-port 9094 overlap")
    done = dev("--port", 29092, "--schema-registry-port", 29093)
    assert_one_sentence(done, "--port 29092 and --schema-registry-port 29093 overlap")
    done = dev("--port", 8080, "--schema-registry")
    assert_one_sentence(done, "--port 8080 and --schema-registry-port 8081 overlap")
