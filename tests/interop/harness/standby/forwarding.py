"""A standby that forwards to a real Kafka, operated only with `heliograph standby`."""

import contextlib
import os

import harness
from harness.clusters import segments
from harness.standby.cluster import Standby

TIMEOUT_S = 180
FEW_PARTITIONS = {"offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2}
# For a Kafka that is killed. It can register again only once its session has expired.
KAFKA_SETTINGS = {**FEW_PARTITIONS, "broker.session.timeout.ms": 6000,
                  "broker.heartbeat.interval.ms": 500}
# The heartbeats have a server's default interval, not that of `dev`. librdkafka reconnects if one
# waits behind a forwarded commit for longer than that.
STANDBY_SETTINGS = {**FEW_PARTITIONS, "mirror.topic.num.partitions": 2,
                    "group.consumer.heartbeat.interval.ms": 5000}


class ForwardingStandby(Standby):
    # The words with which a failback makes the operator stop the applications.
    requests_to_stop = ("Stop your applications",)

    def __init__(self, nodes, arguments=()):
        super().__init__(nodes, STANDBY_SETTINGS, arguments=arguments)

    def create(self, kafka, *options):
        self.run("create", "--from", kafka.bootstrap, "--on", self.bootstrap, "--forward", "--yes",
                 *options)

    @contextlib.contextmanager
    def lost_in_a_power_cut(self):
        """All nodes die after the block, without what their partitions got during it. That
        includes the topics of offsets and transactions."""
        flushed = {it: it.stat().st_size for it in segments.find(self.data(), "data/*/*.log")}
        assert flushed
        yield
        self.kill()
        for file, size in flushed.items():
            os.truncate(file, size)
        # A node recognises a restart of its machine by the boot id in this file.
        for file in segments.find(self.data(), "data/.lock"):
            file.write_text("an earlier boot\n")

    def fail_back(self, stop_applications, *options):
        """Stops the applications only when the command asks for that. Returns its output."""
        def asks_to_stop():
            printed = process.logged()
            return any(words in printed for words in self.requests_to_stop) or not process.alive()

        process = self.spawn("failback", "--yes", *options)
        try:
            harness.eventually(asks_to_stop, TIMEOUT_S, "the request to stop the applications",
                               interval=0.2)
            stop_applications()
            assert process.child.wait(TIMEOUT_S) == 0, process.tail()
        finally:
            process.kill()
            print(f"$ heliograph standby failback --yes {' '.join(options)}\n{process.logged()}")
        return process.logged()
