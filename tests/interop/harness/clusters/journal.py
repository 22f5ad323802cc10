"""Reads the journal of a `heliograph dev` through its HTTP API."""

from urllib.parse import urlencode

import harness


def query(cluster, route, **fields):
    """The whole response of a route such as "events"."""
    fields = {name: "true" if value is True else value for name, value in fields.items()}
    return harness.api_request(cluster.http, f"{route}?{urlencode(fields)}", token=cluster.token)


def position(cluster):
    """As the filter `after`, it selects what is added from now on."""
    return query(cluster, "events", last=0)["next"]


def events(cluster, **filters):
    return query(cluster, "events", **filters)["entries"]


def texts(cluster, **filters):
    return [event["text"] for event in events(cluster, **filters)]


def requests(cluster, **filters):
    return query(cluster, "requests", **filters)["entries"]
