"""Rows of transactional producers, with the protocol of Kafka 4 (KIP-890)."""

import harness
from harness.protocol import batches

from features import data
from features.client import Client, ErrorResponse, Fields, expect
from features.rows import Operation, Row, Trial, fresh_name

TIMEOUT_MS = 60_000
COORDINATOR_LOAD_IN_PROGRESS, CONCURRENT_TRANSACTIONS = 14, 51


class Producer:
    def __init__(self, client: Client) -> None:
        self.client, self.name = client, fresh_name("transaction")
        client.insist("FindCoordinator", KeyType=1, CoordinatorKeys=[self.name])
        self._adopt(client.insist("InitProducerId", TransactionalId=self.name,
                                  TransactionTimeoutMs=TIMEOUT_MS))

    def _adopt(self, response: Fields) -> None:
        self.identity, self.epoch = response["ProducerId"], response["ProducerEpoch"]

    def ask(self, api: str, **fields: object) -> Fields:
        """Retries after a millisecond while the previous transaction is not complete."""
        def attempt() -> Fields | None:
            try:
                return self.client.ask(api, **own | fields)
            except ErrorResponse as error:
                if error.code not in (COORDINATOR_LOAD_IN_PROGRESS, CONCURRENT_TRANSACTIONS):
                    raise
                return None
        own = {"TransactionalId": self.name, "ProducerId": self.identity,
               "ProducerEpoch": self.epoch}
        return harness.eventually(attempt, 60, api, interval=0.001, retry_on=())

    def commit(self) -> None:
        before = self.identity, self.epoch
        self._adopt(self.ask("EndTxn", Committed=True))
        assert (self.identity, self.epoch) > before, "the transaction has not ended"


def write_and_commit(trial: Trial) -> Operation:
    topic, producer, end = data.new_topic(trial, trial.size), Producer(trial.client), 0

    def operation() -> None:
        nonlocal end
        batch = batches.batch([batches.record(0)], attributes=batches.TRANSACTIONAL,
                              producer=(producer.identity, producer.epoch, 0))
        written = producer.ask("Produce", **topic.produce(batch, producer.name))
        # Each earlier transaction has left a record and a marker.
        expect(data.of_partitions(written, "BaseOffset"), [end] * trial.size)
        producer.commit()
        end += 2
    return operation


def commit_offsets(trial: Trial) -> Operation:
    fields = data.commit_request(data.new_group(trial), trial.shared)
    producer = Producer(trial.client)

    def operation() -> None:
        committed = producer.ask("TxnOffsetCommit", **fields)
        expect(len(data.of_partitions(committed, "PartitionIndex")), trial.size)
        producer.commit()
    return operation


def initialize(trial: Trial) -> Operation:
    """Takes over the next of these ids, as a restarted application does."""
    producers = [Producer(trial.client) for _ in range(trial.size)]
    return data.alternating([trial.client.prepared(
        "InitProducerId", lambda it: it["ProducerId"] >= 0 and it["ProducerEpoch"] >= 0, True,
        TransactionalId=producer.name, TransactionTimeoutMs=TIMEOUT_MS) for producer in producers])


def list_transactions(trial: Trial) -> Operation:
    """Ids cannot be deleted, so it adds only those that are missing."""
    def count(response: Fields) -> int:
        return len(response["TransactionStates"])
    Producer(trial.client)
    for _ in range(trial.size - (known := count(trial.client.insist("ListTransactions")))):
        Producer(trial.client)
    return trial.client.prepared("ListTransactions", count, max(trial.size, known))


ROWS = [
    Row("transaction", "a transaction that writes to {} partition(s)", 1, write_and_commit),
    Row("transaction-offsets", "a transaction that commits {} offsets", 20, commit_offsets,
        fixture=data.wide_topic),
    Row("init-transactions", "InitProducerId, one of {} transactional ids", 5, initialize),
    Row("list-transactions", "ListTransactions, {} ids", 100, list_transactions),
]
