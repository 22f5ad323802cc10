"""Runs a `heliograph dev` that is expected to exit at once."""

import subprocess

import harness


def dev(*arguments, timeout=30):
    command = [harness.heliograph_binary(), "dev", *arguments]
    return subprocess.run([str(part) for part in command], text=True, capture_output=True,
                          timeout=timeout)


def assert_one_sentence(done, *words):
    assert done.returncode == 1, (done.returncode, done.stdout, done.stderr)
    lines = [line for line in done.stderr.splitlines() if line.strip()]
    assert len(lines) == 1, done.stderr
    for word in words:
        assert word in lines[0], lines[0]
