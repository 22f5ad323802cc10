"""Runs a container image without a container engine: in a chroot, with namespaces for processes,
mounts, the host name and the network. Needs root.

    with Engine(Image(archive, directory), directory) as engine:
        kafka = engine.run("kafka", {"KAFKA_NODE_ID": 1}, ports={9092: 9092})

As under Docker, containers find each other through DNS while they run, and the test reaches
published ports on its own loopback. Knows nothing about pytest.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import tarfile
import threading
from pathlib import Path

import yaml

import harness
from harness import namespaces

DEVICES = ["null", "random", "urandom", "zero"]
# Its arguments: the root, the host name, then the source and target of each bind mount up to "--".
PREPARE = """
root=$1; echo "$2" >/proc/sys/kernel/hostname; shift 2
mount -t proc proc "$root/proc"
while [ "$1" != -- ]; do mount --bind "$1" "$root$2"; shift 2; done
shift; exec "$@"
"""
# The environment of `docker compose`, for variables without a value.
EXPORTED = {"KAFKA_CONSOLE_TOKEN": "the-token-of-the-console"}


class Image:
    """The files and the configuration in an archive for `docker load`."""

    def __init__(self, archive, directory):
        self.archive, self.root = archive, directory / "root"
        self.root.mkdir()
        with tarfile.open(archive) as contents:
            (manifest,) = json.load(contents.extractfile("manifest.json"))
            self.tags = manifest["RepoTags"]
            self.config = json.load(contents.extractfile(manifest["Config"]))["config"]
            for layer in manifest["Layers"]:
                subprocess.run(["tar", "--numeric-owner", "-xpf", "-", "-C", self.root],
                               input=contents.extractfile(layer).read(), check=True)


class Container:
    """`volumes` maps paths in the container to directories of the test."""

    def __init__(self, image, directory, machine, name, variables, command, volumes):
        self.image, self.directory, self.machine, self.name = image, directory, machine, name
        self.command, self.volumes = command or image.config["Cmd"], volumes
        self.variables = [*image.config["Env"], f"HOSTNAME={name}",
                          *(f"{key}={value}" for key, value in variables.items())]
        self.root, self.process, self.starts = directory / "root", None, 0
        directory.mkdir()
        # Hard links: the programs are large. Scripts change other files in place, so copy those.
        subprocess.run(["cp", "-al", image.root, self.root], check=True)
        subprocess.run(["cp", "-a", "--remove-destination", image.root / "etc", image.root / "opt",
                        self.root], check=True)
        for device in DEVICES:
            self.write(f"/dev/{device}", "")
        self.write("/etc/hosts", f"127.0.0.1 localhost\n{machine.host} {name}\n")
        self.write("/etc/resolv.conf", f"nameserver {namespaces.CLIENT_HOST}\n")

    def write(self, path, text, mode=0o644):
        """Like `docker cp`: the file belongs to root, and appears complete."""
        staged = self.directory / "staged"
        staged.write_text(text)
        staged.chmod(mode)
        staged.replace(f"{self.root}{path}")

    def as_user(self, command):
        return ["chroot", f"--userspec={self.image.config['User']}", "--groups=", self.root,
                "/usr/bin/env", "-i", *self.variables, *command]

    def start(self):
        mounts = {**{f"/dev/{name}": f"/dev/{name}" for name in DEVICES}, **self.volumes}
        binds = [path for target, source in mounts.items() for path in (source, target)]
        self.starts += 1
        self.process = harness.Process(
            [*self.machine.launcher, "unshare", "--mount", "--uts", "--pid", "--kill-child",
             "sh", "-ec", PREPARE, "sh", self.root, self.name, *binds, "--",
             *self.as_user(self.command)], self.directory / f"log-{self.starts}")
        return self

    @property
    def pid(self):
        """Of the container's process 1."""
        parent = self.process.pid
        return int(Path(f"/proc/{parent}/task/{parent}/children").read_text())

    def exec(self, *command, stdin=""):
        enter = ["nsenter", "--target", str(self.pid), "--mount", "--uts", "--pid", "--net"]
        return subprocess.run([*enter, *self.as_user(command)], input=stdin, text=True,
                              capture_output=True, timeout=60)

    def output(self, *command, stdin=""):
        """What a command prints; it must succeed."""
        done = self.exec(*command, stdin=stdin)
        assert done.returncode == 0, done
        return done.stdout

    def is_healthy(self):
        kind, *command = self.image.config["Healthcheck"]["Test"]
        assert kind == "CMD"
        return self.exec(*command).returncode == 0

    def wait_until(self, check, what):
        harness.eventually(lambda: not self.process.alive() or check(), 60, what, interval=0.1)
        assert self.process.alive(), self.logs()
        return self

    def wait_healthy(self):
        return self.wait_until(self.is_healthy, f"a healthy {self.name}")

    def wait_for_log(self, pattern):
        return self.wait_until(lambda: re.search(pattern, self.logs()), f"{pattern} in the log")

    def logs(self):
        """The output since the last start."""
        return self.process.log.read_text()

    def wait(self):
        """Waits for the container to end, and returns its exit code."""
        return self.process.child.wait(60)

    def stop(self, how=signal.SIGTERM):
        os.kill(self.pid, how)
        return self.wait()


