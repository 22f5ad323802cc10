"""What a row is, and what it is given to prepare its operation."""

import contextlib
import itertools
import os
import ssl
from collections.abc import Callable, Iterator
from dataclasses import KW_ONLY, dataclass
from typing import Any

from features import stages
from features.client import Client
from features.meter import Meter
from features.stages import Side

SCALE = float(os.environ.get("BENCH_SCALE", 1))
GROWTH = 10
KAFKA = "Kafka"

# What a user does once. It raises unless the outcome is correct.
type Operation = Callable[[], object]
# Gives a side what several rows need, in a size. What it yields becomes `Trial.shared`.
type Fixture = Callable[[Side, int], contextlib.AbstractContextManager[Any]]

_numbers = itertools.count()


def fresh_name(kind: str) -> str:
    return f"bench-{kind}-{next(_numbers):06}"


@contextlib.contextmanager
def nothing(_side: Side, _size: int) -> Iterator[None]:
    yield


class Trial(contextlib.ExitStack):
    """One row in one size on one side. Its end undoes what the row has set up."""

    def __init__(self, side: Side, size: int, shared: Any) -> None:
        super().__init__()
        self.side, self.size, self.shared = side, size, shared
        self.meter = Meter(side.processes)
        if side.cluster:
            self.client = self.connect()

    def connect(self, tls: ssl.SSLContext | None = None) -> Client:
        return self.enter_context(self.side.connect(self.meter, tls))


@dataclass(frozen=True)
class Row:
    """`what` has a placeholder for the size. `peer` names what the row is compared with."""

    name: str
    what: str
    small: int
    prepare: Callable[[Trial], Operation]
    _: KW_ONLY
    stage: stages.Stage = stages.plain
    fixture: Fixture = nothing
    peer: str | None = KAFKA
    # The operation runs a program, and only that program's CPU time counts.
    is_program: bool = False

    @property
    def sizes(self) -> tuple[int, int]:
        small = max(1, round(self.small * SCALE))
        return small, GROWTH * small
