"""Creates, fills, changes and inspects topics, in a real Kafka or in Heliograph."""

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

import harness
from harness.clients import load


def create_topic(kafka, topic, partitions=2, **config):
    return harness.create_topic(kafka, topic, partitions, **config)


def produce(kafka, topic, count, first=0, size=20, **settings):
    client = Producer({"bootstrap.servers": kafka.bootstrap, "acks": "all", "linger.ms": 2,
                       "log_level": 0, **settings})
    for i in range(first, first + count):
        client.produce(topic, key=str(i), value=f"{i} " + "v" * size)
        client.poll(0)
    assert client.flush(30) == 0


def write_to_each_partition(source, topic, partitions, size):
    """One record of `size` bytes for each partition."""
    producer = Producer({"bootstrap.servers": source.bootstrap, "acks": "all", "log_level": 0})
    producer.list_topics(topic, 60)
    for partition in range(partitions):
        producer.produce(topic, bytes(size), partition=partition)
    assert producer.flush(120) == 0


def write_single_batches(source, topic, count, name):
    """One batch per record, so that the logs differ in single batches."""
    producer = Producer({"bootstrap.servers": source.bootstrap, "acks": "all",
                         "batch.num.messages": 1, "log_level": 0})
    for index in range(count):
        producer.produce(topic, f"{name}-{index}".encode(), partition=0)
    assert producer.flush(60) == 0


def write_small_batches(source, topic, first=0):
    """4 MB in small batches, because a batch is always copied whole."""
    produce(source, topic, 4000, first=first, size=1000, **{"batch.size": 16384})


def alter(cluster, topic, **settings):
    """Sets a topic's settings; None removes one."""
    def entry(key, value):
        operation = AlterConfigOpType.DELETE if value is None else AlterConfigOpType.SET
        return ConfigEntry(key.replace("_", "."), value, incremental_operation=operation)
    resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[
        entry(key, value) for key, value in settings.items()])
    admin = harness.admin(cluster.bootstrap)
    admin.incremental_alter_configs([resource])[resource].result(20)


def delete_records(kafka, topic, before, partition=0):
    """Deletes a topic's records below an offset, and returns the new log start."""
    partition = TopicPartition(topic, partition, before)
    admin = harness.admin(kafka.bootstrap)  # a dropped admin client never responds
    deleted = admin.delete_records([partition])
    return deleted[partition].result(20).low_watermark


def wait_in_sync(cluster, topic=None, nodes=(1, 2, 3), partitions=None):
    """Waits until each partition of the topic, or of all topics, is led by one of these nodes, and
    exactly they are in sync. `partitions` is the number of partitions to expect."""
    def is_in_sync():
        topics = harness.admin(cluster.bootstrap).list_topics(topic, timeout=5).topics
        found = [(it.leader, sorted(it.isrs))
                 for one in topics.values() for it in one.partitions.values()]
        assert found and partitions in (None, len(found)), found
        assert all(leader in nodes and isr == list(nodes) for leader, isr in found), found
        return True
    harness.eventually(is_in_sync, 90, f"{topic or 'every topic'} in sync on {nodes}")


def assert_serves_clients(cluster, topic, replicas=None):
    """A new topic takes writes on all of its replicas, and a group commits an offset."""
    partitions = len(replicas) if replicas else 3
    in_sync = len(replicas[0]) if replicas else cluster.replication
    harness.create_topic(cluster, topic, partitions, replicas,
                         **{"min.insync.replicas": str(in_sync)})
    produce(cluster, topic, 30, **{"enable.idempotence": True})
    assert len(load.read_all(cluster.bootstrap, topic, partitions)) == 30
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": topic})
    harness.eventually(lambda: consumer.commit(offsets=[TopicPartition(topic, 0, 1)],
                                               asynchronous=False))
    assert consumer.committed([TopicPartition(topic, 0)], 20)[0].offset == 1
    consumer.close()
