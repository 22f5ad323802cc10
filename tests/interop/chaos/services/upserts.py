"""A service that upserts an invoice for each order into PostgreSQL's table `invoices`.

Usage: upserts.py VARIANT PSQL..., where the last words are the command that opens the database.
The variant is `correct`, `commits-first`, or `auto-commit`, which is librdkafka's default.
"""

import subprocess
import sys

from pipeline import batches, commit, parse, subscribe

UPSERT = """
INSERT INTO invoices (id) SELECT DISTINCT unnest(string_to_array(:'ids', ','))
ON CONFLICT (id) DO UPDATE SET billed_at = now();
"""


def main(variant, *psql):
    consumer = subscribe(enable_auto_commit=variant == "auto-commit")
    for orders in batches(consumer, size=500):
        if variant == "commits-first":
            commit(consumer)
        ids = ",".join(filter(None, map(parse, orders)))
        subprocess.run([*psql, "--set=ON_ERROR_STOP=1", f"--set=ids={ids}"], input=UPSERT,
                       text=True, check=True)
        if variant == "correct":
            commit(consumer)


if __name__ == "__main__":
    main(*sys.argv[1:])
