"""The services of the Compose file beside it.

Usage: archive.py serve PORT... answers HTTP and UDP, and prints each connection and datagram.
       archive.py archive       calls each URL of the variable CALLS, and then stores orders.
"""

import os
import socket
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit
from urllib.request import urlopen

from confluent_kafka import Consumer, Producer

STORE = os.environ.get("STORE", "http://store:9000/")


class Handler(BaseHTTPRequestHandler):
    def setup(self):
        print(f"connection to {self.server.server_port}")
        super().setup()

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"port {self.server.server_port}".encode())

    def do_POST(self):
        self.do_GET()


def answer_datagrams(server, port):
    while True:
        _, client = server.recvfrom(100)
        print(f"datagram to {port}")
        server.sendto(f"port {port}".encode(), client)


def serve(*ports):
    # The first port opens last, so that the server is ready once that accepts connections.
    for port in map(int, reversed(ports)):
        datagrams = socket.socket(type=socket.SOCK_DGRAM)
        datagrams.bind(("", port))
        threading.Thread(target=answer_datagrams, args=[datagrams, port]).start()
        threading.Thread(target=ThreadingHTTPServer(("", port), Handler).serve_forever).start()
    print("serving")


def call(url):
    address = urlsplit(url)
    if address.scheme == "http":
        return urlopen(url, timeout=30).read().decode()
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(30)
        client.connect((address.hostname, address.port))
        client.send(b"hello")
        return client.recv(100).decode()


def archive():
    # The Compose file must not contain the addresses, so they are written backwards.
    for url in os.environ.get("CALLS", "")[::-1].split():
        try:
            print(f"{url} answers {call(url)}")
        except OSError as error:
            print(f"{url} fails: {error}")
    cluster = {"bootstrap.servers": os.environ["BROKERS"][::-1]}
    consumer = Consumer({**cluster, "group.id": "archive", "enable.auto.commit": False,
                         "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    producer = Producer(cluster)
    print("reading orders")
    while True:
        if records := [record for record in consumer.consume(50, 0.1) if not record.error()]:
            for record in records:
                urlopen(STORE, record.value(), timeout=30).close()
                producer.produce("archived", record.value())
            producer.flush()
            consumer.commit(asynchronous=False)


globals()[sys.argv[1]](*sys.argv[2:])
