"""Runs `heliograph dev` as a child process."""

import http.client
import json
import os
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self, cast
from urllib.parse import urlencode

from .chaos import Chaos
from .commands import Controls
from .errors import ChaosError, HeliographError
from .page import Page
from .program import invocation
from .results import Event, RequestEntry, Story

_OUTPUT_BYTES_MAX = 64 * 1024
_STOP_SECONDS = 30
# Longer than a chaos command waits by default.
_REQUEST_SECONDS = 120


@dataclass(frozen=True)
class Node:
    """One node: `address` is for clients, `http` serves /metrics."""

    id: int
    address: str
    http: str


class Cluster(Controls):
    """A running cluster on free ports of 127.0.0.1, with its data in a temporary directory.

    It is ready when the constructor returns. It ends at `stop`, at the end of a `with` block, or
    with this process, even if that is killed.

    `file` is the path of a kafka.yaml, over which the other options take precedence. There are
    three nodes, unless `nodes` or the file says otherwise. `schema_registry` starts a registry.
    `topics` maps names to numbers of partitions, and `settings` are Kafka's broker settings.
    `users` maps names to passwords, and requires a login; with `acls` the first is a super user.
    `kafka_version`, such as "3.9", offers only that release's API versions and features.
    `port` is that of the first node, and the others count up from it; 0 takes free ones.
    `arguments` are further options of `heliograph dev`. `timeout` limits the start, in seconds.
    """

    def __init__(self, nodes: int | None = None, *, file: str | os.PathLike[str] | None = None,
                 schema_registry: bool = False, topics: Mapping[str, int] | None = None,
                 settings: Mapping[str, str | int | bool] | None = None, tls: bool = False,
                 users: Mapping[str, str] | None = None, acls: bool = False,
                 kafka_version: str | None = None, port: int = 0, arguments: Sequence[str] = (),
                 timeout: float = 60) -> None:
        if topics is not None and not isinstance(topics, Mapping):
            raise TypeError("topics must map names to numbers of partitions, such as "
                            f"{{'orders': 1}}, but is a {type(topics).__name__}")
        options = [f"--port={port}", "--until-stdin-closes"]
        options += [] if nodes is None else [f"--nodes={nodes}"]
        options += [] if file is None else [f"--file={os.fspath(file)}"]
        options += ["--schema-registry"] * schema_registry
        options += [f"--topic={name}:{count}" for name, count in (topics or {}).items()]
        options += [f"--override={key}={_text(value)}" for key, value in (settings or {}).items()]
        options += [f"--user={name}:{password}" for name, password in (users or {}).items()]
        options += [f"--kafka-version={kafka_version}"] if kafka_version else []
        options += ["--tls"] * tls + ["--acls"] * acls + list(arguments)
        self._last_output: str | None = None
        self._ready = self._start(options, timeout)
        #: The value for bootstrap.servers.
        self.bootstrap: str = self._ready["bootstrap"]
        self.cluster_id: str = self._ready["cluster_id"]
        #: The base URL of the HTTP API.
        self.http: str = self._ready["http"]
        #: The nodes that it started with; `chaos.status()` also lists later ones.
        self.nodes = [Node(node["id"], node["address"], node["http"])
                      for node in self._ready["nodes"]]
        #: With `tls`, the path of the CA's certificate.
        self.ca_certificate: str | None = self._ready.get("ca_certificate")
        #: The URL of the schema registry, if the cluster has one.
        self.schema_registry: str | None = self._ready.get("schema_registry")
        self.chaos = Chaos(self._request)
        try:
            for warning in self._ready.get("warnings", []):
                warnings.warn(f"heliograph: warning: {warning}", RuntimeWarning, stacklevel=2)
        except RuntimeWarning:
            # The caller treats warnings as errors, and so gets no cluster that it could stop.
            self._end()
            raise

    def client_config(self, user: str | None = None) -> dict[str, str]:
        """Settings for confluent-kafka, with TLS and the login of this user or the first."""
        file = self.client_file("librdkafka", user)
        if file is None:
            return {"bootstrap.servers": self.bootstrap}
        lines = Path(file).read_text(encoding="utf-8").splitlines()
        return dict(line.split("=", 1) for line in lines if line and not line.startswith("#"))

    def client_file(self, client: str = "java", user: str | None = None) -> str | None:
        """The path of the settings for "java" or "librdkafka"; None if the cluster is open."""
        users = self._ready.get("users", {})
        if user is not None and user not in users:
            raise HeliographError(f"'{user}' is not among the cluster's users: {sorted(users)}")
        files = self._ready.get("client_config") if user is None else users[user]
        return str(files[client]) if files else None

    def run(self, tool: str, *arguments: str, input: str = "", timeout: float = 60) -> str:
        """Runs a tool against this cluster and returns its output: run("kafka-topics", "--list").

        Raises HeliographError if it fails, or takes more than `timeout` seconds.
        """
        login = self.client_file()
        connection = ["--bootstrap-server", self.bootstrap,
                      *(["--command-config", login] if login else [])]
        command, environment = invocation(tool, [*connection, *arguments])

        try:
            done = subprocess.run(command, env=environment, input=input.encode(),
                                  capture_output=True, timeout=timeout)
        except subprocess.TimeoutExpired as late:
            printed = _decode((late.stdout or b"") + (late.stderr or b""))
            raise HeliographError(f"{tool} did not end within {timeout} s:\n{printed}") from None
        if done.returncode != 0:
            printed = _decode(done.stdout + done.stderr)
            raise HeliographError(f"{tool} ended with exit code {done.returncode}:\n{printed}")
        return _decode(done.stdout)

    def events(self, *, after: int | None = None, last: int | None = None,
               kind: str | Sequence[str] | None = None, node: int | None = None,
               topic: str | None = None, partition: int | None = None, group: str | None = None,
               transactional_id: str | None = None, all: bool = False) -> Page[Event]:
        """The faults, restarts, changes of leaders, rebalances and outcomes of transactions in the
        journal that match every filter.

        after: Only what was added after the query that returned this number as `next`.
        last: Only this many of the newest ones.
        kind: One kind, such as "rebalance", or several.
        all: Also the events of Kafka's internal topics, which are otherwise left out unless named.
        """
        return Page(self._query(
            "/api/events", after=after, last=last, kind=_joined(kind), node=node, topic=topic,
            partition=partition, group=group, transactional_id=transactional_id, all=all))

    def requests(self, *, after: int | None = None, last: int | None = None,
                 api: str | Sequence[str] | None = None, client_id: str | None = None,
                 node: int | None = None, topic: str | None = None, partition: int | None = None,
                 group: str | None = None, transactional_id: str | None = None,
                 errors: bool = False, all: bool = False) -> Page[RequestEntry]:
        """The requests of clients in the journal that match every filter.

        after: Only what was added after the query that returned this number as `next`.
        last: Only this many of the newest ones.
        api: One API, such as "Produce", or several.
        errors: Only requests that got an error.
        all: Also idle fetches and heartbeats, which are otherwise left out unless `api` has them.
        """
        return Page(self._query(
            "/api/requests", after=after, last=last, api=_joined(api), client_id=client_id,
            node=node, topic=topic, partition=partition, group=group,
            transactional_id=transactional_id, errors=errors, all=all))

    def why(self, record: str) -> Story:
        """Who has written a record such as "orders-0@42", to whom it was delivered, and who has
        committed past it. Raises ChaosError if the journal has no request for the record."""
        return cast(Story, self._query("/api/why", record=record))

    @property
    def output(self) -> str:
        """The last 64 KB that the cluster has printed."""
        if self._last_output is not None:
            return self._last_output
        file = self._log.fileno()
        start = max(0, os.fstat(file).st_size - _OUTPUT_BYTES_MAX)
        return _decode(os.pread(file, _OUTPUT_BYTES_MAX, start))

    def stop(self) -> None:
        """Ends the cluster and deletes its data. Raises HeliographError if it had failed."""
        if self._last_output is None:
            self._end()
            if self._process.returncode != 0:
                raise self._error(f"ended with exit code {self._process.returncode}")
            for line in self.output.splitlines():
                if line.startswith("heliograph: warning: "):
                    warnings.warn(line, RuntimeWarning, stacklevel=2)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _start(self, options: list[str], timeout: float) -> dict[str, Any]:
        # Neither the log nor the ready file is left behind if this process is killed later.
        with tempfile.TemporaryDirectory() as directory:
            ready = Path(directory, "ready.json")
            command, environment = invocation("dev", [f"--ready-file={ready}", *options])

            self._log = tempfile.TemporaryFile()
            try:
                self._process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE,
                                                 stdout=self._log, stderr=self._log)
            except OSError as error:
                self._log.close()
                raise HeliographError(f"cannot run {command[0]}: {error}") from None
            try:
                return self._wait_for(ready, timeout)
            except BaseException:
                self._process.kill()
                self._end()
                raise

    def _wait_for(self, ready: Path, timeout: float) -> dict[str, Any]:
        deadline = time.monotonic() + timeout
        while self._process.poll() is None:
            try:
                return dict(json.loads(ready.read_bytes()))
            except FileNotFoundError:
                if time.monotonic() > deadline:
                    raise self._error(f"was not ready within {timeout} s") from None
                time.sleep(0.005)
        raise self._error(f"did not start (exit code {self._process.returncode})")

    def _end(self) -> None:
        # A signal, because a forked child may keep the pipe open.
        self._process.terminate()
        try:
            self._process.wait(_STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self._process.kill()
        self._process.communicate()
        self._last_output = self.output
        self._log.close()

    def _error(self, what: str) -> HeliographError:
        return HeliographError(f"heliograph dev {what}:\n{self.output}")

    def _send(self, command: str, fields: dict[str, Any]) -> dict[str, Any]:
        return self.chaos._send(command, fields)

    def _query(self, path: str, **parameters: str | int | bool | None) -> Any:
        given = {name: _text(value) for name, value in parameters.items() if value is not None}
        response = self._request(f"{path}?{urlencode(given)}", None)
        for warning in response.get("warnings", []):
            warnings.warn(f"heliograph: warning: {warning}", RuntimeWarning, stacklevel=3)
        return response

    def _request(self, path: str, body: dict[str, Any] | None) -> Any:
        headers = {"Content-Type": "application/json"}
        if token := self._ready.get("http_token"):
            headers["Authorization"] = f"Bearer {token}"
        data = None if body is None else json.dumps(body, default=_as_dict).encode()
        request = urllib.request.Request(self.http + path, data, headers)
        seconds = _REQUEST_SECONDS + (body or {}).get("timeout_ms", 0) / 1000
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with without_proxy.open(request, timeout=seconds) as response:
                return json.load(response)
        except urllib.error.HTTPError as response:
            with response:
                refusal = json.load(response)
            raise ChaosError(refusal["kind"], refusal["message"], refusal.get("code")) from None
        except (OSError, http.client.HTTPException) as error:
            raise self._error(f"does not respond at {self.http} ({error})") from None


def _text(value: str | int | bool) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def _joined(names: str | Sequence[str] | None) -> str | None:
    return names if names is None or isinstance(names, str) else ",".join(names)


def _as_dict(value: object) -> dict[str, Any]:
    if isinstance(value, Mapping):
        return dict(value)
    advice = ": give text, or base64 with base64=True" if isinstance(value, bytes) else ""
    raise TypeError(f"a command cannot contain {type(value).__name__}{advice}")


def _decode(printed: bytes) -> str:
    return printed.decode(errors="replace")
