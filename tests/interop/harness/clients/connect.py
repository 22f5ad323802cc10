"""A worker of Kafka Connect, by default with the connectors for files."""

import json
import urllib.request

import harness

FILE_CONNECTORS = harness.LIBS.with_name("connect")


class Connect:
    """One worker of a Kafka Connect cluster."""

    def __init__(self, cluster, directory, libs=FILE_CONNECTORS, **overrides):
        self.cluster, self.directory, self.libs = cluster, directory, libs
        self.address = f"http://127.0.0.1:{harness.free_ports(1)[0]}"
        self.process = None
        settings = {
            "bootstrap.servers": cluster.bootstrap, "group.id": "connect",
            "listeners": self.address, "offset.flush.interval.ms": 200,
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        }
        for kind in ("config", "offset", "status"):
            settings[f"{kind}.storage.topic"] = f"connect-{kind}"
            settings[f"{kind}.storage.replication.factor"] = cluster.replication
        settings.update(overrides)
        self.settings = directory / "worker.properties"
        self.settings.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    def __enter__(self):
        command = harness.java_command("org.apache.kafka.connect.cli.ConnectDistributed",
                                       self.settings, heap="512m", libs=self.libs)
        self.process = harness.Process(command, self.directory / "connect.log")
        try:
            harness.eventually(lambda: self.call("GET", "/connectors") is not None, 180,
                               "a worker")
        except AssertionError as error:
            self.__exit__(None, error, None)
            raise
        return self

    def __exit__(self, _kind, error, _trace):
        if error is not None:
            error.add_note(self.process.tail())
        self.process.stop()

    def call(self, method, path, body=None):
        request = urllib.request.Request(
            self.address + path, method=method, headers={"Content-Type": "application/json"},
            data=json.dumps(body).encode() if body is not None else None)
        with urllib.request.urlopen(request, timeout=30) as response:
            return json.loads(response.read() or b"null")
