"""Compares producing, fetching, single writes and transactions with a warm Apache Kafka.

Each cluster is started and warmed up once, and then serves all runs. The same client JVM works
with Kafka first, so it is warm for both. CPU time is the sum over the brokers' processes.
"""

import os
import tempfile

import harness
import rival
from harness.clusters import servers
from measure import RECORD_BYTES, Comparison, WarmClient, cluster_cpu_seconds, temporary_topic

BURST_RECORDS = int(os.environ.get("BENCH_BURST_RECORDS", 100_000))
# Each run writes this many bursts to disk, counting every replica.
BURSTS = 9
FETCH_PASSES = 5
SECONDS = int(os.environ.get("BENCH_LATENCY_SECONDS", 3))
# With this many producers in turn, none has to wait until its previous transaction is complete.
PRODUCERS_IN_TURN = 8
MANY_PARTITIONS = 240
SCATTERING_PRODUCERS = 8
SCATTERED_RECORDS_PER_S = 2000
SETTINGS = {"min.insync.replicas": 2, "transaction.state.log.min.isr": 2, **rival.PROMPT_DELETION}

ONE_REPLICA_ROWS = [
    Comparison("produce 1 KiB, acks=all, RF 1", "MB/s"),
    Comparison("produce, per broker CPU second", "MB/CPU s", 2),
]
THREE_REPLICA_ROWS = [
    Comparison("one write in flight, median", "µs"),
    Comparison("one write in flight, 99th percentile", "µs", 0.5, at_most=True),
    Comparison("one write in flight, broker CPU time", "µs", 0.5, at_most=True),
    Comparison("transactions of one producer", "per s", 1),
    Comparison(f"transactions of {PRODUCERS_IN_TURN} producers in turn", "per s", 1),
    Comparison("produce 1 KiB, acks=all, RF 3", "MB/s"),
    Comparison("produce, per broker CPU second", "MB/CPU s", 2),
    Comparison("fetch from the page cache", "MB/s"),
    Comparison("fetch, per broker CPU second", "MB/CPU s", 1),
    Comparison(f"single records to {MANY_PARTITIONS} partitions, CPU time", "µs each", 0.5,
               at_most=True),
]


def recycle_pages(size):
    """Writes and deletes a file, so that the next writes get its pages. A virtual machine returns
    free pages to its host within seconds, and a write to such a page costs four times as much."""
    block = bytes(1 << 17)
    with tempfile.TemporaryFile() as file:
        for _ in range(size // len(block)):
            file.write(block)


def timed(cluster, work, *arguments):
    """The seconds that a client reports for its work, and the brokers' CPU seconds meanwhile."""
    before = cluster_cpu_seconds(cluster)
    seconds = work(cluster, *arguments)
    return seconds, cluster_cpu_seconds(cluster) - before


def rates(records, seconds, cpu_seconds):
    """(MB/s, MB per CPU second)"""
    megabytes = records * RECORD_BYTES / 1e6
    return megabytes / seconds, megabytes / cpu_seconds


def produce(client, cluster, topic):
    """Writes in bursts, each of which ends before its recycled pages are lost."""
    # Followers take a moment to begin with a new topic. This waits for those of each partition.
    client.produce(cluster, topic, cluster.replication)
    bursts = []
    for _ in range(BURSTS // cluster.replication):
        recycle_pages(BURST_RECORDS * RECORD_BYTES * cluster.replication)
        bursts.append(timed(cluster, client.produce, topic, BURST_RECORDS))
    return rates(len(bursts) * BURST_RECORDS, *map(sum, zip(*bursts)))


def fetch(client, cluster, topic):
    """Reads the bursts several times. They are still in the page cache."""
    records = BURSTS // cluster.replication * BURST_RECORDS
    return rates(FETCH_PASSES * records,
                 *timed(cluster, client.fetch, topic, records, FETCH_PASSES))


def single_writes(client, cluster, topic):
    """In µs: the median, the 99th percentile, and the brokers' CPU time for each write."""
    before = cluster_cpu_seconds(cluster)
    median, slowest, count = client.run("WriteLatency", cluster.bootstrap, topic, 1, SECONDS)
    return median, slowest, (cluster_cpu_seconds(cluster) - before) * 1e6 / count


def scattered_writes(client, cluster, topic):
    """The brokers' CPU time for each record in µs, once the producers are known everywhere."""
    client.run("ScatteredWrites", cluster.bootstrap, topic, SCATTERING_PRODUCERS,
               SCATTERED_RECORDS_PER_S, 2 * SECONDS)
    before = cluster_cpu_seconds(cluster)
    [count] = client.read()
    return (cluster_cpu_seconds(cluster) - before) * 1e6 / count


def one_replica_runs(client, cluster, runs):
    def workload():
        with temporary_topic(cluster, 1) as topic:
            return produce(client, cluster, topic)
    return rival.warm_runs(workload, rival.jvms(cluster), runs)


def three_replica_runs(client, cluster, runs):
    def workload():
        latency = single_writes(client, cluster, "latency")
        transactions = [client.run("TransactionRate", "rate", cluster.bootstrap, count, SECONDS)[0]
                        for count in (1, PRODUCERS_IN_TURN)]
        with temporary_topic(cluster, 3) as topic:
            return (*latency, *transactions, *produce(client, cluster, topic),
                    *fetch(client, cluster, topic))
    for topic in ("latency", "orders"):
        harness.create_topic(cluster, topic, 1)
    few = rival.warm_runs(workload, rival.jvms(cluster), runs)
    # These partitions come last, because even idle ones slow down Kafka's replication.
    topic = harness.create_topic(cluster, "scattered", MANY_PARTITIONS)
    many = rival.warm_runs(lambda: scattered_writes(client, cluster, topic), rival.jvms(cluster),
                           runs)
    return [(*run, scattered) for run, scattered in zip(few, many)]


def measure_produce(report, runs):
    theirs = None
    with WarmClient() as client:
        if not report.alone:
            with rival.Kafka() as kafka:
                theirs = one_replica_runs(client, kafka, runs)
        with harness.Heliograph(nodes=1) as cluster:
            ours = one_replica_runs(client, cluster, runs)
    report.compare(ONE_REPLICA_ROWS, ours, theirs)


def measure_replication(report, runs):
    theirs = None
    with WarmClient() as client:
        if not report.alone:
            with rival.Kafka(nodes=3, overrides=SETTINGS) as kafka:
                theirs = three_replica_runs(client, kafka, runs)
        with servers.Cluster(overrides=SETTINGS, timeouts=servers.DEFAULT_TIMEOUTS) as cluster:
            ours = three_replica_runs(client, cluster, runs)
    report.compare(THREE_REPLICA_ROWS, ours, theirs)
