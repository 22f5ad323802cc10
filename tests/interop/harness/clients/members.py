"""Members of a group that keep polling, and that record their callbacks and what they read.

Each commits after every poll, and also when it gives up partitions, as applications do.
"""

import re
import threading
from collections import Counter, namedtuple

from confluent_kafka import KafkaException, TopicPartition

import harness
from harness.clients import confluent

_CLASSIC = {"group.protocol": "classic", "heartbeat.interval.ms": 100}
# The settings of librdkafka for each way to rebalance.
PROTOCOLS = {
    "eager": {**_CLASSIC, "partition.assignment.strategy": "range"},
    "cooperative": {**_CLASSIC, "partition.assignment.strategy": "cooperative-sticky"},
    "consumer": {"group.protocol": "consumer"},
}

# `kind` is "assigned", "revoked", "lost" or "read". Only the last has an offset.
Event = namedtuple("Event", "kind partition offset", defaults=[None])


class Observed:
    """What follows from a member's `events`."""

    def partitions(self, *kinds, since=0):
        """The partitions that have had such an event, after the first `since` events."""
        return {event.partition for event in self.events[since:] if event.kind in kinds}

    def owned(self):
        last = {event.partition: event.kind for event in self.events if event.kind != "read"}
        return {partition for partition, kind in last.items() if kind == "assigned"}

    def reads(self):
        """How often it has read each (partition, offset)."""
        return Counter(event[1:] for event in self.events if event.kind == "read")


class Member(Observed):
    """A consumer of librdkafka, which polls in a thread during a `with` block. `errors` has the
    names of the errors of its polls and commits."""

    def __init__(self, cluster, group, topic, protocol="eager", client_id="app", **settings):
        self.topic, self.events, self.errors, self.positions = topic, [], [], {}
        self.consumer = confluent.consumer(cluster, group, **{
            "client.id": client_id, "fetch.wait.max.ms": 50, **PROTOCOLS[protocol],
            **{key.replace("_", "."): value for key, value in settings.items()}})
        self._is_polling, self._thread = False, None

    def resume(self):
        self._is_polling = True
        self._thread = threading.Thread(target=self._poll_until_stalled, daemon=True)
        self._thread.start()

    def stall(self):
        """Stops polling. Its heartbeats go on."""
        self._is_polling = False
        self._thread.join(60)
        assert not self._thread.is_alive(), "the member is stuck in a poll or a commit"

    def _poll_until_stalled(self):
        while self._is_polling:
            messages = self.consumer.consume(100, 0.02)
            self.errors += [message.error().name() for message in messages if message.error()]
            records = [message for message in messages if not message.error()]
            for record in records:
                self.events.append(Event("read", record.partition(), record.offset()))
                self.positions[record.partition()] = record.offset() + 1
            if records:
                self._commit()

    def _commit(self):
        offsets = [TopicPartition(self.topic, *position) for position in self.positions.items()]
        try:
            if offsets:
                self.consumer.commit(offsets=offsets, asynchronous=False)
        except KafkaException as error:
            self.errors.append(error.args[0].name())

    def _on_assign(self, _consumer, partitions):
        self.events += [Event("assigned", at.partition) for at in partitions]

    def _give_up(self, kind, partitions):
        self._commit()
        for at in partitions:
            self.positions.pop(at.partition, None)
            self.events.append(Event(kind, at.partition))

    def __enter__(self):
        # Without known brokers, the client looks for its coordinator only every second.
        self.consumer.list_topics(timeout=20)
        self.consumer.subscribe([self.topic], on_assign=self._on_assign,
                                on_revoke=lambda _, given: self._give_up("revoked", given),
                                on_lost=lambda _, given: self._give_up("lost", given))
        self.resume()
        return self

    def __exit__(self, _kind, error, _trace):
        if error is not None:
            error.add_note(f"events: {self.events}\nerrors: {self.errors}")
        self.stall()
        self.consumer.close()


class JavaMember(Observed):
    """java/ObservedMember.java or java/ObservedStreams.java, which runs during a `with` block."""

    def __init__(self, cluster, group, topic, program, log, settings):
        settings = [f"{key}={value}" for key, value in settings.items()]
        command = harness.java_command(program, cluster.bootstrap, group, topic, *settings)
        self.process = harness.Process(command, log)

    @property
    def events(self):
        found = re.findall(r"(?m)^(assigned|revoked|lost|read) ([\d ]+)\n", self.process.logged())
        return [Event(kind, *map(int, numbers.split())) for kind, numbers in found]

    def __enter__(self):
        return self

    def __exit__(self, _kind, error, _trace):
        if error is not None:
            error.add_note(self.process.tail())
        self.process.kill()


def member_ids(cluster, group):
    """The ids of a group's members, as its coordinator lists them."""
    client = harness.admin(cluster.bootstrap)
    described = client.describe_consumer_groups([group])[group].result(20)
    return {member.member_id for member in described.members}
