"""Requests and record batches that are built byte by byte, without a client library."""
