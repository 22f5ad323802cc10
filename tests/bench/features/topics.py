"""Rows that connect, and that describe, change and create topics."""

import ssl
from functools import partial

from features import data
from features.client import Fields, decode
from features.rows import Operation, Row, Trial

TOPIC_RESOURCE = 2


def connecting(trial: Trial, tls: ssl.SSLContext | None = None) -> Operation:
    """Opens connections one after another, each with the first two requests of any client."""
    requests = {"ApiVersions": {"ClientSoftwareName": "bench", "ClientSoftwareVersion": "1"},
                "Metadata": {}}
    frames = [trial.client.request(api, **fields) for api, fields in requests.items()]
    correct = None

    def operation() -> None:
        nonlocal correct
        for _ in range(trial.size):
            with trial.meter, trial.side.connect(tls=tls) as client:
                responses = [client.exchange(frame) for frame in frames]
            if responses != correct:
                versions, metadata = map(decode, requests, responses)
                assert versions["ApiKeys"] and metadata["Brokers"]
                correct = responses
    return operation


def leaders(response: Fields, topics: list[data.Topic]) -> list[list[int] | None]:
    found = {it["Name"]: [partition["LeaderId"] for partition in it["Partitions"]]
             for it in response["Topics"]}
    return [found.get(topic.name) for topic in topics]


def describing(trial: Trial, api: str, topics: list[data.Topic], **fields: object) -> Operation:
    return trial.client.prepared(api, partial(leaders, topics=topics), [[1]] * len(topics),
                                 **fields)


def metadata_of_one(trial: Trial) -> Operation:
    topic = trial.shared[-1]
    return describing(trial, "Metadata", [topic], Topics=[{"Name": topic.name}])


def resources(trial: Trial, **fields: object) -> list[Fields]:
    return [{"ResourceType": TOPIC_RESOURCE, "ResourceName": topic.name, **fields}
            for topic in trial.shared]


def describe_configs(trial: Trial) -> Operation:
    def policies(response: Fields) -> list[str]:
        return [config["Value"] for result in response["Results"] for config in result["Configs"]
                if config["Name"] == "cleanup.policy"]
    return trial.client.prepared("DescribeConfigs", policies, ["delete"] * trial.size,
                                 Resources=resources(trial, ConfigurationKeys=None))


def alter_configs(trial: Trial) -> Operation:
    return data.alternating([trial.client.prepared(
        "IncrementalAlterConfigs", lambda it: len(it["Responses"]), trial.size,
        Resources=resources(trial, Configs=[{"Name": "retention.ms", "Value": value}]))
        for value in ("86400000", "172800000")])


def describe_log_dirs(trial: Trial) -> Operation:
    def count(response: Fields) -> int:
        return sum(topic["Name"] in names for topic in response["Results"][0]["Topics"])
    names = {topic.name for topic in trial.shared}
    return trial.client.prepared("DescribeLogDirs", count, trial.size, Topics=None)


def create_and_delete(trial: Trial) -> Operation:
    """The wait includes that until the new partitions are served."""
    def operation() -> None:
        with trial.meter:
            data.delete_topics(trial.client, data.create_topics(trial.client, trial.size, 1))
    return operation


ROWS = [
    Row("connect", "{} connection(s), with ApiVersions and Metadata", 1, connecting),
    *(Row(name, what, 100, prepare, fixture=data.many_topics) for name, what, prepare in [
        ("metadata", "Metadata, all of {} topics",
         lambda trial: describing(trial, "Metadata", trial.shared, Topics=None)),
        ("metadata-one", "Metadata, one of {} topics", metadata_of_one),
        ("describe-topics", "DescribeTopicPartitions, {} topics",
         lambda trial: describing(trial, "DescribeTopicPartitions", trial.shared)),
        ("describe-configs", "DescribeConfigs, {} topics", describe_configs),
        ("describe-log-dirs", "DescribeLogDirs, {} topics", describe_log_dirs),
        ("alter-configs", "IncrementalAlterConfigs, {} topics", alter_configs)]),
    Row("create-topics", "CreateTopics and DeleteTopics, {} topics", 2, create_and_delete),
]
