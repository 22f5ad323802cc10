"""A group runs only where it is owned: what each client library makes of that when it joins.

A test runs all kinds of members of one library at once, each in a group of its own. Their topic
has 100 records, and each group is at offset 10 on Kafka.
"""

import contextlib
import itertools
import re
import sys
import time

import harness
import pytest
from harness.clients import confluent, load
from harness.clients.running_clients import LOOPS
from harness.clusters import journal
from harness.packages.package_sources import build_go
from harness.protocol.group_offsets import stored_offsets

pytestmark = [pytest.mark.long, pytest.mark.mirroring, pytest.mark.timeout(400)]

VARIANTS = "named", "static", "pattern"
CLASSIC = [("classic", variant) for variant in VARIANTS]
BOTH = CLASSIC + [("consumer", variant) for variant in VARIANTS]
# Each library's protocols, and its ways to join with them.
KINDS = {
    "java": [*BOTH, ("consumer", "client-pattern")],
    "streams": list(itertools.product(["classic", "streams"], ["named", "static"])),
    "librdkafka": BOTH,
    "franz-go": BOTH,
    "kafka-python": CLASSIC,
}
CONSUMERS = [library for library in KINDS if library != "streams"]
JOINS = "JoinGroup,ConsumerGroupHeartbeat,StreamsGroupHeartbeat"
REFUSAL = re.compile(r"(?i)group.?authorization")
# What a client may need for its backoff, its join and its first fetch, on a busy machine.
RESUMPTION_SECONDS = 20


@pytest.fixture(scope="module")
def copy():
    with harness.Heliograph(nodes=1, overrides={"group.initial.rebalance.delay.ms": 0}) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def franz_go(tmp_path_factory):
    return build_go(tmp_path_factory.mktemp("go") / "member", LOOPS / "trial_member.go")


def join_errors(cluster, group):
    joins = journal.requests(cluster, api=JOINS, group=group, errors=True)
    return [join["error"] for join in joins]


class Application:
    """A mirrored topic, and a copied group for each kind of member."""

    def __init__(self, source, copy, name, commands):
        self.source, self.copy, self.name, self.commands = source, copy, name, commands
        self.members = {}
        self.cli = copy.mirrors()
        harness.create_topic(source, name, 1)
        confluent.produce(source, name, 100)
        self.commit_at_source(10)
        self.cli.create(name, source.bootstrap)

    def commit_at_source(self, offset):
        for group in self.commands:
            confluent.commit(self.source, group, self.name, [offset])

    def run(self, *arguments):
        """Returns the report of a command for the topic."""
        done = self.cli.succeed(*arguments, "--wait", "--mirror", self.name, "--topics", self.name)
        return done.stdout + done.stderr

    def start_mirror(self):
        self.run("--start")
        self.cli.wait_state(self.name, self.name, "MIRRORING", lag=0)
        self.wait_offset(10)

    def wait_all(self, check, what, timeout=60):
        """Waits until the check holds for every group."""
        def holds():
            assert [group for group in self.commands if not check(group)] == []
            return True
        harness.eventually(holds, timeout, what, interval=0.3)

    def wait_offset(self, offset, topic=None):
        self.wait_all(lambda group: stored_offsets(self.copy, group, topic or self.name)
                      == {0: offset}, f"offset {offset}")

    def wait_committed(self, offset):
        """Some libraries also pass the marker that a stop has appended at this offset."""
        self.wait_all(lambda group: stored_offsets(self.copy, group, self.name)[0]
                      in (offset, offset + 1), f"a commit of {offset}")

    def reads(self, group):
        found = re.findall(r"(?m)^read (?:0 )?(\d+)\n", self.members[group].logged())
        return [int(offset) for offset in found]

    def failed(self):
        """The groups whose member has ended, or has shown an error to its application."""
        return [group for group, member in self.members.items()
                if not member.alive() or re.search(r"failed:|Exception", member.logged())]

    @contextlib.contextmanager
    def running(self, logs):
        self.members = {group: harness.Process(command, logs / f"{group}.log")
                        for group, command in self.commands.items()}
        try:
            yield
        except Exception as error:
            for group, member in self.members.items():
                errors = join_errors(self.copy, group)
                error.add_note(f"--- {group}: {len(errors)}, {errors[-3:]}\n{member.tail(8)}")
            raise
        finally:
            for member in self.members.values():
                member.kill()


@pytest.fixture
def application(request, source, copy, unique, tmp_path):
    """Makes the application of a library."""
    name = unique("orders")

    def command(library, group, protocol, variant):
        arguments = [copy.bootstrap, group, name]
        if library == "streams":
            static = ["group.instance.id=instance"] if variant == "static" else []
            return harness.java_command("ObservedStreams", *arguments,
                                        f"group.protocol={protocol}",
                                        f"state.dir={tmp_path}", *static)
        arguments += [protocol, variant]
        if library == "java":
            return harness.java_command("TrialMember", *arguments)
        if library == "franz-go":
            return [request.getfixturevalue("franz_go"), *arguments]
        return [sys.executable, LOOPS / "trial_member.py", library, *arguments]

    def make(library, kinds=None):
        groups = {"-".join([name, *kind]): kind for kind in kinds or KINDS[library]}
        return Application(source, copy, name, {
            group: command(library, group, *kind) for group, kind in groups.items()})
    return make


