"""A node stays within the memory limit of its cgroup, or within `memory.limit.bytes`."""

import contextlib
import os
import select
import socket
import struct
import time
from compression import zstd
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import harness
import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from harness.clusters import servers
from harness.clusters.metrics import Scrape
from harness.hosts import cgroups
from harness.protocol import batches, wire

MIB = 1 << 20
LIMIT = 256 * MIB
GROUP_RESOURCE, MESSAGE_TOO_LARGE = 32, 10
RECORD = os.urandom(100_000)

needs_cgroups = pytest.mark.skipif(cgroups.own_directory() is None, reason=cgroups.NEEDS_ROOT)


@contextlib.contextmanager
def cluster_in_cgroups(nodes, limit_bytes=LIMIT, **options):
    """A cluster that is not started yet, with a limit for each process."""
    with contextlib.ExitStack() as stack:
        launchers = [stack.enter_context(cgroups.limited(limit_bytes)) for _ in range(nodes)]
        cluster = stack.enter_context(servers.Cluster(
            [servers.COMBINED] * nodes, timeouts=servers.DEFAULT_TIMEOUTS, start=False, **options))
        for node, launcher in zip(cluster.nodes.values(), launchers, strict=True):
            node.launcher = launcher
        yield cluster


def assert_running(cluster):
    codes = [process.child.poll() for process in cluster.history]
    assert all(code is None for code in codes), f"the exit codes of the nodes are {codes}"


def write(cluster, topic, partitions, count, value=RECORD, expected_error=None, **settings):
    """Returns once all replicas in sync have the records."""
    errors = []
    client = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all",
                       "log_level": 0, **settings})
    for number in range(count):
        client.produce(topic, value, partition=number % partitions,
                       on_delivery=lambda error, _: errors.append(error and error.code()))
    while client.flush(0.2):
        assert_running(cluster)
    assert errors == [expected_error] * count


def read(cluster, topic, partitions, count):
    """Reads at least `count` records from the beginning, with the default sizes of fetches."""
    client = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused",
                       "enable.auto.commit": False, "log_level": 0})
    next_offsets = [0] * partitions
    with contextlib.closing(client):
        client.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
        while sum(next_offsets) < count:
            assert_running(cluster)
            for message in client.consume(100, 0.2):
                assert message.error() is None, message.error()
                assert message.offset() == next_offsets[message.partition()]
                next_offsets[message.partition()] += 1


@contextlib.contextmanager
def stalled_consumers(address, topic, count):
    """Connections that have fetched all they may, and never read their responses."""
    host, port = address.split(":")
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(socket.create_connection((host, int(port))))
                       for _ in range(count)]
        for connection in connections:
            connection.sendall(wire.greedy_fetch(topic))
        for connection in connections:
            assert select.select([connection], [], [], 60)[0], "a fetch has no response"
        yield


