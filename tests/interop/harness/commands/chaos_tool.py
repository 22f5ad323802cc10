"""Runs `heliograph chaos` against a cluster of one process or several."""

import shlex

from harness.clusters import servers


def command(cluster, line):
    """The command line, for a tool that keeps running."""
    return [cluster.binary, "chaos", "--http", cluster.http, *shlex.split(line)]


def run(cluster, line, code=0):
    """Runs the tool to its end, and returns the finished process."""
    token = {"HELIOGRAPH_TOKEN": cluster.token} if cluster.token else {}
    done = servers.run(*command(cluster, line)[1:], environment=token)
    assert done.returncode == code, done.stdout + done.stderr
    return done


def lines(cluster, line):
    return run(cluster, line).stdout.splitlines()
