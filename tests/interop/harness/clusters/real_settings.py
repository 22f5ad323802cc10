"""The settings of public projects, from settings.json."""

import json
from pathlib import Path

ENTRIES = json.loads(Path(__file__).with_name("settings.json").read_text())
BROKERS = [entry for entry in ENTRIES if entry["kind"] == "broker"]
WITH_JAAS_FILE = [entry for entry in BROKERS if "sasl.enabled.mechanisms" in entry["settings"]]
TOPICS = [entry for entry in ENTRIES if entry["kind"] == "topic"]
CLIENTS = [entry["settings"] for entry in ENTRIES if entry["kind"] == "client"]
