"""Clusters of `heliograph server` processes, started from properties files as operators do.

    with Cluster() as cluster:                                  # three combined nodes
    with Cluster([CONTROLLER, BROKER, BROKER]) as cluster:      # node ids count from 1
    with Cluster(together=[(1, 2)]) as cluster:                 # nodes 1 and 2 share a process
    with Cluster(dynamic=True) as cluster:                      # bootstrap servers, no voters

A node's file is written from `cluster.nodes[id].settings` at every start, so a test may change
them in between. Knows nothing about pytest.
"""

import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import harness
from harness.protocol import wire

COMBINED, BROKER, CONTROLLER = "broker,controller", "broker", "controller"

VOTERS, BOOTSTRAP_SERVERS = "controller.quorum.voters", "controller.quorum.bootstrap.servers"
# What Kafka's tools show for the voters of a static quorum.
NO_DIRECTORY_ID = "A" * 22

# Failures are detected within seconds, but a busy machine does not look like one.
SHORT_TIMEOUTS = {
    "broker.heartbeat.interval.ms": 250,
    "broker.session.timeout.ms": 3000,
    "replica.lag.time.max.ms": 3000,
    "replica.socket.timeout.ms": 5000,
    "replica.fetch.backoff.ms": 200,
    "socket.connection.setup.timeout.ms": 2000,
    "leader.imbalance.check.interval.seconds": 1,
    "group.initial.rebalance.delay.ms": 0,
}
DEFAULT_TIMEOUTS = {}
# Overrides that open the chaos API.
CHAOS = {"chaos.enable": "true", "chaos.token": "the-token-of-the-tests"}


def environment_with(variables):
    inherited = {key: value for key, value in os.environ.items()
                 if key not in ("CLUSTER_ID", "RUST_LOG")}
    return {**inherited, "RUST_BACKTRACE": "1", **(variables or {})}


def run(*arguments, environment=None, timeout=60):
    """Runs `heliograph` to its end."""
    return subprocess.run([harness.heliograph_binary(), *map(str, arguments)], text=True,
                          capture_output=True, timeout=timeout, env=environment_with(environment))


def random_id():
    return run("kafka-storage", "random-uuid").stdout.strip()


def metadata(address):
    """The cluster as the broker at this address sees it. A client library may query any broker."""
    with wire.Connection(address, timeout=5) as connection:
        return wire.metadata(connection)


class Node:
    """The addresses, directory and settings of a node. A setting of None is left out."""

    def __init__(self, node_id, roles, directory, host):
        self.id, self.roles = node_id, roles
        self.directory = directory / f"node-{node_id}"
        self.data = self.directory / "data"
        self.port, self.controller_port, http_port = harness.free_ports(3)
        self.address = f"{host}:{self.port}"
        self.controller_address = f"{host}:{self.controller_port}"
        self.http = f"{host}:{http_port}"
        # Precedes the command of the node's process, for example to enter a namespace.
        self.launcher = []
        listeners = {BROKER: f"PLAINTEXT://{self.address}",
                     CONTROLLER: f"CONTROLLER://{self.controller_address}"}
        self.settings = {
            "process.roles": roles,
            "node.id": node_id,
            "listeners": ",".join(listeners[role] for role in roles.split(",")),
            "controller.listener.names": "CONTROLLER",
            "log.dirs": self.data,
            "http.listener": self.http,
        }

    def file(self):
        """Writes the properties file and returns its path."""
        self.directory.mkdir(parents=True, exist_ok=True)
        path = self.directory / "server.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in self.settings.items()
                                if value is not None))
        return path

    def get(self, path):
        """The status and text of one of the node's HTTP pages."""
        connection = http.client.HTTPConnection(self.http, timeout=5)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def is_active_controller(self):
        return "heliograph_active_controller 1" in self.get("/metrics")[1].splitlines()


class Server(harness.Process):
    """One run of `heliograph server --format`. `stem` names its output and its ready file."""

    def __init__(self, arguments, stem, environment=None, launcher=(), binary=None):
        self.ready_file, self.stdout = stem.with_suffix(".json"), stem.with_suffix(".out")
        command = [*launcher, binary or harness.heliograph_binary(), "server", *arguments,
                   "--format", "--ready-file", self.ready_file]
        with open(self.stdout, "wb") as stdout:
            super().__init__([str(part) for part in command], stem.with_suffix(".log"),
                             environment_with(environment), stdout)

    def wait_ready(self, timeout=60):
        """Returns the content of the ready file."""
        return self.wait_ready_file(self.ready_file, timeout)


