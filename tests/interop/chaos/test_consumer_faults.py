"""`rebalance`, `expire-members` and `redeliver`, as the callbacks of real consumers see them."""

import contextlib
import itertools
from collections import Counter, namedtuple
from concurrent.futures import ThreadPoolExecutor

import harness
import pytest
from harness import ChaosError, eventually
from harness.clients import confluent
from harness.clients.members import PROTOCOLS, JavaMember, Member
from harness.clusters import journal, records
from harness.commands import chaos_tool

pytestmark = pytest.mark.mirroring

PARTITIONS = 2
ASSIGNORS = "org.apache.kafka.clients.consumer."
JAVA_CLASSIC = {"group.protocol": "classic", "heartbeat.interval.ms": 100}
JAVA_PROTOCOLS = {
    "eager": {**JAVA_CLASSIC, "partition.assignment.strategy": f"{ASSIGNORS}RangeAssignor"},
    "cooperative": {**JAVA_CLASSIC,
                    "partition.assignment.strategy": f"{ASSIGNORS}CooperativeStickyAssignor"},
    "consumer": {"group.protocol": "consumer"},
}


@pytest.fixture(scope="module")
def cluster():
    # The consumer protocol keeps its interval, which librdkafka also uses as a request's timeout.
    quick = {"group.streams.heartbeat.interval.ms": 100}
    with harness.Heliograph(nodes=1, overrides=quick) as cluster:
        yield cluster


@pytest.fixture
def name(cluster, unique):
    """The name of a topic, and of the group that reads it."""
    yield harness.create_topic(cluster, unique("orders"), PARTITIONS)
    cluster.chaos("undo-all")


Mark = namedtuple("Mark", "member events owned")


class Group:
    """Running members, and the checks of what each fault does to them."""

    def __init__(self, cluster, name, members):
        self.cluster, self.name, self.members = cluster, name, members
        self.end = 0
        self.process(3)

    def process(self, count):
        """Waits until the members share the partitions, and have processed new records."""
        def is_shared():
            owned = [member.owned() for member in self.members]
            return all(owned) and sorted(sum(map(list, owned), [])) == list(range(PARTITIONS))
        self.cluster.chaos("await-group", group=self.name, members=len(self.members),
                           timeout_ms=60_000)
        eventually(is_shared, what="a share of the partitions for each member")
        records.write(self.cluster, self.name, count, PARTITIONS)
        self.cluster.chaos("await-idle", groups=[self.name])
        self.end += count
        assert set(self.reads()) == self.places(0)

    def places(self, first):
        return set(itertools.product(range(PARTITIONS), range(first, self.end)))

    def reads(self):
        return sum((member.reads() for member in self.members), Counter())

    def marks(self):
        return [Mark(member, len(member.events), member.owned()) for member in self.members]

    def check_rebalance(self):
        marks, before = self.marks(), self.reads()
        report = self.cluster.report("rebalance", group=self.name)
        assert report["hit"] == [f"group/{self.name}"]
        assert have_given_up(marks, "revoked"), "the callbacks have run when the command returns"
        self.process(1)
        assert not any(it.member.partitions("lost", since=it.events) for it in marks)
        assert all(self.reads()[place] == count for place, count in before.items())
        return report.get("warnings", [])

    def check_expiry(self, callback="lost"):
        marks = self.marks()
        assert self.cluster.chaos("expire-members", group=self.name) == [f"group/{self.name}"]
        eventually(lambda: have_given_up(marks, callback), what="the loss of all partitions")
        self.process(1)

    def check_redelivery(self, callback="lost"):
        """The members commit their old positions when they lose their partitions."""
        marks, before, first = self.marks(), self.reads(), self.end - 2
        hit = self.cluster.chaos("redeliver", group=self.name, count=2)
        assert hit == [f"{self.name}-{index}@{first}" for index in range(PARTITIONS)]
        eventually(lambda: have_given_up(marks, callback), what="the loss of all partitions")
        self.cluster.chaos("await-idle", groups=[self.name])
        assert set(self.reads() - before) == self.places(first)
        self.process(1)


def have_given_up(marks, callback):
    return all(it.owned <= it.member.partitions(callback, since=it.events) for it in marks)


@contextlib.contextmanager
def running_group(cluster, name, members):
    with contextlib.ExitStack() as stack:
        yield Group(cluster, name, [stack.enter_context(member) for member in members])


@pytest.mark.parametrize("count", [1, 2], ids=["alone", "two"])
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_each_fault_reaches_the_callbacks_of_librdkafka(cluster, name, protocol, count):
    members = (Member(cluster, name, name, protocol, f"app-{at}") for at in range(count))
    with running_group(cluster, name, members) as group:
        assert group.check_rebalance() == []
        group.check_expiry()
        group.check_redelivery()


