"""The data directories in which each release leaves what the protections of mirrors store. That
needs level 2 of `heliograph.version`. Commit f33f308a wrote those of 0.1.0.

The archive VERSION-protections.tar.xz has the layout of the one in released_quorum.py, and also
the directory `dev` of a `heliograph dev --mirror-from`. `killed` and `stopped` come from two runs.
The first has its metadata only in the log, and the second in a snapshot. In both, node 3 has ended
before the others. save_released_protections.py writes the archive, and
server/test_released_protections.py checks it.
"""

import json

import harness
from harness.clusters.released_data import PASSWORD
from harness.mirroring.tombstones import FILLER

# The settings of the mirror `groups`. Nothing at the source is called `absent`.
GROUPS_SETTINGS = {
    "mirror.groups.exclude": "moved,absent",
    "mirror.topics.exclude": "absent",
    # Below level 2, this is stored only together with mirror.groups.sync.after.records.
    "mirror.offset.topics": "positions",
    "mirror.groups.sync.interval.ms": "100",
}
# What the comparison of that mirror with its source finds.
GROUPS_FINDINGS = {"exclusions-unmatched", "group-patterns-unmatched"}


def allow_login(source):
    """The source must not run yet."""
    source.nodes[1].settings["super.users"] += ";User:alice"


def new_dev(directory, *arguments):
    """Its data is in `directory / "data"`."""
    settings = {"log.retention.ms": -1, "mirror.topic.num.partitions": 1}
    return harness.Heliograph(1, settings, directory, arguments=arguments)


def mirror_from(source):
    """The options with which `dev` logs in to the source, and copies the topic `selected`."""
    login = source.directory / "login.properties"
    login.write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"
        "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required "
        f'username="alice" password="{PASSWORD}";\n')
    return ["--mirror-from", source.login_address, "--topics", "selected",
            "--mirror-config", login]


def preview_stop(standby, mirror):
    return json.loads(standby.mirrors().must(
        "--stop", "--mirror", mirror, "--topics", ".*", "--dry-run", "--json"))


def findings(standby, mirror):
    """The codes of the mirror's latest check."""
    return {finding["code"] for finding in preview_stop(standby, mirror)["check"]["findings"]}


def problems(table):
    """The fields of each problem of the topic and its partition, by its code."""
    (row,) = table.cli.rows(table.name, table.name)
    return {problem["code"]: problem.get("fields")
            for problem in [*row["topicProblems"], row["reason"]] if problem}


def compact_until(table, check):
    """Writes to the standby until `check` accepts the keys of its records. Compaction needs new
    records, and leaves the active segment alone."""
    def is_done():
        table.write_locally(**{FILLER: "."})
        return check(table.destination.keys(table.name))
    harness.eventually(is_done, 60, f"a compaction of {table.name}", interval=0.1)


def assert_keeps_tombstone(table):
    """The tombstone of `bob` outlasts three compactions, of which the second could remove it."""
    for value in "first", "second", "third":
        table.write_locally(ann=value)
        compact_until(table, lambda keys: keys.count("ann") == 1)

    records = table.destination.read(table.name)
    assert [record.value() for record in records if record.key() == b"bob"] == [None]
