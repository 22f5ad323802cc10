"""Runs the steps of scenarios.txt against the Python package; see test_scenarios.py."""

import json
import sys
from operator import attrgetter
from types import SimpleNamespace

from heliograph import ChaosError, Cluster, HeliographError, MirroredPair, Page

started = SimpleNamespace()


def execute(on, call, args, options):
    if on == "new":
        return setattr(started, call, {"cluster": Cluster, "pair": MirroredPair}[call](**options))
    member = attrgetter(f"{on}.{call}")(started)
    result = member(*args, **options) if callable(member) else member
    return {"entries": result, **vars(result)} if isinstance(result, Page) else result


for line in sys.stdin:
    try:
        response = {"result": execute(**json.loads(line))}
    except ChaosError as error:
        cause = f"code {error.code}" if error.code else error.kind
        response = {"error": f"{cause}: {error}"}
    except HeliographError as error:
        response = {"error": str(error)}
    print(json.dumps(response, default=vars), flush=True)
