# The cluster of ../development.yaml. `heliograph guide kafka.yaml` shows all that it can declare.
nodes: 1
topics:
  orders:
    partitions: 3
    value_schema: order.avsc
    records:
      - {key: ada, value: {id: 1, item: book}}
