"""Producers and consumers of librdkafka that report each record's partition and offset."""

import contextlib

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

import harness


def create(sut, topic, partitions=3, **config):
    return harness.create_topic(sut, topic, partitions, **config)


def producer(sut, **settings):
    return Producer({"bootstrap.servers": sut.bootstrap, "acks": "all", "linger.ms": 5,
                     "log_level": 0, **settings})


def consumer(sut, group, **settings):
    return Consumer({"bootstrap.servers": sut.bootstrap, "group.id": group,
                     "auto.offset.reset": "earliest", "enable.auto.commit": False,
                     "log_level": 0, **settings})


def produce(sut, topic, count, prefix="", **settings):
    """Produces and returns {key: (partition, offset)} of what was acknowledged."""
    acknowledged, failed = {}, []

    def delivered(error, message):
        if error:
            failed.append(error)
        else:
            acknowledged[message.key().decode()] = (message.partition(), message.offset())
    client = producer(sut, **settings)
    for i in range(count):
        client.produce(topic, key=f"{prefix}{i}", value=f"value {i}", on_delivery=delivered)
        client.poll(0)
    assert client.flush(30) == 0
    assert not failed, failed[0]
    return acknowledged


def consume(client, count, timeout=30):
    """{key: (partition, offset)} of the next `count` records."""
    seen = {}

    def enough():
        for message in client.consume(1000, 0.2):
            if message.error():
                raise KafkaException(message.error())
            seen[message.key().decode()] = (message.partition(), message.offset())
        return len(seen) >= count
    harness.eventually(enough, timeout, f"{count} records", interval=0)
    return seen


def commit(cluster, group, topic, offsets):
    """Commits an offset for each partition, from 0 on."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group,
                         "log_level": 0})
    wanted = [TopicPartition(topic, index, offset) for index, offset in enumerate(offsets)]
    try:
        harness.eventually(lambda: not any(partition.error for partition in consumer.commit(
            offsets=wanted, asynchronous=False)), what="a commit")
    finally:
        consumer.close()


def write_read_and_commit(cluster, topic):
    written = produce(cluster, topic, 1)
    ((index, offset),) = written.values()
    with contextlib.closing(consumer(cluster, "readers")) as client:
        client.assign([TopicPartition(topic, index, offset)])
        assert consume(client, 1) == written
        client.commit(asynchronous=False)
        assert client.committed([TopicPartition(topic, index)], 30)[0].offset == offset + 1


class Writer:
    """A producer that keeps the outcome of each record: its offset, or the name of its error."""

    def __init__(self, cluster, topic, **settings):
        self.topic, self.outcomes = topic, []
        self.producer = Producer({
            "bootstrap.servers": cluster.bootstrap, "log_level": 0, "retry.backoff.ms": 10,
            "retry.backoff.max.ms": 100, "reconnect.backoff.max.ms": 100,
            **{key.replace("_", "."): value for key, value in settings.items()}})

    def send(self):
        def done(error, record):
            self.outcomes.append(error.name() if error else record.offset())
        self.producer.produce(self.topic, b"x", partition=0, on_delivery=done)
        return self

    def is_stuck(self):
        return self.producer.flush(0.3) > 0

    def outcome(self):
        assert self.producer.flush(20) == 0
        return self.outcomes[-1]
