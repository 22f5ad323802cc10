# The id has 16 bytes, and only the note can be null.
topics:
  orders:
    value_schema:
      type: avro
      text: |
        {"type": "record", "name": "Payment", "fields": [
          {"name": "id",
           "type": {"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"}},
          {"name": "amount", "type": "int"},
          {"name": "note", "type": ["null", "string"]}]}
