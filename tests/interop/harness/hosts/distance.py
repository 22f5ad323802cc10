"""A Kafka that is far away from its standby."""

import harness
from harness.hosts.relay import Relay


class DistantKafka(harness.Kafka):
    """A Kafka of one node that is near at `bootstrap`, and behind `relay` at `far`."""

    def __init__(self, round_trip=0.08, overrides=None, relay=Relay):
        super().__init__()
        self.relay = relay(harness.free_ports(1)[0], round_trip)
        self.far = self.relay.address
        self.overrides = {
            "listeners": f"PLAINTEXT://{self.bootstrap},FAR://127.0.0.1:{self.relay.target},"
                         f"CONTROLLER://127.0.0.1:{self.controllers[0]}",
            "advertised.listeners": f"PLAINTEXT://{self.bootstrap},FAR://{self.far}",
            "listener.security.protocol.map":
                "PLAINTEXT:PLAINTEXT,FAR:PLAINTEXT,CONTROLLER:PLAINTEXT",
            **(overrides or {})}

    def close(self):
        super().close()
        self.relay.__exit__()
