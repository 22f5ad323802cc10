"""Finds the heliograph binary."""

import os
import shutil
from importlib import metadata

from .errors import HeliographError


def binary() -> str:
    """The path in HELIOGRAPH_BIN, else the binary of this package, else the one on the PATH."""
    found = os.environ.get("HELIOGRAPH_BIN") or _installed() or shutil.which("heliograph")
    if not found:
        raise HeliographError("no heliograph binary: put it on the PATH, or set HELIOGRAPH_BIN to "
                              "its absolute path. In a clone of Heliograph, `cargo build` writes "
                              "it to target/debug.")
    return found


def _installed() -> str | None:
    """Asks the installer's record, because the environment need not be activated."""
    try:
        files = metadata.files("heliograph") or []
    except metadata.PackageNotFoundError:
        return None
    paths = (os.path.realpath(str(file.locate())) for file in files if file.name == "heliograph")
    return next((path for path in paths if os.path.isfile(path)), None)
