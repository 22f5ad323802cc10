"""The cost of a client's regular expression is limited before it is compiled."""

import select

import harness
import pytest
from harness.protocol import wire
from harness.security import attacks

pytestmark = pytest.mark.mirroring

CREATE_MIRROR, INVALID_REGULAR_EXPRESSION = 94, 128


@pytest.mark.parametrize("pattern, code", [
    (attacks.CASE_FOLDING, 0),
    (r"\pL{0}" * 33, INVALID_REGULAR_EXPRESSION),
    ("[" + "".join(chr(0x4e00 + 2 * at) for at in range(5000)) + "]", INVALID_REGULAR_EXPRESSION),
], ids=["case", "unicode-classes", "large-class"])
def test_costly_pattern_is_answered(single, pattern, code):
    with wire.Connection(single.bootstrap) as connection:
        response, _ = connection.call(*attacks.list_transactions(pattern))
    assert (response.int32(), response.int16()) == (0, code)


def test_controller_decides_other_requests_while_patterns_compile():
    rules = ",".join(f"TOPIC;{n}(a{{99}}){{99}};*;*;{n}(b{{99}}){{99}}" for n in range(100))
    settings = [wire.compact_string(name) + wire.compact_string(value) + wire.TAGS
                for name, value in [("bootstrap.servers", "127.0.0.1:1"),
                                    ("mirror.acl.include", rules)]]
    body = wire.compact_string("slow") + wire.compact_array(settings) + wire.TAGS
    with (harness.Heliograph(nodes=1) as cluster, wire.Connection(cluster.bootstrap, 60) as slow,
          wire.Connection(cluster.bootstrap) as other):
        slow.send_raw(slow.frame(CREATE_MIRROR, 0, body))
        decided = 0
        while not select.select([slow.socket], [], [], 0)[0]:
            # Only the controller refuses this replication factor.
            assert wire.create_topic(other, "t", 1, 2)[0] == 38
            decided += 1
        assert slow.receive(15)[-2:] == bytes(2), "the mirror was refused"
        assert decided > 20
