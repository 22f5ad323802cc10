"""Large requests, generated from the schemas of all APIs, and nodes with the state that they name.

Each request is sent at two scales, to a node whose state has the same scale. If its work is linear
in the request and the response, the CPU time per byte is about the same at both.
"""

import itertools
import struct
import time
from collections import namedtuple

import harness
from harness.protocol import wire
from harness.protocol.filled_requests import WIDTHS, after, lists, schemas
from harness.protocol.varied_requests import FRESH, TOPIC_ID, Request, Response, _values
from harness.security.attacks import log_in

REQUESTS, RESPONSES = schemas(), schemas("response")
KEYS = {schema.type.removesuffix("Request"): key for key, schema in REQUESTS.items()}

# The name of the topic, group, transaction and mirror that exist. More groups have a number too.
KNOWN = "known"
SETTINGS = {
    "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1, "mirror.topic.num.partitions": 1,
    "group.initial.rebalance.delay.ms": 0, "group.streams.initial.rebalance.delay.ms": 0,
    "auto.create.topics.enable": "false",
}

# Values by the end of a field's path, with which a request is served and destroys nothing. Those
# of a list, whose path ends with [], are lengths.
SERVED = {
    "GroupId": KNOWN, "GroupIds": KNOWN, "DescribeGroupsRequest.Groups": KNOWN,
    "MirrorName": KNOWN, "MirrorNames": KNOWN, "CreateMirrorRequest.MirrorName": FRESH,
    "HeartbeatRequest.GroupId": FRESH, "JoinGroupRequest.GroupId": FRESH,
    "JoinGroupRequest.GroupInstanceId": FRESH, "JoinGroupRequest.MemberId": "",
    "ShareGroupOffsetsRequest.GroupId": "shared", "Groups.GroupId": KNOWN,
    "ShareGroupStateRequest.GroupId": "shared", "ShareFetchRequest.GroupId": "shared",
    "OffsetFetchRequest.Groups.MemberId": None, "OffsetFetchRequest.Groups.MemberEpoch": -1,
    "RequireStable": 1, "OffsetDeleteRequest.GroupId": KNOWN + "-0",
    "TransactionalId": KNOWN, "ProduceRequest.TransactionalId": None,
    "TransactionalIdPattern": None, "DurationFilter": -1,
    "TxnOffsetCommitRequest.MemberId": "", "WriteTxnMarkersRequest.Markers.ProducerId": 7,
    "DeleteTopicsRequest.Topics.Name": FRESH, "DeleteTopicsRequest.Topics.TopicId": 0,
    "DeleteTopicsRequest.TopicNames": FRESH, "MetadataRequest.Topics.TopicId": 0,
    "alidateOnly": 1, "imeoutMs": 1000, "SessionTimeoutMs": 600_000,
    "RebalanceTimeoutMs": 600_000, "MirrorInfo": None, "Cursor": None, "StartPosition": None,
    "CreateTopicsRequest.Topics.Configs[]": 0, "CurrentLeaderEpoch": -1, "LastFetchedEpoch": -1,
    "ResourceNameFilter": None, "PrincipalFilter": "User:absent", "HostFilter": None,
    "ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Creations.ResourcePatternType": 3,
    "ForgottenTopicsData[]": 0, "AcknowledgementBatches[]": 0, "Patterns[]": 0,
    "SubscribedTopicRegex": None, "HeartbeatRequest.TopicPartitions[]": 0, "Tasks[]": 0,
    "SubtopologyId": "0", "SourceTopicRegex[]": 0, "StateChangelogTopics[]": 0,
    "RepartitionSourceTopics[]": 0, "CopartitionGroups[]": 0, "Subtopologies.SourceTopics": KNOWN,
    "StreamsGroupHeartbeatRequest.RackId": None, "AddRaftVoterRequest.ClusterId": "other",
    "Ops.Key": "producer_byte_rate", "Ops.Value": 1000, "Partitions.Replicas": 1,
    "Mechanism": 1, "Iterations": 4096, "Salt": "salt", "SaltedPassword": "hash",
}

# How the entries of a list differ, and which names around it are long.
SHAPES = ["distinct", "repeated", "with its siblings", "long ids", "long topics"]

Sample = namedtuple("Sample", "seconds bytes errors")
_fresh = (f"fresh-{number}" for number in itertools.count())


def _is_topic(field, path):
    return "topic" in field.words or "Topic" in field.name or path.endswith("Topics.Name")


