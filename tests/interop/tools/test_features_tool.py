"""`heliograph kafka-features` and Kafka's own tool: the levels of features, and mirroring with its
feature disabled."""

import re
import struct
import subprocess

import harness
import pytest
from harness.protocol import wire

pytestmark = pytest.mark.mirroring

UPDATE_FEATURES = 57
INVALID_UPDATE_VERSION = 95


def run(cluster, *arguments):
    command = [cluster.binary, "kafka-features", "--bootstrap-server", cluster.bootstrap,
               *arguments]
    return subprocess.run([str(part) for part in command], text=True, capture_output=True,
                          timeout=60)


def kafkas(cluster, *arguments):
    """Runs Kafka's own tool."""
    return harness.tool("FeatureCommand", "--bootstrap-server", cluster.bootstrap, *arguments,
                        check=False)


def without_epoch(text):
    return re.sub(r"Epoch: \d+", "Epoch: N", text)


def level(cluster):
    return re.search(r"mirror.version .*FinalizedVersionLevel: (\d)",
                     run(cluster, "describe").stdout).group(1)


def both(cluster, *arguments):
    """Runs a command that changes nothing with both tools, which must agree."""
    ours, theirs = run(cluster, *arguments), kafkas(cluster, *arguments)
    assert without_epoch(ours.stdout) == without_epoch(theirs.stdout)
    assert (ours.returncode, ours.stderr.strip()) == (theirs.returncode, theirs.stderr.strip())
    return ours.stdout


def test_output_matches_kafka_features(single):
    described = both(single, "describe")
    assert "SupportedMinVersion: 3.3-IV3 " in described
    assert re.search(r"heliograph.version\s.*FinalizedVersionLevel: 3\s", described)
    assert both(single, "downgrade", "--feature", "mirror.version=0", "--dry-run") == (
        "mirror.version can be downgraded to 0.\n")
    refused = both(single, "upgrade", "--feature", "share.version=2", "--feature",
                   "mirror.version=1")
    assert refused.count("Could not upgrade ") == 2 and refused.count("levels 0 to 1.") == 2
    disabled = run(single, "disable", "--feature", "mirror.version", "--dry-run")
    assert disabled.stdout == "mirror.version can be disabled.\n"
    assert level(single) == "1"


def test_update_features_version_0_is_served(single):
    """Version 0 has no upgrade types, and its response a result for each feature."""
    def update(level, allow_downgrade):
        row = (wire.compact_string("mirror.version") + struct.pack(">h?", level, allow_downgrade)
               + wire.TAGS)
        body = struct.pack(">i", 10_000) + wire.compact_array([row]) + wire.TAGS
        with wire.Connection(single.bootstrap) as connection:
            reader, _ = connection.call(UPDATE_FEATURES, 0, body)
        reader.int32()
        error, message = reader.int16(), reader.compact_string()
        results = reader.compact_array(
            lambda: (reader.compact_string(), reader.int16(), reader.compact_string(),
                     reader.tags()))
        return error, message, [result[:2] for result in results]

    done = (0, None, [("mirror.version", 0)])
    error, message, results = update(0, False)
    assert (error, results) == (INVALID_UPDATE_VERSION, []) and "use downgrade" in message
    assert update(0, True) == done and level(single) == "0"
    assert update(1, False) == done and level(single) == "1"


def test_disabled_mirroring_stays_off_until_it_is_enabled_again(single, source):
    mirrors = single.mirrors()
    mirrors.create("blocking", source.bootstrap)
    refused = run(single, "downgrade", "--feature", "mirror.version=0")
    assert refused.returncode == 1 and "Delete the mirrors first: blocking." in refused.stdout
    assert level(single) == "1"
    mirrors.must("--delete", "--mirror", "blocking")

    lowered = kafkas(single, "downgrade", "--feature", "mirror.version=0")
    assert lowered.stdout == "mirror.version was downgraded to 0.\n", lowered.stderr
    single.kill()
    single.restart()
    assert level(single) == "0"
    for arguments in [("--list",), ("--describe",), ("--delete", "--mirror", "m"),
                      ("--start", "--mirror", "m", "--topics", "t"),
                      ("--stop", "--mirror", "m", "--topics", "t")]:
        done = mirrors.run(*arguments)
        assert done.returncode == 1 and "UNSUPPORTED_VERSION (35): " in done.stderr, done.stderr
        assert "kafka-features upgrade --feature mirror.version=1" in done.stderr

    raised = run(single, "upgrade", "--feature", "mirror.version=1")
    assert raised.stdout == "mirror.version was upgraded to 1.\n", raised.stderr
    mirrors.create("allowed", source.bootstrap)
    assert "allowed" in mirrors.must("--list")
    mirrors.must("--delete", "--mirror", "allowed")
