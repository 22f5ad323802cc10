"""Rows about the offsets of a group, and about many groups at once."""

from functools import partial

from features import data
from features.client import Fields
from features.data import of_partitions
from features.rows import Operation, Row, Trial


def commit_offsets(trial: Trial) -> Operation:
    """Alternates between two offsets, so that each commit changes something."""
    group = data.new_group(trial)
    return data.alternating([trial.client.prepared(
        "OffsetCommit", lambda it: sorted(of_partitions(it, "PartitionIndex")),
        list(range(trial.size)), **data.commit_request(group, trial.shared, offset))
        for offset in (0, 1)])


def fetch_offsets(trial: Trial) -> Operation:
    group = data.new_group(trial)
    trial.client.ask("OffsetCommit", **data.commit_request(group, trial.shared))
    return trial.client.prepared(
        "OffsetFetch", lambda it: of_partitions(it["Groups"][0], "CommittedOffset"),
        [1] * trial.size, RequireStable=True,
        Groups=[{"GroupId": group, "Topics": [trial.shared.entry()]}])


def states(response: Fields, wanted: list[str]) -> list[str | None]:
    found = {group["GroupId"]: group["GroupState"] for group in response["Groups"]}
    return [found.get(name) for name in wanted]


def ask_for_states(trial: Trial, api: str) -> Operation:
    return trial.client.prepared(api, partial(states, wanted=trial.shared), ["Empty"] * trial.size,
                                 Groups=trial.shared)


def find_coordinators(trial: Trial) -> Operation:
    return trial.client.prepared(
        "FindCoordinator", lambda it: [one["NodeId"] for one in it["Coordinators"]],
        [1] * trial.size, CoordinatorKeys=trial.shared)


def fetch_all_offsets(trial: Trial) -> Operation:
    return trial.client.prepared(
        "OffsetFetch", lambda it: [of_partitions(one, "CommittedOffset") for one in it["Groups"]],
        [[1, 1]] * trial.size, Groups=[{"GroupId": name, "Topics": None} for name in trial.shared])


ROWS = [
    Row("offset-commit", "OffsetCommit, {} partitions", 20, commit_offsets,
        fixture=data.wide_topic),
    Row("offset-fetch", "OffsetFetch, {} partitions", 20, fetch_offsets, fixture=data.wide_topic),
    *(Row(name, what, 200, prepare, fixture=data.many_groups) for name, what, prepare in [
        ("list-groups", "ListGroups, {} groups", partial(ask_for_states, api="ListGroups")),
        ("describe-groups", "DescribeGroups, {} groups",
         partial(ask_for_states, api="DescribeGroups")),
        ("find-coordinators", "FindCoordinator, {} groups", find_coordinators),
        ("offset-fetch-groups", "OffsetFetch, all offsets of {} groups", fetch_all_offsets)]),
]
