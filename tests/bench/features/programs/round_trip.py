"""Starts a cluster, writes this many records, and prints how many it reads back."""

import sys

from heliograph import Cluster

with Cluster(topics={"orders": 1}) as cluster:
    cluster.produce("orders", ["one book"] * int(sys.argv[1]))
    print(len(cluster.consume("orders")))
