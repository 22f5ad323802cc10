"""The order and the verdicts of scripts/check.sh, with stand-ins for the programs that it runs."""

import os
import re
import shutil
import subprocess

import harness
import pytest

pytestmark = pytest.mark.quick

PROGRAMS = ["path/cargo", "path/shellcheck", "scripts/setup.sh", "target/linters/bin/ruff",
            "target/linters/node_modules/.bin/biome", ".venv/bin/python", ".venv/bin/pytest",
            "target/debug/heliograph"]
# It fails if its name and arguments match $FAILING.
STAND_IN = """#!/usr/bin/env bash
call="${0##*/} $*"
echo "$call" >>target/calls
[[ ! $call =~ $FAILING ]] || { echo "error: planted in $call"; exit 1; }
"""


class Run:
    """A run of the gate in a repository that holds nothing else."""

    def __init__(self, root, *arguments, failing="^$"):
        for name in PROGRAMS:
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(STAND_IN)
            (root / name).chmod(0o755)
        shutil.copy(harness.ROOT / "scripts/check.sh", root / "scripts")
        (root / "a.rs").write_text('#[ignore = "java: a"]\nfn a\n#[ignore = "long: b"]\nfn b\n')
        (root / ".gitignore").write_text("target\n")
        subprocess.run(["git", "init", "-q"], cwd=root, check=True)
        environment = {"PATH": f"{root}/path:{os.environ['PATH']}", "FAILING": failing,
                       "HOME": str(root)}
        done = subprocess.run(["bash", "scripts/check.sh", *arguments], cwd=root, env=environment,
                              capture_output=True, text=True)
        self.code, self.output = done.returncode, done.stdout
        self.verdicts = dict(re.findall(r"^(\w+) +(ok|FAILED|not run)", self.output, re.M))
        calls = root / "target/calls"
        self.calls = calls.read_text().splitlines() if calls.exists() else []

    def steps(self, verdict):
        return [name for name in self.verdicts if self.verdicts[name] == verdict]


def test_linters_run_before_large_downloads_and_builds(tmp_path):
    run = Run(tmp_path)
    assert run.code == 0 and set(run.verdicts.values()) == {"ok"}, run.output
    assert list(run.verdicts)[:8] == ["needs", "crates", "fmt", "tidy", "linters", "ruff",
                                      "shell", "js"]
    assert run.calls.index("setup.sh ") > run.calls.index("setup.sh linters")


def test_one_run_names_the_failures_of_different_steps(tmp_path):
    run = Run(tmp_path, failing="-p heliograph-tidy|^ruff|^pytest")
    assert run.code == 1
    assert run.steps("FAILED") == ["tidy", "ruff", "interop"] and not run.steps("not run")
    assert "error: planted in ruff" in run.output
    assert "\nfailed: tidy ruff interop\n" in run.output


@pytest.mark.parametrize("arguments, failing, not_run", [
    ([], "--no-run", ["rust", "java", "kafka", "interop", "sim"]),
    ([], "setup.sh --check", ["setup", "deny", "java", "kafka", "interop"]),
    ([], "setup.sh linters", ["ruff", "shell", "js"]),
    (["--long"], "--no-run", ["rust", "interop", "kafka", "sim"]),
    (["--long"], "--release", ["interop"]),
])
def test_only_steps_that_depend_on_a_failed_one_are_left_out(tmp_path, arguments, failing,
                                                             not_run):
    run = Run(tmp_path, *arguments, failing=failing)
    [failed] = run.steps("FAILED")
    assert run.code == 1 and run.steps("not run") == not_run
    assert run.output.count(f"not run, because {failed} failed") == len(not_run)


def test_named_steps_run_alone_and_unknown_names_fail(tmp_path):
    run = Run(tmp_path, "tidy", "tydi")
    assert run.verdicts == {"tidy": "ok"}
    assert run.code == 1 and "no step called 'tydi'" in run.output
