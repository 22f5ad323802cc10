"""`dev --mirror-from --schema-registry` copies the source's schemas with their ids."""

import json

import pytest

import harness
from harness.clients import confluent
from harness.clients.schema_registry import ARGUMENTS, call, must, name_of, new_schema, register

FIRST_OWN_ID = 1_000_000_000


def new_source(*arguments):
    return harness.Heliograph(nodes=1, arguments=["--topic", "orders:1", *arguments])


def copy_of(source, *arguments, topics="orders", nodes=1):
    mirroring = ["--mirror-from", source.bootstrap, "--topics", topics]
    return harness.Heliograph(nodes=nodes, arguments=[*ARGUMENTS, *mirroring, *arguments])


@pytest.fixture(scope="module")
def production():
    with new_source(*ARGUMENTS) as cluster:
        assert [register(cluster, name) for name in ["Customer", "Order"]] == [1, 2]
        yield cluster


def test_registry_is_read_only_until_its_mirror_stops(production):
    with copy_of(production, "--from", "latest", topics=".*") as copy:
        assert name_of(copy, 2) == "Order"
        assert register(copy, "Order") == 2
        assert call(copy, *new_schema("Local"))[1]["error_code"] == 42205
        assert copy.mirrors().rows("source", "orders")
        later = register(production, "Later")
        assert harness.eventually(lambda: name_of(copy, later)) == "Later"

        copy.mirrors().stop("source", "_schemas")
        copy.mirrors().wait_state("source", "_schemas", "STOPPED")
        assert register(copy, "Local") == FIRST_OWN_ID
        copy.kill()
        copy.restart()
        assert register(copy, "Second") == FIRST_OWN_ID + 1
        assert name_of(copy, 2) == "Order"


def test_reset_ends_the_mirror_and_keeps_new_ids_apart(production):
    with copy_of(production, topics="orders,_schemas") as copy:
        assert "mirror/source" in copy.chaos("reset")
        assert must(copy, "/subjects") == []
        copy.kill()
        copy.arguments = ARGUMENTS
        copy.restart()
        assert register(copy, "Local") == FIRST_OWN_ID


@pytest.mark.long
def test_restart_catches_up_but_does_not_need_the_source():
    with new_source(*ARGUMENTS) as source, copy_of(source, nodes=3) as copy:
        copy.kill()
        schema_id = register(source, "Meanwhile")
        assert name_of(copy.restart(), schema_id) == "Meanwhile"
        copy.process.stop()
        source.kill()
        assert name_of(copy.restart(), schema_id) == "Meanwhile"
        copy.process.wait_output("may lack the newest schemas")
        copy.chaos("crash", node="leader:_schemas-0")
        assert name_of(copy, schema_id) == "Meanwhile"


@pytest.mark.long
def test_source_without_schemas_leaves_the_registry_writable():
    with new_source() as source, copy_of(source) as copy:
        copy.process.wait_output("has no topic _schemas")
        assert register(copy, "Local") == 1
        copy.kill()
        assert name_of(copy.restart(), 1) == "Local"


@pytest.mark.long
def test_directory_with_its_own_schemas_is_refused(production):
    with harness.Heliograph(nodes=1, arguments=ARGUMENTS) as cluster:
        register(cluster, "Local")
        cluster.kill()
        cluster.arguments += ["--mirror-from", production.bootstrap, "--topics", "orders"]
        with pytest.raises(RuntimeError, match="another --dir"):
            cluster.restart()


@pytest.mark.long
def test_many_schemas_of_a_real_kafka_are_there_when_ready():
    with harness.Kafka() as kafka:
        harness.create_topic(kafka, "orders", 1)
        harness.create_topic(kafka, "_schemas", 1, **{"cleanup.policy": "compact"})
        producer = confluent.producer(kafka, **{"batch.num.messages": 1})
        for number in range(3000):
            version = {"subject": f"S{number}", "version": 1}
            value = {**version, "id": 100_000 + number, **new_schema(f"S{number}")[1]}
            key = {"keytype": "SCHEMA", **version, "magic": 1}
            producer.produce("_schemas", json.dumps(value), json.dumps(key))
        assert producer.flush(60) == 0
        with copy_of(kafka) as copy:
            assert len(must(copy, "/subjects")) == 3000
            assert register(copy, "S2999") == 102_999
