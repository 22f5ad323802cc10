"""A producer survives the crash of its partition's leader.

With `heliograph` on the PATH: pip install pytest confluent-kafka && pytest
"""

import json
import subprocess
import time
import urllib.request

import pytest
from confluent_kafka import Producer


@pytest.fixture
def cluster(tmp_path):
    ready = tmp_path / "ready.json"
    command = ["heliograph", "dev", "--port", "0", "--topic", "orders:1",
               "--ready-file", ready, "--until-stdin-closes"]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        while not ready.exists():
            assert process.poll() is None, "heliograph did not start"
            time.sleep(0.01)
        yield json.loads(ready.read_text())


def chaos(cluster, **command):
    request = urllib.request.Request(f"{cluster['http']}/api/chaos", json.dumps(command).encode(),
                                     {"Content-Type": "application/json"})
    with urllib.request.urlopen(request) as response:
        return json.load(response)["hit"]


def test_producer_survives_the_crash_of_its_leader(cluster):
    producer = Producer({"bootstrap.servers": cluster["bootstrap"], "enable.idempotence": True})
    results = []

    def send(value):
        producer.produce("orders", value,
                         on_delivery=lambda error, sent: results.append(error or sent.offset()))
        producer.flush(60)

    send("before")
    crashed = chaos(cluster, command="crash", node="leader:orders-0")
    send("after")

    assert results == [0, 1]
    leader = producer.list_topics("orders", 30).topics["orders"].partitions[0].leader
    assert f"node/{leader}" not in crashed