class Cluster:
    """One process for each node, except for the groups in `together`. Methods that take node ids
    act on the processes that host them, or on all processes if there are no ids."""

    name = "heliograph-server"

    def __init__(self, roles=(COMBINED,) * 3, overrides=None, timeouts=SHORT_TIMEOUTS, together=(),
                 hosts=None, environment=None, arguments=(), binary=None, start=True,
                 dynamic=False):
        self.directory = Path(tempfile.mkdtemp(prefix="interop-servers-"))
        self.together, self.environment, self.arguments = together, environment, arguments
        self.binary = binary or harness.heliograph_binary()
        self.starts_on_enter = start
        self.nodes = {at: Node(at, role, self.directory, (hosts or {}).get(at, "127.0.0.1"))
                      for at, role in enumerate(roles, 1)}
        # The current process of each running node, and every process there ever was.
        self.processes, self.history = {}, []
        self.shared_settings = {
            VOTERS: ",".join(
                f"{at}@{self.nodes[at].controller_address}" for at in self.having(CONTROLLER)),
            "offsets.topic.replication.factor": self.replication,
            "offsets.topic.num.partitions": 5,
            "transaction.state.log.replication.factor": self.replication,
            "transaction.state.log.num.partitions": 5,
            "mirror.topic.replication.factor": self.replication,
            **timeouts, **(overrides or {})}
        for node in self.nodes.values():
            node.settings.update(self.shared_settings)
        if dynamic:
            self._format_dynamic_quorum()

    def _format_dynamic_quorum(self):
        controllers = [self.nodes[at] for at in self.having(CONTROLLER)]
        addresses = [node.controller_address for node in controllers]
        if len(addresses) == 1:
            # A controller that names only itself accepts no other voters.
            addresses.append(f"127.0.0.1:{harness.free_ports(1)[0]}")
        found_by = {VOTERS: None, BOOTSTRAP_SERVERS: ",".join(addresses)}
        for settings in (self.shared_settings, *(node.settings for node in self.nodes.values())):
            settings.update(found_by)
        first = ",".join(f"{node.id}@{node.controller_address}:{random_id()}"
                         for node in controllers)
        cluster_id = random_id()
        for node in controllers:
            done = run("kafka-storage", "format", "-t", cluster_id, "-c", node.file(),
                       "--initial-controllers", first)
            assert done.returncode == 0, done

    def having(self, role):
        return [node.id for node in self.nodes.values() if role in node.roles]

    @property
    def bootstrap(self):
        return ",".join(self.address(node) for node in self.having(BROKER))

    @property
    def replication(self):
        return max(1, min(3, len(self.having(BROKER))))

    @property
    def cluster_id(self):
        return next(iter(self.processes.values())).wait_ready()["cluster_id"]

    def address(self, node):
        return self.nodes[node].address

    def data(self, node=None):
        return self.nodes[node].data if node else self.directory

    def add_broker(self):
        """Configures another broker-only node, without starting it."""
        node = Node(max(self.nodes) + 1, BROKER, self.directory, "127.0.0.1")
        node.settings.update(self.shared_settings)
        self.nodes[node.id] = node
        return node

    def add_node(self, roles=COMBINED, node_id=None):
        """Configures a node with new ports and an empty directory, without starting it. It finds
        the cluster through the controllers that run now, and may take the id of a stopped node."""
        node_id = node_id or max(self.nodes) + 1
        assert node_id not in self.processes, f"node {node_id} still runs"
        running = [self.nodes[at] for at in self.having(CONTROLLER) if at in self.processes]
        node = Node(node_id, roles, Path(tempfile.mkdtemp(dir=self.directory)), "127.0.0.1")
        node.settings.update({
            **self.shared_settings, VOTERS: None,
            BOOTSTRAP_SERVERS: ",".join(other.controller_address for other in running)})
        self.nodes[node_id] = node
        self.nodes = dict(sorted(self.nodes.items()))
        return node

    def forget(self, node):
        """Drops a stopped node for good."""
        assert node not in self.processes, f"node {node} still runs"
        del self.nodes[node]

    def lose_disk(self, node):
        assert node not in self.processes, f"node {node} still runs"
        shutil.rmtree(self.data(node))

    def quorum_tool(self, *arguments, **options):
        """Runs Apache Kafka's kafka-metadata-quorum against the running brokers."""
        running = [self.address(node) for node in self.having(BROKER) if node in self.processes]
        return harness.tool("MetadataQuorumCommand", "--bootstrap-server", ",".join(running),
                            *map(str, arguments), **options)

    def voters(self):
        """The directory id of each voter, as kafka-metadata-quorum shows it."""
        listed = re.search(r"CurrentVoters: +(.*)", self.quorum_tool("describe", "--status"))
        return {voter["id"]: voter.get("directoryId", NO_DIRECTORY_ID)
                for voter in json.loads(listed[1])}

    def add_controller(self, node):
        self.quorum_tool("--command-config", self.nodes[node].file(), "add-controller")

    def remove_controller(self, node, directory_id=None):
        self.quorum_tool("remove-controller", "--controller-id", node, "--controller-directory-id",
                         directory_id or self.voters()[node])

    def start(self, *nodes, wait=True):
        """Starts those of the nodes that are not running."""
        for node in nodes or self.nodes:
            if node not in self.processes:
                self._spawn(next((group for group in self.together if node in group), [node]))
        if wait:
            for process in self._hosting(nodes):
                process.wait_ready()
        return self

    def _spawn(self, group):
        files = [self.nodes[node].file() for node in group]
        stem = self.directory / f"run-{len(self.history):02}-node-{group[0]}"
        process = Server([*files, *self.arguments], stem, self.environment,
                         self.nodes[group[0]].launcher, self.binary)
        self.history.append(process)
        self.processes.update(dict.fromkeys(group, process))

    def _hosting(self, nodes):
        return list(dict.fromkeys(self.processes[node] for node in nodes or self.processes))

    def signal(self, number, *nodes):
        for process in self._hosting(nodes):
            process.child.send_signal(number)

    def wait_exit(self, *nodes, timeout=30):
        """Waits until the processes have ended, all within the timeout. Returns the exit codes."""
        ending, deadline = self._hosting(nodes), time.monotonic() + timeout
        codes = [process.child.wait(max(0, deadline - time.monotonic())) for process in ending]
        self.processes = {node: process for node, process in self.processes.items()
                          if process not in ending}
        return codes

    def kill(self, *nodes):
        """kill -9, to all of them at once."""
        self.signal(signal.SIGKILL, *nodes)
        self.wait_exit(*nodes)

    def stop(self, *nodes, timeout=30):
        """SIGTERM, to all of them at once. They must exit with 0."""
        self.signal(signal.SIGTERM, *nodes)
        codes = self.wait_exit(*nodes, timeout=timeout)
        assert not any(codes), f"exit codes after SIGTERM: {codes}\n{self.tail()}"

    def controller(self, among=None, timeout=60):
        """Waits until exactly one of the running nodes is the active controller; returns it."""
        def only_active():
            (active,) = [node for node in among or self.processes
                         if self.nodes[node].is_active_controller()]
            return active
        return harness.eventually(only_active, timeout, "one active controller", interval=0.1)

    def wait_in_sync(self, timeout=90):
        """Waits until every broker sees all brokers, and all replicas of all topics in sync."""
        brokers = self.having(BROKER)

        def in_sync():
            for node in brokers:
                view = metadata(self.address(node))
                assert sorted(view.brokers) == brokers, (node, view.brokers)
                for name, partition in view.partitions.items():
                    assert partition.leader >= 0, (node, name, partition)
                    assert set(partition.isr) == set(partition.replicas), (node, name, partition)
            return True
        harness.eventually(in_sync, timeout, "every replica in sync", interval=0.1)

    @property
    def http(self):
        """One URL for each running process, separated by commas."""
        urls = {process: self.nodes[node].http for node, process in self.processes.items()}
        return ",".join(f"http://{address}" for address in urls.values())

    @property
    def token(self):
        return self.shared_settings.get("chaos.token")

    def chaos(self, command, **fields):
        """Like `harness.Heliograph.chaos`, in all processes at once. Needs the overrides CHAOS.
        Name nodes by id: each process would resolve "controller" for itself."""
        body = {"command": command, **{key.rstrip("_"): value for key, value in fields.items()}}

        def execute(url):
            try:
                return harness.chaos_request(url, "", body, CHAOS["chaos.token"])
            except harness.ChaosError as error:
                if error.kind != "no-match":
                    raise
        with ThreadPoolExecutor(len(self.processes)) as pool:
            reports = list(filter(None, pool.map(execute, self.http.split(","))))
        assert reports, f"{body} matches nothing"
        return [hit for report in reports for hit in report["hit"]]

    def mirrors(self):
        return harness.Mirrors(self)

    def tail(self):
        """The end of the logs of the latest processes."""
        return "\n".join(f"--- {process.log.name} ---\n{process.tail(25)}"
                         for process in self.history[-2 * len(self.nodes):])

    def panics(self):
        return [line for process in self.history for line in process.logged().splitlines()
                if "panicked at" in line]

    def close(self):
        for process in self.history:
            process.kill()
        if not os.environ.get("INTEROP_KEEP"):
            shutil.rmtree(self.directory, ignore_errors=True)

    def __enter__(self):
        try:
            return self.start() if self.starts_on_enter else self
        except BaseException as error:
            self.__exit__(None, error, None)
            raise

    def __exit__(self, _kind, error, _trace):
        """Adds the logs to a failure. Fails the test if any node has panicked."""
        panics = self.panics()
        if error is not None:
            error.add_note("\n".join([f"in {self.directory}:", self.tail(), *panics]))
        self.close()
        assert error is not None or not panics, panics
