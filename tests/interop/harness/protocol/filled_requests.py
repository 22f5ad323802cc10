"""Requests in which one list has many entries, generated from the schemas of all APIs."""

import itertools
import struct
from collections import defaultdict, namedtuple

from harness import ROOT
from harness.protocol import wire

Field = namedtuple("Field", "name type versions words fields")
WIDTHS = {"bool": 1, "int8": 1, "int16": 2, "uint16": 2, "int32": 4, "int64": 8, "float64": 8,
          "uuid": 16}
# With 0, a Produce has no response, and a Fetch is a replica's or leaves a session in a cache that
# has a limit of its own.
MINUS_ONE = ("Acks", "ReplicaId", "SessionEpoch")


def after(words, word):
    return words[words.index(word) + 1] if word in words else None


def covers(versions, version):
    if versions.endswith("+"):
        return version >= int(versions[:-1])
    bounds = versions.split("-")
    return versions != "none" and int(bounds[0]) <= version <= int(bounds[-1])


def schemas(kind="request"):
    """The schema of each request or response, by API key."""
    messages, parents, structs = [], [], defaultdict(list)
    for file in (ROOT / "src" / "broker" / "protocol" / "schemas").glob("*.schema"):
        for line in file.read_text().splitlines():
            if words := line.split("#")[0].split():
                depth = (len(line) - len(line.lstrip())) // 2
                if depth == 0:
                    message = words[1].lower()
                # The struct of another message is named with that message's module.
                module, _, name = words[1].removeprefix("[]").rpartition("::")
                fields = structs[module.replace("_", "") or message, name]
                field = Field(*[*words, "none"][:3], words, fields)
                if field.name != "struct":
                    (parents[depth - 1].fields if depth else messages).append(field)
                parents[depth:] = [field]
    return {int(after(it.words, "key")): it for it in messages if it.words[2] == kind}


def lists(parent, version):
    """The path to each list, at any depth."""
    for field in parent.fields:
        if covers(field.versions, version):
            if field.type.startswith("[]"):
                yield (field.name,)
            yield from ((field.name, *path) for path in lists(field, version))


def all_lists(served):
    """Every list of the served APIs, in their oldest and their newest version."""
    known = schemas()
    for key in served:
        for version in map(int, after(known[key].words, "versions").split("-")):
            for path in lists(known[key], version):
                yield FilledRequest(key, known[key], version, path)


class FilledRequest:
    """The entries are short and distinct. Every name around them is as long as a name can be, in
    case it is copied for each entry."""

    def __init__(self, key, schema, version, path):
        self.key, self.schema, self.version, self.path = key, schema, version, path
        self.flexible = covers(after(schema.words, "flexible"), version)

    def __str__(self):
        return f"{self.schema.type} v{self.version} {'.'.join(self.path)}"

    def body(self, count, name=b"n" * 32_000):
        return self._struct(self.schema, self.path, count, name)

    def _length(self, length, layout=">i"):
        return wire.varint(length + 1) if self.flexible else struct.pack(layout, length)

    def _struct(self, parent, path, count, name):
        plain, tags = b"", wire.TAGS
        for field in parent.fields:
            if not covers(field.versions, self.version):
                continue
            own = path if path[:1] == (field.name,) else ()
            value, tag = self._field(field, own, count, name), after(field.words, "tag")
            if tag is None:
                plain += value
            elif own:
                tags = b"\1" + wire.varint(int(tag)) + wire.varint(len(value)) + value
        return plain + tags * self.flexible

    def _field(self, field, path, count, name):
        if not field.type.startswith("[]"):
            is_optional = field.fields and "nullable" in field.words
            return b"\1" * bool(is_optional) + self._value(field, path[1:], count, name)
        if not path:
            return self._length(0)
        if path[1:]:
            return self._length(1) + self._value(field, path[1:], count, name)
        pieces = self._value(field, (), 0, b"????").split(b"????")
        names = itertools.product(b"abcdefghijklmnopqrstuvwxyz0123456789", repeat=4)
        entries = (bytes(it).join(pieces) for it in itertools.islice(names, count))
        return self._length(count) + b"".join(entries)

    def _value(self, field, path, count, name):
        kind = field.type.removeprefix("[]")
        if kind == "string":
            return self._length(len(name), ">h") + name
        if kind in ("bytes", "records"):
            return self._length(0)
        if kind not in WIDTHS:
            return self._struct(field, path, count, name)
        if WIDTHS[kind] >= len(name):
            return name.rjust(WIDTHS[kind], b"\0")
        return (b"\xff" if field.name in MINUS_ONE else b"\0") * WIDTHS[kind]
