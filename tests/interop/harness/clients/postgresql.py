"""A PostgreSQL whose changes Debezium can read. `scripts/setup.sh long` installs it."""

import os
import subprocess

import harness

PROGRAMS = harness.ROOT / "target" / "postgresql" / "bin"
# PostgreSQL refuses to run as root. In a user namespace, it can still use root's directories.
NOT_ROOT = ["unshare", "--user", "--map-user=nobody"] if os.geteuid() == 0 else []


class PostgreSQL:
    """Its user and its database are both called `postgres`."""

    def __init__(self, directory):
        self.directory, self.port, self.process = directory, harness.free_ports(1)[0], None

    def __enter__(self):
        assert PROGRAMS.exists(), "PostgreSQL is missing: run scripts/setup.sh long"
        subprocess.run([*NOT_ROOT, PROGRAMS / "initdb", "--no-sync", "--no-locale", "-E", "UTF8",
                        "--auth=trust", "--username=postgres", self.directory], check=True)
        command = [*NOT_ROOT, PROGRAMS / "postgres", "-D", self.directory, f"--port={self.port}",
                   "--wal_level=logical", "--fsync=off", "--unix_socket_directories="]
        self.process = harness.Process(command, self.directory / "server.log")
        harness.eventually(lambda: self.query("SELECT 1"), 60, "PostgreSQL", interval=0.2)
        return self

    def __exit__(self, *_):
        self.process.stop()

    def query(self, statement):
        """Returns a line for each row."""
        url = f"postgresql://postgres@127.0.0.1:{self.port}/postgres"
        done = subprocess.run([PROGRAMS / "psql", "-XAtq", "-c", statement, url], text=True,
                              capture_output=True, timeout=60)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()
