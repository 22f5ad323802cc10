"""Base images for a box's Docker, made of this machine's files, because it has no registry."""

import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

from harness.clients import postgresql

PACKAGES = ["confluent_kafka", "psycopg", "typing_extensions"]
UNUSED = ["test", "site-packages", "config-3*", "idlelib", "ensurepip", "*.opt-?.pyc", "*.a"]
# Like the official image, it takes TCP connections only after its first scripts have run.
START_POSTGRESQL = """#!/bin/sh
set -e
if [ "$(id -u)" = 0 ]; then
    chown postgres "$PGDATA" && chmod 700 "$PGDATA"
    exec start-stop-daemon --start --chuid postgres --exec "$0"
fi
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    initdb --no-sync --no-locale -E UTF8 --auth=trust
    echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
    cat /docker-entrypoint-initdb.d/*.sql | postgres --single -j postgres
fi
exec postgres --listen_addresses='*' --fsync=off
"""


def add_python(name):
    """Adds an image with `python`, confluent-kafka and psycopg."""
    program, library = Path(sys.executable).resolve(), Path(sysconfig.get_path("stdlib"))
    site = Path(sysconfig.get_path("platlib"))
    packages = [path for package in PACKAGES for path in site.glob(f"{package}*")]
    extensions = [file for path in [library / "lib-dynload", *packages]
                  for file in path.glob("*.so*")]
    with tempfile.TemporaryDirectory() as directory:
        root = system(Path(directory))
        (root / "bin" / "python").symlink_to(program)
        add(name, root, [program, library, *packages, *libraries(program, *extensions)],
            [f"ENV PYTHONPATH={site}"])


def add_postgresql(name):
    """Adds an image that runs PostgreSQL, after the scripts in /docker-entrypoint-initdb.d."""
    assert postgresql.PROGRAMS.exists(), "PostgreSQL is missing: run scripts/setup.sh long"
    # A link on the way would be missing in the image.
    installed = postgresql.PROGRAMS.resolve()
    home, data = installed.parent, "/var/lib/postgresql/data"
    programs = [installed / it for it in ["postgres", "initdb", "psql", "pg_isready"]]
    with tempfile.TemporaryDirectory() as directory:
        root = system(Path(directory))
        (root / data[1:]).mkdir(parents=True)
        (root / "bin" / "start").write_text(START_POSTGRESQL)
        (root / "bin" / "start").chmod(0o755)
        add(name, root, [*programs, home / "lib", home / "share", *libraries(*programs)],
            [f"ENV PATH={installed}:/bin PGDATA={data}", f"VOLUME {data}",
             'CMD ["/bin/start"]'])


def system(root):
    """Fills `root` with a shell, its usual commands, and two users."""
    root.chmod(0o755)
    for name in ["bin", "etc", "tmp"]:
        (root / name).mkdir()
    (root / "tmp").chmod(0o1777)
    shutil.copy(shutil.which("busybox"), root / "bin")
    for applet in set(subprocess.check_output(["busybox", "--list"], text=True).split()):
        if applet != "busybox":
            (root / "bin" / applet).symlink_to("busybox")
    (root / "etc" / "passwd").write_text("root:x:0:0::/:/bin/sh\npostgres:x:70:70::/:/bin/sh\n")
    (root / "etc" / "group").write_text("root:x:0:\npostgres:x:70:\n")
    return root


def libraries(*programs):
    printed = subprocess.run(["ldd", shutil.which("busybox"), *programs], text=True,
                             capture_output=True).stdout
    found = re.findall(r"(/\S+) \(0x", printed)
    return sorted({path for path in found if ".." not in path})


def add(name, root, files, instructions):
    """Imports `root`, with these files of the machine under their own paths."""
    for file in map(Path, files):
        copy = root / file.relative_to("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        if file.is_dir():
            shutil.copytree(file, copy, symlinks=True, ignore=shutil.ignore_patterns(*UNUSED))
        elif not copy.exists():
            shutil.copy(file, copy)
    changes = [f"--change={instruction}" for instruction in instructions]
    with subprocess.Popen(["tar", "-cC", root, "."], stdout=subprocess.PIPE) as tar:
        subprocess.run(["docker", "import", *changes, "-", name], stdin=tar.stdout, check=True)
