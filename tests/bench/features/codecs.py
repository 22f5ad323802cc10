"""Rows in which a broker validates a compressed batch, or compresses one for its topic.

A record has 240 bytes, so 10 are a small batch of 2.4 kB, and 5,000 a large one of 1.2 MB.
"""

from functools import partial

from features import data
from features.client import expect
from features.records import Writer
from features.rows import Operation, Row, Trial

CODECS = [codec for codec in data.CODECS if codec != "none"]


def validate(trial: Trial, codec: str) -> Operation:
    return Writer(trial, data.compressed_batch(trial, trial.size, codec))


def recompress(trial: Trial, codec: str) -> Operation:
    write = Writer(trial, data.plain_batch(trial.size), config={"compression.type": codec})
    write()
    stored = data.first_batch(trial.client, write.topic)
    expect((stored.count, stored.attributes), (trial.size, data.CODECS[codec]))
    return write


ROWS = [
    *(Row(f"validate-{codec}", f"Produce, {{}} records in {codec}", 500,
          partial(validate, codec=codec)) for codec in CODECS),
    *(Row(f"recompress-{codec}", f"Produce, {{}} records to a topic in {codec}", 10,
          partial(recompress, codec=codec)) for codec in CODECS),
]
