"""Runs `heliograph kafka-configs`, and Kafka's own tool for comparison."""

import subprocess

import harness


def run(cluster, *arguments):
    command = [cluster.binary, "kafka-configs", "--bootstrap-server", cluster.bootstrap,
               *arguments]
    return subprocess.run([str(part) for part in command], text=True, capture_output=True,
                          timeout=60)


def must(cluster, *arguments):
    done = run(cluster, *arguments)
    assert done.returncode == 0, f"{arguments}: {done.stdout}{done.stderr}"
    return done.stdout


def refused(cluster, *arguments):
    done = run(cluster, *arguments)
    assert done.returncode == 1 and not done.stdout, done.stdout
    return done.stderr


def kafkas(cluster, *arguments):
    """What Kafka's own tool prints."""
    return harness.tool("ConfigCommand", "--bootstrap-server", cluster.bootstrap, *arguments)
