"""The faults of a cluster. `heliograph guide chaos` explains each."""

from collections.abc import Callable
from typing import Any, Literal

#: An id, "leader:TOPIC-PARTITION", "coordinator:GROUP", "controller" or "all". The end of a link
#: can also be "clients", "mirror:NAME" or "source".
Target = int | str

Request = Callable[[str, dict[str, Any] | None], Any]


class Chaos:
    """Breaks one cluster; get it from `Cluster.chaos`.

    Commands return what they hit, such as ["node/2"], and raise ChaosError if that is nothing.
    """

    def __init__(self, request: Request) -> None:
        self._request = request

    def command(self, command: str, /, **fields: Any) -> list[str]:
        """Sends any command of the HTTP API. Fields that are None are left out."""
        given = {name: value for name, value in fields.items() if value is not None}
        return list(self._request("/api/chaos", {"command": command, **given})["hit"])

    def status(self) -> dict[str, Any]:
        """The nodes, and the faults and rules in effect."""
        return dict(self._request("/api/chaos", None))

    def kill(self, actors: str) -> list[str]:
        """Kills actors, such as "node/*/partition/orders-0". Their supervisors restart them."""
        return self.command("kill", actors=actors)

    def crash(self, node: Target) -> list[str]:
        """Ends a node like kill -9."""
        return self.command("crash", node=node)

    def stop(self, node: Target) -> list[str]:
        """Stops a node cleanly, after it has handed over its leaderships."""
        return self.command("stop", node=node)

    def start(self, node: Target) -> list[str]:
        """Starts a node that is down, on its old ports."""
        return self.command("start", node=node)

    def restart(self, node: Target) -> list[str]:
        """Stops a node cleanly, and starts it again."""
        return self.command("restart", node=node)

    def freeze(self, node: Target) -> list[str]:
        """Suspends a node like SIGSTOP: its sockets stay open."""
        return self.command("freeze", node=node)

    def thaw(self, node: Target) -> list[str]:
        """Ends a freeze."""
        return self.command("thaw", node=node)

    def cut(self, one: Target, other: Target, *, one_way: bool = False,
            reset: bool = False, dial: bool = False) -> list[str]:
        """Cuts a link silently. With `reset` its connections fail at once. With `dial` the node
        `one` cannot call `other`, which can still call it."""
        return self._link("cut", one, other, one_way=one_way, reset=reset, dial=dial)

    def slow(self, one: Target, other: Target, *, delay_ms: int,
             one_way: bool = False) -> list[str]:
        """Adds latency to a link."""
        return self._link("slow", one, other, one_way=one_way, delay_ms=delay_ms)

    def heal(self, one: Target, other: Target, *, one_way: bool = False) -> list[str]:
        """Removes the faults of a link."""
        return self._link("heal", one, other, one_way=one_way)

    def disk(self, node: Target, fault: Literal["full", "slow", "failing", "ok"], *,
             delay_ms: int | None = None) -> list[str]:
        """Sets the condition of a node's disk."""
        return self.command("disk", node=node, fault=fault, delay_ms=delay_ms)

    def inject(self, api: str,
               effect: Literal["close", "lose_response"] | dict[str, int | str], *,
               count: int | None = None, share: float | None = None,
               client_id: str | None = None, node: Target | None = None, topic: str | None = None,
               partition: int | None = None, group: str | None = None) -> str:
        """Adds a rule for the next request of an API, such as "Produce", and returns its name.

        `effect` can also be {"error": "NOT_ENOUGH_REPLICAS"} or {"delay_ms": 500}.
        """
        return self.command("inject", api=api, effect=effect, count=count, share=share,
                            client_id=client_id, node=node, topic=topic, partition=partition,
                            group=group)[0]

    def await_rule(self, rule: str, *, hits: int | None = None,
                   timeout_ms: int | None = None) -> list[str]:
        """Waits until a rule has hit, so that a test cannot pass without having met its fault."""
        return self.command("await-rule", rule=rule, hits=hits, timeout_ms=timeout_ms)

    def undo_all(self, *, timeout_ms: int | None = None) -> list[str]:
        """Removes every fault, starts the nodes that are down, and waits for the recovery."""
        return self.command("undo-all", timeout_ms=timeout_ms)

    def _link(self, command: str, one: Target, other: Target, **fields: Any) -> list[str]:
        return self.command(command, **{"from": one, "to": other}, **fields)