def unsent_bytes(port):
    """What the kernel holds for each connection that was accepted on this port."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return [int(row[4].split(":")[0], 16) for row in rows if row[1].endswith(f":{port:04X}")]


def limited_by_setting(nodes=1, limit_bytes=128 * MIB, **options):
    settings = {"memory.limit.bytes": limit_bytes, "default.replication.factor": nodes}
    return servers.Cluster([servers.COMBINED] * nodes, settings,
                           timeouts=servers.DEFAULT_TIMEOUTS, **options)


def test_setting_that_is_too_small_for_the_nodes_of_a_process_is_refused():
    with limited_by_setting(3, start=False) as cluster:
        files = [node.file() for node in cluster.nodes.values()]
        assert servers.run("server", files[0], "--check").returncode == 0
        for command in (["server", *files, "--check"], ["server", *files, "--format"],
                        ["dev", "--port", 0, "--override", f"memory.limit.bytes={128 * MIB}"]):
            done = servers.run(*command)
            assert done.returncode == 1, done
            assert ("'memory.limit.bytes' is 128 MiB, which is too small for 3 nodes in one "
                    "process: raise it to at least 192 MiB") in done.stderr


@needs_cgroups
def test_cgroup_that_is_too_small_is_refused_whatever_the_setting_says():
    with cluster_in_cgroups(1, 100 * MIB, overrides={"memory.limit.bytes": LIMIT}) as cluster:
        cluster.start(wait=False)
        assert cluster.wait_exit() == [1]
        assert "container (cgroup) is 100 MiB, which is too small for 1 node" in cluster.tail()


def test_nodes_of_a_process_share_the_limit_and_report_it():
    with limited_by_setting(2, LIMIT, together=[(1, 2)]) as cluster:
        process = cluster.processes[1]
        assert process.logged().count("sizes its buffers for 128 MiB") == 2
        values = {sample.name: sample.value for sample in Scrape(cluster).samples}
        assert values["heliograph_memory_limit_bytes"] == LIMIT
        assert values["process_resident_memory_bytes"] == pytest.approx(process.memory(), rel=0.5)
        assert 10 < values["process_open_fds"] < values["process_max_fds"]


def test_stalled_consumers_hold_bounded_memory_and_do_not_stop_replication():
    with limited_by_setting(2) as cluster:
        harness.create_topic(cluster, "events", 1, [[1, 2]], **{"min.insync.replicas": "2"})
        write(cluster, "events", 1, 10, os.urandom(900_000))
        leader = cluster.processes[1]
        before = leader.memory("RssAnon")
        with stalled_consumers(cluster.address(1), "events", 100):
            assert leader.memory("RssAnon") - before < 48 * MIB
            assert max(unsent_bytes(cluster.nodes[1].port)) < MIB // 4
            write(cluster, "events", 1, 100)
        read(cluster, "events", 1, 110)


def test_batch_above_every_share_is_written_mirrored_replicated_and_read():
    with limited_by_setting() as source, limited_by_setting(2) as cluster:
        harness.create_topic(source, "large", 1, **{"max.message.bytes": str(20 * MIB)})
        write(source, "large", 1, 2, bytes(12 * MIB), **{"message.max.bytes": 20 * MIB})
        cluster.mirrors().create("standby", source.bootstrap)
        cluster.mirrors().start("standby", "large")
        read(cluster, "large", 1, 2)
        (size,) = Scrape(source).values("log_size_bytes", topic="large")
        harness.eventually(
            lambda: Scrape(cluster).values("log_size_bytes", topic="large") == [size, size])


def test_batch_above_a_quarter_of_the_memory_is_refused():
    with limited_by_setting() as cluster:
        harness.create_topic(cluster, "packed", 1, **{"compression.type": "lz4"})
        settings = {"compression.type": "zstd", "message.max.bytes": 64 * MIB}
        write(cluster, "packed", 1, 1, bytes(2 * MIB), **settings)
        write(cluster, "packed", 1, 1, bytes(33 * MIB), KafkaError.INVALID_RECORD, **settings)
        with wire.Connection(cluster.bootstrap) as connection:
            connection.send_raw((33 * MIB).to_bytes(4, "big"))
            harness.eventually(lambda: "Raise the memory limit" in cluster.tail())


@contextlib.contextmanager
def growing_less_than(process, limit_bytes):
    before = process.memory()
    yield
    assert process.memory("VmHWM") - before < limit_bytes


def describes_all_groups(cluster, count):
    rows = [bytes([GROUP_RESOURCE]) + wire.compact_string(f"group-{number}") + b"\0" + wire.TAGS
            for number in range(count)]
    with wire.Connection(cluster.bootstrap, 120) as connection:
        body = wire.compact_array(rows) + b"\1\0" + wire.TAGS
        reader, _ = connection.call(wire.DESCRIBE_CONFIGS, 4, body)
    assert (reader.int32(), reader.varint(), reader.int16()) == (0, count + 1, 0)
    return b"request fewer resources" not in reader.data


def test_many_large_descriptions_of_settings_take_turns():
    with limited_by_setting() as cluster, ThreadPoolExecutor(8) as pool:
        with growing_less_than(cluster.processes[1], 72 * MIB):
            assert not any(pool.map(describes_all_groups, [cluster] * 8, [12_000] * 8))
        assert all(pool.map(describes_all_groups, [cluster] * 8, [1000] * 8))


def wide_batch(mebibytes, window_log, at_ms):
    """A small batch whose record at `at_ms` follows so many zeros."""
    records = [batches.record(delta, value=bytes(MIB), timestamp_delta=-1)
               for delta in range(mebibytes)] + [batches.record(mebibytes)]
    encoder = zstd.ZstdCompressor(options={zstd.CompressionParameter.window_log: window_log})
    payload = b"".join(map(encoder.compress, records)) + encoder.flush()
    return batches.batch(records, attributes=batches.ZSTD, timestamp=at_ms, payload=payload)


def offset_at(cluster, topic, at_ms):
    name = struct.pack(">h", len(topic)) + topic.encode()
    body = struct.pack(">ii", -1, 1) + name + struct.pack(">iiq", 1, 0, at_ms)
    with wire.Connection(cluster.bootstrap, 60) as connection:
        reader, _ = connection.call(wire.LIST_OFFSETS, 1, body, flexible=False)
    error, _, offset = struct.unpack(">hqq", reader.data[-18:])
    return error, offset


def test_search_by_time_fills_no_window_beyond_the_limit():
    cases = {"narrow": (150, 21, (0, 150)), "wide": (20, 27, (0, 20)),
             "too-wide": (150, 27, (MESSAGE_TOO_LARGE, -1))}
    now = int(time.time() * 1000)
    with harness.Heliograph(nodes=1) as source, limited_by_setting() as cluster:
        for topic, (mebibytes, window_log, _) in cases.items():
            harness.create_topic(source, topic, 1)
            with wire.Connection(source.bootstrap, 60) as connection:
                batch = wide_batch(mebibytes, window_log, now)
                assert batches.produce(connection, topic, 0, batch) == (0, 0)
        cluster.mirrors().create("standby", source.bootstrap)
        cluster.mirrors().start("standby", ".*")
        with growing_less_than(cluster.processes[1], 64 * MIB):
            for topic, (mebibytes, _, expected) in cases.items():
                harness.eventually(lambda topic=topic, end=mebibytes + 1:
                                   offset_at(cluster, topic, -1) == (0, end))
                assert offset_at(cluster, topic, now - 1) == (0, 0)
                assert offset_at(cluster, topic, now) == expected


def test_indexes_are_sparser_under_a_limit():
    with limited_by_setting() as cluster:
        harness.create_topic(cluster, "small", 1)
        write(cluster, "small", 1, 200, bytes(5000), **{"batch.num.messages": 1})
        cluster.stop()
        (index,) = cluster.data(1).glob("small-0/*.index")
        entries = index.stat().st_size // 8
        assert 0 < entries < 10


@needs_cgroups
@pytest.mark.long
@pytest.mark.timeout(300)
def test_cluster_survives_30_consumers_while_it_mirrors_and_takes_writes():
    partitions, count = 96, 1000
    # The pool ends last: after a failure, its threads end once the nodes are gone.
    with (ThreadPoolExecutor(40) as pool, servers.Cluster([servers.COMBINED]) as source,
          cluster_in_cgroups(3, overrides={"default.replication.factor": 3}) as cluster):
        cluster.start()
        for owner, topic in (source, "mirrored"), (cluster, "backlog"):
            harness.create_topic(owner, topic, partitions)
            write(owner, topic, partitions, count)
        harness.create_topic(cluster, "written", 12, **{"min.insync.replicas": "3"})
        mirrors = cluster.mirrors()
        mirrors.create("standby", source.bootstrap)
        work = [pool.submit(read, cluster, "backlog", partitions, 400) for _ in range(30)]
        work += [pool.submit(write, cluster, "written", 12, 100) for _ in range(8)]
        mirrors.start("standby", "mirrored")
        for one in work:
            one.result()
        read(cluster, "mirrored", partitions, count)
        cluster.wait_in_sync()
