"""The commands of the guides "applications", "forwarding" and "restore" work as printed, apart
from the addresses. A Heliograph stands in for Kafka, because it starts much faster."""

import contextlib
import json
import re
import sys
import time

import harness
import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from harness.commands.guides import Shell, blocks, page, section
from harness.hosts.machines import block

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

# What the reader has after the guide "standby".
SETUP = """
dev() {
  heliograph dev --dir $1 --port ${2#*:} --ready-file $1.ready --nodes 1 --acls \
    --user admin:secret "${@:3}" &
}
dev standby $standby --user billing:secret
dev kafka $kafka --user mirror:secret --topic orders:1
kafka_pid=$!
until [ -e kafka.ready ] && [ -e standby.ready ]; do sleep 0.1; done
cp kafka/security/admin.properties kafka-admin.properties
cp standby/security/billing.properties .
on_kafka() { heliograph "$@" --bootstrap-server $kafka --command-config kafka-admin.properties; }
billing() { heliograph "$@" --bootstrap-server $standby --command-config billing.properties; }
grant() { on_kafka kafka-acls --add --allow-principal "$@"; }
grant User:mirror --operation Read --operation DescribeConfigs --topic '*'
grant User:mirror --operation Describe --transactional-id '*'
grant User:mirror --operation Describe --operation DescribeConfigs --group '*' --cluster
grant User:billing --operation All --topic orders --group '*'
seq 100 | on_kafka kafka-console-producer --topic orders
heliograph standby create --from kafka/security/mirror.properties \
  --on standby/security/admin.properties --yes
"""
READY = "(?<!NOT )READY"


class Reader(Shell):
    """Pastes the blocks of one guide."""

    def __init__(self, directory, text):
        super().__init__(directory)
        self.kafka, self.standby, self.port = harness.free_ports(3)
        ports = {"kafka.example.com:9093": f"127.0.0.1:{self.kafka}", "9292": str(self.port),
                 "standby.example.com:9092": f"127.0.0.1:{self.standby}"}
        self.blocks = blocks("sh", re.sub("|".join(ports), lambda it: ports[it[0]], text))

    def set_up(self):
        self.run("trap 'echo \"command failed: $BASH_COMMAND\"' ERR")
        self.expect(f"kafka=127.0.0.1:{self.kafka} standby=127.0.0.1:{self.standby}{SETUP}")
        self.await_status(READY)

    def expect(self, commands, pattern=""):
        output = " ".join(self.run(commands).split())
        assert "command failed" not in output and re.search(pattern, output), output
        return output

    def paste(self, words, pattern=""):
        """Runs the first remaining block that has these words."""
        commands = next(text for text in self.blocks if words in text)
        self.blocks.remove(commands)
        return self.expect(commands, pattern)

    def await_status(self, pattern):
        return harness.eventually(lambda: self.expect("heliograph standby status --all", pattern))


@pytest.mark.long
def test_applications_guide_checks_a_login_and_finds_the_offset_to_rewind_to(tmp_path):
    with contextlib.closing(Reader(tmp_path, page("applications"))) as reader:
        reader.set_up()
        reader.paste("kafka-topics", "orders")
        reader.paste("--bootstrap-port", "rebootstrap.trigger.ms=")
        reader.expect("kill -9 $kafka_pid; heliograph standby failover --yes", "FAILED OVER")
        reader.expect("seq 5 | heliograph kafka-console-producer --topic orders --command-config "
                      f"billing.properties --bootstrap-server 127.0.0.1:{reader.port}")
        reader.paste("--report", "orders 0 99 ")
        reader.paste("failover.json")
        report = json.loads((tmp_path / "failover.json").read_text())["report"]
        assert [it["rewindOffset"] for it in report["partitions"]] == [100]
        assert not reader.blocks


def read_orders(bootstrap, partition, count):
    """The first records of a partition, with all that a producer can set."""
    settings = {"bootstrap.servers": bootstrap, "group.id": "test", "enable.auto.commit": False}
    with contextlib.closing(Consumer(settings)) as consumer:
        consumer.assign([TopicPartition("orders", partition, OFFSET_BEGINNING)])
        return [(record.key(), record.value(), record.headers(), record.timestamp()[1])
                for record in consumer.consume(count, 30)]


