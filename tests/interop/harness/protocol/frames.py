"""Compressed records built byte by byte: the options of each codec, and its edges."""

import itertools
import struct
import zlib

from harness.protocol import batches, wire

_P1, _P2, _P3, _P4, _P5 = 2654435761, 2246822519, 3266489917, 668265263, 374761393
_MASK = 0xFFFFFFFF

INDEPENDENT, BLOCK_CHECKSUMS, CONTENT_SIZE, CONTENT_CHECKSUM = 0x20, 0x10, 0x08, 0x04
SNAPPY_MAGIC = b"\x82SNAPPY\0"


def xxh32(data):
    def rotate(value, bits):
        return ((value & _MASK) << bits | (value & _MASK) >> 32 - bits) & _MASK

    whole, digest = len(data) // 16 * 16, _P5
    if whole:
        lanes = [_P1 + _P2, _P2, 0, -_P1]
        for words in struct.iter_unpack("<4I", data[:whole]):
            lanes = [rotate(lane + word * _P2, 13) * _P1 for lane, word in zip(lanes, words)]
        digest = sum(rotate(lane, bits) for lane, bits in zip(lanes, (1, 7, 12, 18)))
    digest += len(data)
    words_end = len(data) // 4 * 4
    for (word,) in struct.iter_unpack("<I", data[whole:words_end]):
        digest = rotate(digest + word * _P3, 17) * _P4
    for byte in data[words_end:]:
        digest = rotate(digest + byte * _P5, 11) * _P1
    for shift, prime in (15, _P2), (13, _P3), (16, 1):
        digest &= _MASK
        digest = (digest ^ digest >> shift) * prime
    return digest & _MASK


def _u32(value):
    return struct.pack("<I", value)


def lz4(plain, flags=INDEPENDENT, sizes=0x40, blocks=None, wrong=0):
    """A frame; `wrong` is added to the size and the checksum of the content."""
    fields = bytes([0x40 ^ flags, sizes])
    fields += struct.pack("<Q", len(plain) + wrong) if flags & CONTENT_SIZE else b""
    frame = b"\x04\x22\x4d\x18" + fields + bytes([xxh32(fields) >> 8 & 0xFF])
    for block in blocks or [plain]:
        is_plain = blocks is None or block in plain
        frame += _u32(len(block) | is_plain << 31) + block
        frame += _u32(xxh32(block)) if flags & BLOCK_CHECKSUMS else b""
    checksum = _u32(xxh32(plain) + wrong & _MASK) if flags & CONTENT_CHECKSUM else b""
    return frame + _u32(0) + checksum


def _lz4_block(plain, last_literals):
    """Has one match, in the run of `v` that the records end with."""
    start = plain.index(b"v") + 1
    length = len(plain) - start - last_literals
    assert start < 15 and 19 <= length < 19 + 255
    return (bytes([start << 4 | 15]) + plain[:start] + b"\1\0" + bytes([length - 19])
            + bytes([last_literals << 4]) + plain[-last_literals:])


def gzip(plain, flags=0, fields=b"", wrong=0):
    header = b"\x1f\x8b\x08" + bytes([flags]) + bytes(6) + fields
    header += _u32(zlib.crc32(header) + wrong)[:2] if flags & 2 else b""
    return header + zlib.compress(plain, wbits=-15) + _u32(zlib.crc32(plain)) + _u32(len(plain))


def raw_snappy(plain):
    return wire.varint(len(plain)) + b"\xf4" + struct.pack("<H", len(plain) - 1) + plain


def snappy(plain, version=1):
    block = raw_snappy(plain)
    return SNAPPY_MAGIC + struct.pack(">iii", version, 1, len(block)) + block


def zstd(plain, window_log=17, declares_size=False):
    header = b"\x28\xb5\x2f\xfd" + bytes([declares_size << 7, window_log - 10 << 3])
    header += _u32(len(plain)) if declares_size else b""
    return header + _u32(len(plain) << 3 | 1)[:3] + plain


def _with_edges(name, frame, halves):
    """Every way to cut off or damage a frame, and what may follow one."""
    yield name, frame
    yield f"{name} in two frames", b"".join(halves)
    for at in range(len(frame)):
        yield f"{name} cut at {at}", frame[:at]
    for at, bit in itertools.product([*range(6), *range(-8, 0)], (0x01, 0x20, 0x80)):
        damaged = bytearray(frame)
        damaged[at] ^= bit
        yield f"{name} with bit {bit} of byte {at} flipped", bytes(damaged)
    for count in 1, 3, 4, 5, 9, 12, 16, 19:
        yield f"{name} and {count} zeros", frame + bytes(count)
        yield f"{name} and {count} bytes of junk", frame + b"\x7f" * count
    for count in 1, 3, 4, 5, 6:
        yield f"{name} and {count} bytes of another", frame + frame[:count]


