"""The guides' commands for a migration, a failover and a failback run as printed, apart from
addresses, names and --yes. In between, the tests play the applications."""

import base64
import contextlib
import json
import re

import harness
import pytest
from harness.clients import load
from harness.commands import guides
from harness.commands.guides import CAUGHT_UP

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

READY = "(?m)^READY"


class Reader(guides.Shell):
    """Follows a page, with a new cluster at $standby and the source cluster at $source."""

    def __init__(self, directory, page, source, name="orders"):
        super().__init__(directory)
        port = harness.free_ports(3)[0]
        self.standby = f"127.0.0.1:{port}"
        text = guides.confirmed(guides.page(page))
        text = re.sub("(standby|destination):9092", self.standby, text)
        self.text = re.sub("orders|billing", name, re.sub("(kafka|source):9092", source, text))
        self.run(f"""source={source} standby={self.standby}
            produce() {{ heliograph kafka-console-producer --bootstrap-server $1 --topic {name}; }}
            consume() {{
              heliograph kafka-console-consumer --bootstrap-server $1 --topic {name} \\
                --group {name} --from-beginning --max-messages $2
            }}""")
        self.start_cluster("standby", port)

    def start_cluster(self, name, port):
        self.run(f"""rm -f {name}.ready
            heliograph dev --dir {name} --port {port} --ready-file {name}.ready & {name}_pid=$!
            until [ -e {name}.ready ]; do sleep 0.1; done""")

    def section(self, heading):
        """The blocks of commands under a heading."""
        return guides.blocks("sh", guides.section(heading, self.text))

    def expect(self, commands, *patterns):
        output = self.run(commands)
        for pattern in patterns:
            assert re.search(pattern, output), output


@pytest.mark.promise_stop_never_needs_the_source
def test_kafka_mirrors_fails_over_and_back_between_two_heliographs(tmp_path):
    port = harness.free_ports(3)[0]
    source = f"127.0.0.1:{port}"
    with contextlib.closing(Reader(tmp_path, "failover", source)) as reader:
        shorthand, dry_run, fail_over = reader.section("Fail over when the source is lost")
        (move,) = reader.section("Move without loss: a drain")
        (stay,) = reader.section("Stay on the destination")
        preview, discard, drain, follow = reader.section("Fail back")
        create = """heliograph guide standby.properties > source.properties
            echo bootstrap.servers=$source >> source.properties
            mirror --create --mirror-config source.properties
            mirror --start --topics orders --wait"""
        verify = "mirror --describe; mirror --verify --mirror-config source.properties"
        reader.run(shorthand)
        reader.start_cluster("source", port)
        reader.run("seq 1000 | produce $source")
        reader.expect(create, "Created mirror main", "Started 1 mirror topic", CAUGHT_UP)
        reader.expect(verify, "MIRRORING", "orders 0 +EQUAL +0-999 ")
        reader.run("kill -9 $source_pid; wait $source_pid")
        reader.expect(dry_run, "orders would become writable; an unknown number of records")
        reader.expect(fail_over, "Stopped mirroring for 1 topic", "responded at 2",
                      r"orders +0 +999 +\d+ +\?\n", r"orders-0\s+to\s+1000\b")
        reader.run("seq 1001 1500 | produce $standby")

        reader.start_cluster("source", port)
        reader.run("echo late | produce $source")
        reader.expect(preview, "Created mirror back", r"(?s)1 record .*Nothing would be started")
        reader.expect("back --start --topics orders", "Nothing was started", "--export FILE")
        reader.expect(discard, r"Saved 1 record to late-\d+\.jsonl", CAUGHT_UP)
        reader.expect("back --verify --complete --mirror-config back.properties",
                      r"orders 0 +EQUAL +0-1500 +- +0\n")
        reader.expect(drain, "Stopped mirroring for 1 topic", "No record is missing")
        reader.run("seq 1501 2000 | produce $source")
        reader.expect(follow, "Started 1 mirror topic", CAUGHT_UP)
        reader.expect(move, "Stopped mirroring for 1 topic", "No record is missing")
        reader.expect(stay, "Deleted mirror main")

        [export] = tmp_path.glob("late-*.jsonl")
        saved = json.loads(export.read_text())
        assert base64.b64decode(saved["value"]) == b"late"
        for cluster in (source, reader.standby):
            found = load.read_all(cluster, "orders", 1)
            assert [int(value) for *_, value in found] == [*range(1, 2001)]


def test_migration_with_downtime_moves_a_group_from_kafka(tmp_path, source):
    with contextlib.closing(Reader(tmp_path, "standby", source.bootstrap, "trial")) as reader:
        create, *_ = reader.section("Migrate from Kafka")
        (switch_over,) = reader.section("Move with a short downtime")
        (finish,) = reader.section("Finish the migration")
        reader.expect("seq 1000 | produce $source; consume $source 600", "(?m)^600$")
        reader.expect(create, READY)
        reader.expect(switch_over, "FAILED OVER")
        reader.expect("heliograph standby status --report", r"trial +0 +999 +\d+ +0\n")
        reader.expect(finish, "The standby is removed")
        reader.expect("consume $standby 1", "(?m)^601$")


def test_migration_without_downtime_leaves_kafka_under_a_running_producer(tmp_path, source):
    def await_group_at(offset):
        def is_on_both_clusters():
            return re.findall(r"rolling +0 +(\d+)", reader.run(compare)) == [str(offset)] * 2
        harness.eventually(is_on_both_clusters, what=f"the offset {offset} on both clusters")

    with contextlib.closing(Reader(tmp_path, "standby", source.bootstrap, "rolling")) as reader:
        create, *_ = reader.section("Migrate from Kafka")
        forward, status, compare, switch_over = reader.section("Move without downtime")
        reader.run("seq 100 | produce $source")
        reader.expect(create, READY)
        reader.expect(forward, READY)
        reader.run("""seq 101 200 | produce $source
            count() {
              n=200; until [ -e enough ]; do echo $((n += 1)); sleep 0.02; done; echo $n > sent
            }
            count | produce $standby & producer=$!
            consume $source 210 > received""")
        await_group_at(210)
        reader.expect(status, r"id \d+ \(100 records")
        reader.run("consume $standby 10 >> received")
        # The reader changes their mind, and moves the group back to Kafka for a while.
        reader.run("consume $source 10 >> received")
        await_group_at(230)
        reader.expect(switch_over, "FAILED OVER")
        reader.run("touch enough; wait $producer")
        sent = int((tmp_path / "sent").read_text())
        reader.run(f"consume $standby {sent - 230} >> received")
        assert [*map(int, (tmp_path / "received").read_text().split())] == [*range(1, sent + 1)]
