"""The cost of a client's regular expression is limited before it is compiled."""

import struct

import pytest
from harness import wire

pytestmark = pytest.mark.mirroring

LIST_TRANSACTIONS, INVALID_REGULAR_EXPRESSION = 66, 128


@pytest.mark.parametrize("pattern, code", [
    # Folding the case of all of Unicode in each class would outlast the connection.
    ("(?i)" + "[ -\U0010ffff]{0}" * 2900, 0),
    (r"\pL{0}" * 33, INVALID_REGULAR_EXPRESSION),
    ("[" + "".join(chr(0x4e00 + 2 * at) for at in range(5000)) + "]", INVALID_REGULAR_EXPRESSION),
], ids=["case", "unicode-classes", "large-class"])
def test_costly_pattern_is_answered(single, pattern, code):
    body = wire.compact_array([]) * 2 + struct.pack(">q", -1) + wire.compact_string(pattern)
    with wire.Connection(single.bootstrap) as connection:
        response, _ = connection.call(LIST_TRANSACTIONS, 2, body + wire.TAGS)
    assert (response.int32(), response.int16()) == (0, code)