def test_restore_guide_rescues_records_that_kafka_has_deleted(tmp_path):
    kafka, standby = harness.free_ports(2)
    bootstrap = f"127.0.0.1:{kafka}"
    guide = section("Records were deleted", page("restore"))
    guide = guide.replace("kafka:9092", "$kafka").replace("standby:9092", "$standby")
    pause, rescue = blocks("sh", guide)
    for name, script in zip(("rescue.py", "resend.py"), blocks("python", page("restore")),
                            strict=True):
        (tmp_path / name).write_text(script)

    # Partition 0 loses its oldest records, partition 1 loses all, and partition 2 is empty.
    deletions = [{"topic": "orders", "partition": partition, "offset": offset}
                 for partition, offset in ((0, 3), (1, 5))]
    (tmp_path / "deletion.json").write_text(json.dumps({"partitions": deletions, "version": 1}))
    values = [b"\xff\x00\n\t", None, b"", b"fourth", b"fifth"]
    headers = [("trace", b"\xfe\n"), ("none", None)]
    hour_ago = int(time.time() - 3600) * 1000
    orders = [(b"\x80key", value, headers, hour_ago + age) for age, value in enumerate(values)]

    with contextlib.closing(Shell(tmp_path)) as shell:
        shell.run(f"""kafka={bootstrap} standby=127.0.0.1:{standby}
            python() {{ {sys.executable} "$@"; }}
            heliograph dev --nodes 1 --port {kafka} --ready-file kafka.ready --topic orders:3 &
            heliograph dev --nodes 1 --port {standby} --ready-file standby.ready &
            until [ -e kafka.ready ] && [ -e standby.ready ]; do sleep 0.1; done""")
        producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
        for partition in 0, 1:
            for key, value, _, timestamp in orders:
                producer.produce("orders", value, key, partition, headers=headers,
                                 timestamp=timestamp)
        assert producer.flush(30) == 0
        shell.run("""heliograph standby create --from $kafka --on $standby --yes
            heliograph kafka-delete-records --bootstrap-server $kafka \\
              --offset-json-file deletion.json""")
        # The fetch that copies this record also tells the standby of the deletion.
        producer.produce("orders", "later", partition=0)
        assert producer.flush(30) == 0
        assert len(read_orders(f"127.0.0.1:{standby}", 0, 6)) == 6

        assert "Paused mirroring" in shell.run(pause)
        assert "incomplete" not in shell.run(rescue)
        assert "Resumed mirroring" in shell.run(pause.replace("--pause", "--resume"))
        saved = map(json.loads, (tmp_path / "rescued.jsonl").read_text().splitlines())
        assert [(line["partition"], line["offset"]) for line in saved] == [
            *((0, offset) for offset in range(3)), *((1, offset) for offset in range(5))]

        # Java assigns the key to partition 2.
        assert "resent" in shell.run("python resend.py $kafka rescued.jsonl && echo resent")
        assert read_orders(bootstrap, 2, 8) == orders[:3] + orders


@pytest.mark.promise_acknowledged_is_kept
def test_forwarding_guide_loses_no_record_of_a_running_producer(tmp_path):
    read = "kafka-console-consumer --topic orders --partition 0 --offset earliest --max-messages"
    # test_streams_reset.py runs the commands of that section.
    guide = page("forwarding").split("## Administration through the standby")[0]
    with contextlib.closing(Reader(tmp_path, guide)) as reader:
        reader.set_up()
        reader.paste("create --forward", "kafka-acls")
        reader.expect(block("permissions", "--operation Write --topic"))
        assert "kafka-acls" not in reader.await_status(READY), "the guide leaves out a permission"
        reader.paste("standby status", READY)
        reader.paste("--failover-after", "Automatic failover is")
        reader.paste("standby disarm", "is disarmed")
        reader.paste("standby arm")
        reader.await_status("Automatic failover is (not )?armed")
        reader.expect(f"""
            count() {{ n=100; until [ -e enough ]; do echo $((n += 1)); sleep 0.02; done; }}
            count | tee sent | billing kafka-console-producer --topic orders & producer=$!
            on_kafka {read} 120
            kill -9 $kafka_pid""", "119 120")
        reader.paste("standby failover", "FAILED OVER")
        reader.expect("heliograph standby status --report", "Every forwarded write that was ack")
        reader.expect(f"""
            touch enough; wait $producer
            billing {read} $(tail -n 1 sent) > received
            seq $(tail -n 1 sent) | cmp - received""")
        assert not reader.blocks
