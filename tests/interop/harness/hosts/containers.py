"""Shorthands for the `docker` command, for tests that have the fixture `docker`.

    with Containers(docker) as containers:
        kafka = containers.run("kafka", {"KAFKA_NODE_ID": 1}, ports={9092: 9092}).wait_healthy()
"""

import json
import re
import subprocess

import harness

IMAGE = "heliograph:latest"


def run_docker(*arguments):
    return subprocess.run(["docker", *map(str, arguments)], input="", text=True,
                          capture_output=True, timeout=180)


def docker_output(*arguments):
    """What the command prints; it must succeed."""
    done = run_docker(*arguments)
    assert done.returncode == 0, done
    return done.stdout


class Container:
    def __init__(self, name):
        self.name = name

    def state(self):
        return json.loads(docker_output("container", "inspect", self.name))[0]["State"]

    def health(self):
        return self.state()["Health"]["Status"]

    def exec(self, *command):
        return run_docker("exec", self.name, *command)

    def output(self, *command):
        return docker_output("exec", self.name, *command)

    def logs(self):
        done = run_docker("logs", self.name)
        return done.stdout + done.stderr

    def wait_until(self, check, what):
        """Fails at once if the container ends."""
        harness.eventually(lambda: check() or not self.state()["Running"], 120, what, interval=0.5)
        assert self.state()["Running"], self.logs()
        return self

    def wait_healthy(self):
        return self.wait_until(lambda: self.health() == "healthy", f"a healthy {self.name}")

    def wait_for_log(self, pattern):
        return self.wait_until(lambda: re.search(pattern, self.logs()), f"{pattern} in the log")

    def wait(self):
        """Waits for the container to end, and returns its exit code."""
        return int(docker_output("wait", self.name))

    def start(self):
        docker_output("start", self.name)
        return self

    def stop(self):
        docker_output("stop", "--time", 60, self.name)
        return self.wait()

    def kill(self):
        docker_output("kill", self.name)
        self.wait()


class Containers:
    """At the end, prints the logs of all containers in the box, and removes them with their
    volumes and networks."""

    def __init__(self, box):
        self.box = box

    def run(self, name, variables=None, command=(), volumes=None, ports=None, options=()):
        """`volumes` maps the container's paths to the names of volumes or to the test's paths.
        `ports` maps the test's ports to the container's."""
        docker_output(
            "run", "--detach", "--name", name, "--hostname", name, *options,
            *(f"--env={key}={value}" for key, value in (variables or {}).items()),
            *(f"--volume={source}:{path}" for path, source in (volumes or {}).items()),
            *(f"--publish=127.0.0.1:{outer}:{inner}" for outer, inner in (ports or {}).items()),
            IMAGE, *command)
        return Container(name)

    def compose_up(self, file, *options):
        """Returns the containers of all services, sorted by name."""
        docker_output("compose", "--file", file, "up", *options)
        names = docker_output("compose", "--file", file, "ps", "--all", "--format", "{{.Name}}")
        return [Container(name) for name in sorted(names.split())]

    def host_address(self):
        """Where containers reach the test."""
        return re.search(r"inet ([\d.]+)", self.box.output("ip", "address", "show", "docker0"))[1]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for name in self.box.output("docker", "ps", "--all", "--format", "{{.Names}}").split():
            print(f"--- {name}\n{Container(name).logs()[-5000:]}")
            self.box.output("docker", "rm", "--force", name)
        for volume in self.box.output("docker", "volume", "ls", "--quiet").split():
            self.box.output("docker", "volume", "rm", volume)
        self.box.output("docker", "network", "prune", "--force")
