"""Rows over TLS, and with many ACLs."""

import contextlib
import ssl
from collections.abc import Iterator
from itertools import batched

import harness

from features import data, stages
from features.client import Fields
from features.records import Writer, fetching
from features.rows import Operation, Row, Trial
from features.stages import Side
from features.topics import connecting

ANY, TOPIC, CLUSTER = 1, 2, 4
LITERAL, PREFIXED = 3, 4
ALL, WRITE, ALTER, DESCRIBE = 2, 4, 7, 8
ALLOW = 3
ANONYMOUS = "User:ANONYMOUS"


def tls(trial: Trial) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(trial.side.cluster.tls["ssl.ca.location"])
    return context


def produce_over_tls(trial: Trial) -> Operation:
    return Writer(trial, data.plain_batch(trial.size), client=trial.connect(tls(trial)))


def fetch_over_tls(trial: Trial) -> Operation:
    return fetching(trial, data.plain_batch(67), trial.size, trial.connect(tls(trial)))


def acl(kind: int, name: str, pattern: int, principal: str, operation: int) -> Fields:
    return {"ResourceType": kind, "ResourceName": name, "ResourcePatternType": pattern,
            "Principal": principal, "Host": "*", "Operation": operation, "PermissionType": ALLOW}


def acls_of(principal: str) -> Fields:
    return {"ResourceTypeFilter": ANY, "ResourceNameFilter": None, "PatternTypeFilter": ANY,
            "PrincipalFilter": principal, "HostFilter": None, "Operation": ANY,
            "PermissionType": ANY}


@contextlib.contextmanager
def many_acls(side: Side, count: int) -> Iterator[None]:
    """Other users have one ACL each. They stay, because the larger set contains the smaller.

    The cluster and all topics have ACLs, so nothing is allowed for lack of one. The client may not
    write idempotently to the cluster, so a producer id requires a topic that it may write to."""
    own = [acl(CLUSTER, "kafka-cluster", LITERAL, ANONYMOUS, ALTER),
           acl(TOPIC, "bench-", PREFIXED, ANONYMOUS, ALL),
           acl(TOPIC, "*", LITERAL, "User:monitor", DESCRIBE)]
    # Their names come before and after that of the client's topics.
    others = [acl(TOPIC, f"{'at'[number // 2 % 2]}-team-{number}", (LITERAL, PREFIXED)[number % 2],
                  f"User:{number}", WRITE) for number in range(count)]
    with side.connect() as client:
        for some in batched(own + others, 2500, strict=False):
            client.ask("CreateAcls", Creations=some)
        last = acls_of(others[-1]["Principal"])
        harness.eventually(lambda: client.ask("DescribeAcls", **last)["Resources"], 120, "ACLs")
    yield


def init_producer_id(trial: Trial) -> Operation:
    fields = {"TransactionalId": None}
    trial.client.insist("InitProducerId", **fields)
    return trial.client.prepared("InitProducerId", lambda it: it["ProducerId"] >= 0, True,
                                 **fields)


def describe_acls(trial: Trial) -> Operation:
    return trial.client.prepared("DescribeAcls", lambda it: len(it["Resources"]), 1,
                                 **acls_of("User:0"))


ROWS = [
    *(Row(name, what, small, prepare, stage=stages.secured) for name, what, small, prepare in [
        ("tls-produce", "Produce over TLS, a batch of {} records", 50, produce_over_tls),
        ("tls-fetch", "Fetch over TLS, {} batches of 16 kB", 6, fetch_over_tls),
        ("tls-connect", "{} connection(s) with TLS", 1,
         lambda trial: connecting(trial, tls(trial)))]),
    *(Row(name, what, 5000, prepare, stage=stages.secured, fixture=many_acls)
      for name, what, prepare in [
        ("acls-init-producer", "InitProducerId, with {} ACLs", init_producer_id),
        ("acls-produce", "Produce of one record, with {} ACLs",
         lambda trial: Writer(trial, data.plain_batch())),
        ("acls-describe", "DescribeAcls for one user, with {} ACLs", describe_acls)]),
]
