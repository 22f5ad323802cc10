"""Counts the words of the topic "lines" in a Faust table, and writes each step to "counts".

The table is in memory, so each start recovers it from its changelog topic.
"""

import os

import faust

app = faust.App("word-count", topic_partitions=2,
                broker=[f"kafka://{address}" for address in os.environ["BOOTSTRAP"].split(",")])
lines = app.topic("lines", value_serializer="raw")
counts = app.topic("counts", key_serializer="raw")
totals = app.Table("totals", default=int)


@app.agent(lines)
async def count(words):
    async for word in words:
        totals[word.decode()] += 1
        await counts.send(key=word, value=totals[word.decode()])


if __name__ == "__main__":
    app.main()
