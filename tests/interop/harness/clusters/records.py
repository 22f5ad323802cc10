"""Writes and reads the records of a `heliograph dev` through its chaos API, without a client."""


def write(cluster, topic, count, partitions=1):
    """Writes the values "0", "1" and so on to each partition, and returns their places."""
    records = [{"value": str(number), "partition": partition}
               for partition in range(partitions) for number in range(count)]
    return cluster.chaos("produce", topic=topic, records=records)


def read(cluster, topic, **fields):
    """The committed records of a topic."""
    return cluster.report("consume", topic=topic, **fields).get("records", [])


def values(cluster, topic):
    return [record["value"] for record in read(cluster, topic)]
