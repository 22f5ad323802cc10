"""Turns each order into an invoice with confluent-kafka, or with one of the libraries of
frameworks-requirements.txt.

Usage: frameworks.py SERVICE INSTANCE default|cured|latest. The form `latest` is `default` without
the setting `earliest`.
"""

import asyncio
import os
import sys

BOOTSTRAP = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
INSTANCE, IS_CURED = sys.argv[2], sys.argv[-1] == "cured"
EARLIEST = {} if sys.argv[-1] == "latest" else {"auto_offset_reset": "earliest"}
# How long aiokafka's services work on a batch, before they begin its transactions.
WORK_SECONDS = 0.5


def cures(**settings):
    """The settings that only the cured form has."""
    return settings if IS_CURED else {}


def exit_on_error(error, _invoice):
    if error:
        print(error, flush=True)
        os._exit(1)


def transactional_consumer():
    from aiokafka import AIOKafkaConsumer

    return AIOKafkaConsumer(bootstrap_servers=BOOTSTRAP, group_id="billing", **EARLIEST,
                            enable_auto_commit=False, isolation_level="read_committed")


async def start_producer(transactional_id):
    from aiokafka import AIOKafkaProducer

    producer = AIOKafkaProducer(bootstrap_servers=BOOTSTRAP, transactional_id=transactional_id)
    await producer.start()
    return producer


async def bill_in_transaction(producer, write, partition, orders):
    """`write` is the producer's `send` or `send_and_wait`."""
    async with producer.transaction():
        for order in orders:
            await write("invoices", order.value, order.key)
        await producer.send_offsets_to_transaction({partition: orders[-1].offset + 1}, "billing")


async def bill_with_id_for_instance(method):
    consumer, producer = transactional_consumer(), await start_producer(f"billing-{INSTANCE}")
    consumer.subscribe(["orders"])
    await consumer.start()
    while True:
        if batches := await consumer.getmany(timeout_ms=100):
            await asyncio.sleep(WORK_SECONDS)
            for partition, orders in batches.items():
                await bill_in_transaction(producer, getattr(producer, method), partition, orders)


async def bill_with_id_for_partition():
    from aiokafka import ConsumerRebalanceListener

    consumer, producers, working = transactional_consumer(), {}, asyncio.Lock()

    class Listener(ConsumerRebalanceListener):
        async def on_partitions_revoked(self, _partitions):
            async with working:
                while producers:
                    await producers.popitem()[1].stop()

        async def on_partitions_assigned(self, partitions):
            # aiokafka would hand out records while this method is still running.
            consumer.pause(*partitions)
            try:
                for partition in partitions:
                    # The previous owner can commit until it is fenced, so this comes first.
                    producers[partition] = await start_producer(f"billing-{partition.partition}")
                    if (offset := await consumer.committed(partition)) is not None:
                        consumer.seek(partition, offset)
                consumer.resume(*partitions)
            except Exception as error:  # aiokafka would only log it.
                exit_on_error(error, None)

    consumer.subscribe(["orders"], listener=Listener())
    await consumer.start()
    while True:
        if batches := await consumer.getmany(timeout_ms=100):
            async with working:
                await asyncio.sleep(WORK_SECONDS)
                for partition, orders in batches.items():
                    producer = producers[partition]
                    await bill_in_transaction(producer, producer.send_and_wait, partition, orders)


async def bill_one_at_a_time():
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

    consumer = AIOKafkaConsumer("orders", bootstrap_servers=BOOTSTRAP, group_id="billing",
                                enable_auto_commit=False, **EARLIEST)
    producer = AIOKafkaProducer(bootstrap_servers=BOOTSTRAP, **cures(acks="all"))
    await producer.start()
    await consumer.start()
    async for order in consumer:
        await producer.send_and_wait("invoices", order.value, order.key)
        await consumer.commit()


def run_until_error(service):
    try:
        asyncio.new_event_loop().run_until_complete(service)
    finally:
        print(repr(sys.exc_info()[1]))
        os._exit(1)


def aiokafka():
    run_until_error(bill_one_at_a_time())


def aiokafka_transactions():
    run_until_error(bill_with_id_for_partition() if IS_CURED
                    else bill_with_id_for_instance("send_and_wait"))


def aiokafka_without_waiting():
    run_until_error(bill_with_id_for_instance("send_and_wait" if IS_CURED else "send"))


def confluent():
    from confluent_kafka import Consumer, Producer

    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "billing",
                         **({"auto.offset.reset": "earliest"} if EARLIEST else {}),
                         "enable.auto.offset.store": not IS_CURED})
    producer = Producer({"bootstrap.servers": BOOTSTRAP})
    consumer.subscribe(["orders"])
    while True:
        order = consumer.poll(0.1)
        producer.poll(0)
        if order is None or order.error():
            continue
        producer.produce("invoices", order.value(), order.key(),
                         **cures(on_delivery=exit_on_error))
        if IS_CURED:
            producer.flush()
            consumer.store_offsets(order)


def faststream():
    from faststream import AckPolicy, FastStream
    from faststream.kafka import KafkaBroker

    broker = KafkaBroker(BOOTSTRAP.split(","), **cures(acks="all"))

    @broker.subscriber("orders", group_id="billing", **EARLIEST,
                       **cures(ack_policy=AckPolicy.NACK_ON_ERROR))
    async def bill(order: dict):
        await broker.publish(order, "invoices")

    asyncio.run(FastStream(broker).run())


def bytewax():
    from bytewax import operators
    from bytewax.connectors.kafka import KafkaSink, KafkaSinkMessage, KafkaSource
    from bytewax.dataflow import Dataflow
    from bytewax.outputs import DynamicSink, StatelessSinkPartition
    from bytewax.testing import run_main
    from confluent_kafka import Producer

    class CheckedWriter(StatelessSinkPartition):
        def __init__(self):
            self.producer = Producer({"bootstrap.servers": BOOTSTRAP})

        def write_batch(self, items):
            for item in items:
                self.producer.produce("invoices", item.value, item.key, on_delivery=exit_on_error)
            self.producer.flush()

    class CheckedSink(DynamicSink):
        def build(self, *_worker):
            return CheckedWriter()

    flow, brokers = Dataflow("billing"), BOOTSTRAP.split(",")
    orders = operators.input("orders", flow, KafkaSource(brokers, ["orders"]))
    bills = operators.map("bill", orders, lambda order: KafkaSinkMessage(order.key, order.value))
    operators.output("invoices", bills,
                     CheckedSink() if IS_CURED else KafkaSink(brokers, "invoices"))
    run_main(flow)


def quix():
    from quixstreams import Application

    app = Application(BOOTSTRAP, consumer_group="billing", **EARLIEST,
                      **cures(processing_guarantee="exactly-once"))
    app.dataframe(app.topic("orders")).to_topic(app.topic("invoices"))
    app.run()


def quix_with_state():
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
