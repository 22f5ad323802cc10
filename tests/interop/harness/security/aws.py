"""Stand-ins for Amazon MSK and for the services that issue AWS credentials. They accept a
signature only if AWS's own libraries for Python make the same one."""

import base64
import contextlib
import datetime
import http.server
import json
import re
import socket
import socketserver
import ssl
import struct
import threading
import time
import uuid
from collections import namedtuple
from unittest import mock
from urllib.parse import parse_qsl, urlsplit

from aws_msk_iam_sasl_signer import MSKAuthTokenProvider
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from harness.protocol import wire

REGION = "eu-west-1"
ROLE = "arn:aws:iam::123456789012:role/mirror"
SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 17, 18, 36
SASL_AUTHENTICATION_FAILED = 58

Login = namedtuple("Login", "key message is_repeated")

signer_lock = threading.Lock()


def credentials(key):
    """The secrets of an access key. As at AWS, a temporary key begins with ASIA."""
    token = f"token+of/{key}= *~" if key.startswith("ASIA") else None
    return Credentials(key, f"secret/of+{key}", token)


def decode_token(token):
    """The URL in a token, and its parameters without the name of the client."""
    assert re.fullmatch(r"[\w-]+", token), token
    url = urlsplit(base64.urlsafe_b64decode(token + "==").decode())
    query = dict(parse_qsl(url.query))
    assert query.pop("User-Agent")
    return url._replace(query="").geturl(), query


def token_of_aws(key, date, url=MSKAuthTokenProvider.ENDPOINT_URL_TEMPLATE):
    """The decoded token that AWS's signer makes at this time."""
    now = datetime.datetime.strptime(date + "+0000", "%Y%m%dT%H%M%SZ%z")
    provider = mock.Mock(MSKAuthTokenProvider.CredentialProvider, load=lambda: credentials(key))
    with (signer_lock, mock.patch("botocore.auth.get_current_datetime", return_value=now),
          mock.patch.object(MSKAuthTokenProvider, "ENDPOINT_URL_TEMPLATE", url)):
        token, _ = MSKAuthTokenProvider.generate_auth_token_from_credentials_provider(
            REGION, provider)
    return decode_token(token)


def bearer_token(message):
    return re.fullmatch("n,,\x01auth=Bearer (.*)\x01\x01", message)[1]


def signing_key(mechanism, message):
    """The access key that has signed a login, or None if the signature is wrong."""
    if mechanism == "OAUTHBEARER":
        url, query = decode_token(bearer_token(message))
        key = query["X-Amz-Credential"].split("/")[0]
        return key if (url, query) == token_of_aws(key, query["X-Amz-Date"]) else None
    assert mechanism == "AWS_MSK_IAM"
    fields = json.loads(message)
    key = fields["x-amz-credential"].split("/")[0]
    _, query = token_of_aws(key, fields["x-amz-date"], "https://localhost/")
    expected = {name.lower(): value for name, value in query.items()}
    expected |= {"version": "2020_10_22", "host": "localhost", "user-agent": mock.ANY}
    return key if fields == expected else None


class Service(socketserver.ThreadingTCPServer):
    daemon_threads = allow_reuse_address = True

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class Msk(Service):
    """Adds TLS and the login with IAM to a plain listener that advertises localhost:`port`."""

    def __init__(self, port, broker_port, identity):
        super().__init__(("127.0.0.1", port), MskConnection)
        self.bootstrap, self.broker_port = f"localhost:{port}", broker_port
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(identity)
        self.logins, self.revoked, self.session_ms = [], set(), 0


def read_frame(stream):
    return stream.read(int.from_bytes(stream.read(4), "big"))


def write_frame(connection, frame):
    connection.sendall(struct.pack(">i", len(frame)) + frame)


