"""`heliograph chaos test` while somebody else writes to the input topic."""

import contextlib
import re
import sys
import threading

import pytest
from confluent_kafka import Producer
from harness.commands import chaos_test

pytestmark = [pytest.mark.mirroring, pytest.mark.long, pytest.mark.timeout(900)]

# Takes "early" to commit before it writes. It exits on a record that is not JSON.
SERVICE = """
import json, os, sys
from confluent_kafka import Consumer, Producer
cluster = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
print("using", cluster["bootstrap.servers"])
consumer = Consumer({**cluster, "group.id": "billing", "enable.auto.commit": False,
                     "auto.offset.reset": "earliest"})
consumer.subscribe(["orders"])
producer = Producer(cluster)
while True:
    if records := [record for record in consumer.consume(50, 0.1) if not record.error()]:
        if sys.argv[1] == "early":
            consumer.commit(asynchronous=False)
        for record in records:
            producer.produce("invoices", json.dumps(json.loads(record.value())))
        producer.flush()
        if sys.argv[1] == "late":
            consumer.commit(asynchronous=False)
"""


@contextlib.contextmanager
def load_generator(report, next_value):
    """Writes ten records a second, once the application has printed the cluster's address."""
    is_over = threading.Event()
    log = report / "instance-1.log"

    def write():
        producer = None
        while not is_over.wait(0.1):
            if producer is not None:
                producer.produce("orders", next_value())
            elif log.exists() and (found := re.search(r"using (\S+)\n", log.read_text())):
                producer = Producer({"bootstrap.servers": found[1], "client.id": "load",
                                     "acks": 1, "log_level": 0})

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def run(report, commit, next_value):
    with load_generator(report, next_value):
        done = chaos_test.run("--input", "orders", "--output", "invoices",
                              "--only", "kill-at-commit", "--wait", "3s", "--stuck-after", "20s",
                              "--report", report, command=[sys.executable, "-c", SERVICE, commit])
    chaos_test.assert_same_replay(done, report)
    return done


@pytest.mark.parametrize("commit, code", [("late", 0), ("early", 2)])
def test_harmless_records_are_reported_and_change_no_verdict(tmp_path, commit, code):
    done = run(tmp_path, commit, lambda: "{}")
    warnings = " ".join(done.verdict["warnings"])
    assert done.code == code, str(done)
    assert "to orders (client id 'load')" in warnings and "acks=1" not in warnings, str(done)


def test_record_that_crashes_the_application_is_no_finding(tmp_path):
    def next_value():
        log = (tmp_path / "instance-1.log").read_text()
        return "no JSON" if "was killed" in log else "{}"

    done = run(tmp_path, "late", next_value)
    assert (done.code, done.findings) == (1, []), str(done)
    assert "records in orders that the test did not write" in done.verdict["summary"]
