"""A share group gets the same records here as from a real Kafka, while its topic grows, is trimmed
and is created again, and while its offsets are reset and deleted."""

import harness
import pytest
from confluent_kafka.admin import NewPartitions
from harness.clients import confluent
from harness.clients.queues import configure
from harness.clusters.topics import delete_records
from harness.protocol.share_offsets import (
    ACCEPT,
    NON_EMPTY_GROUP,
    QUICK,
    REJECT,
    RELEASE,
    ShareGroup,
)

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(600)]
long = pytest.mark.long


@pytest.fixture(scope="module", params=["Heliograph", pytest.param("Kafka", marks=long)])
def cluster(request):
    with getattr(harness, request.param)(nodes=1, overrides=QUICK) as started:
        yield started


class Queue(ShareGroup):
    """A new group, and a topic of one partition with three records."""

    def __init__(self, cluster, name):
        super().__init__(cluster, name, name)
        self.admin = harness.admin(cluster.bootstrap)
        self.create()

    def create(self):
        harness.create_topic(self.cluster, self.topic, 1)
        self.ends = [0]
        self.write(3)

    def write(self, count):
        """Writes to each partition, a batch for each record."""
        client = confluent.producer(self.cluster, **{"batch.num.messages": 1})
        client.list_topics(self.topic, timeout=20)
        for index in range(len(self.ends)):
            for _ in range(count):
                client.produce(self.topic, "job", partition=index)
            self.ends[index] += count
        assert client.flush(30) == 0

    def add_partition(self):
        self.ends.append(0)
        self.admin.create_partitions([NewPartitions(self.topic, len(self.ends))])[
            self.topic].result(30)
        harness.eventually(
            lambda: harness.knows_topic(self.cluster.bootstrap, self.topic, len(self.ends)))

    def backlog(self):
        """Runs a worker until it gets new records, and returns the older offsets that it got."""
        old_ends, got = list(self.ends), [[] for _ in self.ends]
        with self.worker(len(self.ends)) as worker:
            def has_new_records():
                records = worker.fetch()
                worker.acknowledge(records, ACCEPT)
                for index, offset, _ in records:
                    got[index].append(offset)
                return all(offsets[-1:] == [end - 1]
                           for offsets, end in zip(got, self.ends, strict=True))
            for _ in range(100):
                self.write(1)
                if any(has_new_records() for _ in range(3)):
                    return [[offset for offset in offsets if offset < end]
                            for offsets, end in zip(got, old_ends, strict=True)]
        raise AssertionError(f"the worker got only {got} of {self.ends}")


@pytest.fixture
def queue(cluster, unique):
    return Queue(cluster, unique("jobs"))


def test_partition_added_while_the_workers_are_down_is_delivered_whole(queue):
    assert queue.backlog() == [[]]
    end = queue.ends[0]
    queue.add_partition()
    queue.write(2)
    assert queue.backlog() == [[end, end + 1], [0, 1]]


@long
def test_added_partition_begins_at_its_log_start(queue):
    queue.backlog()
    queue.add_partition()
    queue.write(3)
    delete_records(queue.cluster, queue.topic, 2, partition=1)
    assert queue.backlog()[1] == [2]


@long
def test_reset_of_one_partition_makes_the_topic_known(queue):
    queue.add_partition()
    queue.write(2)
    assert queue.alter(4) == 0
    assert queue.backlog() == [[4], [0, 1]]


@long
def test_member_that_never_fetched_fixes_no_start(queue):
    with queue.worker(1):
        pass
    queue.write(2)
    assert (queue.start(), queue.backlog()) == (-1, [[]])


@long
@pytest.mark.parametrize("delete", [Queue.delete_offsets, Queue.delete])
def test_topic_is_new_again_after_a_deletion_of_offsets_or_the_group(queue, delete):
    queue.backlog()
    with queue.worker(1):
        assert delete(queue) == NON_EMPTY_GROUP
    assert (delete(queue), queue.start()) == (0, -1)
    queue.add_partition()
    queue.write(2)
    assert queue.backlog() == [[], []]


@long
def test_new_worker_repeats_a_finished_topic_after_its_offsets_were_deleted(queue):
    configure(queue.cluster, queue.name, auto_offset_reset="earliest")
    for _ in range(2):
        with queue.worker(1) as worker:
            records = harness.eventually(worker.fetch, what="records, without a new write")
            assert [offset for _, offset, _ in records] == [0, 1, 2]
            worker.acknowledge(records, ACCEPT)
        assert queue.delete_offsets() == 0


@long
def test_topic_that_is_created_again_is_new(queue):
    queue.backlog()
    queue.admin.delete_topics([queue.topic])[queue.topic].result(30)
    harness.eventually(lambda: queue.create() is None)
    assert queue.backlog() == [[]]


@long
def test_offset_reset_setting_does_not_move_a_group_that_has_begun(queue):
    queue.backlog()
    configure(queue.cluster, queue.name, auto_offset_reset="earliest")
    assert queue.backlog() == [[]]


@long
def test_group_skips_deleted_records_and_repeats_those_after_a_reset(queue):
    assert queue.alter(0) == 0
    delete_records(queue.cluster, queue.topic, 2)
    assert queue.backlog() == [[2]]
    for offset in 0, 2:
        end = queue.ends[0]
        assert queue.alter(offset) == 0
        assert queue.backlog() == [list(range(2, end))]


@long
def test_verdicts_and_delivery_counts_outlast_the_worker(queue):
    configure(queue.cluster, queue.name, delivery_count_limit=3)
    queue.write(1)
    deliveries = []
    with queue.worker(1) as worker:
        records = harness.eventually(worker.fetch)
        for record, verdict in zip(records, [ACCEPT, REJECT, RELEASE], strict=False):
            worker.acknowledge([record], verdict)
    for _ in range(2):
        with queue.worker(1) as worker:
            got = []
            harness.eventually(lambda: got.extend(worker.fetch()) or len(got) == 2)
            worker.acknowledge(got, RELEASE)
            deliveries += got
    assert deliveries == [(0, 2, 2), (0, 3, 2), (0, 2, 3), (0, 3, 3)]
    assert queue.backlog() == [[]]
