"""Saves small data directories of this version, which every later build must open. Run it once for
each release, and commit the archive that it prints:

    HELIOGRAPH_BIN=target/release/heliograph .venv/bin/python tests/interop/save_released_data.py
"""

import tarfile

import harness
from confluent_kafka.admin import ConfigResource
from harness.clients import confluent
from harness.clusters.released_data import CODECS, PASSWORD, TIMESTAMP, Cluster, new_archive
from harness.protocol import wire

# The controller writes a snapshot after this many entries of the metadata log.
SNAPSHOT_ENTRIES = 2000
# No test listens on this address, so the archive's mirrors never reach another cluster. Changing
# their address afterwards would retry the failed partition, and so clear its stored reason.
SOURCE_ADDRESS = "127.0.0.99:7099"


def write(producer, topic, key, value="value", **fields):
    producer.produce(topic, key=key, value=value, **fields)
    assert producer.flush(30) == 0


def add_records(cluster):
    harness.create_topic(cluster, "orders", 1)
    for offset, codec in enumerate(CODECS):
        producer = confluent.producer(
            cluster, **{"compression.type": codec, "enable.idempotence": True})
        write(producer, "orders", codec, codec * 100, headers={"codec": codec},
              timestamp=TIMESTAMP + offset)
    confluent.commit(cluster, "billing", "orders", [3])


def add_compacted_topic(cluster):
    harness.create_topic(cluster, "customers", 1, **{
        "cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0",
        "delete.retention.ms": str(10**14)})
    producer = confluent.producer(cluster)
    for key, value in ("ann", "old"), ("bob", "old"), ("ann", "new"), ("bob", None):
        write(producer, "customers", key, value, timestamp=TIMESTAMP)
    # Its timestamp rolls the segment, which can then be compacted.
    write(producer, "customers", "eve", "new", timestamp=TIMESTAMP + 2000)
    harness.eventually(lambda: cluster.keys("customers") == ["ann", "bob", "eve"])


def add_user(cluster):
    cluster.configure("users", "alice", f"SCRAM-SHA-512=[password={PASSWORD}]")
    cluster.configure("users", "alice", "producer_byte_rate=1048576")
    cluster.tool("kafka-acls", "--add", "--allow-principal", "User:alice", "--operation", "Read",
                 "--topic", "orders")


def add_mirror(source, standby, name):
    """The mirror has one topic of the same name."""
    harness.create_topic(source, name, 1)
    confluent.produce(source, name, 2, "copied-")
    standby.mirrors().create(name, SOURCE_ADDRESS)
    standby.mirrors().start(name, name)
    standby.mirrors().wait_state(name, name, "MIRRORING", lag=0)


def add_stopped_pattern(standby):
    standby.configure("mirrors", "stopped", "mirror.topics.include=stop.*")
    standby.mirrors().must("--stop", "--mirror", "stopped", "--topics", "stop.*", "--wait")
    confluent.produce(standby, "stopped", 1, "local-")


def add_failed_partition(source, standby):
    """The tool would refuse this start after its preview, so the request is sent directly."""
    add_mirror(source, standby, "failed")
    standby.mirrors().must("--stop", "--mirror", "failed", "--topics", "failed", "--wait")
    confluent.produce(standby, "failed", 1, "local-")
    with wire.Connection(standby.bootstrap) as connection:
        wire.start_keeping_records(connection, "failed", "failed")
    standby.mirrors().wait_state("failed", "failed", "FAILED")


def add_metadata_snapshot(cluster):
    admin = harness.admin(cluster.bootstrap)
    for size in range(1, SNAPSHOT_ENTRIES + 1):
        resource = ConfigResource("topic", "orders", {"max.message.bytes": str(size)})
        admin.alter_configs([resource])[resource].result()


def add_transactions(cluster):
    harness.create_topic(cluster, "payments", 1)
    producer = confluent.producer(cluster, **{"transactional.id": "payer"})
    producer.init_transactions(30)
    for key, end in [("committed", producer.commit_transaction),
                     ("aborted", producer.abort_transaction), ("open", producer.flush)]:
        producer.begin_transaction()
        write(producer, "payments", key)
        end(30)


def fill(source, standby):
    add_records(standby)
    add_compacted_topic(standby)
    add_user(standby)
    add_mirror(source, standby, "running")
    add_mirror(source, standby, "stopped")
    add_stopped_pattern(standby)
    add_failed_partition(source, standby)
    harness.eventually(lambda: standby.checked_ms("running"))
    add_metadata_snapshot(standby)
    add_transactions(standby)


def main():
    path = new_archive()
    with Cluster() as source, Cluster() as standby:
        settings = source.nodes[1].settings
        settings["listeners"] += f",MIRRORS://{SOURCE_ADDRESS}"
        settings["listener.security.protocol.map"] += ",MIRRORS:PLAINTEXT"
        source.start()
        standby.start()
        fill(source, standby)
        standby.stop()
        source.stop()
        with tarfile.open(path, "x:xz") as archive:
            archive.add(source.data(1), "source")
            archive.add(standby.data(1), "standby")
    print(path)


if __name__ == "__main__":
    main()
