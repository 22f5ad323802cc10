"""Rows of the web console: the requests behind its pages. They have no peer."""

from features import data, stages
from features.client import expect
from features.rows import Operation, Row, Trial
from features.web import Web


def console(trial: Trial) -> Web:
    return Web(trial, trial.side.cluster.http)


def listing(trial: Trial, route: str) -> Operation:
    web = console(trial)
    return lambda: expect(web.call(f"/api/{route}?filter=bench-")["total"], trial.size)


def actors(trial: Trial) -> Operation:
    web = console(trial)
    return lambda: expect(web.call("/api/actors")["total"] > trial.size, True)


def newest_records(trial: Trial) -> Operation:
    web, path = console(trial), f"/api/records?topic={trial.shared.name}"
    return lambda: expect(web.call(path)["records"][0]["offset"], trial.size - 1)


def search(trial: Trial) -> Operation:
    """For a text that no record has, in as many steps as the console needs."""
    web = console(trial)
    path = f"/api/search?topic={trial.shared.name}&partition=0&to_offset={trial.size}&text=refund"

    def operation() -> None:
        offset = searched = 0
        while offset < trial.size:
            step = web.call(f"{path}&from_offset={offset}")
            assert step["next_offset"] > offset, step
            offset, searched = step["next_offset"], searched + step["searched"]
        expect(searched, trial.size)
    return operation


ROWS = [Row(name, what, small, prepare, stage=stages.dev, fixture=fixture, peer=None)
        for name, what, small, prepare, fixture in [
    ("console-records", "the newest of {} records", 10_000, newest_records, data.long_topic),
    ("console-search", "a search through {} records", 10_000, search, data.long_topic),
    ("console-groups", "the first page of {} groups", 200,
     lambda trial: listing(trial, "groups"), data.many_groups),
    ("console-topics", "the first page of {} topics", 100,
     lambda trial: listing(trial, "topics"), data.many_topics),
    ("console-actors", "the actors of {} partitions", 100, actors, data.many_topics)]]
