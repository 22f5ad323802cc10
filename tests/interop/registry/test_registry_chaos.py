"""The schema registry keeps its schemas, and never gives an id to two of them, while its actor,
its topic and the nodes are broken."""

from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from confluent_kafka.admin import NewPartitions

import harness
from harness.clients.schema_registry import ARGUMENTS, call, must, name_of, new_schema, register
from harness.commands import chaos_tool

ACTOR = "schema-registry"


@pytest.fixture(scope="module")
def shared():
    """A paused follower stays in the ISR, and so holds up writes."""
    with harness.Heliograph(3, {"replica.lag.time.max.ms": 600_000},
                            arguments=ARGUMENTS) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    yield shared
    shared.chaos("undo-all")


@pytest.fixture
def background():
    with ThreadPoolExecutor(4) as pool:
        yield pool


def restarts(cluster):
    (row,) = [line for line in chaos_tool.lines(cluster, "tree") if line.startswith(ACTOR)]
    return int(row.split()[-1])


@pytest.mark.parametrize("command", ["kill", "panic"])
def test_restarted_actor_has_its_schemas(shared, command):
    schema_id, before = register(shared, command), restarts(shared)
    assert ACTOR in chaos_tool.run(shared, f"{command} {ACTOR}").stdout
    assert name_of(shared, schema_id) == command
    assert restarts(shared) == before + 1


def test_paused_actor_holds_requests_until_the_undo(shared, background):
    assert shared.chaos("pause", actors=ACTOR) == [ACTOR]
    request = background.submit(register, shared, "Held")
    assert not wait([request], 0.3).done
    assert shared.chaos("undo-all", timeout_ms=0) == [f"{ACTOR}: paused"]
    assert name_of(shared, request.result()) == "Held"


def test_write_that_is_committed_after_a_kill_keeps_its_id(cluster, background):
    register(cluster, "Earlier")
    leader = cluster.resolve("leader:_schemas-0")
    follower = f"node/{leader % 3 + 1}/partition/_schemas-0"
    cluster.chaos("pause", actors=follower)
    first = background.submit(call, cluster, *new_schema("Interrupted"))
    (segment,) = cluster.data().glob(f"node-{leader}/data/_schemas-0/*.log")
    harness.eventually(lambda: b"Interrupted" in segment.read_bytes())
    cluster.chaos("kill", actors=ACTOR)
    assert first.result()[0] == 500
    before = segment.read_bytes()
    second = background.submit(call, cluster, *new_schema("Next"))
    harness.eventually(lambda: segment.read_bytes() != before)
    cluster.chaos("resume", actors=follower)
    assert "Send it again" in second.result()[1]["message"]
    assert name_of(cluster, register(cluster, "Next")) == "Next"
    interrupted = must(cluster, "/subjects/Interrupted/versions/1")["id"]
    assert name_of(cluster, interrupted) == "Interrupted"


@pytest.mark.parametrize("fault", ["crash", pytest.param("freeze", marks=pytest.mark.long)])
def test_registry_survives_the_loss_of_its_leader(cluster, fault):
    schema_id = register(cluster, f"Before_{fault}")
    cluster.chaos(fault, node="leader:_schemas-0")
    assert name_of(cluster, schema_id) == f"Before_{fault}"
    assert register(cluster, f"After_{fault}") == schema_id + 1


def test_further_partitions_of_the_topic_do_no_harm(shared):
    schema_id = register(shared, "Narrow")
    admin = harness.admin(shared.bootstrap)
    admin.create_partitions([NewPartitions("_schemas", 2)])["_schemas"].result(20)
    harness.eventually(lambda: len(admin.list_topics(timeout=5).topics["_schemas"].partitions) > 1)
    assert register(shared, "Wide") == schema_id + 1
    assert name_of(shared, schema_id) == "Narrow"


def test_deleted_topic_is_created_again_without_reusing_ids(shared):
    schema_id = register(shared, "Lost")
    admin = harness.admin(shared.bootstrap)
    admin.delete_topics(["_schemas"])["_schemas"].result(20)
    harness.eventually(lambda: must(shared, "/subjects") == [])
    assert register(shared, "New") > schema_id
    assert must(shared, "/subjects") == ["New"]


def test_schemas_and_used_ids_survive_compaction_and_a_killed_process():
    with harness.Heliograph(nodes=1, arguments=ARGUMENTS) as cluster:
        kept, deleted = register(cluster, "Kept"), register(cluster, "Deleted")
        must(cluster, "/subjects/Deleted", method="DELETE")
        must(cluster, "/subjects/Deleted?permanent=true", method="DELETE")
        cluster.chaos("run-compaction", topic="_schemas")
        cluster.kill()
        cluster.restart()
        assert must(cluster, "/subjects") == ["Kept"]
        assert register(cluster, "Kept") == kept
        assert register(cluster, "New") > deleted


@pytest.mark.long
def test_ids_stay_unique_under_concurrent_writes_and_kills(cluster, background):
    def register_with_retries(name):
        return harness.eventually(lambda: register(cluster, name), 90)
    names = [f"Busy{number}" for number in range(300)]
    requests = [background.submit(register_with_retries, name) for name in names]
    for number in range(0, len(names), 10):
        requests[number].result()
        cluster.chaos("kill", actors="leader:_schemas-0" if number % 30 == 0 else ACTOR)
    assert [name_of(cluster, request.result()) for request in requests] == names
