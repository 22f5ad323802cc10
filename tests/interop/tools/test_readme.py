"""The five uses in the README work as they are printed, except for their ports."""

import contextlib
import re
import shlex
import sys
import sysconfig
from pathlib import Path

import harness
import pytest
from harness.commands.guides import Ports, Shell, blocks, page

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

README = (harness.ROOT / "README.md").read_text()
# pip finds the build backend and the clients among the packages of this test run, and so needs no
# network. Despite its name, the last variable turns isolation off with 0.
OFFLINE = (f"PYTHONPATH={shlex.quote(sysconfig.get_path('purelib'))} PIP_NO_INDEX=1 "
           "PIP_NO_BUILD_ISOLATION=0")


@pytest.fixture
def paste(tmp_path):
    """Runs a block in a directory that looks like a clone after `cargo run -- demo`."""
    ports, samples = Ports(), "config/samples/cluster"
    (tmp_path / samples).mkdir(parents=True)
    for file in (harness.ROOT / samples).iterdir():
        (tmp_path / samples / file.name).write_text(ports.replace(file.read_text()))
    for name in "src", "tests":
        (tmp_path / name).symlink_to(harness.ROOT / name)

    def run(block, until=""):
        output = shell.run(ports.replace(block), timeout=180)
        print(block, output)
        assert "command failed" not in output
        shell.await_output(until)
        return output

    with contextlib.closing(Shell(tmp_path)) as shell:
        path = shlex.quote(f"{Path(sys.executable).parent}:/usr/bin:/bin")
        shell.run("mkdir target; mv bin target/debug; unset HELIOGRAPH_BIN PYTEST_ADDOPTS\n"
                  f"export TMPDIR=$PWD PATH={path} {OFFLINE}\n"
                  "trap 'echo command failed' ERR")
        yield run


def test_five_uses_work_when_pasted_in_order(paste):
    _cargo, dev, servers, standby, chaos, admin, mirror, tests, end = blocks("sh", README)
    paste(dev, until="Ctrl-C stops it")
    paste(servers, until="(?s)(Ready:.*){3}")
    assert re.search("(?s)READY.*FAILED OVER.*Start your applications", paste(standby))
    assert re.search(r"killed.* node/\d/partition/orders-0", paste(chaos))
    paste(admin, until="kafka-mirrors connects to")
    assert "MIRRORING" in paste(mirror)
    # This record has gone from the standby to the first cluster, and from there to the third.
    assert "hello" in paste("heliograph kafka-console-consumer --bootstrap-server 127.0.0.1:9492 "
                            "--topic orders --from-beginning --max-messages 1")
    choices = paste("heliograph chaos status || true")
    assert len(re.findall(r"--http \S+ +for the cluster at 127", choices)) == 2
    paste("kill $!; wait $!; heliograph chaos status")
    assert "1 passed" in paste(tests)
    paste(end)


def test_readme_and_failback_guide_name_the_same_limits():
    def section(text):
        return " ".join(text.split("## What does not work yet")[1].split("##")[0].split())

    limits = re.findall(r"\*\*(.*?)[.,]\*\*", section(page("failback")))
    assert limits and all(limit in section(README) for limit in limits)
