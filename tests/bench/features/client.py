"""A client that sends prepared requests, so that it costs less than the broker.

Requests and responses are dictionaries with the names of src/broker/protocol/schemas/. Every error
code in a response raises. The meter counts only the time between sending and receiving.
"""

import functools
import ssl
import struct
from collections.abc import Callable, Iterable
from itertools import batched
from typing import Any

import harness
from harness.protocol import wire
from harness.protocol.filled_requests import WIDTHS, Field, after
from harness.protocol.scaled_requests import KEYS, REQUESTS, RESPONSES
from harness.protocol.varied_requests import Message, Request

from features.meter import Meter

type Fields = dict[str, Any]

# Versions that current clients send.
VERSIONS = {
    "AlterPartitionReassignments": 0, "AlterUserScramCredentials": 0, "ApiVersions": 3,
    "ConsumerGroupDescribe": 1, "ConsumerGroupHeartbeat": 1, "CreateAcls": 3, "CreateMirror": 0,
    "CreateTopics": 7, "DeleteGroups": 2, "DeleteMirror": 0, "DeleteTopics": 6, "DescribeAcls": 3,
    "DescribeConfigs": 4, "DescribeGroups": 6, "DescribeLogDirs": 4, "DescribeMirrors": 0,
    "DescribeProducers": 0, "DescribeTopicPartitions": 0, "EndTxn": 5, "Fetch": 17,
    "FindCoordinator": 6, "Heartbeat": 4, "IncrementalAlterConfigs": 1, "InitProducerId": 5,
    "JoinGroup": 9, "LeaveGroup": 5, "ListGroups": 5, "ListOffsets": 10, "ListTransactions": 1,
    "Metadata": 13, "OffsetCommit": 9, "OffsetFetch": 9, "OffsetForLeaderEpoch": 4, "Produce": 13,
    "SaslAuthenticate": 2, "ShareAcknowledge": 1, "ShareFetch": 1, "StartMirrorTopics": 0,
    "StopMirrorTopics": 0, "SyncGroup": 5, "TxnOffsetCommit": 5,
}
TIMEOUT_MS = 120_000
# Few enough that neither side's socket buffer fills.
PIPELINED_REQUESTS = 50


class ErrorResponse(AssertionError):
    def __init__(self, where: str, code: int) -> None:
        super().__init__(f"{where} is {code}")
        self.code = code


def _default(field: Field) -> Any:
    given = after(field.words, "default")
    if given == "null":
        return None
    if field.type.startswith("[]"):
        return []
    if field.type not in WIDTHS:
        return b""
    return int({None: "0", "false": "0", "true": "1"}.get(given, given), 0)


class _Message(Message):
    """A flexible version. Remembers its fields, because finding them costs more than the rest."""

    def __init__(self, schema: Field, version: int) -> None:
        super().__init__(schema, version)
        assert self.flexible
        self._known: dict[int, list[Field]] = {}

    def _fields(self, parent: Field) -> list[Field]:
        if id(parent) not in self._known:
            self._known[id(parent)] = super()._fields(parent)
        return self._known[id(parent)]


class _Encoder(_Message, Request):
    def encode(self, parent: Field, given: Fields) -> bytes:
        parts = []
        for field in self._fields(parent):
            value = given[field.name] if field.name in given else _default(field)
            if not field.type.startswith("[]"):
                parts.append(self._one(field, value))
            elif value is None:
                parts.append(self._length(-1))
            else:
                parts += [self._length(len(value)), *(self._one(field, it) for it in value)]
        return b"".join(parts) + wire.TAGS

    def _one(self, field: Field, value: Any) -> bytes:
        if field.fields:
            return b"\xff" if value is None else self.encode(field, value)
        if isinstance(value, bytes):
            return self._length(len(value)) + value
        return self._value(field, "", lambda *_: value)


