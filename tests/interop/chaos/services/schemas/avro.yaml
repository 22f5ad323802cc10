# A file for daily work, whose single node and seed records do not suit `chaos test`.
nodes: 1
settings: {offsets.topic.replication.factor: 1}
topics:
  orders:
    partitions: 2
    replicas: 1
    key_schema: {type: avro, text: '"string"'}
    value_schema:
      type: avro
      text: '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}'
    records:
      - {key: seed, value: {id: -7}}
  invoices:
    replicas: 1
    settings: {min.insync.replicas: 1}
    value_schema:
      type: avro
      text: '{"type": "record", "name": "Invoice", "fields": [{"name": "id", "type": "long"}]}'
  prices:
    records:
      - {key: book, value: twelve}