def _lz4_cases(plain, halves):
    yield from _with_edges("lz4", lz4(plain), map(lz4, halves))
    for flags in range(256):
        yield f"lz4 with flags {flags:#x}", lz4(plain, flags)
    for sizes in 0x00, 0x30, 0x41, 0x50, 0x60, 0x70, 0xC0:
        yield f"lz4 with sizes {sizes:#x}", lz4(plain, sizes=sizes)
    for flag in CONTENT_SIZE, CONTENT_CHECKSUM, BLOCK_CHECKSUMS:
        frame = lz4(plain, INDEPENDENT | flag, wrong=1)
        yield f"lz4 wrong with {flag}", frame
        yield f"lz4 wrong with {flag} and cut", frame[:-4]
        yield f"lz4 wrong with {flag} before its end", frame[:-5] + b"\x55" + frame[-4:]
    yield "lz4 in two blocks", lz4(plain, blocks=halves)
    yield "lz4 with an empty first block", lz4(plain, blocks=[b"", plain])
    yield "lz4 with an end mark for plain data", lz4(plain)[:-1] + b"\x80"
    yield "lz4 after a skippable frame", b"\x50\x2a\x4d\x18" + _u32(0) + lz4(plain)
    for count in 1, 2, 3, 4, 5, 6:
        yield f"lz4 that ends in {count} literals", lz4(plain, blocks=[_lz4_block(plain, count)])
    block = _lz4_block(plain, 6)
    yield "lz4 in the legacy format", b"\x02\x21\x4c\x18" + _u32(len(block)) + block


def _other_cases(plain, halves):
    yield from _with_edges("gzip", gzip(plain), map(gzip, halves))
    for flags, fields in (2, b""), (4, b"\2\0ab"), (8, b"n\0"), (30, b"\0\0n\0c\0"), (0xE1, b""):
        for wrong in 0, 1:
            yield f"gzip with flags {flags}, wrong by {wrong}", gzip(plain, flags, fields, wrong)
    yield "gzip with a long name", gzip(plain, 8, b"n" * 70_000 + b"\0")
    yield "gzip between empty members", gzip(b"") + gzip(plain) + gzip(b"")
    yield "gzip and a header", gzip(plain) + gzip(plain)[:10]
    yield "gzip as zlib", zlib.compress(plain)

    yield from _with_edges("snappy", snappy(plain), map(snappy, halves))
    yield from _with_edges("snappy, raw", raw_snappy(plain), map(raw_snappy, halves))
    for version in -1, 0, 2, 1 << 24:
        yield f"snappy of version {version}", snappy(plain, version)
        yield f"snappy that changes to {version}", snappy(halves[0]) + snappy(halves[1], version)
    yield "snappy and half a magic", snappy(plain) + SNAPPY_MAGIC[:4] + bytes(20)

    yield from _with_edges("zstd", zstd(plain), map(zstd, halves))
    for window_log, declares_size in itertools.product((10, 27, 28, 31), (False, True)):
        yield f"zstd with window {window_log}, {declares_size}", zstd(plain, window_log,
                                                                      declares_size)
    skippable = b"\x50\x2a\x4d\x18" + _u32(2) + b"ab"
    yield "zstd between skippable frames", skippable + zstd(plain) + skippable
    yield "zstd and a long frame cut off", (
        zstd(plain) + b"\x50\x2a\x4d\x18" + _u32(200_000) + bytes(150_000))


def _record_cases():
    def record(offset=b"\0", key=b"\1", value=b"\1", timestamp=b"\0", headers=b"\0"):
        body = b"\0" + timestamp + offset + key + value + headers
        return batches.zigzag(len(body)) + body

    for count in 1, 4, 5, 9, 10:
        padded = b"\x80" * count + b"\0"
        yield f"an offset of {count + 1} bytes", record(offset=padded)
        yield f"a timestamp of {count + 1} bytes", record(timestamp=padded)
    yield "an offset with bits beyond 32", record(offset=b"\x80\x80\x80\x80\x70")
    yield "a key of length -2", record(key=b"\3")
    yield "a value of length -9", record(value=b"\x11")
    yield "a header value of length -2", record(headers=b"\2\2k\3")
    yield "a null header key", record(headers=b"\2\1\1")
    yield "a header key that is not UTF-8", record(headers=b"\2\2\xff\1")


def cases():
    """Name → the codec and the payload of a batch with one record."""
    plain = batches.record(0, value=b"v" * 40)
    halves = [plain[:20], plain[20:]]
    codecs = {"gzip": batches.GZIP, "snap": batches.SNAPPY, "lz4": batches.LZ4,
              "zstd": batches.ZSTD}
    found = [(name, codecs[name[:4].strip()], payload)
             for name, payload in [*_lz4_cases(plain, halves), *_other_cases(plain, halves)]]
    for name, payload in _record_cases():
        found += [(name, 0, payload), (f"{name} in gzip", batches.GZIP, gzip(payload))]
    return {name: (codec, payload) for name, codec, payload in found}
