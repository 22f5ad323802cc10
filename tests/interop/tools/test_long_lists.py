"""Lists of thousands of plain names work up to the length that Kafka's protocol allows."""

import subprocess

import harness
import pytest
from confluent_kafka.admin import NewTopic

LIST_BYTES_MAX = 32_767
NAMES = [f"a.events{number}.v1" for number in range(2_000)]


def list_of(length):
    names = ",".join(NAMES) + ","
    return names + "x" * (length - len(names))


@pytest.fixture(scope="module")
def cluster():
    with harness.Heliograph(nodes=1) as source, harness.Heliograph(nodes=1) as destination:
        for topic in (NAMES[-1], "a.other.v1"):
            harness.create_topic(source, topic, 1)
        destination.source_address = source.bootstrap
        yield destination


def alter(cluster, mirror, key, value):
    command = [cluster.binary, "kafka-configs", "--bootstrap-server", cluster.bootstrap, "--alter",
               "--entity-type", "mirrors", "--entity-name", mirror, "--add-config",
               f"{key}=[{value}]"]
    return subprocess.run(command, text=True, capture_output=True, timeout=30)


def test_lists_at_the_limit_select_their_topics(cluster):
    mirrors = cluster.mirrors()
    longest = list_of(LIST_BYTES_MAX)
    mirrors.create("longest", cluster.source_address,
                   **{"mirror.groups.include": longest, "mirror.topics.exclude": longest})
    changed = alter(cluster, "longest", "mirror.groups.exclude", longest)
    assert changed.returncode == 0, changed.stderr

    mirrors.must("--start", "--mirror", "longest", "--topics", "a.*", "--exclude", longest)

    assert [row["topic"] for row in mirrors.describe("longest")] == ["a.other.v1"]


@pytest.mark.parametrize("length", [LIST_BYTES_MAX + 1, 100_000])
def test_longer_list_is_refused_with_its_length_and_the_limit(cluster, length, tmp_path):
    mirrors = cluster.mirrors()
    mirror = f"refused-{length}"
    too_long = list_of(length)
    file = tmp_path / "mirror.properties"
    file.write_text(f"bootstrap.servers={cluster.source_address}\n"
                    f"mirror.groups.include={too_long}\n")
    mirrors.create(mirror, cluster.source_address)

    for done in [
        mirrors.run("--create", "--mirror", "never", "--mirror-config", file),
        mirrors.run("--start", "--mirror", mirror, "--topics", "a.*", "--exclude", too_long),
        alter(cluster, mirror, "mirror.groups.include", too_long),
    ]:
        assert done.returncode == 1
        assert f"has {length} bytes" in done.stderr, done.stderr[:500]
        assert f"Kafka's protocol allows {LIST_BYTES_MAX}" in done.stderr
        assert len(done.stderr) < 500


@pytest.mark.long
@pytest.mark.timeout(600)
def test_more_topics_than_a_setting_holds_are_started_and_stopped_by_name(cluster):
    names = [f"search.billing.events{number}.v1" for number in range(2_500)]
    admin = harness.admin(cluster.source_address)
    for created in admin.create_topics([NewTopic(name, 1, 1) for name in names]).values():
        created.result(120)
    mirrors = cluster.mirrors()
    mirrors.create("named", cluster.source_address)

    for action, state in ("--start", "MIRRORING"), ("--stop", "STOPPED"):
        mirrors.must(action, "--mirror", "named", "--topics", ",".join(names), timeout=200)

        def has_reached(state=state):
            rows = mirrors.describe("named")
            return sorted(row["topic"] for row in rows if row["state"] == state) == sorted(names)
        harness.eventually(has_reached, 200, state, 2)
