"""The data directories that each release leaves for all later builds to open.

The archive VERSION.tar.xz has two clusters of one node each, `source` and `standby`.
save_released_data.py writes it, and server/test_released_data.py checks it. released_quorum.py
and released_protections.py describe the other archives of a release.
"""

import json
import sys

from confluent_kafka import KafkaError, TopicPartition

import harness
from harness.clients import confluent
from harness.clusters import servers

ARCHIVES = harness.ROOT / "tests" / "interop" / "server" / "released-data"
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
TIMESTAMP = 1_700_000_000_000
PASSWORD = "password-of-the-fixture"

SETTINGS = {
    # Nothing may expire, however old the archive is.
    "log.retention.ms": -1,
    "offsets.retention.minutes": 2**31 - 1,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "transaction.state.log.min.isr": 1,
    "mirror.topic.num.partitions": 1,
    "log.cleaner.backoff.ms": 100,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "listener.security.protocol.map":
        "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-512",
}


def new_archive(suffix=""):
    """The path for an archive of the binary's version. Ends the program if that archive exists."""
    path = ARCHIVES / f"{servers.run('--version').stdout.split()[1]}{suffix}.tar.xz"
    if path.exists():
        sys.exit(f"{path} exists. Never replace the archive of a published version.")
    return path


class Cluster(servers.Cluster):
    """Nodes that are not started yet. Users log in at `login_address`."""

    def __init__(self, nodes=1, settings=SETTINGS):
        super().__init__([servers.COMBINED] * nodes, settings, start=False)
        self.login_address = f"127.0.0.1:{harness.free_ports(1)[0]}"
        self.nodes[1].settings["listeners"] += f",SASL_PLAINTEXT://{self.login_address}"

    def tool(self, name, *arguments):
        done = servers.run(name, "--bootstrap-server", self.bootstrap, *arguments)
        assert done.returncode == 0, done
        return done.stdout

    def configure(self, kind, name, setting):
        self.tool("kafka-configs", "--entity-type", kind, "--entity-name", name, "--alter",
                  "--add-config", setting)

    def checked_ms(self, mirror):
        """When the mirror was last compared with its source, or None."""
        preview = self.mirrors().must(
            "--stop", "--mirror", mirror, "--topics", ".*", "--dry-run", "--json")
        return json.loads(preview)["check"]["checkedMs"]

    def read(self, topic, isolation="read_committed"):
        """All records of partition 0."""
        client = confluent.consumer(self, "reader", **{
            "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 10,
            "isolation.level": isolation})
        records = []
        try:
            client.assign([TopicPartition(topic, 0, 0)])
            while (record := client.poll(30)) is not None and not record.error():
                records.append(record)
        finally:
            client.close()
        assert record is not None, f"the end of {topic} was not reached"
        assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
        return records

    def keys(self, topic, **options):
        return [record.key().decode() for record in self.read(topic, **options)]
