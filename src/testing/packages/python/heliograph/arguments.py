"""The arguments of commands, and their conversion for the HTTP API."""

from collections.abc import Iterable, Mapping
from typing import Literal, TypedDict

#: An id, "leader:TOPIC-PARTITION", "coordinator:GROUP", "transaction:ID", "controller" or "all".
#: The end of a link can also be "clients", "mirror:NAME" or "source".
Target = int | str

#: Also {"error": "NOT_ENOUGH_REPLICAS"}, {"bare_error": "REQUEST_TIMED_OUT"}, {"delay_ms": 500} or
#: {"throttle_ms": 500}.
Effect = (Literal["close", "lose_response", "hold", "hold_response", "corrupt", "count"]
          | dict[str, int | str])


class NewRecord(TypedDict, total=False):
    """A record to write. In its place, a string is a record that has only this value."""

    key: str | None
    #: Absent or None for a tombstone.
    value: str | None
    headers: dict[str, str]
    #: By default the partition that Kafka's Java client chooses for the key, or 0 without a key.
    partition: int | None


def as_names(given: str | Iterable[str] | None) -> list[str] | None:
    """Takes a single string as one name, and not as its characters."""
    if given is None:
        return None
    return [given] if isinstance(given, str) else list(given)


def as_records(given: str | NewRecord | Iterable[str | NewRecord]) -> list[object]:
    """Takes a single record as a list of one, and a string as a record's value."""
    records = [given] if isinstance(given, str | bytes | Mapping) else given
    return [{"value": it} if isinstance(it, str | bytes) else it for it in records]
