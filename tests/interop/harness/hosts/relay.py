"""A relay in front of a broker, which can hold a request back as a congested network does."""

import contextlib
import queue
import socket
import socketserver
import struct
import threading

PRODUCE, OFFSET_COMMIT, WRITE_TXN_MARKERS = 0, 8, 27


def read_frame(stream):
    size = stream.read(4)
    return size and size + stream.read(int.from_bytes(size, "big"))


class Relay(socketserver.ThreadingTCPServer):
    """Passes requests to the local port `target`, one at a time for each connection."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), None)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.target, self.key, self.countdown, self.late = None, None, 0, {}
        self.held, self.hang_up = queue.Queue(), threading.Event()
        self.action = None
        threading.Thread(target=self.serve_forever, daemon=True).start()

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

    def finish_request(self, client, _address):
        with (contextlib.suppress(OSError),
              socket.create_connection(("127.0.0.1", self.target)) as broker):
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

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
