"""A relay in front of a broker, which can delay bytes, limit the bandwidth or hold a request back.

Both of its connections are local, so it leaves out TCP's own window, its slow start and loss.
"""

import contextlib
import queue
import socket
import socketserver
import struct
import threading
import time

PRODUCE, OFFSET_COMMIT, WRITE_TXN_MARKERS = 0, 8, 27
CHUNK_BYTES = 1 << 18
# How much a connection sends over a limited link before the next one has its turn.
TURN_BYTES = 1 << 15


def read_frame(stream):
    size = stream.read(4)
    return size and size + stream.read(int.from_bytes(size, "big"))


class _Direction:
    """One direction of a link, which connections use in turn."""

    def __init__(self):
        self.lock, self.free_at = threading.Lock(), 0

    def occupy(self, seconds):
        """Returns when the turn begins, so that the link is not idle while the caller reads."""
        with self.lock:
            now = time.monotonic()
            begins = max(self.free_at, now)
            self.free_at = begins + seconds
        time.sleep(begins - now)


class Relay(socketserver.ThreadingTCPServer):
    """Passes connections to the local port `target`. Connecting takes a round trip, as with TCP.

    `round_trip` is in seconds. `window` imitates a socket buffer: each connection then carries
    that many bytes in a round trip. `bandwidth` is the bytes per second that all connections share
    in each direction. All three may change at any time. `largest_response` is the most bytes that
    the target has sent on a connection between two requests.
    """

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, target, round_trip=0.08, window=None, port=0):
        super().__init__(("127.0.0.1", port), None)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.target, self.round_trip, self.window = target, round_trip, window
        self.bandwidth, self.largest_response = None, 0
        self.outward, self.homeward = _Direction(), _Direction()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def finish_request(self, client, _address):
        time.sleep(self.round_trip)
        with (contextlib.suppress(OSError),
              socket.create_connection(("127.0.0.1", self.target)) as broker):
            self._serve(client, broker)

    def _serve(self, client, broker):
        response = 0

        def count(sender, size):
            nonlocal response
            response = 0 if sender is client else response + size
            self.largest_response = max(self.largest_response, response)
            if bandwidth := self.bandwidth:
                (self.outward if sender is client else self.homeward).occupy(size / bandwidth)

        back = threading.Thread(target=self._carry, args=(broker, client, count), daemon=True)
        back.start()
        self._carry(client, broker, count)
        back.join()

    def _carry(self, sender, receiver, count):
        receiver.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Buffers are reused, because fresh memory costs more than the copy.
        in_flight, spare = queue.SimpleQueue(), []
        writer = threading.Thread(target=_deliver, args=(in_flight, spare, receiver), daemon=True)
        writer.start()
        size, sent_at = None, 0
        while size != 0:
            buffer, size = spare.pop() if spare else bytearray(CHUNK_BYTES), 0
            with contextlib.suppress(OSError):
                size = sender.recv_into(buffer, TURN_BYTES if self.bandwidth else CHUNK_BYTES)
            count(sender, size)
            sent_at = max(sent_at, time.monotonic())
            if window := self.window:
                sent_at += size / window * self.round_trip
            due = sent_at + self.round_trip / 2
            self._observe(sender, receiver, memoryview(buffer)[:size], due)
            in_flight.put((due, buffer, size))
        writer.join()

    def _observe(self, sender, receiver, data, due):
        """Shows a subclass the bytes that the receiver will get at the time `due`."""

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


def _deliver(in_flight, spare, receiver):
    size = None
    with contextlib.suppress(OSError):
        while size != 0:
            due, buffer, size = in_flight.get()
            if (left := due - time.monotonic()) > 0:
                time.sleep(left)
            receiver.sendall(memoryview(buffer)[:size])
            spare.append(buffer)
        receiver.shutdown(socket.SHUT_WR)


class HoldingRelay(Relay):
    """Passes requests without a delay, and one at a time for each connection. All earlier requests
    of a connection therefore have their responses when it holds one back."""

    def __init__(self, target=None, round_trip=0):
        self.key, self.countdown, self.action, self.late = None, 0, None, {}
        self.held, self.hang_up = queue.Queue(), threading.Event()
        super().__init__(target, round_trip)

    def hold(self, key, number):
        """Puts that request with this API key into `held`. Its client waits until `hang_up`."""
        self.key, self.countdown, self.hang_up = key, number, threading.Event()
        self.action = None

    def run_before(self, key, number, action):
        """Calls `action` just before that request with this API key reaches the broker."""
        self.key, self.countdown, self.action = key, number, action

    def precede(self, key, frame):
        """Delivers a request just before its retry: the next one with this API key and size."""
        self.late[key, len(frame)] = frame

    def deliver(self, frame):
        with socket.create_connection(("127.0.0.1", self.target), 30) as broker:
            broker.sendall(frame)
            assert read_frame(broker.makefile("rb")), "the broker did not respond"

    def _serve(self, client, broker):
        requests, responses = client.makefile("rb"), broker.makefile("rb")
        while frame := read_frame(requests):
            (key,) = struct.unpack_from(">h", frame, 4)
            if late := self.late.pop((key, len(frame)), None):
                self.deliver(late)
            if key == self.key:
                self.countdown -= 1
                if self.countdown == 0 and self.action:
                    self.action()
                elif self.countdown == 0:
                    self.held.put(frame)
                    self.hang_up.wait(300)
                    return
            broker.sendall(frame)
            client.sendall(read_frame(responses))
