"""Rows of the schema registry. They have no peer, because Apache Kafka has no registry."""

import json
from functools import partial

from features import stages
from features.client import Fields, expect
from features.rows import Operation, Row, Trial, fresh_name
from features.web import Web

FORMATS = ["avro", "protobuf", "json"]


def schema(kind: str, name: str, count: int) -> Fields:
    """A record of optional strings, so that one with more fields is compatible."""
    name, fields = name.replace("-", "_"), [f"field{number}" for number in range(count)]
    if kind == "avro":
        text = json.dumps({"type": "record", "name": name, "fields": [
            {"name": it, "type": ["null", "string"], "default": None} for it in fields]})
    elif kind == "protobuf":
        members = "".join(f"string {it} = {tag}; " for tag, it in enumerate(fields, 1))
        text = f'syntax = "proto3"; message {name} {{ {members}}}'
    else:
        text = json.dumps({"title": name, "type": "object", "additionalProperties": False,
                           "properties": {it: {"type": "string"} for it in fields}})
    return {"schemaType": kind.upper(), "schema": text}


class Registry(Web):
    def __init__(self, trial: Trial) -> None:
        super().__init__(trial, trial.side.cluster.ready["schema_registry"])

    def register(self, kind: str, subject: str, fields: int) -> int:
        return self.call(f"/subjects/{subject}/versions", schema(kind, subject, fields))["id"]


def evolve(trial: Trial, kind: str) -> Operation:
    """Registers a new subject, and then a second version, which is checked against the first."""
    registry = Registry(trial)

    def operation() -> None:
        subject = fresh_name("subject")
        first, second = (registry.register(kind, subject, trial.size + more) for more in (0, 1))
        assert second > first
    return operation


def look_up(trial: Trial) -> Operation:
    """What a serializer and a deserializer ask for at their first record."""
    registry, subject = Registry(trial), fresh_name("subject")
    identity = registry.register("avro", subject, trial.size)
    body = schema("avro", subject, trial.size)

    def operation() -> None:
        expect(registry.call(f"/subjects/{subject}", body)["id"], identity)
        found = registry.call(f"/schemas/ids/{identity}")["schema"]
        expect(len(json.loads(found)["fields"]), trial.size)
    return operation


def list_subjects(trial: Trial) -> Operation:
    registry = Registry(trial)
    for _ in range(trial.size - (known := len(registry.call("/subjects")))):
        registry.register("avro", fresh_name("subject"), 1)
    return lambda: expect(len(registry.call("/subjects")), max(trial.size, known))


# The list comes first, because the subjects of the other rows stay.
ROWS = [Row(name, what, small, prepare, stage=stages.dev, peer=None)
        for name, what, small, prepare in [
    ("registry-subjects", "list {} subjects", 100, list_subjects),
    ("registry-lookup", "look up a schema of {} fields, by text and by id", 20, look_up),
    *((f"registry-{kind}", "register two versions with {} fields", 20, partial(evolve, kind=kind))
      for kind in FORMATS)]]
