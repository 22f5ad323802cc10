"""Starts the brokers that rows compare. The rows of one stage share them, and their warm-up."""

import contextlib
import ssl
import sys
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import bench_security
import harness
import rival
from harness.clients import schema_registry
from harness.protocol import share_offsets

from features.client import Client
from features.meter import Meter

OURS, BASELINE, PEER = "ours", "baseline", "peer"
BATCH_BYTES_MAX = 16 << 20
SETTINGS = {
    "auto.create.topics.enable": "false", "message.max.bytes": BATCH_BYTES_MAX,
    # Members of groups stay although they send no heartbeats while another broker has its turn.
    "group.consumer.session.timeout.ms": 600_000, "group.consumer.max.session.timeout.ms": 600_000,
    # Both would otherwise delay an assignment for up to a second, on purpose.
    "group.consumer.assignment.interval.ms": 0,
    **share_offsets.QUICK,
}
REPLICA_SETTINGS = {
    "replica.fetch.max.bytes": 4 << 20, "replica.fetch.response.max.bytes": 16 << 20,
    # By default, a replica waits for a second if the leader does not know it yet.
    "replica.fetch.backoff.ms": 5,
    # Each copy waits until the files of the previous one are gone.
    "log.segment.delete.delay.ms": 50,
}


@dataclass
class Side:
    """One column of the table. Only Heliograph has a binary, and only a copy has a source."""

    name: str
    cluster: Any
    binary: Path | None = None
    source: rival.Kafka | None = None
    is_warm: bool = False

    @property
    def processes(self) -> list[harness.Process]:
        cluster = self.cluster
        if cluster is None:
            return []
        is_dev = isinstance(cluster, harness.Heliograph)
        return [cluster.process] if is_dev else list(cluster.processes.values())

    def connect(self, meter: Meter | None = None, tls: ssl.SSLContext | None = None) -> Client:
        address = self.cluster.tls["bootstrap.servers"] if tls else self.cluster.bootstrap
        return Client(address, meter, tls)


# Takes the binaries by the names of their sides, and whether a peer is wanted.
type Stage = Callable[[contextlib.ExitStack, dict[str, Path], bool], list[Side]]


def summary(error: BaseException) -> str:
    """The first cause in one line, because a clean-up that fails would hide it."""
    while error.__context__:
        error = error.__context__
    return " ".join("".join(traceback.format_exception_only(error)).split())


@contextlib.contextmanager
def blamed_on(side: str) -> Iterator[None]:
    """Names the side in an exception. One of the baseline only ends the block, because another
    build may lack a feature."""
    try:
        yield
    except Exception as error:
        if side != BASELINE:
            error.add_note(f"(side: {side})")
            raise
        print(f"the baseline has failed: {summary(error):.400}", file=sys.stderr)


def set_up[T](stack: contextlib.ExitStack, side: str,
              context: contextlib.AbstractContextManager[T]) -> T:
    """Enters the context until the stack ends. The baseline may fail in its clean-up too."""
    if side != BASELINE:
        return stack.enter_context(context)

    own = contextlib.ExitStack()
    stack.callback(blamed_on(side)(own.close))
    return own.enter_context(context)


def _servers(stack: contextlib.ExitStack, binaries: dict[str, Path],
             create: Callable[[], rival.Counterpart | harness.Heliograph]) -> list[Side]:
    sides = []
    for name, binary in binaries.items():
        server = create()
        server.binary = binary
        with blamed_on(name):
            sides.append(Side(name, set_up(stack, name, server), binary))
    return sides


def plain(stack: contextlib.ExitStack, binaries: dict[str, Path], has_peer: bool) -> list[Side]:
    """`heliograph server` and Kafka."""
    sides = _servers(stack, binaries, lambda: rival.Counterpart(overrides=SETTINGS))
    if has_peer:
        sides.append(Side(PEER, stack.enter_context(rival.Kafka(overrides=SETTINGS))))
    return sides


def secured(stack: contextlib.ExitStack, binaries: dict[str, Path], has_peer: bool) -> list[Side]:
    """The same with an authorizer, and with listeners for TLS and SCRAM."""
    sides = _servers(stack, binaries, bench_security.OurBroker)
    if has_peer:
        sides.append(Side(PEER, stack.enter_context(bench_security.Broker())))
    return sides


def dev(stack: contextlib.ExitStack, binaries: dict[str, Path], _has_peer: bool) -> list[Side]:
    """`heliograph dev` with its console and a registry."""
    return _servers(stack, binaries,
                    lambda: harness.Heliograph(1, arguments=schema_registry.ARGUMENTS))


def bare(_stack: contextlib.ExitStack, binaries: dict[str, Path], _has_peer: bool) -> list[Side]:
    """For rows that start their own clusters."""
    return [Side(name, None, binary) for name, binary in binaries.items()]


class SecondBroker(rival.Kafka):
    """Joins a Kafka of one node as broker 2. It is no controller, and so does nothing but copy."""

    def __init__(self, first: rival.Kafka) -> None:
        super().__init__()
        self.cluster_id = first.cluster_id
        self.overrides = {
            **REPLICA_SETTINGS, "process.roles": "broker", "node.id": 2,
            "listeners": f"PLAINTEXT://{self.bootstrap}",
            "controller.quorum.voters": f"1@127.0.0.1:{first.controllers[0]}"}

    def wait_ready(self) -> None:
        super().wait_ready(nodes=2)


def copying(stack: contextlib.ExitStack, binaries: dict[str, Path], has_peer: bool) -> list[Side]:
    """`heliograph server` and a second Kafka broker, which both copy from the same Kafka."""
    source = stack.enter_context(rival.Kafka(overrides=SETTINGS))
    settings = SETTINGS | {"mirror.topic.replication.factor": 1}
    sides = _servers(stack, binaries, lambda: rival.Counterpart(overrides=settings))
    if has_peer:
        sides.append(Side(PEER, stack.enter_context(SecondBroker(source))))
    for side in sides:
        side.source = source
    return sides
