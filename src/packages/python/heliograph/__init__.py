"""Kafka-compatible clusters for tests, which start in milliseconds and break on purpose.

    with heliograph.Cluster(topics={"orders": 6}) as cluster:
        producer = Producer(cluster.client_config())
        cluster.chaos.crash("leader:orders-0")

`heliograph guide test-api` describes this package and its pytest fixtures.
"""

from .chaos import Chaos
from .cluster import Cluster, Node
from .errors import ChaosError, HeliographError
from .pair import MirroredPair
from .program import binary

__all__ = ["Chaos", "ChaosError", "Cluster", "HeliographError", "MirroredPair", "Node", "binary"]