@pytest.mark.parametrize("protocol, count", [
    pytest.param(*case, marks=() if case == ("consumer", 1) else pytest.mark.long)
    for case in itertools.product(JAVA_PROTOCOLS, [1, 2])])
def test_each_fault_reaches_the_callbacks_of_java(cluster, name, protocol, count, tmp_path):
    """With the consumer protocol, a member that has lost its partitions commits without an epoch,
    as a tool does."""
    members = (JavaMember(cluster, name, name, "ObservedMember", tmp_path / f"{at}.log",
                          JAVA_PROTOCOLS[protocol]) for at in range(count))
    with running_group(cluster, name, members) as group:
        assert group.check_rebalance() == []
        group.check_expiry()
        group.check_redelivery()


@pytest.mark.parametrize("protocol", ["streams", pytest.param("classic", marks=pytest.mark.long)])
def test_each_fault_restarts_the_tasks_of_kafka_streams(cluster, name, protocol, tmp_path):
    settings = {**(JAVA_CLASSIC if protocol == "classic" else {"group.protocol": protocol}),
                "state.dir": tmp_path}
    member = JavaMember(cluster, name, name, "ObservedStreams", tmp_path / "log", settings)
    with running_group(cluster, name, [member]) as group:
        warnings = group.check_rebalance()
        assert len(warnings) == (protocol == "classic"), "its members are removed instead"
        group.check_expiry(callback="revoked")
        group.check_redelivery(callback="revoked")


@pytest.mark.parametrize("protocol", ["eager", "consumer"])
def test_a_commit_that_is_on_its_way_does_not_undo_a_redelivery(cluster, name, protocol):
    with Member(cluster, name, name, protocol) as member, ThreadPoolExecutor() as pool:
        records.write(cluster, name, 2)
        cluster.chaos("await-idle", groups=[name])
        [rule] = cluster.chaos("inject", api="OffsetCommit", effect="hold", group=name)
        records.write(cluster, name, 1)
        cluster.chaos("await-rule", rule=rule)
        start = journal.position(cluster)
        redelivery = pool.submit(cluster.chaos, "redeliver", group=name)
        eventually(lambda: journal.events(cluster, kind="rebalance", group=name, after=start))
        cluster.chaos("release", rule=rule)
        assert redelivery.result() == [f"{name}-0@0"]
        cluster.chaos("await-idle", groups=[name])
        assert member.errors[0] == "UNKNOWN_MEMBER_ID"
        assert member.reads() == {(0, offset): 2 for offset in range(3)}


def test_the_tool_causes_each_fault(cluster, name):
    with Member(cluster, name, name) as member:
        records.write(cluster, name, 3)
        cluster.chaos("await-idle", groups=[name])
        assert chaos_tool.lines(cluster, f"rebalance {name}") == [f"rebalanced group/{name}"]
        assert chaos_tool.lines(cluster, f"redeliver {name} --count 1") == [
            f"redelivered from {name}-0@2"]
        cluster.chaos("await-idle", groups=[name])
        assert member.reads() == {(0, 0): 1, (0, 1): 1, (0, 2): 2}
        assert chaos_tool.lines(cluster, f"expire-members {name}") == [f"expired group/{name}"]


@pytest.mark.parametrize("command", ["rebalance", "expire-members", "redeliver"])
def test_a_fault_fails_for_a_group_that_is_unknown_or_has_no_members(cluster, name, command):
    fields = {} if command == "expire-members" else {"timeout_ms": 200}
    with pytest.raises(ChaosError, match=name):
        cluster.chaos(command, group=name, **fields)
    records.write(cluster, name, 1)
    confluent.commit(cluster, name, name, [1])
    with pytest.raises(ChaosError, match="no members"):
        cluster.chaos(command, group=name, **fields)
    assert cluster.chaos("await-idle", groups=[name], timeout_ms=5000), "its offset is unchanged"


@pytest.mark.parametrize("protocol", ["eager", "consumer"])
def test_a_rebalance_fails_if_a_member_does_not_poll(cluster, name, protocol):
    with Member(cluster, name, name, protocol) as member:
        Group(cluster, name, [member])
        member.stall()
        with pytest.raises(ChaosError, match="timed-out: .*poll"):
            cluster.chaos("rebalance", group=name, timeout_ms=1000)


def test_a_redelivery_fails_without_a_commit_or_if_no_member_polls(cluster, name):
    with Member(cluster, name, name) as member:
        cluster.chaos("await-group", group=name)
        with pytest.raises(ChaosError, match="timed-out: .*commit"):
            cluster.chaos("redeliver", group=name, timeout_ms=200)
        Group(cluster, name, [member])
        member.stall()
        with pytest.raises(ChaosError, match="timed-out: .*poll"):
            cluster.chaos("redeliver", group=name, timeout_ms=500)