class _Decoder(_Message):
    def decode(self, parent: Field, reader: wire.Reader) -> Fields:
        found = {}
        for field in self._fields(parent):
            if field.type.startswith("[]"):
                value = reader.compact_array(lambda: self._one(field, reader))
            elif field.fields and self._is_nullable(field) and reader.int8() < 0:
                value = None
            else:
                value = self._one(field, reader)
            if field.name.endswith("ErrorCode") and value:
                raise ErrorResponse(f"{self.schema.type}: {field.name} of {parent.name}", value)
            found[field.name] = value
        reader.tags()
        return found

    def _one(self, field: Field, reader: wire.Reader) -> Any:
        kind = field.type.removeprefix("[]")
        if field.fields:
            return self.decode(field, reader)
        if kind in WIDTHS:
            return int.from_bytes(reader.take(WIDTHS[kind]), signed=kind != "uuid")
        if kind == "string":
            return reader.compact_string()
        return reader.take(max(0, reader.varint() - 1))


@functools.cache
def _codec(api: str) -> tuple[_Encoder, _Decoder]:
    return (_Encoder(REQUESTS[KEYS[api]], VERSIONS[api]),
            _Decoder(RESPONSES[KEYS[api]], VERSIONS[api]))


def decode(api: str, response: bytes) -> Fields:
    reader, (_, decoder) = wire.Reader(response), _codec(api)
    reader.int32()
    if api != "ApiVersions":
        reader.tags()
    return decoder.decode(decoder.schema, reader)


def expect(found: object, wanted: object) -> None:
    assert found == wanted, f"expected {wanted!r:.300}, but found {found!r:.300}"


class Client(wire.Connection):
    def __init__(self, address: str, meter: Meter | None = None,
                 tls: ssl.SSLContext | None = None) -> None:
        super().__init__(address, TIMEOUT_MS / 1000)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=address.split(":")[0])
        self.meter = meter or Meter([])
        self._input = self.socket.makefile("rb")

    def close(self) -> None:
        self._input.close()
        super().close()

    def receive(self, size: int) -> bytes:
        received = self._input.read(size)
        if len(received) < size:
            raise ConnectionError("closed by the other side")
        return received

    def response(self) -> bytes:
        return self.receive(struct.unpack(">i", self.receive(4))[0])

    def request(self, api: str, **fields: Any) -> bytes:
        """The frame of a request. The fields that are not given have their defaults."""
        encoder, _ = _codec(api)
        return self.frame(KEYS[api], encoder.version, encoder.encode(encoder.schema, fields))

    def exchange(self, request: bytes) -> bytes:
        with self.meter:
            self.send_raw(request)
            return self.response()

    def ask(self, api: str, **fields: Any) -> Fields:
        return decode(api, self.exchange(self.request(api, **fields)))

    def insist(self, api: str, **fields: Any) -> Fields:
        """Repeats a request until it has no error, as while a coordinator loads."""
        return harness.eventually(lambda: self.ask(api, **fields), 60, api,
                                  retry_on=ErrorResponse)

    def pipeline(self, api: str, requests: Iterable[bytes], checks_all: bool = True) -> None:
        """For a set-up. Without `checks_all`, the caller must check the outcome."""
        for some in batched(requests, PIPELINED_REQUESTS, strict=False):
            self.send_raw(b"".join(some))
            responses = [self.response() for _ in some]
            for response in responses if checks_all else responses[-1:]:
                decode(api, response)

    def prepared(self, api: str, observe: Callable[[Fields], object], wanted: object,
                 **fields: Any) -> Callable[[], None]:
        """Returns a function that sends this request, and requires that `observe` finds what is
        `wanted` in the response. A response that equals the previous one is not decoded again."""
        request, correct = self.request(api, **fields), None

        def send() -> None:
            nonlocal correct
            response = self.exchange(request)
            if response != correct:
                expect(observe(decode(api, response)), wanted)
                correct = response
        return send
