"""Two clusters, one of which mirrors the other."""

import json
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from typing import Any, Self

from .cluster import Cluster
from .errors import HeliographError


class MirroredPair:
    """A `source` cluster, and a `destination` that mirrors all its topics, also later ones.

    The topics, the records of `file` and the schema registry are the source's. The other
    options of `Cluster` apply to both. The mirror is named "standby":
    `destination.chaos.cut("mirror:standby", "source")` interrupts it.
    """

    mirror = "standby"

    def __init__(self, nodes: int | None = None, *, topics: Mapping[str, int] | None = None,
                 arguments: Sequence[str] = (), **options: Any) -> None:
        self._has_failed_over = False
        with ExitStack() as clusters:
            self.source = clusters.enter_context(
                Cluster(nodes, topics=topics, arguments=arguments, **options))
            empty = [*arguments, "--without-contents", "--port=0"]
            self.destination = clusters.enter_context(Cluster(nodes, arguments=empty, **options))
            with tempfile.NamedTemporaryFile("w", buffering=1) as plain:
                plain.write(f"bootstrap.servers={self.source.bootstrap}\n")
                self._run("--create", "--mirror-config", self.source.client_file() or plain.name)
            self.catch_up()
            self._clusters = clusters.pop_all()

    def catch_up(self, timeout: float = 60) -> None:
        """Waits until the destination has the topics and records that the source has now."""
        if self._has_failed_over:
            raise HeliographError("the pair has failed over, and mirrors nothing any more")
        self._run("--start", "--topics", ".*", "--wait", timeout=timeout)

    def fail_over(self, *, drain: bool = False, timeout: float = 60) -> dict[str, Any]:
        """Makes the destination's topics writable, even if the source is gone.

        With `drain` it first waits until the source's clients have left, and all records and
        offsets of groups are copied. Returns the report of `kafka-mirrors --stop --json`.
        """
        how = ["--drain", "--deletions=apply"] if drain else ["--wait"]
        report = self._run("--stop", "--topics", ".*", *how, "--json", timeout=timeout)
        self._has_failed_over = True
        return dict(json.loads(report))

    def stop(self) -> None:
        """Ends both clusters and deletes their data."""
        self._clusters.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _run(self, *arguments: str, timeout: float = 60) -> str:
        return self.destination.run("kafka-mirrors", "--mirror", self.mirror, *arguments,
                                    timeout=timeout)
