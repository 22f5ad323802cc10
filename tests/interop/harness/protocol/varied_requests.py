"""Requests generated from the schemas: a plausible one, and others that differ from it in one
field. Also reads the error codes of any response."""

import struct

from harness.protocol import batches, wire
from harness.protocol.filled_requests import WIDTHS, after, covers

TOPIC = "known"
# Replaced by the id of that topic, and by a name that no other request uses.
TOPIC_ID, FRESH = "<id>", "<fresh>"

# Values by the end of a field's path. The first is the plausible one.
VALUES = {
    "Acks": [-1, 1, 7],
    "CreateTopicsRequest.Topics.Name": [FRESH, TOPIC, "", "a b", "__cluster_metadata"],
    "CreateTopicsRequest.Topics.Assignments[]": [0, 1],
    "NumPartitions": [1, 0, -1],
    "ReplicationFactor": [1, 0, -1, 7],
    "Configs.Name": ["retention.ms", "", "other", "local.retention.ms", "compression.gzip.level"],
    "Configs.Value": ["5", "", "other"],
    "ResourceType": [2, 0, 4, 8, 16, 32, 99],
    "ResourceName": [TOPIC, "", "other"],
    "Creations.ResourceType": [2],
    **dict.fromkeys(["ResourceTypeFilter", "PatternTypeFilter", "PatternType", ".Operation",
                     "PermissionType"], (3, 2)),
    "ApiVersionsRequest.NodeId": [-1, 7],
    "Principal": ["User:a", "", "other"],
    "EntityType": ["user", "", "ip", "other"],
    "ProtocolType": ["other", ""],
    "GroupId": [FRESH, ""],
    "TransactionalId": [FRESH, ""],
    "ProduceRequest.TransactionalId": [None],
    "InstanceId": [None, "", "other"],
    "ServerAssignor": [None, "other"],
    "ClusterId": [None, "other"],
    "JoinGroupRequest.MemberId": ["", "other"],
    "OffsetCommitRequest.MemberId": ["", "other"],
    "GenerationIdOrMemberEpoch": [-1, 0, 7],
    "TopicPartitions[]": [0, 1],
    "ReplicaId": [-1],
    ".SessionEpoch": [-1, 0, 7],
    "SessionTimeoutMs": [10_000, 0],
    "imeoutMs": [10_000],
    "MaxWaitMs": [0],
    "MaxBytes": [1000, 0],
}
# Kafka never responds to these.
UNANSWERED = [
    {"ProduceRequest.TopicData.PartitionData.Records": None},
    {"JoinGroupRequest.Protocols[]": 2},
    {"AddPartitionsToTxnRequest.Transactions[]": 0},
    {"WriteTxnMarkersRequest.Markers.Topics[]": 2},
    {"WriteTxnMarkersRequest.Markers.Topics.PartitionIndexes[]": 2},
    {"AlterConfigsRequest.Resources[]": 2},
    {"IncrementalAlterConfigsRequest.Resources.Configs.ConfigOperation": 7},
    {"DescribeShareGroupOffsetsRequest.Groups.Topics.Partitions": 7},
    # Its process ends.
    {"AddRaftVoterRequest.Listeners.Name": ""},
]


def _values(field, path):
    """The values to try. Those of a list, whose path ends with [], are lengths."""
    kind = field.type.removeprefix("[]")
    if ends := [end for end in VALUES if path.endswith(end)]:
        return VALUES[max(ends, key=len)]
    if path.endswith("[]"):
        return [1, 0, 2]
    if kind == "string":
        is_topic = "topic" in field.words or "Topic" in path.split(".", 1)[1]
        return [TOPIC, "", "missing"] if is_topic else [FRESH, ""]
    others = {"uuid": [TOPIC_ID, 0, 7], "bool": [0, 1], "bytes": [""], "records": ["batch", ""]}
    return others.get(kind, [0, -1, 7] if kind in WIDTHS else ["present"])


class Message:
    def __init__(self, schema, version):
        self.schema, self.version = schema, version
        self.flexible = covers(after(schema.words, "flexible") or "none", version)

    def _fields(self, parent):
        return [it for it in parent.fields
                if covers(it.versions, self.version) and "tag" not in it.words]

    def _is_nullable(self, field):
        return covers(after(field.words, "nullable") or "none", self.version)


class Request(Message):
    def variants(self):
        """Each is a dictionary with at most one path and its value."""
        variants = [{}, *self._variants(self.schema, self.schema.type)]
        return [it for it in variants if it not in UNANSWERED]

    def _variants(self, parent, prefix):
        for field in self._fields(parent):
            path = f"{prefix}.{field.name}"
            paths = [path + "[]", path] if field.type.startswith("[]") else [path]
            yield from ({it: value} for it in paths for value in _values(field, it)[1:])
            if self._is_nullable(field) and _values(field, paths[0])[0] is not None:
                yield {paths[0]: None}
            yield from self._variants(field, path)

    def body(self, variant, placeholders):
        def choose(field, path):
            value = variant.get(path, _values(field, path)[0])
            return placeholders.get(value, value)
        return self._struct(self.schema, self.schema.type, choose)

    def _length(self, length, layout=">i"):
        return wire.varint(length + 1) if self.flexible else struct.pack(layout, length)

    def _struct(self, parent, prefix, choose):
        out = b""
        for field in self._fields(parent):
            path, count = f"{prefix}.{field.name}", 1
            if field.type.startswith("[]"):
                count = choose(field, path + "[]")
                out += self._length(-1 if count is None else count)
            elif field.fields and self._is_nullable(field):
                count = choose(field, path) and 1
                out += b"\1" if count else b"\xff"
            out += self._value(field, path, choose) * (count or 0)
        return out + wire.TAGS * self.flexible

    def _value(self, field, path, choose):
        kind, value = field.type.removeprefix("[]"), choose(field, path)
        if field.fields:
            return self._struct(field, path, choose)
        if kind == "float64":
            return struct.pack(">d", value)
        if kind in WIDTHS:
            return value.to_bytes(WIDTHS[kind], "big", signed=value < 0)
        raw = batches.batch() if value == "batch" else (value or "").encode()
        layout = ">h" if kind == "string" else ">i"
        return self._length(-1 if value is None else len(raw), layout) + raw


class Response(Message):
    def errors(self, reader):
        """The distinct error codes at any depth. The whole response must be readable."""
        codes = set(self._struct(self.schema, reader))
        assert reader.at == len(reader.data), f"{self.schema.type} v{self.version} is too long"
        return sorted(codes - {0})

    def _length(self, reader, fixed):
        return max(0, reader.varint() - 1 if self.flexible else fixed())

    def _struct(self, parent, reader):
        for field in self._fields(parent):
            kind, count = field.type.removeprefix("[]"), 1
            if kind != field.type:
                count = self._length(reader, reader.int32)
            elif field.fields and self._is_nullable(field):
                count = reader.int8()
            for _ in range(count):
                if field.fields:
                    yield from self._struct(field, reader)
                elif field.name.endswith("ErrorCode"):
                    yield reader.int16()
                else:
                    fixed = reader.int16 if kind == "string" else reader.int32
                    reader.take(WIDTHS.get(kind) or self._length(reader, fixed))
        if self.flexible:
            reader.tags()
