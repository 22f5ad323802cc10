"""The exceptions of this package."""


class HeliographError(Exception):
    """A cluster or a tool failed. The message includes what it printed."""


class ChaosError(HeliographError):
    """A command was refused. `kind` is the reason, such as "no-match" or "invalid"."""

    def __init__(self, kind: str, message: str, code: int | None = None) -> None:
        super().__init__(kind, message)
        self.kind = kind
        self.message = message
        #: Kafka's error code, if an operation on a mirror was refused.
        self.code = code

    def __str__(self) -> str:
        return self.message
