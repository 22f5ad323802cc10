"""A failed-over topic that has different records here and at its source."""

from harness.clusters.topics import create_topic, produce
from harness.mirroring.mirrors import first_write

PARTITIONS = 3
LOCAL = 90


def mirrored_then_failed_over(source, destination):
    """A topic that was mirrored, stopped and written to here, while its source got other records
    in a later leader epoch."""
    cli = destination.mirrors()
    cli.create("standby", source.bootstrap)
    topic = create_topic(source, "orders", PARTITIONS)
    produce(source, topic, 300)
    cli.start("standby", topic)
    cli.wait_state("standby", topic, "MIRRORING", partitions=PARTITIONS, lag=0)
    cli.stop("standby", topic)
    cli.wait_state("standby", topic, "STOPPED", partitions=PARTITIONS)
    first_write(destination, topic)
    produce(destination, topic, LOCAL - 1, first=10_000)
    source.stop_node(1)
    source.restart()
    produce(source, topic, 200, first=300)
    return cli, topic
