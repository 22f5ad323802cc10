"""Rows of the members of groups: classic ones, those of KIP-848, and share groups."""

import itertools
import struct
import uuid

import harness
from harness.clients import queues
from harness.protocol import share_offsets, wire

from features import data
from features.client import Client, Fields, decode, expect
from features.rows import Operation, Row, Trial, fresh_name

SESSION_MS = 600_000
JOIN, LEAVE = 0, -1


class ClassicGroup:
    """Each member has its own connection, because a JoinGroup blocks it."""

    def __init__(self, trial: Trial) -> None:
        self.trial, self.name, self.generation = trial, data.new_group(trial), 0
        self.members: dict[str, Client] = {}
        for _ in range(trial.size):
            client = trial.connect()
            member = self._new_id(client)
            if not self.members:
                # Kafka ends a group's first rebalance without waiting for the other new members.
                joined = decode("JoinGroup", client.exchange(self._join(client, member, b"first")))
                self.generation = joined["GenerationId"]
            self.members[member] = client
        trial.callback(trial.client.ask, "LeaveGroup", GroupId=self.name,
                       Members=[{"MemberId": member} for member in self.members])
        # A changed subscription starts a rebalance, whichever member's request arrives first.
        self.joins = itertools.cycle([
            [self._join(client, member, variant) for member, client in self.members.items()]
            for variant in (b"a", b"b")])
        self.rebalance()

    def _join(self, client: Client, member: str, user_data: bytes) -> bytes:
        subscription = struct.pack(">hih6si", 0, 1, 6, b"orders", len(user_data)) + user_data
        return client.request(
            "JoinGroup", GroupId=self.name, SessionTimeoutMs=SESSION_MS, MemberId=member,
            RebalanceTimeoutMs=60_000, ProtocolType="consumer",
            Protocols=[{"Name": "range", "Metadata": subscription}])

    def _new_id(self, client: Client) -> str:
        """Reads it from the response, whose error is MEMBER_ID_REQUIRED."""
        reader = wire.Reader(client.exchange(self._join(client, "", b"a")))
        reader.int32(), reader.tags(), reader.int32()
        expect(reader.int16(), 79)
        reader.int32(), reader.compact_string(), reader.compact_string(), reader.compact_string()
        reader.int8()
        return reader.compact_string()

    def exchange_all(self, api: str, requests: list[bytes]) -> list[Fields]:
        with self.trial.meter:
            for client, request in zip(self.members.values(), requests, strict=True):
                client.send_raw(request)
            responses = [client.response() for client in self.members.values()]
        return [decode(api, response) for response in responses]

    def request(self, api: str, member: str, **fields: object) -> bytes:
        return self.members[member].request(api, GroupId=self.name, MemberId=member,
                                            GenerationId=self.generation, **fields)

    def rebalance(self) -> None:
        joined = self.exchange_all("JoinGroup", next(self.joins))
        self.generation += 1
        expect({it["GenerationId"] for it in joined}, {self.generation})
        expect(sum(len(it["Members"]) for it in joined), len(self.members))
        shares = {member: struct.pack(">hih6siii", 0, 1, 6, b"orders", 1, index, -1)
                  for index, member in enumerate(self.members)}
        assignments = [{"MemberId": member, "Assignment": it} for member, it in shares.items()]
        synced = self.exchange_all("SyncGroup", [
            self.request("SyncGroup", member, ProtocolType="consumer", ProtocolName="range",
                         Assignments=assignments if member == joined[0]["Leader"] else [])
            for member in self.members])
        expect([it["Assignment"] for it in synced], list(shares.values()))


def classic_heartbeats(trial: Trial) -> Operation:
    group = ClassicGroup(trial)
    requests = [group.request("Heartbeat", member) for member in group.members]
    return lambda: group.exchange_all("Heartbeat", requests)


