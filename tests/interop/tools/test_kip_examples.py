"""The command lines of KIP-1279's examples print what the KIP shows.

They keep their own arguments, except for the ports and for /tmp. The KIP's tables have wider
columns, so spaces are not compared. Its examples do not form one story, so they run in an order
that works, with some further commands in between.
"""

import os
import re
import subprocess

import harness
import pytest
from harness.clusters.topics import create_topic, produce
from harness.commands import guides

pytestmark = pytest.mark.mirroring

MIRRORS = "bin/kafka-mirrors.sh --bootstrap-server :9094"
CONFIGS = "bin/kafka-configs.sh --bootstrap-server :9094"
ACLS = "bin/kafka-acls.sh --bootstrap-server :9094"

# The examples name broker 4, and read partition 1 of the mirrors' state.
DESTINATION = {
    "mirror.topic.num.partitions": 2,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}


class Reader:
    """Types commands in a clone, after the line of the guide that creates bin/."""

    def __init__(self, directory, source, destination):
        self.directory, self.source, self.destination = directory, source, destination
        (directory / "scripts").symlink_to(harness.ROOT / "scripts")
        (directory / "tmp/server1").mkdir(parents=True)
        section = guides.page("install").split("## The names of Kafka's tools")[1]
        self.expect(guides.blocks("sh", section)[0])

    def run(self, command):
        ports = {"9091": self.source.ports[0], "9092": self.source.ports[0],
                 "9094": self.destination.ports[3]}
        command = re.sub(r"(?<=:)909\d", lambda port: str(ports[port[0]]), command)
        environment = {**os.environ, "HELIOGRAPH_BIN": str(harness.heliograph_binary().resolve())}
        done = subprocess.run(["bash", "-ec", command.replace("/tmp/", "tmp/")], text=True,
                              cwd=self.directory, env=environment, capture_output=True, timeout=60)
        assert done.returncode == 0, done
        return done

    def expect(self, command, *lines, warns=False):
        """Compares standard output, and returns standard error."""
        done = self.run(command)
        assert [" ".join(line.split()) for line in done.stdout.splitlines() if line] == [*lines]
        assert warns or not done.stderr, done
        return done.stderr

    def expect_acls(self, command, heading, *entries):
        """Kafka prints the entries in no particular order."""
        first, *others = filter(None, map(str.strip, self.run(command).stdout.splitlines()))
        assert (first, sorted(others)) == (heading, sorted(entries))

    def wait(self, mirror, topic, state, lag=None):
        self.destination.mirrors().wait_state(mirror, topic, state, lag=lag)


@pytest.mark.core
def test_examples_of_the_kip_print_what_it_shows(tmp_path):
    with (harness.Heliograph(nodes=1) as source,
          harness.Heliograph(nodes=4, overrides=DESTINATION) as destination):
        for topic in "orders-us", "orders-eu", "orders-internal":
            produce(source, create_topic(source, topic, 1), 3)
        create_topic(source, "my-topic", 2)
        reader = Reader(tmp_path, source, destination)
        start_pause_and_resume(reader)
        change_settings(reader)
        grant_permissions(reader)
        dump_states(reader)
        stop_and_delete(reader)


def start_pause_and_resume(reader):
    reader.expect('echo "bootstrap.servers=localhost:9092" >/tmp/mirror.properties')
    reader.expect("bin/kafka-mirror.sh --bootstrap-server :9094 --create --mirror my-mirror "
                  "--mirror-config /tmp/mirror.properties",
                  "Created mirror my-mirror")
    reader.expect(f"{MIRRORS} --start --topics 'orders-.*' --exclude 'orders-internal' "
                  "--mirror my-mirror",
                  "Started 2 mirror topic(s) in mirror my-mirror: [orders-eu, orders-us]")
    reader.run(f"{MIRRORS} --start --topics my-topic --mirror my-mirror")
    reader.expect(f"{MIRRORS} --pause --topic my-topic --mirror my-mirror",
                  "Paused mirroring for 1 topic(s) in mirror my-mirror: [my-topic]")
    reader.expect(f"{MIRRORS} --resume --topic my-topic --mirror my-mirror",
                  "Resumed mirroring for 1 topic(s) in mirror my-mirror: [my-topic]")
    for topic in "my-topic", "orders-eu", "orders-us":
        reader.wait("my-mirror", topic, "MIRRORING", lag=0)
    reader.expect(f"{MIRRORS} --list",
                  "MIRROR TOPICS CLUSTER-ID BOOTSTRAP-SERVER",
                  f"my-mirror 3 {reader.source.cluster_id} localhost:{reader.source.ports[0]}")
    reader.expect(f"{MIRRORS} --describe",
                  "MIRROR TOPIC PARTITION SOURCE-OFFSET DESTINATION-OFFSET LAG STATE",
                  "my-mirror my-topic 0 0 0 0 MIRRORING",
                  "my-mirror my-topic 1 0 0 0 MIRRORING",
                  "my-mirror orders-eu 0 3 3 0 MIRRORING",
                  "my-mirror orders-us 0 3 3 0 MIRRORING")


