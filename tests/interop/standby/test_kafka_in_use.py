"""A failback does not harm a real Kafka on which transactional jobs have gone on working."""

import base64
import contextlib
import json
import time
from pathlib import Path
from subprocess import PIPE, Popen

import harness
import pytest
from confluent_kafka import TopicPartition
from harness.clients import transactions
from harness.clients.confluent import commit, consumer, produce
from harness.standby.backfill import read
from harness.standby.forwarding import TIMEOUT_S, ForwardingStandby

pytestmark = [pytest.mark.mirroring, pytest.mark.long, pytest.mark.timeout(600)]


def position(cluster, topic):
    """The offset of the group that is named after the topic."""
    with contextlib.closing(consumer(cluster, topic)) as client:
        return client.committed([TopicPartition(topic, 0)], 60)[0].offset


@pytest.mark.parametrize("keeps_id", [True, False])
def test_transaction_that_was_repeated_on_kafka_is_saved_and_left_out(source, unique, keeps_id):
    orders = unique("orders")
    harness.create_topic(source, orders, 1, **{"cleanup.policy": "compact"})
    produce(source, orders, 10)
    commit(source, orders, orders, [2])
    with ForwardingStandby(1) as standby:
        standby.create(source, "--topics", orders, "--failover-after", "5s")
        standby.wait_state("armed", timeout=TIMEOUT_S)
        command = harness.java_command("InterruptedCommit", standby.bootstrap, orders, orders, 6)
        with Popen(command, stdin=PIPE, stdout=PIPE, text=True) as client:
            assert client.stdout.readline() == "open\n"
            standby.chaos("cut", from_="mirror:main", to="source")
            client.communicate("\n", 60)
        standby.wait_state("failed-over")

        job = transactions.producer(source, orders)  # This aborts the transaction on Kafka.
        if not keeps_id:
            job = transactions.producer(source, unique("successor"))
        end = 8 if keeps_id else 4
        transactions.begin(job, "in flight", orders)
        transactions.send_offset(job, source, orders, orders, end)
        job.commit_transaction(60)
        standby.chaos("undo-all")

        def assert_exact(cluster):
            assert [record.value for record in read(cluster, orders, 1)[10:]] == [b"in flight"]
            assert position(cluster, orders) == end

        status = " ".join(standby.status_text().split())
        refused = json.loads(standby.run("failback", "--yes", "--json", code=None).stdout)
        assert_exact(source)
        assert [error["code"] for error in refused["errors"]] == ["transactions-repeated"]
        assert "The failover has committed transactions" in status
        assert "can keep running" not in status

        done = json.loads(standby.run("failback", "--yes", "--json", "--offsets", "kafka").stdout)
        lines = Path(standby.directory, done["discardedFile"]).read_text().splitlines()
        assert [base64.b64decode(json.loads(line)["value"]) for line in lines] == [b"output"]
        assert_exact(source)
        assert_exact(standby)


@pytest.mark.parametrize("is_first_commit", [False, True])
def test_offset_in_an_open_transaction_is_not_overwritten(source, unique, is_first_commit):
    orders = unique("orders")
    harness.create_topic(source, orders, 1)
    produce(source, orders, 10)
    if not is_first_commit:
        commit(source, orders, orders, [1])
    job = transactions.producer(source, orders)
    with ForwardingStandby(1) as standby:
        standby.create(source, "--topics", orders)
        standby.run("failover", "--yes", "--force")
        commit(standby, orders, orders, [3])
        # This member holds up the drain until the transaction is open.
        member = consumer(standby, unique("member"))
        member.subscribe([orders])
        assert member.poll(60)
        failback = standby.spawn("failback", "--yes", "--json", "--json-phases")
        try:
            harness.eventually(lambda: '"draining"' in failback.logged(), TIMEOUT_S)
            job.begin_transaction()
            transactions.send_offset(job, source, orders, orders, 8)
            member.close()
            harness.eventually(lambda: '"moving-groups"' in failback.logged(), TIMEOUT_S)
            # Nothing shows when the last check is over. An earlier commit is refused too.
            time.sleep(3)
            job.commit_transaction(60)
            code = failback.child.wait(TIMEOUT_S)
        finally:
            failback.kill()
            print(failback.logged())
        assert (position(source, orders), code) == (8, 1)
        standby.run("failback", "--yes", code=3)
        standby.run("failback", "--yes", "--offsets", "kafka")
        assert position(source, orders) == 8
