"""The consumer of the guide "Test a consumer". test_billing.py tests it."""

import threading
from contextlib import closing, suppress

from confluent_kafka import Consumer, KafkaException


class Billing(threading.Thread):
    def __init__(self, config):
        super().__init__()
        self.invoices, self.rejected = [], set()  # instead of a database
        self.has_order, self.stopping = threading.Event(), threading.Event()
        self.config = config | {
            "group.id": "billing",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "heartbeat.interval.ms": 100,  # notices a rebalance quickly
        }

    def run(self):
        batch = []
        with closing(Consumer(self.config)) as consumer:
            consumer.subscribe(["orders"], on_revoke=lambda *_: batch.clear())
            while not self.stopping.is_set():
                record = consumer.poll(0.1)
                if record is not None and not record.error():
                    batch.append(record.value())
                    self.has_order.set()
                if len(batch) >= 3:
                    for value in batch:
                        self.save(value)
                    with suppress(KafkaException):  # the next round tries again
                        consumer.commit(asynchronous=False)
                        batch.clear()

    def save(self, value):
        try:
            order = int(value)
        except ValueError:
            self.rejected.add(value)
            return
        if order not in self.invoices:
            self.invoices.append(order)