def change_settings(reader):
    reader.expect(f"{CONFIGS} --entity-type mirrors --entity-name my-mirror "
                  "--alter --add-config 'bootstrap.servers=localhost:9092'",
                  "Completed updating config for mirror my-mirror.")
    reader.expect(f"{CONFIGS} --entity-type brokers --entity-name 4 "
                  "--alter --add-config mirror.replication.throttled.rate=100000000",
                  "Completed updating config for broker 4.")
    reader.expect(f"{CONFIGS} --entity-type topics --entity-name my-topic "
                  "--alter --add-config mirror.replication.throttled.replicas=[0:4]",
                  "Completed updating config for topic my-topic.")
    reader.expect("bin/kafka-configs.sh --bootstrap-server :9091 --alter "
                  "--add-config 'consumer_byte_rate=1024' "
                  "--entity-type clients --entity-name broker-4-fetcher-0-mirror-my-mirror",
                  "Completed updating config for client broker-4-fetcher-0-mirror-my-mirror.")


def grant_permissions(reader):
    def resource(name):
        return f"`ResourcePattern(resourceType=CLUSTER_MIRROR, name={name}, patternType=LITERAL)`:"

    def entries(user, operations):
        return [f"(principal=User:{user}, host=*, operation={operation}, permissionType=ALLOW)"
                for operation in operations.split()]

    of_admin = entries("mirror-admin",
                       "CREATE ALTER DESCRIBE DELETE ALTER_CONFIGS DESCRIBE_CONFIGS")
    reader.expect_acls(f"{ACLS} --add --cluster-mirror my-mirror "
                       "--operation Create --operation Alter --operation Describe "
                       "--operation Delete --operation AlterConfigs --operation DescribeConfigs "
                       "--allow-principal User:mirror-admin",
                       f"Adding ACLs for resource {resource('my-mirror')}", *of_admin)
    reader.expect_acls(f"{ACLS} --add --cluster-mirror '*' "
                       "--operation Describe --operation DescribeConfigs "
                       "--allow-principal User:monitor",
                       f"Adding ACLs for resource {resource('*')}",
                       *entries("monitor", "DESCRIBE DESCRIBE_CONFIGS"))
    reader.expect_acls(f"{ACLS} --list --cluster-mirror my-mirror",
                       f"Current ACLs for resource {resource('my-mirror')}", *of_admin)


def dump_states(reader):
    """The keys have further fields, which is one of the listed differences."""
    logs = reader.destination.directory.rglob("__mirror_state-1/*.log")
    (reader.directory / "tmp/server1/data").symlink_to(max(logs, key=os.path.getsize).parents[1])
    done = reader.run("bin/kafka-dump-log.sh --mirror-state-decoder "
                      "--files /tmp/server*/data/__mirror_state-1/00000000000000000000.log")
    file, start, batch, record, *_ = done.stdout.splitlines()
    assert file == "Dumping tmp/server1/data/__mirror_state-1/00000000000000000000.log"
    assert start == "Log starting offset: 0"
    assert re.fullmatch(
        r"baseOffset: 0 lastOffset: \d+ count: \d+ baseSequence: -1 lastSequence: -1 "
        r"producerId: -1 producerEpoch: -1 partitionLeaderEpoch: \d+ isTransactional: false "
        r"isControl: false deleteHorizonMs: OptionalLong.empty position: 0 CreateTime: \d+ "
        r"size: \d+ magic: 2 compresscodec: none crc: \d+ isvalid: true", batch)
    assert re.fullmatch(
        r"\| offset: 0 CreateTime: \d+ keySize: \d+ valueSize: \d+ sequence: -1 headerKeys: \[\] "
        r'key: {"type":"2","data":{"mirrorName":"my-mirror".*}} '
        r'payload: {"version":"0","data":{"topicName":"[a-z-]+","partition":\d,"state":0.*}}',
        record)


def stop_and_delete(reader):
    warnings = reader.expect(f"{MIRRORS} --stop --topics 'orders-us' --mirror my-mirror",
                             "Stopped mirroring for 1 topic(s) in mirror my-mirror: [orders-us]",
                             warns=True)
    # On a busy machine, the source's response may miss the tool's timeout.
    assert re.fullmatch("Warning: the source is alive.*\n|(.*\n)*- rewind orders-us-0 to 3\b.*\n",
                        warnings)
    reader.run(f"{MIRRORS} --stop --topics '.*' --mirror my-mirror")
    reader.expect(f"{MIRRORS} --delete --mirror my-mirror", "Deleted mirror my-mirror")