@pytest.mark.parametrize("library", KINDS)
def test_join_fails_visibly_beside_a_healthy_source_and_gets_nothing_after_the_stop(
        application, library, tmp_path):
    trial = application(library)
    trial.start_mirror()
    with trial.running(tmp_path):
        trial.wait_all(lambda group: REFUSAL.search(trial.members[group].logged()), "a refusal")
        # The mirror learns of a refusal with its next copy of offsets.
        harness.eventually(lambda: "another group.id" in " ".join(
            trial.cli.notes("--describe", "--mirror", trial.name).split()))
        assert "End a trial" in " ".join(trial.run("--stop").split())

        time.sleep(RESUMPTION_SECONDS)
        assert [group for group in trial.members if trial.reads(group)] == []
        trial.wait_offset(10)


@pytest.mark.parametrize("library", KINDS)
def test_member_waits_during_an_outage_and_works_after_the_stop(
        application, copy, library, tmp_path):
    moved = application(library)
    moved.start_mirror()
    copy.chaos("cut", from_=f"mirror:{moved.name}", to="source", reset=True)
    with moved.running(tmp_path):
        # More attempts than any library makes for one request.
        moved.wait_all(lambda group: len(join_errors(copy, group)) > 22, "the joins", 200)
        assert moved.failed() == []
        assert [group for group in moved.members if moved.reads(group)] == []

        moved.run("--stop")
        moved.wait_all(lambda group: moved.reads(group) == list(range(10, 100)), "the records",
                       RESUMPTION_SECONDS)
        moved.wait_committed(100)
        assert moved.failed() == []


@pytest.mark.parametrize("library", CONSUMERS)
def test_members_wait_after_a_repeated_start_and_work_after_the_next_stop(
        application, source, copy, library, tmp_path):
    shop = application(library, [kind for kind in KINDS[library] if "pattern" not in kind[1]])
    shop.start_mirror()
    shop.run("--stop")
    with shop.running(tmp_path):
        shop.wait_committed(100)
        shop.commit_at_source(100)
        shop.run("--start")

        before = journal.position(copy)
        confluent.produce(source, shop.name, 10)
        shop.cli.wait_state(shop.name, shop.name, "MIRRORING", lag=0)
        # librdkafka fails by itself, because the records' leader epoch is below its last commit's.
        shop.wait_all(lambda group: (library == "librdkafka" and group in shop.failed())
                      or len(journal.requests(copy, api=JOINS, group=group, errors=True,
                                              after=before)) > 2, "members that wait")
        shop.wait_offset(100)

        shop.run("--stop")
        confluent.produce(copy, shop.name, 10)
        shop.wait_committed(121)
        # The second stop's marker is at offset 110.
        expected = set(range(10, 121)) - {110}
        skipped = {group: expected - set(shop.reads(group)) for group in shop.members}
        assert not any(skipped.values()), skipped


@pytest.mark.parametrize("library", CONSUMERS)
def test_member_keeps_its_own_topic_when_a_start_makes_its_pattern_match_a_copy(
        application, copy, library, tmp_path):
    local = application(library, [kind for kind in KINDS[library] if "pattern" in kind[1]])
    own = harness.create_topic(copy, f"{local.name}-own", 1)
    confluent.produce(copy, own, 1)
    with local.running(tmp_path):
        local.wait_offset(1, own)
        local.run("--start")
        local.wait_all(lambda group: 99 in local.reads(group), "the copy's records")

        confluent.produce(copy, own, 1)
        local.wait_offset(2, own)
        local.wait_offset(10)


def test_streams_with_state_wait_during_an_outage_and_count_on_after_the_stop(
        source, copy, running, tmp_path):
    groups = {f"counter-{protocol}": protocol for protocol in ("classic", "streams")}

    @contextlib.contextmanager
    def counting(cluster):
        with contextlib.ExitStack() as started:
            yield [started.enter_context(running(harness.java_command(
                "WordCount", cluster.bootstrap, tmp_path / cluster.name, f"application.id={group}",
                f"group.protocol={protocol}", "statestore.cache.max.bytes=0")))
                   for group, protocol in groups.items()]

    def count(cluster, end):
        producer = confluent.producer(cluster)
        for _ in range(10):
            producer.produce("lines", "word")
        assert producer.flush(30) == 0
        wait_counted(cluster, end)

    def wait_counted(cluster, end):
        for group in groups:
            for topic in "lines", f"{group}-store-repartition":
                harness.eventually(lambda group=group, topic=topic: stored_offsets(
                    cluster, group, topic)[0] >= end, 120, f"{group} in {topic}", 0.3)

    for topic in "lines", "counts":
        harness.create_topic(source, topic, 1)
    with counting(source):
        count(source, 10)
    cli = copy.mirrors()
    cli.create("counter", source.bootstrap)
    cli.must("--start", "--wait", "--mirror", "counter", "--topics", "lines,counts,counter-.*")
    wait_counted(copy, 10)

    copy.chaos("cut", from_="mirror:counter", to="source", reset=True)
    with counting(copy) as moved:
        harness.eventually(lambda: all(len(join_errors(copy, group)) > 3 for group in groups), 120)
        assert not any("RUNNING" in streams.logged() for streams in moved)
        cli.must("--stop", "--wait", "--mirror", "counter", "--topics", ".*")
        # The stop has appended a marker to each topic.
        count(copy, 21)
        assert not any("failed:" in streams.logged() for streams in moved)
    counts = [int(value) for *_, value in load.read_all(copy.bootstrap, "counts", 1)]
    assert sorted(counts) == sorted([*range(1, 21)] * len(groups))
