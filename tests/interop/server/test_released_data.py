"""This build opens the data directories of every release, as save_released_data.py wrote them.

If this fails, users could not upgrade. Fix the code, and never write an archive again.
"""

import hashlib
import shutil

import harness
import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from harness.clients import confluent
from harness.clusters.released_data import ARCHIVES, CODECS, PASSWORD, TIMESTAMP, Cluster
from harness.mirroring.mirrors import assert_refuses_writes

pytestmark = pytest.mark.mirroring

RELEASES = ["0.1.0"]


def test_no_archive_has_been_written_again():
    lines = (ARCHIVES / "SHA256SUMS").read_text().splitlines()
    recorded = {name: checksum for checksum, name in map(str.split, lines)}
    assert recorded == {path.name: hashlib.sha256(path.read_bytes()).hexdigest()
                        for path in ARCHIVES.glob("*.tar.xz")}


@pytest.mark.parametrize("end", ["stopped", "killed"])
@pytest.mark.parametrize("release", RELEASES)
def test_data_of_a_release_is_opened_and_complete(release, end, tmp_path):
    shutil.unpack_archive(ARCHIVES / f"{release}.tar.xz", tmp_path)
    with Cluster() as source, Cluster() as standby:
        for name, cluster in ("source", source), ("standby", standby):
            cluster.nodes[1].settings["log.dirs"] = tmp_path / name
            cluster.start()
            # The archive has only a clean stop, so this build is killed once it has opened that.
            if end == "killed":
                cluster.kill()
                cluster.start()

        check_records(standby)
        check_offsets(standby)
        check_transactions(standby)
        check_user(standby)
        check_stored_status(standby)
        check_running_mirror(source, standby)
        check_stopped_mirror(standby)


def check_records(cluster):
    assert [(it.offset(), it.timestamp()[1], it.key(), it.value(), it.headers())
            for it in cluster.read("orders")] == [
        (offset, TIMESTAMP + offset, codec, codec * 100, [("codec", codec)])
        for offset, codec in enumerate(map(str.encode, CODECS))]
    assert [(it.offset(), it.key(), it.value()) for it in cluster.read("customers")] == [
        (2, b"ann", b"new"), (3, b"bob", None), (4, b"eve", b"new")]
    settings = cluster.tool("kafka-configs", "--describe", "--entity-type", "topics")
    assert "cleanup.policy=compact" in settings and "max.message.bytes=2000" in settings


def check_offsets(cluster):
    client = confluent.consumer(cluster, "billing")
    try:
        assert client.committed([TopicPartition("orders", 0)], 30)[0].offset == 3
        (found,) = client.offsets_for_times([TopicPartition("orders", 0, TIMESTAMP + 2)], 30)
        assert found.offset == 2
    finally:
        client.close()


def check_transactions(cluster):
    written = cluster.keys("payments", isolation="read_uncommitted")
    assert written == ["committed", "aborted", "open"]
    # Unless the coordinator knows the open transaction and aborts it, it hides the new record.
    producer = confluent.producer(cluster, **{"transactional.id": "payer"})
    producer.init_transactions(30)
    confluent.produce(cluster, "payments", 1, "new-")
    harness.eventually(lambda: cluster.keys("payments") == ["committed", "new-0"])


def check_user(cluster):
    alice = AdminClient({
        "bootstrap.servers": cluster.login_address, "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "alice", "sasl.password": PASSWORD})
    assert list(alice.list_topics(timeout=30).topics) == ["orders"]
    quotas = cluster.tool("kafka-configs", "--describe", "--user", "alice")
    assert "producer_byte_rate=1048576" in quotas


def check_stored_status(standby):
    """The source is not connected yet, so all of this comes from the archive."""
    cli = standby.mirrors()
    cli.wait_state("failed", "failed", "FAILED")
    (row,) = cli.rows("failed", "failed")
    assert row["reason"]["code"] == "start-would-remove-records"
    assert "Stopped patterns of mirror stopped: stop.*" in cli.notes("--describe", "--verbose")
    assert standby.checked_ms("running")


def check_running_mirror(source, standby):
    assert standby.keys("running") == ["copied-0", "copied-1"]
    confluent.produce(source, "running", 1, "new-")
    standby.configure("mirrors", "running", f"bootstrap.servers={source.bootstrap}")
    harness.eventually(lambda: standby.keys("running") == ["copied-0", "copied-1", "new-0"])
    assert_refuses_writes(standby, "running")


def check_stopped_mirror(standby):
    standby.mirrors().wait_state("stopped", "stopped", "STOPPED")
    confluent.produce(standby, "stopped", 1, "new-")
    assert standby.keys("stopped") == ["copied-0", "copied-1", "local-0", "new-0"]
