"""Sends the same generated requests, of every API and version, to Kafka and to Heliograph, and
compares the error codes. `differences.txt` lists the accepted differences with their reasons."""

import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import harness
import pytest
from harness.clients import confluent
from harness.protocol import wire
from harness.protocol.filled_requests import schemas
from harness.protocol.share_offsets import ShareGroup
from harness.protocol.varied_requests import FRESH, TOPIC, TOPIC_ID, Request, Response

SETTINGS = {"auto.create.topics.enable": "false", "group.initial.rebalance.delay.ms": 0,
            "share.coordinator.state.topic.num.partitions": 1}
DELETE_TOPICS = 20


def served(cluster):
    with wire.Connection(cluster.bootstrap) as connection:
        return wire.api_versions(connection)


def prepare(cluster):
    """Creates the topic and loads the coordinators. Returns the topic's id."""
    harness.create_topic(cluster, TOPIC, 1)
    confluent.commit(cluster, "first", TOPIC, [0])
    confluent.producer(cluster, **{"transactional.id": "first"}).init_transactions(60)
    assert ShareGroup(cluster, "queue", TOPIC).alter(0) == 0
    with wire.Connection(cluster.bootstrap) as connection:
        return wire.topic_id(connection, TOPIC).int


def outcomes(cluster, versions):
    """The error codes for each request, by its description."""
    requests, responses, topic_id, found = schemas(), schemas("response"), prepare(cluster), {}
    for key, version in versions:
        request, response = Request(requests[key], version), Response(responses[key], version)
        for variant in request.variants():
            body = request.body(variant, {TOPIC_ID: topic_id, FRESH: f"n{len(found)}"})
            try:
                with wire.Connection(cluster.bootstrap) as connection:
                    reader, _ = connection.call(key, version, body, request.flexible)
                outcome = ",".join(map(str, response.errors(reader))) or "0"
            except TimeoutError:
                outcome = "silent"
            except ConnectionRefusedError:
                outcome = "down"
            except ConnectionError:
                outcome = "closed"
            change = "".join(f"{path.split('.', 1)[1]}={it}" for path, it in variant.items())
            api = request.schema.type.removesuffix("Request")
            found[f"{api} v{version} {change or 'plain'}"] = outcome
    return found


@pytest.mark.long
@pytest.mark.timeout(600)
def test_generated_requests_get_kafkas_error_codes(tmp_path):
    with (harness.Kafka(overrides=SETTINGS) as kafka,
          harness.Heliograph(nodes=1, overrides=SETTINGS) as cluster,
          ThreadPoolExecutor() as pool):
        here, versions, differences = served(cluster), [], []
        for key, (oldest, newest) in served(kafka).items():
            for version in range(oldest, newest + 1):
                if key in here and here[key][0] <= version <= here[key][1]:
                    versions.append((key, version))
                else:
                    differences.append(f"key {key} v{version}: not served")
        versions.sort(key=lambda it: (it[0] == DELETE_TOPICS, it))
        theirs, ours = pool.map(lambda it: outcomes(it, versions), [kafka, cluster])
    print(f"{len(ours)} requests, {list(theirs.values()).count('0')} of them valid for Kafka")
    assert len(ours) > 3000
    differences += [f"{name}: {theirs[name]} / {ours[name]}"
                    for name in ours if ours[name] != theirs[name]]
    (tmp_path / "found.txt").write_text("\n".join(differences))
    lines = Path(__file__).with_name("differences.txt").read_text().splitlines()
    accepted = [re.compile(line) for line in lines if line and not line.startswith("#")]
    unexpected = [it for it in differences if not any(rule.fullmatch(it) for rule in accepted)]
    assert not unexpected, "\n".join(unexpected)
    unused = [rule.pattern for rule in accepted if not any(map(rule.fullmatch, differences))]
    assert not unused, "these differences are gone: remove them from differences.txt"