class Engine:
    """Containers on a network of their own. Inside `with`, the test is on that network too."""

    def __init__(self, image, directory, machines=3):
        self.image, self.directory = image, directory
        self.network, self.containers = namespaces.Network(machines), {}
        self.sockets = []

    def run(self, name, variables=None, command=None, volumes=None, ports=None, shared=False):
        """`ports` maps the test's ports to the container's. `shared` is `--network host`."""
        machine = (self.network.clients if shared
                   else self.network.machines[len(self.containers) + 1])
        container = Container(self.image, self.directory / name, machine, name, variables or {},
                              command, volumes or {})
        self.containers[name] = container.start()
        for published, port in (ports or {}).items():
            listener = socket.create_server(("127.0.0.1", published))
            self.sockets.append(listener)
            in_background(forward, listener, (machine.host, port))
        return container

    def volume(self, name, path):
        """A named volume, which starts as a copy of the image's directory."""
        volume = self.directory / f"volume-{name}"
        if not volume.exists():
            subprocess.run(["cp", "-a", f"{self.image.root}{path}", volume], check=True)
        return volume

    def compose_up(self, file):
        """Starts the services of a compose file in order. Refuses keys that it does not act on."""
        text = file.read_text().replace("$$", "$")
        for name, service in yaml.safe_load(text)["services"].items():
            assert service.pop("image") in [tag.split("/")[-1] for tag in self.image.tags]
            assert service.pop("pull_policy") == "never"
            assert service.pop("healthcheck", {"disable": True}) == {"disable": True}
            for other, needs in service.pop("depends_on", {}).items():
                assert needs == {"condition": "service_healthy"}
                self.containers[other].wait_healthy()
            ports = dict(map(int, entry.split(":")[1:]) for entry in service.pop("ports", []))
            mounts = [entry.split(":") for entry in service.pop("volumes", [])]
            variables = {key: EXPORTED[key] if value is None else value
                         for key, value in service.pop("environment", {}).items()}
            self.run(name, variables, service.pop("command", None),
                     {path: self.volume(volume, path) for volume, path in mounts}, ports)
            assert not service, service
        return self.containers

    def serve_names(self, server):
        """A DNS server with an address record for each running container."""
        while True:
            query, client = server.recvfrom(512)
            if not query:
                return
            end = query.index(0, 12) + 5
            container = self.containers.get(query[13:end - 5].decode())
            exists = container is not None and container.process.alive()
            record = b""
            if exists and query[end - 4:end - 2] == b"\0\1":
                record = (struct.pack(">HHHIH", 0xC00C, 1, 1, 0, 4)
                          + socket.inet_aton(container.machine.host))
            header = struct.pack(">5H", 0x8180 if exists else 0x8183, 1, bool(record), 0, 0)
            server.sendto(query[:2] + header + query[12:end] + record, client)

    def __enter__(self):
        self.network.__enter__()
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((namespaces.CLIENT_HOST, 53))
        self.sockets.append(server)
        in_background(self.serve_names, server)
        return self

    def __exit__(self, *error):
        for container in self.containers.values():
            # `--kill-child` does not reach a process that has changed its user.
            with contextlib.suppress(OSError, ValueError):
                container.stop(signal.SIGKILL)
            container.process.kill()
            print(f"--- {container.name}\n{container.process.tail()}")
            shutil.rmtree(container.root, ignore_errors=True)
        for one in self.sockets:
            # Wakes the thread that waits on it.
            with one, contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
        self.network.__exit__(*error)


def in_background(function, *arguments):
    """Runs a function until it returns, or one of its sockets fails."""
    def run():
        with contextlib.suppress(OSError):
            function(*arguments)
    threading.Thread(target=run, daemon=True).start()


def forward(listener, target):
    while True:
        in_background(relay, listener.accept()[0], target)


def relay(client, target):
    with client, socket.create_connection(target) as server:
        in_background(copy, client, server)
        copy(server, client)


def copy(source, sink):
    try:
        while data := source.recv(1 << 16):
            sink.sendall(data)
    finally:
        sink.shutdown(socket.SHUT_RDWR)
