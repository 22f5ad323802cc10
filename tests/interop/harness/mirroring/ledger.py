"""A topic with open transactions at its source, and what a stop must make of it."""

from confluent_kafka import Producer

from harness.clients import load
from harness.clients.transactions import wait_until_complete
from harness.clusters import segments
from harness.clusters.topics import create_topic
from harness.mirroring.mirrors import first_write, settled

TOPIC, MIRROR, PARTITIONS = "ledger", "standby", 2
ABORT, RESET = 0, 7


class Ledger:
    """The topic at the source: committed and plain records, and two transactions left open."""

    def __init__(self, source):
        create_topic(source, TOPIC, PARTITIONS)
        self.transaction(source, "done").commit_transaction(20)
        wait_until_complete(source, "done")
        plain = Producer({"bootstrap.servers": source.bootstrap, "acks": "all", "log_level": 0})
        write(plain, "plain", 50)
        self.committed = keys("done") | keys("plain", 50)
        self.open = [self.transaction(source, name) for name in ("left-open", "left-open-too")]
        self.batches = [segments.replicas(source.data(1), TOPIC, partition)[0]
                        for partition in range(PARTITIONS)]

    @staticmethod
    def transaction(source, name):
        producer = Producer({"bootstrap.servers": source.bootstrap, "transactional.id": name,
                             "transaction.timeout.ms": 600_000, "log_level": 0})
        producer.init_transactions(20)
        producer.begin_transaction()
        write(producer, name, 3)
        return producer

    def open_producers(self, partition):
        """The producer ids of the open transactions, in the order of their first offsets."""
        log = self.batches[partition]
        ended = {batch.producer_id for batch in log if batch.is_control}
        open_ = [batch.producer_id for batch in log if batch.attributes & segments.TRANSACTIONAL
                 and batch.producer_id not in ended]
        return list(dict.fromkeys(open_))


def keys(tag, count=3):
    return {f"{tag}-{i}-{partition}" for i in range(count) for partition in range(PARTITIONS)}


def write(producer, tag, count):
    for i in range(count):
        for partition in range(PARTITIONS):
            producer.produce(TOPIC, key=f"{tag}-{i}-{partition}", value=tag, partition=partition)
    assert producer.flush(20) == 0


def assert_stopped_once(destination, ledger, rows, local=frozenset()):
    """The log has the source's batches, then one ABORT per open transaction and one reset, even if
    steps were repeated. Consumers read the records committed at the source and written here."""
    last = {row["partition"]: row["lastMirroredOffset"] for row in rows}
    for partition, original in enumerate(ledger.batches):
        what = f"{TOPIC}-{partition}"
        opened = ledger.open_producers(partition)
        assert len(opened) == 2
        for copy in settled(destination, TOPIC, partition):
            segments.assert_equal(original, copy[:len(original)], what)
            segments.assert_monotonic(copy, what)
            added = copy[len(original):]
            control = [batch for batch in added if batch.is_control]
            found = [batch.control_type() for batch in control]
            assert found == [ABORT, ABORT, RESET], [batch.summary() for batch in added]
            assert [batch.producer_id for batch in control[:2]] == opened
            assert all(batch.leader_epoch > original[-1].leader_epoch for batch in added)
            assert last[partition] == original[-1].last_offset
    found = [key for _, _, key, _ in load.read_all(destination.bootstrap, TOPIC, PARTITIONS)]
    assert sorted(found) == sorted(ledger.committed | local)
    first_write(destination, TOPIC)
