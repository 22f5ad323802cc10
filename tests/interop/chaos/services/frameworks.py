"""Turns each order into an invoice with one of the libraries of frameworks-requirements.txt.

Usage: frameworks.py LIBRARY INSTANCE [cured].
"""

import asyncio
import os
import sys

BOOTSTRAP = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
INSTANCE, IS_CURED = sys.argv[2], sys.argv[-1] == "cured"


async def bill_in_transactions():
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

    consumer = AIOKafkaConsumer("orders", bootstrap_servers=BOOTSTRAP, group_id="billing",
                                enable_auto_commit=False, auto_offset_reset="earliest",
                                isolation_level="read_committed")
    producer = AIOKafkaProducer(bootstrap_servers=BOOTSTRAP,
                                transactional_id="billing" if IS_CURED else f"billing-{INSTANCE}")
    await producer.start()
    await consumer.start()
    while True:
        if batches := await consumer.getmany(timeout_ms=100):
            await asyncio.sleep(0.5)  # the work, during which no transaction is open
            await producer.begin_transaction()
            writes = [await producer.send("invoices", order.value, order.key)
                      for orders in batches.values() for order in orders]
            if IS_CURED:
                await asyncio.gather(*writes)
            ends = {partition: orders[-1].offset + 1 for partition, orders in batches.items()}
            await producer.send_offsets_to_transaction(ends, "billing")
            await producer.commit_transaction()


def aiokafka():
    try:
        asyncio.new_event_loop().run_until_complete(bill_in_transactions())
    finally:
        print(repr(sys.exc_info()[1]))
        os._exit(1)


def bytewax():
    from bytewax import operators
    from bytewax.connectors.kafka import KafkaSink, KafkaSinkMessage, KafkaSource
    from bytewax.dataflow import Dataflow
    from bytewax.testing import run_main

    flow, brokers = Dataflow("billing"), BOOTSTRAP.split(",")
    orders = operators.input("orders", flow, KafkaSource(brokers, ["orders"]))
    bills = operators.map("bill", orders, lambda order: KafkaSinkMessage(order.key, order.value))
    operators.output("invoices", bills, KafkaSink(brokers, "invoices"))
    run_main(flow)


def quix():
    from quixstreams import Application

    def numbered(order, state):
        state.set("count", state.get("count", 0) + 1)
        return {**order, "number": state.get("count")}

    app = Application(BOOTSTRAP, consumer_group="billing", auto_offset_reset="earliest",
                      state_dir=f"state-{INSTANCE}")
    orders = app.dataframe(app.topic("orders"))
    orders.apply(numbered, stateful=True).to_topic(app.topic("invoices"))
    app.run()


globals()[sys.argv[1]]()
