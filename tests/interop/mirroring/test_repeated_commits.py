"""After a drain, a repeated commit is fenced only if no other topic may lack the transaction."""

import struct

import harness
import pytest
from confluent_kafka import KafkaError
from harness.clients import confluent
from harness.clusters import segments
from harness.protocol import wire

pytestmark = pytest.mark.mirroring

SMALL = {"mirror.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}
END_TXN = 26


def transactional(cluster):
    producer = confluent.producer(cluster, **{"transactional.id": "job"})
    producer.init_transactions(30)
    return producer


def test_commit_fails_while_another_mirror_of_the_source_may_lack_a_part():
    with (harness.Heliograph(nodes=1, overrides=SMALL) as source,
          harness.Heliograph(nodes=1, overrides=SMALL) as standby):
        cli = standby.mirrors()

        def run(action, name, *options):
            cli.must(action, "--mirror", name, "--topics", name, *options)
        for name in ("unrelated", "drained", "lagging"):
            cli.create(harness.create_topic(source, name, 1), source.bootstrap)
            run("--start", name, "--wait")
        run("--stop", "unrelated", "--wait")
        run("--pause", "lagging")
        cli.wait_state("lagging", "lagging", "PAUSED")
        producer = transactional(source)
        producer.begin_transaction()
        for name in ("drained", "lagging"):
            producer.produce(name, "output")
        producer.commit_transaction(30)
        run("--stop", "drained", "--drain", "--quiet-period", "100ms")
        transactional(standby)
        batch = segments.replicas(standby.data(), "drained", 0)[0][0]

        def repeat_commit():
            body = struct.pack(">h3sqh?", 3, b"job", batch.producer_id, 0, True)
            with wire.Connection(standby.bootstrap) as connection:
                reader, _ = connection.call(END_TXN, 2, body, flexible=False)
            reader.int32()
            return reader.int16()
        assert repeat_commit() == KafkaError.INVALID_PRODUCER_ID_MAPPING
        run("--stop", "lagging", "--wait")
        assert repeat_commit() == KafkaError.INVALID_PRODUCER_ID_MAPPING
        run("--start", "lagging", "--wait")
        assert repeat_commit() == KafkaError.PRODUCER_FENCED
