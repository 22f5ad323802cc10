"""The exceptions of this package."""


class HeliographError(Exception):
    """A cluster or a tool failed. The message includes what it printed."""


class ChaosError(HeliographError):
    """A chaos command was refused. `kind` is the reason, such as "no-match" or "invalid"."""

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(kind, message)
        self.kind = kind
        self.message = message

    def __str__(self) -> str:
        return self.message
