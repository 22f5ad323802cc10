# Differs from the defaults of every library, which must not override it.
nodes: 2
settings:
  num.partitions: 4
  background.threads: 7  # has no effect, and so causes a warning
topics:
  orders:
    value_schema: {type: avro, text: '"string"'}
    records:
      - {key: seeded, value: one book}
