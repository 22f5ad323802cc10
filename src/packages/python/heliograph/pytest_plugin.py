"""Fixtures that pytest finds once the package is installed. Each test gets clusters of its own.

The marker `heliograph` takes the options of `Cluster`, on a test, a class or a module:

    @pytest.mark.heliograph(nodes=1, topics={"orders": 6})
"""

import sys
from collections.abc import Iterator
from typing import Any

import pytest

from . import Chaos, Cluster, MirroredPair


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "heliograph(**options): options of heliograph.Cluster for "
                            "the fixtures heliograph_cluster and heliograph_pair")


@pytest.fixture
def heliograph_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A running cluster, by default of three nodes."""
    with Cluster(**_options(request)) as cluster:
        yield cluster
        _report("cluster", cluster)


@pytest.fixture
def heliograph_chaos(heliograph_cluster: Cluster) -> Chaos:
    """Breaks the cluster of the fixture heliograph_cluster."""
    return heliograph_cluster.chaos


@pytest.fixture
def heliograph_pair(request: pytest.FixtureRequest) -> Iterator[MirroredPair]:
    """A source cluster, and a destination that mirrors all its topics."""
    with MirroredPair(**_options(request)) as pair:
        yield pair
        _report("source", pair.source)
        _report("destination", pair.destination)


def _options(request: pytest.FixtureRequest) -> dict[str, Any]:
    """Merges the markers; the one closest to the test wins."""
    options: dict[str, Any] = {}
    for marker in request.node.iter_markers("heliograph"):
        if marker.args:
            raise TypeError("the marker heliograph takes only keywords, such as nodes=1")
        options = {**marker.kwargs, **options}
    return options


def _report(name: str, cluster: Cluster) -> None:
    """pytest shows this if the test has failed."""
    print(f"Output of the Heliograph {name}:\n{cluster.output}", file=sys.stderr)
