"""The HTTPS endpoints of an OAuth server."""

import base64
import http.server
import json
import ssl
import subprocess
import threading
import time


def encoded(value):
    raw = value if isinstance(value, bytes) else json.dumps(value).encode()
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


class Endpoint:
    def __init__(self, identity, handler, path):
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(identity)
        self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        self.url = f"https://localhost:{self.server.server_port}{path}"

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()


class TokenEndpoint(Endpoint):
    """Knows one client, whose tokens are those of `user`. They are not signed: Kafka accepts
    such ones with its standard classes, for tests."""

    def __init__(self, identity, user, client, secret, seconds=5):
        expected = "Basic " + base64.b64encode(f"{client}:{secret}".encode()).decode()

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                form = self.rfile.read(int(self.headers["content-length"])).decode()
                known = (self.headers["authorization"] == expected
                         and form == "grant_type=client_credentials&scope=kafka")
                now = int(time.time())
                # It holds whole seconds, so one more covers the fraction.
                claims = {"sub": user, "iat": now, "exp": now + seconds + 1}
                token = f"{encoded({'alg': 'none'})}.{encoded(claims)}."
                response = json.dumps({"access_token": token, "expires_in": seconds} if known
                                      else {"error": "invalid_client"}).encode()
                self.send_response(200 if known else 401)
                self.send_header("content-length", str(len(response)))
                self.end_headers()
                self.wfile.write(response)

            def log_message(self, *_):
                pass

        super().__init__(identity, Handler, "/token")


class KeyEndpoint(Endpoint):
    """Signs tokens with the RSA key of its identity, and serves the public key as a JWK set."""

    def __init__(self, identity):
        self.identity = identity
        modulus = subprocess.check_output(
            ["openssl", "rsa", "-in", identity, "-noout", "-modulus"], text=True).split("=")[1]
        key = {"kty": "RSA", "kid": "one", "e": "AQAB", "n": encoded(bytes.fromhex(modulus))}
        response = json.dumps({"keys": [key]}).encode()

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(200)
                self.send_header("content-length", str(len(response)))
                self.end_headers()
                self.wfile.write(response)

        super().__init__(identity, Handler, "/keys")

    def token(self, user, audience):
        now = int(time.time())
        claims = {"sub": user, "aud": audience, "iss": self.url, "iat": now, "exp": now + 3600}
        text = f"{encoded({'alg': 'RS256', 'kid': 'one'})}.{encoded(claims)}"
        signature = subprocess.check_output(
            ["openssl", "dgst", "-sha256", "-sign", self.identity], input=text.encode())
        return f"{text}.{encoded(signature)}"
