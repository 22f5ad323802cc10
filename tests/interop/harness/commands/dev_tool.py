"""Runs a `heliograph dev` that is expected to exit at once, and checks such an exit."""

import subprocess

import harness


def dev(*arguments, timeout=30):
    command = [harness.heliograph_binary(), "dev", *arguments]
    return subprocess.run([str(part) for part in command], text=True, capture_output=True,
                          timeout=timeout)


def error_lines(stderr):
    """Without empty lines, and without a debug build's notice, which has its own tests."""
    return [line for line in stderr.splitlines()
            if line.strip() and not line.startswith("This build is unoptimised.")]


def assert_one_sentence(done, *words):
    assert done.returncode == 1, (done.returncode, done.stdout, done.stderr)
    lines = error_lines(done.stderr)
    assert len(lines) == 1, done.stderr
    for word in words:
        assert word in lines[0], lines[0]
