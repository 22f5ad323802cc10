"""An idempotent producer of each client library, with default settings, in a process of its own.

The programs are java/SteadyProducer.java and clients/loops/steady_producer.*. Their arguments are
the bootstrap servers and a NAME. After an input line with a topic, each writes the keys NAME/0,
NAME/1 and so on to its partitions in turn, up to 200 a second, and after the next line it flushes.
It never replaces its client, and prints a line for each event: topic, event, details.
"""

import re
import sys

import harness
from harness.clients import load
from harness.clients.running_clients import LOOPS
from harness.packages.package_sources import build_go

PARTITIONS = 3


def programs(directory):
    """The command of each library."""
    return {"java": harness.java_command("SteadyProducer"),
            "librdkafka": [sys.executable, LOOPS / "steady_producer.py"],
            "franz-go": [build_go(directory / "steady_producer", LOOPS / "steady_producer.go")]}


class SteadyProducer(harness.Process):
    def __init__(self, program, bootstrap, name, directory):
        super().__init__([*program, bootstrap, name], directory / f"{name}.log")
        self.name, self.topic = name, None

    def _send(self, line):
        self.child.stdin.write(f"{line}\n".encode())
        self.child.stdin.flush()

    def _events(self, event):
        return re.findall(rf"{self.topic} {event} (.*)\n", self.log.read_text())

    def failures(self):
        return self._events("failed")

    def write_to(self, topic):
        self.topic = topic
        self._send(topic)

    def acknowledged(self):
        """{key: (partition, offset)} in the current topic, as `load.assert_kept` takes it."""
        return {key: (int(partition), None if offset == "-1" else int(offset))
                for key, partition, offset in map(str.split, self._events("acknowledged"))}

    def wait_for_more(self):
        """Waits until it is getting acknowledgements."""
        wanted = len(self._events("acknowledged")) + 30
        harness.eventually(
            lambda: len(self._events("acknowledged")) >= wanted or self.failures(),
            120, f"writes of {self.name}", 0.1)
        assert not self.failures(), self.failures()[:5]

    def flush(self):
        """Ends its writes to the topic. All of them must have succeeded."""
        self._send("")
        [sent] = harness.eventually(lambda: self._events("flushed"), 120, f"{self.name}'s flush")
        assert len(self.acknowledged()) == int(sent), self.failures()[:5]


def assert_stored_once_in_order(cluster, topic, producers):
    """The topic has exactly the records of these flushed producers. Returns their keys."""
    records = load.read_all(cluster.bootstrap, topic, PARTITIONS)
    acknowledged = {key: at for one in producers for key, at in one.acknowledged().items()}
    load.assert_kept(acknowledged, records, topic)
    assert len(records) == len(acknowledged)
    last = {}
    for partition, _, key, _ in records:
        name, number = key.split("/")
        assert int(number) > last.get((name, partition), -1), f"{key} is out of order"
        last[name, partition] = int(number)
    return list(acknowledged)
