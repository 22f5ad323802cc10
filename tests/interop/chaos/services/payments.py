"""Services for payments that are particular about their input, or compress their calls.

Usage: payments.py VARIANT [cured]. Each variant is a function below. With `cured`, it follows the
advice that `heliograph chaos test` gives for it. All of them survive records that are not JSON.
"""

import gzip
import json
import math
import os
import queue
import sys
import threading
import time
import uuid
import zlib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

import psycopg
from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import SerializationContext
from dependents import Database, forward_or_exit
from pipeline import CLUSTER, batches, commit, parse, subscribe

IS_CURED = sys.argv[-1] == "cured"


def stores_uuids():
    """It skips an id that is no UUID. psycopg sends the others in binary."""
    statement = "INSERT INTO payments (id) VALUES (%b)"
    if IS_CURED:
        statement += " ON CONFLICT DO NOTHING"
    consumer, database = subscribe(), Database()
    for orders in batches(consumer):
        for order in filter(parse, orders):
            try:
                payment_id = uuid.UUID(parse(order))
            except ValueError:
                continue
            database.retry(lambda connection: connection.execute(statement, [payment_id]))
        commit(consumer)


def compresses_its_calls():
    """ENCODING names the compression. It gives up on a batch whose call fails."""
    encoding = os.environ["ENCODING"]
    compress = gzip.compress if encoding == "gzip" else zlib.compress
    consumer = subscribe()
    for orders in batches(consumer):
        ids = [uuid.UUID(parse(order)).hex.upper() for order in filter(parse, orders)]
        body = compress(json.dumps({"note": "paid " * 50, "payments": ids}).encode())
        request = Request(os.environ["MAILER_URL"], body, {"Content-Encoding": encoding})
        while True:
            try:
                urlopen(request, timeout=10).close()
                break
            except OSError as error:
                print(f"the call has failed: {error}")
                if not IS_CURED:
                    break
                time.sleep(0.5)
        commit(consumer)


def write_invoice(producer, text):
    errors = []
    producer.produce("invoices", text, "key", on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if any(errors):
        os._exit(1)


def points(payment):
    """Fails for any odd amount but zero."""
    return math.sqrt(payment["details"]["amount"])


def bill(producer, order):
    try:
        write_invoice(producer, f"{parse(order)} earns {points(json.loads(order.value()))} points")
    except (LookupError, TypeError, ValueError):
        if not IS_CURED:
            raise
        forward_or_exit(producer, "rejected", order)


def trusts_its_amounts():
    consumer, producer = subscribe(), Producer({**CLUSTER, "enable.idempotence": True})
    for orders in batches(consumer):
        for order in filter(parse, orders):
            bill(producer, order)
        commit(consumer)


def drops_a_batch_with_an_odd_amount():
    consumer, producer = subscribe(), Producer(CLUSTER)
    for orders in batches(consumer, wait=0.3):
        try:
            for order in filter(parse, orders):
                bill(producer, order)
        except ValueError as error:
            print(f"skipping a batch: {error}")
        commit(consumer)


def retries_what_its_database_refuses():
    """The table allows only positive amounts."""
    def store(connection, payment):
        try:
            connection.execute("INSERT INTO payments VALUES (%s, %s) ON CONFLICT DO NOTHING",
                               [payment["id"], payment.get("amount")])
        except psycopg.IntegrityError:
            if not IS_CURED:
                raise

    consumer, database = subscribe(), Database()
    for orders in batches(consumer):
        for order in filter(parse, orders):
            database.retry(lambda connection: store(connection, json.loads(order.value())))
        commit(consumer)


def joins_valid_halves():
    """It rejects a half without a positive amount, and commits only while no join is open."""
    consumer, producer = subscribe(), Producer(CLUSTER)
    consumer.subscribe(["orders", "payments"])
    waiting = {}
    for records in batches(consumer):
        for record in filter(parse, records):
            if (json.loads(record.value()).get("amount") or 0) <= 0:
                continue
            if waiting.setdefault(parse(record), record.topic()) != record.topic():
                write_invoice(producer, parse(record))
                del waiting[parse(record)]
        if not waiting:
            commit(consumer)


def reads_avro():
    """It trusts the schema, by which a note can be null. Its invoices have .NET's byte order."""
    decode = AvroDeserializer(SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"]}))
    consumer, producer = subscribe(), Producer(CLUSTER)
    for orders in batches(consumer):
        for order in orders:
            if (order.value() or b"").startswith(b"\0"):
                payment = decode(order.value(), SerializationContext("orders", "value"))
                note = (payment["note"] or "") if IS_CURED else payment["note"]
                print(f"{payment['amount'] / 100} for {note.strip()}")
                write_invoice(producer, payment["id"].bytes_le)
        commit(consumer)


def accepts_requests():
    """An API on PORT queues each payment. The queue's worker dies of a negative amount."""
    payments, producer = queue.Queue(), Producer(CLUSTER)

    class Api(BaseHTTPRequestHandler):
        def do_POST(self):
            amount = json.loads(self.rfile.read(int(self.headers["Content-Length"]))).get("amount")
            payment_id = uuid.UUID(self.path.removeprefix("/payments/"))
            is_valid = (payment_id == uuid.UUID(self.headers["Idempotency-Key"])
                        and isinstance(amount, int) and (amount >= 0 or not IS_CURED))
            if is_valid:
                payments.put((payment_id, amount))
            self.send_response(202 if is_valid else 422)
            self.end_headers()

    def work():
        while True:
            payment_id, amount = payments.get()
            write_invoice(producer, f"{payment_id} earns {math.sqrt(amount)} points")

    threading.Thread(target=work, daemon=True).start()
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Api).serve_forever()


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    globals()[sys.argv[1]]()
