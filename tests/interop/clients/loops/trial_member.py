"""java/TrialMember.java in Python: librdkafka|kafka-python, and then all of its arguments."""

import sys
import time


def librdkafka(bootstrap, group, topic, protocol, variant):
    from confluent_kafka import Consumer, KafkaException

    consumer = Consumer({
        "bootstrap.servers": bootstrap, "group.id": group, "group.protocol": protocol,
        "enable.auto.commit": False, "auto.offset.reset": "earliest",
        "topic.metadata.refresh.interval.ms": 1000,
        **({"group.instance.id": "instance"} if variant == "static" else {})})
    consumer.subscribe([f"^{topic}.*" if variant == "pattern" else topic])

    def poll():
        messages = consumer.consume(500, 0.2)
        for error in filter(None, (message.error() for message in messages)):
            print("failed:", error, flush=True)
        return [message.offset() for message in messages if not message.error()]

    def commit():
        for result in consumer.commit(asynchronous=False):
            if result.error:
                raise KafkaException(result.error)
    run(poll, commit, (KafkaException, RuntimeError))


def kafka_python(bootstrap, group, topic, _protocol, variant):
    from kafka import KafkaConsumer
    from kafka.errors import KafkaError

    consumer = KafkaConsumer(
        bootstrap_servers=bootstrap, group_id=group, enable_auto_commit=False,
        auto_offset_reset="earliest", metadata_max_age_ms=1000,
        group_instance_id="instance" if variant == "static" else None)
    subscription = {"pattern": f"{topic}.*"} if variant == "pattern" else {"topics": [topic]}
    consumer.subscribe(**subscription)

    def poll():
        return [record.offset for records in consumer.poll(200).values() for record in records]
    run(poll, consumer.commit, KafkaError)


def run(poll, commit, errors):
    count = 0
    while True:
        try:
            if offsets := poll():
                count += len(offsets)
                print(*(f"read {offset}" for offset in offsets), sep="\n", flush=True)
                commit()
                print(f"committed after {count} records", flush=True)
        except errors as error:
            print("failed:", repr(error), flush=True)
            time.sleep(0.2)


if __name__ == "__main__":
    {"librdkafka": librdkafka, "kafka-python": kafka_python}[sys.argv[1]](*sys.argv[2:])
