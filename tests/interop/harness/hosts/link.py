"""A link to a distant broker that can break, and that records every request and its response.

It reads Kafka's frames, so it works only without TLS.
"""

import collections
import contextlib
import dataclasses
import math
import socket
import struct
import threading
import time

import harness
from harness.hosts.relay import Relay

# Enough for the size and the header of a request.
HEAD_BYTES = 256


@dataclasses.dataclass
class Exchange:
    """A request and its response. The times are those that the client sees."""

    key: int
    client_id: str
    request_bytes: int
    sent_at: float
    response_bytes: int = 0
    received_at: float = math.inf


class Traffic(list):
    """The exchanges of a period."""

    def where(self, condition):
        return Traffic(filter(condition, self))

    def of_api(self, key):
        return self.where(lambda it: it.key == key)

    def of_brokers(self):
        return self.where(lambda it: it.client_id.startswith("broker-"))

    def of_tools(self):
        return self.where(lambda it: not it.client_id.startswith("broker-"))

    @property
    def bytes(self):
        """In both directions."""
        return sum(it.request_bytes + it.response_bytes for it in self)

    @property
    def round_trips(self):
        """The longest chain of requests in which each was sent after the previous one's response.
        A mirror's fetches and probes form such a chain all the time, so leave them out first."""
        count, received_at = 0, 0
        for exchange in sorted(self, key=lambda it: it.received_at):
            if exchange.sent_at >= received_at:
                count, received_at = count + 1, exchange.received_at
        return count

    def __str__(self):
        apis = {key: self.of_api(key) for key in sorted({it.key for it in self})}
        return "\n".join(f"API {key:4}: {len(it):7} requests, {it.round_trips:5} in a row, "
                         f"{it.bytes:11} bytes" for key, it in apis.items())


class _Frames:
    """Finds the frames in one direction of a connection."""

    def __init__(self):
        self.head, self.seen = bytearray(), 0

    def _size(self):
        return 4 + (int.from_bytes(self.head[:4], "big") if self.seen >= 4 else 0)

    def read(self, data):
        """Yields the first bytes and the size of each frame that ends in `data`."""
        while data:
            missing = self._size() - self.seen
            part, data = data[:missing], data[missing:]
            self.head += part[:HEAD_BYTES - len(self.head)]
            self.seen += len(part)
            if self.seen == self._size():
                yield self.head, self.seen
                self.head, self.seen = bytearray(), 0


_Connection = collections.namedtuple("_Connection", "requests responses pending")


class Link(Relay):
    """`connections` has an entry for each open connection."""

    allow_reuse_address = True

    def __init__(self, target, round_trip=0.08, window=None):
        self.connections, self.recordings, self.is_cut = {}, [], False
        # An ephemeral port could be given to another socket while the link is cut.
        super().__init__(target, round_trip, window, harness.free_ports(1)[0])

    @contextlib.contextmanager
    def recording(self):
        """Yields a Traffic, which collects the requests that are sent until the block ends."""
        traffic = Traffic()
        self.recordings = [*self.recordings, traffic]
        try:
            yield traffic
        finally:
            self.recordings = [it for it in self.recordings if it is not traffic]

    def cut(self):
        """Closes all connections, and refuses new ones."""
        self.is_cut = True
        self.shutdown()
        self.socket.close()
        for client in list(self.connections):
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def heal(self):
        if self.is_cut:
            self.socket, self.is_cut = socket.socket(), False
            self.server_bind()
            self.server_activate()
            threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def break_for(self, seconds):
        self.cut()
        time.sleep(seconds)
        self.heal()

    def process_request(self, client, address):
        self.connections[client] = _Connection(_Frames(), _Frames(), {})
        super().process_request(client, address)

    def close_request(self, client):
        del self.connections[client]
        super().close_request(client)

    def _observe(self, sender, receiver, data, due):
        if connection := self.connections.get(sender):
            for head, size in connection.requests.read(data):
                key, _, correlation, length = struct.unpack_from(">hhih", head, 4)
                exchange = Exchange(key, head[14:14 + length].decode(), size, time.monotonic())
                connection.pending[correlation] = exchange
                for traffic in self.recordings:
                    traffic.append(exchange)
        elif connection := self.connections.get(receiver):
            for head, size in connection.responses.read(data):
                exchange = connection.pending.pop(struct.unpack_from(">i", head, 4)[0])
                exchange.response_bytes, exchange.received_at = size, due


class AdvertisedLink(Link):
    """A link to a Heliograph of one node that was started with ARGUMENTS. All clients use it,
    because it listens at the address that the node advertises."""

    HOST = "127.0.0.2"
    ARGUMENTS = ("--advertise", HOST)

    def __init__(self, cluster, round_trip=0.08, window=None):
        self.port = cluster.ports[0]
        super().__init__(self.port, round_trip, window)
        self.address = f"{self.HOST}:{self.port}"

    def server_bind(self):
        self.server_address = self.HOST, self.port
        super().server_bind()
