"""Prints segments with `heliograph kafka-dump-log`, and with Kafka's own tool."""

import json
import subprocess

import harness
from harness.clusters import segments

COMPLAINTS = ("ismatch", "isvalid: false", "corrupt", "Found timestamp", "Could not",
              "should be", "not found", "Exception")


def run(files, *options):
    command = [harness.heliograph_binary(), "kafka-dump-log", *options, "--files",
               ",".join(map(str, files))]
    return subprocess.run([str(part) for part in command], text=True, capture_output=True,
                          timeout=60)


def must(files, *options):
    done = run(files, *options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def mirror_states(cluster):
    """The key and value of each record of __mirror_state; a tombstone's value is None."""
    logs = [log for log in segments.find(cluster.data(), "__mirror_state-*/*.log")
            if log.stat().st_size]
    decoder, records = json.JSONDecoder(), []
    for line in must(logs, "--mirror-state-decoder").splitlines():
        if line.startswith("| offset: "):
            key, _ = decoder.raw_decode(line.split(" key: ", 1)[1])
            value = line.split(" payload: ", 1)[1]
            records.append((key, None if value == "<DELETE>" else json.loads(value)))
    return records


def dump(files, *options):
    """DumpLogSegments over the files; fails on any complaint and returns its lines."""
    done = harness.tool("DumpLogSegments", *options, "--files", ",".join(map(str, files)),
                        check=False)
    lines = (done.stdout + done.stderr).splitlines()
    bad = [line for line in lines if any(complaint in line for complaint in COMPLAINTS)]
    assert done.returncode == 0 and not bad, "\n".join(bad or lines)
    return lines
