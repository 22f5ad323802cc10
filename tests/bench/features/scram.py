"""The row of logging in with SCRAM-SHA-256 (RFC 5802), without TLS.

The wait excludes the client's own hashing.
"""

import hashlib
import hmac
import secrets
from base64 import b64encode

import harness
from harness.protocol.scaled_requests import KEYS
from harness.standby.many_topics import string

from features import stages
from features.client import Client, expect
from features.rows import Operation, Row, Trial

MECHANISM, MECHANISM_ID = "SCRAM-SHA-256", 1
USER, SALT, ITERATIONS = "bench", b"salt of the bench", 4096
SALTED_PASSWORD = hashlib.pbkdf2_hmac("sha256", b"password", SALT, ITERATIONS)


def sign(key: bytes, message: bytes) -> bytes:
    return hmac.digest(key, message, "sha256")


def authenticate(client: Client) -> None:
    """Requires the broker's proof that it knows the password too."""
    def send(message: bytes) -> bytes:
        return client.ask("SaslAuthenticate", AuthBytes=message)["AuthBytes"]

    first = f"n={USER},r={secrets.token_hex(16)}".encode()
    challenge = send(b"n,," + first)

    final = b"c=biws," + challenge.split(b",")[0]
    conversation = b",".join([first, challenge, final])
    key = sign(SALTED_PASSWORD, b"Client Key")
    signature = sign(hashlib.sha256(key).digest(), conversation)
    proof = bytes(one ^ other for one, other in zip(key, signature, strict=True))

    expect(send(final + b",p=" + b64encode(proof)),
           b"v=" + b64encode(sign(sign(SALTED_PASSWORD, b"Server Key"), conversation)))


def log_in(trial: Trial) -> bool:
    """Opens a connection, and sends what any client does up to its first Metadata request."""
    with trial.meter:
        client = Client(trial.side.cluster.scram_address, trial.meter)

    with client:
        client.ask("ApiVersions", ClientSoftwareName="bench", ClientSoftwareVersion="1")
        client.exchange(client.frame(KEYS["SaslHandshake"], 1, string(MECHANISM), flexible=False))
        authenticate(client)
        return bool(client.ask("Metadata")["Brokers"])


def logging_in(trial: Trial) -> Operation:
    trial.client.ask("AlterUserScramCredentials", Upsertions=[{
        "Name": USER, "Mechanism": MECHANISM_ID, "Iterations": ITERATIONS, "Salt": SALT,
        "SaltedPassword": SALTED_PASSWORD}])
    harness.eventually(lambda: log_in(trial), what="the first login")

    return lambda: expect(sum(log_in(trial) for _ in range(trial.size)), trial.size)


ROWS = [Row("sasl-login", "{} login(s) with SCRAM-SHA-256", 1, logging_in, stage=stages.secured)]
