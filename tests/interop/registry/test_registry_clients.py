"""Real clients use the schema registry unchanged. Readers have clients of their own, so that they
get each schema from the registry and not from the writer's cache."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    SchemaRegistryError,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, message_factory

import harness
from harness.clients import confluent
from harness.clients.schema_registry import ARGUMENTS, must
from harness.packages.package_sources import build_go

HERE = Path(__file__).parent
CUSTOMER = {"name": "Ada", "address": {"city": "London"}}


@pytest.fixture(scope="module")
def cluster():
    with harness.Heliograph(nodes=1, arguments=ARGUMENTS) as started:
        yield started


def client(cluster):
    return SchemaRegistryClient({"url": cluster.ready["schema_registry"]})


def round_trip(cluster, topic, serializer, deserializer, value):
    """Writes a value to a new topic, and returns what a consumer reads."""
    context = SerializationContext(harness.create_topic(cluster, topic, 1), MessageField.VALUE)
    producer, consumer = confluent.producer(cluster), confluent.consumer(cluster, topic)
    try:
        producer.produce(topic, serializer(value, context))
        assert producer.flush(30) == 0
        consumer.subscribe([topic])
        return deserializer(consumer.poll(30).value(), context)
    finally:
        consumer.close()


def avro(record, references=(), **fields):
    fields = [{"name": name, "type": kind} for name, kind in fields.items()]
    text = json.dumps({"type": "record", "name": record, "fields": fields})
    return Schema(text, "AVRO", list(references))


def test_python_uses_avro_with_a_reference(cluster):
    writer = client(cluster)
    writer.register_schema("avro-address", avro("Address", city="string"))
    references = [SchemaReference("Address", "avro-address", 1)]
    schema = avro("Customer", references, name="string", address="Address")
    serde = AvroSerializer(writer, schema), AvroDeserializer(client(cluster))
    assert round_trip(cluster, "avro", *serde, CUSTOMER) == CUSTOMER


def test_python_uses_json_schema_with_a_reference(cluster):
    writer = client(cluster)
    address = {"type": "object", "properties": {"city": {"type": "string"}}}
    writer.register_schema("json-address", Schema(json.dumps(address), "JSON"))
    text = json.dumps({"title": "Customer", "properties": {"address": {"$ref": "address.json"}}})
    schema = Schema(text, "JSON", [SchemaReference("address.json", "json-address", 1)])
    reader = JSONDeserializer(None, schema_registry_client=client(cluster))
    serializer = JSONSerializer(schema, writer)
    assert round_trip(cluster, "json", serializer, reader, CUSTOMER) == CUSTOMER


def protobuf_customer():
    """A message class like those from protoc, which is the second one in its file."""
    def file(name, messages, imports=()):
        return descriptor_pb2.FileDescriptorProto(
            name=name, package="shop", syntax="proto3", message_type=messages, dependency=imports)

    def field(name, number, kind="TYPE_STRING", **more):
        return {"name": name, "number": number, "label": "LABEL_OPTIONAL", "type": kind, **more}
    fields = [field("name", 1), field("address", 2, "TYPE_MESSAGE", type_name=".shop.Address")]
    messages = [{"name": "Empty"}, {"name": "Customer", "field": fields}]
    files = [file("shop/address.proto", [{"name": "Address", "field": [field("city", 1)]}]),
             file("shop/customer.proto", messages, ["shop/address.proto"])]
    return message_factory.GetMessages(files)["shop.Customer"]


def test_python_uses_protobuf_with_an_import(cluster):
    message = protobuf_customer()
    serde = (ProtobufSerializer(message, client(cluster)),
             ProtobufDeserializer(message, schema_registry_client=client(cluster)))
    assert round_trip(cluster, "protobuf", *serde, message(**CUSTOMER)) == message(**CUSTOMER)
    stored = must(cluster, "/subjects/protobuf-value/versions/latest")
    assert "message Customer" in stored["schema"]
    assert [one["subject"] for one in stored["references"]] == ["shop/address.proto"]


def test_python_evolves_and_deletes_a_subject(cluster):
    registry, breaking = client(cluster), avro("Order", id="string")
    first = registry.register_schema("orders", avro("Order", id="int"))
    assert client(cluster).lookup_schema("orders", avro("Order", id="int")).schema_id == first
    assert registry.test_compatibility("orders", avro("Order", id="long"))
    assert not registry.test_compatibility("orders", breaking)
    with pytest.raises(SchemaRegistryError) as refusal:
        registry.register_schema("orders", breaking)
    assert refusal.value.http_status_code == 409
    registry.set_compatibility("orders", "NONE")
    second = registry.register_schema("orders", breaking)
    assert client(cluster).get_latest_version("orders").schema_id == second
    assert registry.delete_subject("orders") == [1, 2]
    assert "orders" not in registry.get_subjects()


@pytest.mark.long
def test_franz_go_uses_all_formats(cluster, tmp_path):
    url = cluster.ready["schema_registry"]
    subprocess.run(["go", "mod", "download"], cwd=HERE / "go", check=True)
    subprocess.run([build_go(tmp_path / "client", ".", module=HERE / "go"), url], check=True)
    assert must(cluster, "/subjects/go-PROTOBUF/versions?deleted=true") == [1]


@pytest.mark.long
def test_javascript_uses_all_formats(cluster, tmp_path):
    shutil.copy(HERE / "round_trip.mjs", tmp_path)
    subprocess.run(["npm", "install", "--prefix", tmp_path, "--ignore-scripts", "--no-audit",
                    "@kafkajs/confluent-schema-registry@4.1.0"], check=True)
    url = cluster.ready["schema_registry"]
    subprocess.run(["node", tmp_path / "round_trip.mjs", url], check=True)
    assert must(cluster, "/subjects/javascript-PROTOBUF/versions") == [1]


@pytest.mark.long
def test_spring_cloud_stream_registers_and_fetches(cluster):
    command = harness.java_command(HERE / "SpringRegistry.java", cluster.ready["schema_registry"],
                                   libs=harness.download("registry"))
    subprocess.run(command, check=True)
    assert must(cluster, "/subjects/java/versions") == [1, 2]
