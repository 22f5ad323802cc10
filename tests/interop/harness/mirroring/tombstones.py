"""A compacted topic whose source forgets its tombstones at once, and a mirror of it."""

import re
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

import harness
from harness.clients import confluent, load
from harness.clusters import segments
from harness.commands import dump_log

FORGETFUL = {"cleanup.policy": "compact", "segment.ms": "100", "delete.retention.ms": "100",
             "min.cleanable.dirty.ratio": "0.01", "max.compaction.lag.ms": "100"}
FILLER = "filler"


class Table:
    """The topic and its mirror have the same name."""

    def __init__(self, source: Any, destination: Any, name: str, *, exists: bool = False,
                 **settings: str) -> None:
        self.source, self.destination, self.name = source, destination, name
        self.cli = destination.mirrors()
        self.selection = "--mirror", name, "--topics", name
        if not exists:
            harness.create_topic(source, name, 1, **(FORGETFUL | settings))
        self.producer = Producer({"bootstrap.servers": source.bootstrap, "linger.ms": 0,
                                  "compression.type": "gzip", "log_level": 0})

    def write(self, **values: str | None) -> None:
        for key, value in values.items():
            self.producer.produce(self.name, key=key, value=value)
        assert self.producer.flush(30) == 0

    def write_locally(self, **values: str | None) -> None:
        """Writes to the destination, after a stop."""
        producer = confluent.producer(self.destination)
        for key, value in values.items():
            producer.produce(self.name, key=key, value=value)
        assert producer.flush(30) == 0

    def mirror(self, **settings: str) -> None:
        self.cli.create(self.name, self.source.bootstrap, **settings)
        self.cli.start(self.name, self.name)
        self.wait_copied()

    def wait_copied(self) -> None:
        self.cli.wait_state(self.name, self.name, "MIRRORING", lag=0)

    def pause(self) -> None:
        self.cli.must("--pause", *self.selection)
        self.cli.wait_state(self.name, self.name, "PAUSED")

    def resume(self) -> None:
        self.cli.must("--resume", *self.selection)
        self.wait_copied()

    def records(self, cluster: Any) -> list[tuple[int, int, str, bytes | None]]:
        found = load.read_all(cluster.bootstrap, self.name, 1)
        return [record for record in found if record[2] != FILLER]

    def values(self, cluster: Any) -> dict[str, str]:
        newest = {key: value for _, _, key, value in self.records(cluster)}
        return {key: value.decode() for key, value in newest.items() if value is not None}

    def delete(self, *keys: str) -> None:
        """Returns once the source has removed the tombstones too."""
        self.write(**dict.fromkeys(keys))

        def is_forgotten() -> bool:
            self.write(**{FILLER: "."})
            return all(record[2] not in keys for record in self.records(self.source))
        harness.eventually(is_forgotten, 60, "the end of the tombstones", interval=0.15)

    def overwrite(self, key: str, times: int) -> None:
        """Returns once the source has only the last of these values."""
        for value in range(times):
            self.write(**{key: str(value)})

        def is_compacted() -> bool:
            self.write(**{FILLER: "."})
            return sum(record[2] == key for record in self.records(self.source)) == 1
        harness.eventually(is_compacted, 60, "the compaction", interval=0.15)

    def write_segment(self, **values: str) -> list[Path]:
        """Returns the files of the new segment that has these records, on Apache Kafka."""
        directory = self.source.data() / f"{self.name}-0"
        before = set(directory.glob("*.log"))

        def has_rolled() -> bool:
            self.write(**{FILLER: "."})
            return set(directory.glob("*.log")) != before
        harness.eventually(has_rolled, interval=0.2)
        self.write(**values)
        return list(directory.glob(f"{max(directory.glob('*.log')).stem}.*"))

    def lose(self, files: list[Path]) -> None:
        self.source.stop_node(1)
        for file in files:
            file.unlink(missing_ok=True)
        self.source.restart()

    def report(self) -> str:
        done = self.cli.run("--describe", "--verbose", "--mirror", self.name)
        return " ".join((done.stdout + done.stderr).split())

    def wait_repaired(self) -> None:
        harness.eventually(lambda: "may keep keys" not in self.report(), 60, "the repair",
                           interval=0.2)
        assert self.values(self.destination) == self.values(self.source)

    def dumped_keys(self, pattern: str) -> list[set[str]]:
        """For each replica on the destination, the keys in its files that match."""
        found = []
        for directory in segments.directories(self.destination.data(), self.name, 0):
            files = [file for file in directory.glob(pattern) if file.stat().st_size]
            text = dump_log.must(files, "--print-data-log") if files else ""
            found.append(set(re.findall(r" key: (\S+)", text)) - {FILLER})
        return found

    def set_aside(self) -> list[set[str]]:
        return self.dumped_keys("*.truncated.log")

    def stored(self) -> list[set[str]]:
        return self.dumped_keys("*[0-9].log")
