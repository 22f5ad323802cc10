"""Measures how soon `heliograph dev --file` is ready, with the file of a team."""

import json
import statistics
import tempfile
import time
from pathlib import Path

import harness

TOPICS, SCHEMAS, RECORDS = 20, 10, 1_000
STARTS = 5
READY_MS_MAX = 1_000


def schema(number):
    """The three formats in turn."""
    name = f"Order{number}"
    return [
        {"type": "avro", "text": {"type": "record", "name": name, "fields": [
            {"name": "id", "type": "long"}, {"name": "item", "type": "string"}]}},
        {"type": "protobuf",
         "text": f'syntax = "proto3"; message {name} {{ int64 id = 1; string item = 2; }}'},
        {"type": "json", "text": {"title": name, "type": "object", "properties": {
            "id": {"type": "integer"}, "item": {"type": "string"}}}},
    ][number % 3]


def topic(number):
    records = [{"key": f"customer-{index}", "value": {"id": index, "item": "a book"}}
               for index in range(RECORDS // TOPICS)]
    typed = {"value_schema": schema(number)} if number < SCHEMAS else {}
    return {"partitions": 3, "records": records, **typed}


def start_ms(kind, file):
    cluster = kind(arguments=["--file", file, "--schema-registry-port", 0])
    began = time.monotonic()
    with cluster:
        elapsed = time.monotonic() - began
        cluster.chaos("await-records", topic="topic-0", count=RECORDS // TOPICS, timeout_ms=0)
    return elapsed * 1000


def measure(report):
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "kafka.yaml"
        topics = {f"topic-{number}": topic(number) for number in range(TOPICS)}
        file.write_text(json.dumps({"topics": topics}))
        for name, kind in [("20 topics, 10 schemas, 1,000 records", harness.TemporaryHeliograph),
                           ("the same with a new --dir", harness.Heliograph)]:
            median = statistics.median(start_ms(kind, file) for _ in range(STARTS))
            report.line(name, median, "ms", None, READY_MS_MAX, True)