class MskConnection(socketserver.BaseRequestHandler):
    mechanism = key = None

    def handle(self):
        with (contextlib.suppress(OSError),
              self.server.tls.wrap_socket(self.request, server_side=True) as client,
              socket.create_connection(("127.0.0.1", self.server.broker_port)) as broker,
              client.makefile("rb") as requests, broker.makefile("rb") as responses):
            while request := read_frame(requests):
                reader = wire.Reader(request)
                api, _version, correlation = reader.int16(), reader.int16(), reader.take(4)
                reader.take(reader.int16())
                if api == SASL_HANDSHAKE:
                    self.mechanism = reader.take(reader.int16()).decode()
                    write_frame(client, correlation + struct.pack(">hi", 0, 0))
                elif api == SASL_AUTHENTICATE:
                    reader.tags()
                    write_frame(client, correlation + self.log_in(reader.compact_string()))
                else:
                    assert self.key or api == API_VERSIONS, "a request without a login"
                    write_frame(broker, request)
                    write_frame(client, read_frame(responses))

    def log_in(self, message):
        key = signing_key(self.mechanism, message)
        code, error, reply = 0, None, ""
        if key is None or key in self.server.revoked:
            code, error, self.key = SASL_AUTHENTICATION_FAILED, "Access denied", None
        else:
            self.server.logins.append(Login(key, message, is_repeated=self.key is not None))
            self.key = key
            if self.mechanism == "AWS_MSK_IAM":
                reply = json.dumps({"version": "2020_10_22", "request-id": "1"})
        return b"".join([wire.TAGS, struct.pack(">h", code), wire.compact_string(error),
                         wire.compact_string(reply), struct.pack(">q", self.server.session_ms),
                         wire.TAGS])


class CredentialServices(Service):
    """STS, and the metadata services of containers and instances. `issued` maps each access key
    to what its receiver has shown."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), CredentialRequest)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.issued, self.seconds, self.is_down = {}, 3600, False

    def issue(self, proof):
        key = f"ASIA{uuid.uuid4().hex[:16].upper()}"
        self.issued[key] = proof
        secrets = credentials(key)
        expiry = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + self.seconds))
        return {"AccessKeyId": key, "SecretAccessKey": secrets.secret_key, "Expiration": expiry,
                "Token": secrets.token}


class CredentialRequest(http.server.BaseHTTPRequestHandler):
    def do_PUT(self):
        assert self.path == "/latest/api/token"
        self.respond("metadata-token")

    def do_GET(self):
        roles = "/latest/meta-data/iam/security-credentials/"
        if self.path == "/container":
            self.respond(json.dumps(self.server.issue(f"pod {self.headers['authorization']}")))
        elif self.path.startswith(roles):
            assert self.headers["x-aws-ec2-metadata-token"] == "metadata-token"
            self.respond("mirror" if self.path == roles
                         else json.dumps({"Code": "Success", **self.server.issue("instance")}))
        else:
            self.do_POST()

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"] or 0))
        form = dict(parse_qsl(body.decode() or urlsplit(self.path).query))
        assert "json" not in self.headers.get("accept", ""), "STS would respond with JSON"
        if form["RoleArn"] != ROLE:
            self.respond("<ErrorResponse><Error><Code>AccessDenied</Code><Message>No such role"
                         "</Message></Error></ErrorResponse>", 403)
            return
        proof = [form.get("WebIdentityToken") or self.signing_key(body), form["RoleSessionName"],
                 form.get("ExternalId")]
        fields = self.server.issue(" ".join(filter(None, proof)))
        fields["SessionToken"] = fields.pop("Token")
        text = "".join(f"<{name}>{value}</{name}>" for name, value in fields.items())
        for name in ("Credentials", f"{form['Action']}Result", f"{form['Action']}Response"):
            text = f"<{name}>{text}</{name}>"
        self.respond(text)

    def signing_key(self, body):
        key, names, signature = re.search(
            r"Credential=(\w+)/.*SignedHeaders=(.*), Signature=(.*)",
            self.headers["authorization"]).groups()
        assert self.headers["x-amz-security-token"] == credentials(key).token
        request = AWSRequest(self.command, self.server.url + self.path, data=body,
                             headers={name: self.headers[name] for name in names.split(";")})
        request.context["timestamp"] = self.headers["x-amz-date"]
        signer = SigV4Auth(credentials(key), "sts", REGION)
        text = signer.string_to_sign(request, signer.canonical_request(request))
        assert signature == signer.signature(text, request)
        return key

    def respond(self, text, status=200):
        if self.server.is_down:
            text, status = "", 503
        self.send_response(status)
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass
