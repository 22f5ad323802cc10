"""A Kafka with tiered storage, whose remote reads a test can slow down or limit with a quota."""

from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

import harness
from harness.clusters import segments
from harness.clusters.topics import alter

TIERED = {
    "remote.log.storage.system.enable": "true",
    "remote.log.storage.manager.class.name": "MemoryTier",
    "remote.log.metadata.manager.listener.name": "PLAINTEXT",
    "rlmm.config.remote.log.metadata.topic.replication.factor": 1,
    "rlmm.config.remote.log.metadata.topic.min.isr": 1,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
    "remote.log.manager.task.interval.ms": 500,
    "log.retention.check.interval.ms": 500,
    "log.initial.task.delay.ms": 500,
}
QUOTA = "remote.log.manager.fetch.max.bytes.per.second"


class TieredKafka(harness.Kafka):
    def __init__(self, overrides=None):
        super().__init__()
        self.speed_file = self.directory / "tier-speed"
        self.overrides = {**TIERED, "rsm.config.speed.file": self.speed_file, **(overrides or {})}

    def move_to_tier(self, topic):
        """Moves all that partition 0 has now, and leaves later records on the broker's disk."""
        alter(self, topic, remote_storage_enable="true", local_retention_ms="1")
        directory, = segments.directories(self.data(), topic, 0)
        harness.eventually(lambda: not any(log.stat().st_size for log in directory.glob("*.log")),
                           180, "an empty local log")
        alter(self, topic, local_retention_ms=None)

    def set_speed(self, bytes_per_second):
        """A remote read that takes over 500 ms gets an empty response. None is no limit."""
        self.speed_file.write_text(str(bytes_per_second or ""))

    def set_quota(self, bytes_per_second):
        """Remote reads above it get empty responses for up to 11 s. None is no limit."""
        value = str(bytes_per_second or 2**63 - 1)
        entry = ConfigEntry(QUOTA, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.BROKER, "1", incremental_configs=[entry])
        admin = harness.admin(self.bootstrap)
        admin.incremental_alter_configs([resource])[resource].result(20)
        broker = ConfigResource(ResourceType.BROKER, "1")
        harness.eventually(
            lambda: admin.describe_configs([broker])[broker].result(20)[QUOTA].value == value)