class Consumer:
    """A member of a group of KIP-848."""

    def __init__(self, client: Client, group: str, topic: data.Topic) -> None:
        self.client, self.owned, self.epoch = client, [], JOIN
        self.sender = {"GroupId": group, "MemberId": uuid.uuid4().hex}
        self.heartbeat(RebalanceTimeoutMs=60_000, SubscribedTopicNames=[topic.name])
        assert self.epoch > 0, "it has not joined"

    def heartbeat(self, **fields: object) -> int:
        """Confirms what it was assigned before. Returns how many partitions it has now."""
        response = self.client.ask("ConsumerGroupHeartbeat", **self.sender, MemberEpoch=self.epoch,
                                   TopicPartitions=self.owned, **fields)
        self.epoch = response["MemberEpoch"]
        if response["Assignment"]:
            self.owned = response["Assignment"]["TopicPartitions"]
        return sum(len(topic["Partitions"]) for topic in self.owned)

    def leave(self) -> None:
        self.client.ask("ConsumerGroupHeartbeat", **self.sender, MemberEpoch=LEAVE)


def stable_consumers(trial: Trial) -> tuple[str, list[Consumer]]:
    """A group with one member for each partition."""
    group, consumers = data.new_group(trial), []
    for _ in range(trial.size):
        consumers.append(Consumer(trial.client, group, trial.shared))
        trial.callback(consumers[-1].leave)
    for _ in range(2):
        harness.eventually(lambda: {it.heartbeat() for it in consumers} == {1}, 60,
                           "a partition for each member", retry_on=())
    return group, consumers


def consumer_heartbeat(trial: Trial) -> Operation:
    _, consumers = stable_consumers(trial)
    return data.alternating([trial.client.prepared(
        "ConsumerGroupHeartbeat", lambda it: it["MemberEpoch"], consumer.epoch, **consumer.sender,
        MemberEpoch=consumer.epoch) for consumer in consumers])


def consumer_join(trial: Trial) -> Operation:
    group, _ = stable_consumers(trial)
    return lambda: Consumer(trial.client, group, trial.shared).leave()


def describe_consumers(trial: Trial) -> Operation:
    group, _ = stable_consumers(trial)
    return trial.client.prepared(
        "ConsumerGroupDescribe", lambda it: len(it["Groups"][0]["Members"]), trial.size,
        GroupIds=[group])


def share(trial: Trial) -> Operation:
    """A record is delivered only once, so each operation first writes its batch."""
    topic, group, cluster = data.new_topic(trial), fresh_name("share"), trial.side.cluster
    queues.configure(cluster, group)
    worker = trial.enter_context(share_offsets.ShareGroup(cluster, group, topic.name).worker(1))
    member = wire.Reader(worker.sender)
    sender = {"GroupId": member.compact_string(), "MemberId": member.compact_string()}
    write = trial.client.request("Produce", **topic.produce(data.plain_batch(trial.size)))
    epochs = itertools.count()

    def acquire() -> list[Fields]:
        response = trial.client.ask(
            "ShareFetch", **sender, ShareSessionEpoch=next(epochs), MaxWaitMs=500, MinBytes=1,
            MaxRecords=trial.size, BatchSize=trial.size, Topics=[topic.entry()])
        return sum(data.of_partitions(response, "AcquiredRecords"), [])

    def operation() -> None:
        [first] = data.of_partitions(decode("Produce", trial.client.exchange(write)), "BaseOffset")
        offsets = {"FirstOffset": first, "LastOffset": first + trial.size - 1}
        expect(harness.eventually(acquire, 60, "a delivery", interval=0, retry_on=()),
               [offsets | {"DeliveryCount": 1}])
        accepted = [offsets | {"AcknowledgeTypes": [share_offsets.ACCEPT]}]
        trial.client.ask("ShareAcknowledge", **sender, ShareSessionEpoch=next(epochs),
                         Topics=[topic.entry(AcknowledgementBatches=accepted)])
    return operation


ROWS = [
    Row("classic-rebalance", "a classic rebalance of {} members", 100,
        lambda trial: ClassicGroup(trial).rebalance),
    Row("classic-heartbeats", "a Heartbeat from each of {} members", 10, classic_heartbeats),
    *(Row(name, what, 20, prepare, fixture=data.wide_topic) for name, what, prepare in [
        ("consumer-heartbeat", "ConsumerGroupHeartbeat, one of {} members", consumer_heartbeat),
        ("consumer-join", "a consumer joins and leaves {} others", consumer_join),
        ("describe-consumers", "ConsumerGroupDescribe, {} members", describe_consumers)]),
    Row("share", "write, acquire and accept {} records", 50, share),
]