class Encoder(Request):
    """Encodes nested dictionaries. A field that they lack gets a value that is served."""

    def __init__(self, api, version, node):
        super().__init__(REQUESTS[KEYS[api]], version)
        self.placeholders = {TOPIC_ID: node.topic_id, FRESH: next(_fresh)}
        self.served = SERVED | {"ProducerId": node.producer_id}
        self.defaults = {}

    def default(self, field, path):
        if path not in self.defaults:
            ends = [end for end in self.served if path.endswith(end)]
            value = self.served[max(ends, key=len)] if ends else _values(field, path)[0]
            self.defaults[path] = self.placeholders.get(value, value)
        return self.defaults[path]

    def encode(self, given):
        return self._encode_struct(self.schema, self.schema.type, given)

    def _encode_struct(self, parent, prefix, given):
        parts = []
        for field in self._fields(parent):
            path = f"{prefix}.{field.name}"
            if field.type.startswith("[]"):
                entries = given.get(field.name, [...] * self.default(field, path + "[]"))
                parts.append(self._length(len(entries)))
                parts += (self._encode_value(field, path, entry) for entry in entries)
            elif field.fields and self._is_nullable(field):
                value = given.get(field.name, ... if self.default(field, path) else None)
                parts.append(b"\xff" if value is None
                             else b"\1" + self._encode_value(field, path, value))
            else:
                parts.append(self._encode_value(field, path, given.get(field.name, ...)))
        return b"".join(parts) + wire.TAGS * self.flexible

    def _encode_value(self, field, path, value):
        if field.fields:
            return self._encode_struct(field, path, {} if value is ... else value)
        if value is ...:
            value = self.default(field, path)
            if value is None and not self._is_nullable(field):
                value = ""
        return self._value(field, path, lambda *_: value)

    def filled(self, path, shape, scale):
        """A request in which the list at `path` has `scale` entries."""
        return self._filled(self.schema, self.schema.type, path, shape, scale)

    def _filled(self, parent, prefix, path, shape, scale):
        given = {}
        for field in self._fields(parent):
            own, is_list = f"{prefix}.{field.name}", field.type.startswith("[]")
            is_sibling = shape == "with its siblings" and is_list and len(path) == 1
            if (field.name,) == path or is_sibling:
                # With long ids, all partitions exist.
                distinct = {"repeated": 1, "long ids": max(1, scale // 10)}.get(shape, scale)
                given[field.name] = [self._entry(field, own, number % distinct)
                                     for number in range(scale)]
            elif field.name == path[0]:
                inner = self._filled(field, own, path[1:], shape, scale)
                given[field.name] = [inner] if is_list else inner
            elif field.type == "string" and self.default(field, own):
                if shape == ("long topics" if _is_topic(field, own) else "long ids"):
                    given[field.name] = next(_fresh).ljust(8 * scale, "n")
        return given

    def _entry(self, field, path, number):
        """Entries differ in their first name, or else in their first field."""
        if field.fields:
            inner = [it for it in self._fields(field) if not it.fields and "[]" not in it.type]
            names = [it for it in inner if it.type == "string"
                     and self.default(it, f"{path}.{it.name}")]
            is_partition = inner and "partition" in inner[0].words
            return {it.name: self._entry(it, f"{path}.{it.name}", number)
                    for it in (inner if is_partition else names or inner)[:1]}
        kind = field.type.removeprefix("[]")
        if kind == "string":
            name = self.default(field, path)
            return name if number == 0 and name == KNOWN else f"{name}-{number}"
        if kind == "uuid":
            return number or self.placeholders[TOPIC_ID]
        return number % (1 << 8 * WIDTHS[kind] - 1)


def _newest(api):
    return int(after(REQUESTS[KEYS[api]].words, "versions").split("-")[-1])


class Node:
    """A node with `scale` ACLs, and a topic with a tenth as many partitions. Its client has all
    permissions, but is no super user."""

    def __init__(self, cluster, scale):
        self.cluster, self.scale, self.topic_id, self.producer_id = cluster, scale, 0, 0
        with log_in(cluster, "admin") as self.connection:
            self._create_acls()
        self.connection = log_in(cluster, "nobody")
        error, identity, _ = wire.create_topic(self.connection, KNOWN, scale // 10, 1)
        assert error == 0
        self.topic_id = identity.int
        self.must("FindCoordinator", {})
        self.must("OffsetCommit", {})

    def _create_acls(self):
        everything = [(2, "*"), (3, "*"), (4, "kafka-cluster"), (5, "*"), (8, "*")]
        others = [(2, f"other-{number}") for number in range(self.scale)]
        self.must("CreateAcls", {"Creations": [
            {"ResourceType": kind, "ResourceName": name, "Host": "*", "Operation": 2,
             "Principal": "User:other" if name.startswith("other") else "User:nobody"}
            for kind, name in everything + others]})

    def populate(self, source):
        """Adds a mirror, half as many groups as ACLs, and offsets for all partitions: of a group,
        of a share group and in an open transaction."""
        servers = {"Name": "bootstrap.servers", "Value": source.bootstrap}
        self.must("CreateMirror", {"MirrorName": KNOWN, "Config": [servers]})
        self.must("FindCoordinator", {"KeyType": 1})
        partitions = [{"PartitionIndex": index} for index in range(self.scale // 10)]
        offsets = {"Topics": [{"Partitions": partitions}]}
        self.must("OffsetCommit", offsets)
        self.must("AlterShareGroupOffsets", offsets)
        for number in range(self.scale // 2):
            self.must("OffsetCommit", {"GroupId": f"{KNOWN}-{number}"})
        body = wire.compact_string(KNOWN) + struct.pack(">iqh", 900_000, -1, -1) + wire.TAGS

        def initialized():
            reader, _ = self.connection.call(wire.INIT_PRODUCER_ID, 4, body)
            _, error, self.producer_id = reader.int32(), reader.int16(), reader.int64()
            return error == 0
        harness.eventually(initialized, 60, "a producer id")
        self.must("TxnOffsetCommit", offsets)

    def must(self, api, given):
        """Repeats a request until it succeeds."""
        encoder = Encoder(api, _newest(api), self)

        def succeeds():
            reader, _ = self._call(api, encoder, encoder.encode(given))
            errors = Response(RESPONSES[KEYS[api]], encoder.version).errors(reader)
            assert not errors, f"{api}: {errors}"
            return True
        harness.eventually(succeeds, 60, api)

    def _call(self, api, encoder, body):
        return self.connection.call(KEYS[api], encoder.version, body, encoder.flexible)

    def cpu_seconds(self):
        """The node's CPU time. That of a running thread is added late, so it has to rest first."""
        # This is how Linux numbers the CPU clock of a process.
        clock, earlier = ~self.cluster.process.pid << 3 | 2, None
        for _ in range(20):
            if (seconds := time.clock_gettime(clock)) == earlier:
                break
            earlier = seconds
            time.sleep(0.005)
        return seconds

    def send(self, api, version, build):
        """Sends what `build` returns for an encoder, and measures the node's CPU time."""
        encoder = Encoder(api, version, self)
        body, before = encoder.encode(build(encoder)), self.cpu_seconds()
        reader, size = self._call(api, encoder, body)
        seconds = self.cpu_seconds() - before
        errors = Response(RESPONSES[KEYS[api]], version).errors(reader)
        return Sample(seconds, len(body) + size, errors)


class FilledList(namedtuple("FilledList", "api version path shape")):
    def __str__(self):
        return f"{self.api} v{self.version} {'.'.join(self.path)}, {self.shape}"

    def send(self, node, scale):
        member = {}
        if self.api == "OffsetDelete":
            # An earlier request may have deleted all that the group had.
            node.must("OffsetCommit", {"GroupId": SERVED["OffsetDeleteRequest.GroupId"]})
        if self.api.endswith("Heartbeat") and self.path[0].endswith(("Partitions", "Tasks")):
            # Only a member that has joined may list what it owns.
            member = {"GroupId": next(_fresh), "MemberId": "member"}
            node.must(self.api, member)
            member |= {"MemberEpoch": 2, "Topology": None}
        return node.send(self.api, self.version,
                         lambda encoder: encoder.filled(self.path, self.shape, scale) | member)


def all_lists(node, api):
    """Each list of an API, in the oldest and the newest version that the node serves and in all
    shapes that make a difference. Lists in tagged fields are left out."""
    # Our own operations on mirrors are listed only for our own clients.
    is_ours = KEYS[api] in wire.MIRROR_EXTENSIONS
    listed = wire.api_versions(node.connection, "heliograph" if is_ours else "interop")
    assert KEYS[api] in listed or not is_ours, f"{api} is not listed"
    oldest, newest = listed.get(KEYS[api], (None, None))
    for version in [] if newest is None else sorted({max(oldest, _oldest(api)), newest}):
        for path in lists(REQUESTS[KEYS[api]], version):
            encoder, seen = Encoder(api, version, node), []
            for shape in SHAPES:
                outline = _outline(encoder.filled(path, shape, 8))
                if outline not in seen and _has(outline, path):
                    seen.append(outline)
                    yield FilledList(api, version, path, shape)


def _oldest(api):
    return int(after(REQUESTS[KEYS[api]].words, "versions").split("-")[0])


def _has(given, path):
    if not path:
        return True
    given = given[0] if isinstance(given, list) else given
    return path[0] in given and _has(given[path[0]], path[1:])


def _outline(given):
    """The same without fresh names, which differ each time."""
    if isinstance(given, dict):
        return {name: _outline(value) for name, value in given.items()}
    if isinstance(given, list):
        return [_outline(entry) for entry in given]
    return "long" if isinstance(given, str) and given.endswith("nnnn") else given


class RepartitionChain:
    """Each subtopology feeds the one before it, and the last has many sinks."""

    api = "StreamsGroupHeartbeat"

    def __str__(self):
        return f"{self.api} with a chain of repartitions"

    def send(self, node, scale):
        depth = scale // 41
        chain = [{"SubtopologyId": f"{step:03}", "SourceTopics": [],
                  "RepartitionSourceTopics": [{"Name": f"step-{step}", "TopicConfigs": []}],
                  "RepartitionSinkTopics": [f"step-{step - 1}"]} for step in range(depth)]
        sinks = [f"step-{depth - 1}", *(f"s{number}" for number in range(scale * 2))]
        # Its source is missing, so that no topics are created.
        first = {"SubtopologyId": "999", "SourceTopics": ["absent"],
                 "RepartitionSinkTopics": sinks}
        given = {"Topology": {"Subtopologies": [*chain, first]}}
        return node.send(self.api, _newest(self.api), lambda _: given)
