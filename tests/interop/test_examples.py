"""The tests in examples/ pass, each run by the tools of its own language."""

import os
import subprocess
import sys
from pathlib import Path

import harness
import pytest

pytestmark = pytest.mark.mirroring

COMMANDS = {
    "python": [sys.executable, "-m", "pytest", "--noconftest", "-p", "no:cacheprovider"],
    "java": harness.java_command("LostResponseTest.java"),
    "go": ["go", "test", "-vet=off", "-gcflags=all=-N -l"],
    "javascript": ["node", "--test", "outage.test.mjs"],
}


@pytest.mark.parametrize("language", COMMANDS)
def test_example(language, tmp_path):
    (tmp_path / "heliograph").symlink_to(harness.heliograph_binary().resolve())
    environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}", "CGO_ENABLED": "0",
                   "GOPROXY": "off", "no_proxy": "127.0.0.1"}
    subprocess.run(COMMANDS[language], cwd=Path(__file__).parent / "examples" / language,
                   env=environment, timeout=140, check=True)
