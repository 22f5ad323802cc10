"""Calls the schema registry over plain HTTP, without the caches and retries of real clients."""

import json
import urllib.error
import urllib.request

ARGUMENTS = ["--schema-registry-port", "0"]


def call(cluster, path, body=None, method=None, headers=None):
    """Returns the status and the decoded body."""
    request = urllib.request.Request(
        cluster.ready["schema_registry"] + path, body and json.dumps(body).encode(),
        {"Content-Type": "application/json", **(headers or {})}, method=method)
    try:
        response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, json.load(response)


def must(cluster, path, body=None, method=None):
    status, response = call(cluster, path, body, method)
    assert status == 200, response
    return response


def new_schema(name):
    """The path and the body that register an Avro record of this name, in a subject of its own."""
    schema = {"type": "record", "name": name, "fields": [{"name": "id", "type": "int"}]}
    return f"/subjects/{name}/versions", {"schema": json.dumps(schema)}


def register(cluster, name):
    return must(cluster, *new_schema(name))["id"]


def name_of(cluster, schema_id):
    return json.loads(must(cluster, f"/schemas/ids/{schema_id}")["schema"])["name"]
