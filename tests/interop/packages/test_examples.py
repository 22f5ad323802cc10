"""The tests in examples/ pass, each run by the tools of its own language.

Those in Python and JavaScript use our packages from their sources; test_release.py installs them.
Those for Maven and Gradle download libraries, so they are long tests of test_java_packages.py.
"""

import os
import subprocess
import sys

import harness
import pytest
from harness.packages import package_sources

pytestmark = pytest.mark.mirroring

COMMANDS = {
    "python": [sys.executable, "-m", "pytest", "-p", "no:cacheprovider",
               "-p", "heliograph.pytest_plugin"],
    "go": ["go", "test", "-vet=off", "-gcflags=all=-N -l"],
    "javascript": ["node", "--test"],
}


@pytest.mark.parametrize("language", COMMANDS)
def test_example_passes(language, tmp_path):
    (tmp_path / "heliograph").symlink_to(harness.heliograph_binary().resolve())
    environment = {**package_sources.environment(), "PATH": f"{tmp_path}:{os.environ['PATH']}",
                   "CGO_ENABLED": "0", "GOPROXY": "off", "no_proxy": "127.0.0.1"}
    directory = package_sources.EXAMPLES / language
    if language == "javascript":
        directory = package_sources.javascript_project(tmp_path, directory.glob("*.mjs"))
    subprocess.run(COMMANDS[language], cwd=directory, env=environment, timeout=140, check=True)
