# The input is the schema's second message, and the service registers the schema of its output.
topics:
  orders:
    partitions: 5
    value_schema:
      type: protobuf
      message: Order
      text: |
        syntax = "proto3";
        message Invoice { int64 id = 1; }
        message Order { int64 id = 2; }
