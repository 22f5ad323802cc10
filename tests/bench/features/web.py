"""Calls the HTTP APIs of `heliograph dev` on one connection, as browsers and serializers do."""

import contextlib
import http.client
import json
from typing import Any

from features.rows import Trial


class Web:
    def __init__(self, trial: Trial, url: str) -> None:
        connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=120)
        self.connection = trial.enter_context(contextlib.closing(connection))
        self.meter = trial.meter

    def call(self, path: str, body: object = None) -> Any:
        """Posts the body, or without one reads the path. Requires a response without problems."""
        content = body and json.dumps(body).encode()
        with self.meter:
            self.connection.request("POST" if body else "GET", path, content,
                                    {"Content-Type": "application/json"})
            response = self.connection.getresponse()
            text = response.read()
        assert response.status == 200, f"{path} returned {response.status}: {text[:300]}"
        decoded = json.loads(text)
        assert "problems" not in decoded or not decoded["problems"], decoded["problems"]
        return decoded
