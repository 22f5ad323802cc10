"""One list of certificates, presented by clients and by servers, to Heliograph and to Kafka."""

import json
import re
import ssl
import subprocess
import time
from collections import namedtuple

import harness
import pytest
from harness.clients.confluent import produce
from harness.clusters import servers
from harness.mirroring.mirrors import wait_copied
from harness.protocol import wire
from harness.security.token_endpoint import encoded

pytestmark = pytest.mark.mirroring

# Without extensions, a certificate has version 1.
AUTHORITY, LEAF = "basicConstraints=CA:TRUE", "basicConstraints=CA:FALSE"
Certificate = namedtuple("Certificate", "extensions key digest days name is_forged is_trusted",
                         defaults=["", "P-256", "sha256", 2, None, False, False])
C = Certificate
ROOT = C(AUTHORITY, is_trusted=True)

# Chains from the root to the leaf, and what we say if we refuse one.
CHAINS = {
    "ordinary": ([ROOT, C(LEAF)], None),
    "v1": ([ROOT._replace(key="2048"), C(key="2048")], None),
    "v1-root": ([C(is_trusted=True), C()], None),
    "v1-pinned": ([C(is_trusted=True)], None),
    "v1-below-intermediate": ([ROOT, C(AUTHORITY), C()], None),
    "p521": ([ROOT._replace(key="P-521"), C(LEAF, "P-521", "sha512")], None),
    "p521-sha256": ([ROOT._replace(key="P-521"), C(LEAF)], None),
    "p384-sha512": ([ROOT._replace(key="P-384"), C(LEAF, "P-384", "sha512")], None),
    "p256-sha512": ([ROOT, C(LEAF, digest="sha512")], None),
    "ca-leaf": ([ROOT, C(AUTHORITY)], None),
    "sha1-root": ([ROOT._replace(digest="sha1"), C(LEAF)], None),
    "v1-expired": ([ROOT, C(days=0)], "expired"),
    "v1-forged": ([ROOT, C(is_forged=True)], "no trusted certificate"),
    "v1-untrusted": ([C(AUTHORITY), C()], "no trusted certificate"),
    "v1-other-host": ([ROOT, C(name="elsewhere")], "its CN does not count"),
    "v1-as-intermediate": ([ROOT, C(), C()], "not an authority"),
    "p521-forged": ([ROOT._replace(key="P-521"), C(is_forged=True)], "no trusted certificate"),
    "ca-leaf-forged": ([ROOT, C(AUTHORITY, is_forged=True)], "no trusted certificate"),
    "ca-leaf-for-mail": ([ROOT, C(f"{AUTHORITY}\nextendedKeyUsage=emailProtection")], "key usage"),
    "path-too-long": ([ROOT, C(f"{AUTHORITY},pathlen:0"), C(AUTHORITY), C()], "PathLen"),
    "signed-by-pinned": ([C(LEAF, is_trusted=True), C(LEAF)], "not an authority"),
    "root-may-not-sign": ([ROOT._replace(extensions=f"{AUTHORITY}\nkeyUsage=cRLSign"), C(LEAF)],
                          "not an authority"),
    "issuer-may-not-sign": ([ROOT, C(f"{AUTHORITY}\nkeyUsage=digitalSignature"), C(LEAF)],
                            "not an authority"),
    "signed-by-pinned-v1": ([C(AUTHORITY), C(is_trusted=True), C(LEAF)], "not an authority"),
    "rsa1024": ([ROOT, C(LEAF, "1024")], "at least 2048 bits"),
    "rsa1024-root": ([ROOT._replace(key="1024"), C(LEAF)], "at least 2048 bits"),
    "sha1": ([ROOT, C(LEAF, digest="sha1")], "sign it again with SHA-256"),
}
VALID = {name for name, (_, refusal) in CHAINS.items() if not refusal}
VALID_FOR_CLIENTS = VALID | {"v1-other-host"}
ONLY_ON_KAFKA = {"signed-by-pinned-v1", "rsa1024", "rsa1024-root", "sha1"}
SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
VERSIONS = ["TLSv1.2", "TLSv1.3"]


def openssl(*arguments, stdin=None):
    done = subprocess.run(["openssl", *map(str, arguments)], input=stdin, capture_output=True)
    assert done.returncode == 0, done
    return done.stdout


def new_key(file, kind):
    algorithm, option = ("RSA", "rsa_keygen_bits") if kind.isdigit() else ("EC", "group")
    openssl("genpkey", "-algorithm", algorithm, "-pkeyopt", f"{option}:{kind}", "-out", file)


def elements(der):
    """The whole and the content of each DER element in these bytes."""
    while der:
        start = 2 + (der[1] & 0x7F if der[1] > 0x7F else 0)
        end = start + (int.from_bytes(der[2:start], "big") if start > 2 else der[1])
        yield der[:end], der[start:end]
        der = der[end:]


def fields(sequence):
    return list(elements(next(elements(sequence))[1]))


def element(tag, content):
    size = len(content).to_bytes((len(content).bit_length() + 7) // 8, "big")
    return bytes([tag] if len(content) < 0x80 else [tag, 0x80 | len(size)]) + size + content


def as_version_1(der, key, digest):
    """Since version 3.2, `openssl x509 -req` no longer makes these."""
    (signed, _), (algorithm, _), _ = fields(der)
    signed = element(0x30, b"".join(it for it, _ in fields(signed) if it[0] not in (0xA0, 0xA3)))
    signature = openssl("dgst", f"-{digest}", "-sign", key, stdin=signed)
    return element(0x30, signed + algorithm + element(3, b"\0" + signature))


def issue(stem, subject, spec, issuer):
    key, signer = stem.with_suffix(".key"), (issuer or stem).with_suffix(".key")
    new_key(key, spec.key)
    stem.with_suffix(".ext").write_text(spec.extensions or LEAF)
    signing = ["-CA", issuer, "-CAkey", signer] if issuer else ["-signkey", key]
    der = openssl("x509", "-req", *signing, f"-{spec.digest}", "-days", spec.days, "-outform",
                  "DER", "-extfile", stem.with_suffix(".ext"),
                  stdin=openssl("req", "-new", "-key", key, "-subj", subject))
    if not spec.extensions:
        der = as_version_1(der, signer, spec.digest)
    stem.write_text(ssl.DER_cert_to_PEM_cert(
        der.replace(b"genuine", b"changed") if spec.is_forged else der))


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    """A directory with a keystore for each chain, and the truststore `trusted`."""
    directory, trusted = tmp_path_factory.mktemp("stores"), ""
    for name, (chain, _) in CHAINS.items():
        issuer, sent = None, ""
        for depth, spec in enumerate(chain, 1):
            stem, is_leaf = directory / f"{name}-{depth}", depth == len(chain)
            own = f"OU=genuine/CN={spec.name or 'localhost'}" if is_leaf else f"CN={depth}"
            issue(stem, f"/O={name}/{own}", spec, issuer)
            trusted += stem.read_text() * spec.is_trusted
            sent = stem.read_text() * bool(issuer or is_leaf) + sent
            issuer = stem
        (directory / name).write_text(issuer.with_suffix(".key").read_text() + sent)
    (directory / "trusted").write_text(trusted)
    expired_at = (directory / "v1-expired").stat().st_mtime + 1
    harness.eventually(lambda: time.time() > expired_at)
    return directory


def listeners(stores, names, plain, controller):
    """The address of a listener for each keystore, and the broker's settings."""
    ports = dict(zip(names, harness.free_ports(len(names))))
    clients = f"PLAINTEXT://{plain}" + "".join(f",L{at}://localhost:{at}" for at in ports.values())
    return {name: f"localhost:{port}" for name, port in ports.items()}, {
        "listeners": f"{clients.replace('localhost', '127.0.0.1')},CONTROLLER://{controller}",
        "advertised.listeners": clients,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
                                          + "".join(f",L{at}:SSL" for at in ports.values()),
        "ssl.keystore.type": "PEM", "ssl.truststore.type": "PEM", "ssl.client.auth": "required",
        "ssl.truststore.location": stores / "trusted",
        **{f"listener.name.l{at}.ssl.keystore.location": stores / name
           for name, at in ports.items()}}


@pytest.fixture(scope="module")
def heliograph(stores):
    with servers.Cluster([servers.COMBINED], start=False) as cluster:
        node, names = cluster.nodes[1], [name for name in CHAINS if name != "rsa1024"]
        cluster.at, settings = listeners(stores, names, node.address, node.controller_address)
        node.settings |= settings
        yield cluster.start()


def admits(address, keystore, version):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = ssl.TLSVersion[version.replace(".", "_")]
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.load_cert_chain(keystore)
    with wire.Connection(address) as connection:
        try:
            connection.socket = context.wrap_socket(connection.socket)
            return bool(wire.api_versions(connection))
        except OSError:
            return False


def admitted(at, stores, version):
    return {name for name in CHAINS if admits(at["ordinary"], stores / name, version)}


def client_file(stores, name, address, version):
    """Where the server's certificate is valid, the client presents the same."""
    file = stores / f"{name}.properties"
    file.write_text(
        f"bootstrap.servers={address}\nsecurity.protocol=SSL\nssl.enabled.protocols={version}\n"
        f"ssl.truststore.type=PEM\nssl.truststore.location={stores / 'trusted'}\n"
        f"ssl.keystore.location={stores / (name if name in VALID else 'ordinary')}\n"
        "ssl.keystore.type=PEM\nenable.idempotence=false\nssl.client.auth=required\n")
    return file


def check_our_client(at, stores, version):
    wrong = {}
    for name, address in at.items():
        done = servers.run("kafka-topics", "--bootstrap-server", address, "--list",
                           "--command-config", client_file(stores, name, address, version))
        refusal, said = CHAINS[name][1] or "", " ".join(done.stderr.split())
        if done.returncode != bool(refusal) or refusal not in said:
            wrong[name] = said
    assert not wrong, json.dumps(wrong, indent=1)


@pytest.mark.parametrize("version", VERSIONS)
def test_only_valid_certificates_are_accepted_on_either_side(heliograph, stores, version):
    assert admitted(heliograph.at, stores, version) == VALID_FOR_CLIENTS
    check_our_client(heliograph.at, stores, version)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_kafka_differs_only_in_accepting_weak_certificates(heliograph, stores):
    kafka = harness.Kafka()
    at, kafka.overrides = listeners(stores, CHAINS, kafka.bootstrap,
                                    f"127.0.0.1:{kafka.controllers[0]}")
    with kafka:
        for version in VERSIONS:
            assert admitted(at, stores, version) == VALID_FOR_CLIENTS | ONLY_ON_KAFKA
            check_our_client(at, stores, version)
        for cluster, addresses in [(kafka, at), (heliograph, heliograph.at)]:
            files = [client_file(stores, *entry, "TLSv1.3") for entry in addresses.items()]
            output = harness.java("LoginRound", harness.create_topic(cluster, "t", 1), *files,
                                  timeout=250)
            outcomes = zip(addresses, re.findall(r"(?m)^[a-z-]+$", output), strict=True)
            trusted = {name for name, outcome in outcomes if outcome == "ok"}
            assert trusted == (VALID | ONLY_ON_KAFKA) & set(addresses)


@pytest.mark.long
@pytest.mark.timeout(300)
def test_kafka_is_mirrored_with_version_1_certificates_on_both_sides(heliograph, stores):
    assert b"Version: 1 " in openssl("x509", "-text", "-in", stores / "v1-2")
    kafka, mirrors = harness.Kafka(), heliograph.mirrors()
    at, kafka.overrides = listeners(stores, ["v1"], kafka.bootstrap,
                                    f"127.0.0.1:{kafka.controllers[0]}")
    with kafka:
        produce(kafka, harness.create_topic(kafka, "orders", 1), 20)
        mirrors.create("old", at["v1"], **{
            "security.protocol": "SSL", "ssl.truststore.location": stores / "v1-1",
            "ssl.keystore.location": stores / "v1"})
        mirrors.start("old", "orders")
        wait_copied(mirrors, "old", "orders", 20)


def test_node_warns_of_its_own_weak_or_expired_certificates(heliograph):
    warned = re.findall(r"peers may refuse.*?O=([\w-]+)", heliograph.processes[1].logged())
    assert set(warned) == {"sha1", "v1-expired"}


def refusal_of(address, directory, environment=None, **settings):
    """What a tool with these TLS settings says; nothing if it connects."""
    file = directory / "client.properties"
    file.write_text("security.protocol=SSL\n" + "".join(
        f"ssl.{key.replace('_', '.')}={value}\n" for key, value in settings.items()))
    done = servers.run("kafka-topics", "--bootstrap-server", address, "--list",
                       "--command-config", file, environment=environment)
    assert done.returncode == bool(done.stderr), done
    return " ".join(done.stderr.split())


@pytest.mark.parametrize("scheme, password, refusal", [
    ("PBE-SHA1-3DES", "right", "^$"), ("PBE-SHA1-RC2-40", "right", "^$"),
    ("PBE-SHA1-3DES", "wrong", "ssl.key.password"), ("PBE-MD5-DES", "right", "convert it")])
def test_key_with_old_encryption(heliograph, stores, tmp_path, scheme, password, refusal):
    key = openssl("pkcs8", "-topk8", "-v1", scheme, "-provider", "legacy", "-provider", "default",
                  "-passout", "pass:right", "-in", stores / "v1-2.key")
    (tmp_path / "own").write_bytes(key + (stores / "v1-2").read_bytes())
    assert re.search(refusal, refusal_of(
        heliograph.at["v1"], tmp_path, truststore_location=stores / "trusted",
        keystore_location=tmp_path / "own", key_password=password))


@pytest.fixture
def pinned(stores, tmp_path):
    """A PKCS#12 store with only a key and its self-signed certificate."""
    file = tmp_path / "pinned.p12"
    openssl("pkcs12", "-export", "-in", stores / "v1-pinned", "-passout", "pass:x", "-out", file)
    return file


def test_keystore_can_be_the_truststore(heliograph, pinned, tmp_path):
    both = {"keystore_location": pinned, "keystore_password": "x",
            "truststore_location": pinned, "truststore_password": "x"}
    assert not refusal_of(heliograph.at["v1-pinned"], tmp_path, **both)
    assert "no trusted certificate" in refusal_of(heliograph.at["v1"], tmp_path, **both)


def test_keystore_as_truststore_does_not_trust_the_issuer_of_its_key(heliograph, stores, tmp_path):
    file = tmp_path / "chain.p12"
    openssl("pkcs12", "-export", "-in", stores / "p521", "-certfile", stores / "trusted",
            "-passout", "pass:x", "-out", file)
    assert "no trusted certificate" in refusal_of(
        heliograph.at["ordinary"], tmp_path, keystore_location=stores / "v1",
        truststore_location=file, truststore_password="x")


def test_javas_truststore_option_replaces_only_the_systems(heliograph, stores, pinned, tmp_path):
    option = "-Djavax.net.ssl.trustStore"

    def refusal(server, password="x", **settings):
        environment = {"KAFKA_OPTS": f"{option}={pinned} {option}Password={password}",
                       "SSL_CERT_FILE": str(stores / "trusted")}
        return refusal_of(heliograph.at[server], tmp_path, environment,
                          keystore_location=stores / "v1", **settings)
    assert not refusal("v1-pinned")
    assert "no trusted certificate" in refusal("v1")
    assert "no trusted certificate" in refusal("v1-pinned", truststore_location=stores / "v1-1")
    assert option in refusal("v1-pinned", "wrong")


def check_keystore(directory, text):
    (directory / "keystore").write_text(text)
    with servers.Cluster([servers.COMBINED], start=False) as cluster:
        node = cluster.nodes[1]
        node.settings |= listeners(directory, ["keystore"], node.address,
                                   node.controller_address)[1]
        return servers.run("server", node.file(), "--check")


def test_keystore_with_a_weak_or_foreign_key_is_refused(stores):
    assert "at least 2048 bits" in check_keystore(stores, (stores / "rsa1024").read_text()).stderr
    for name in ("v1", "p521"):
        text = (stores / f"{name}-1.key").read_text() + (stores / f"{name}-2").read_text()
        assert "KeyMismatch" in check_keystore(stores, text).stderr


@pytest.mark.parametrize("name", ["ordinary", "p384-sha512", "p521"])
def test_private_key_needs_no_public_part(stores, name):
    bare = openssl("ec", "-in", stores / f"{name}-2.key", "-no_public")
    key = openssl("pkcs8", "-topk8", "-nocrypt", stdin=bare).decode()
    done = check_keystore(stores, key + (stores / f"{name}-2").read_text())
    assert done.returncode == 0, done


@pytest.mark.parametrize("algorithm, curve, width",
                         [("ES384", "P-384", 48), ("ES512", "P-521", 66)])
def test_token_is_accepted_only_with_the_issuers_signature(tmp_path, algorithm, curve, width):
    key, keys = tmp_path / "key", tmp_path / "keys.json"
    new_key(key, curve)
    point = openssl("pkey", "-in", key, "-pubout", "-outform", "DER")[-2 * width:]
    keys.write_text(json.dumps({"keys": [{"kty": "EC", "crv": curve, "alg": algorithm,
                                          "x": encoded(point[:width]),
                                          "y": encoded(point[width:])}]}))
    ada, bob = (f"{encoded({'alg': algorithm})}.{encoded({'sub': user, 'exp': 2 ** 32})}"
                for user in ("ada", "bob"))
    der = openssl("dgst", f"-sha{algorithm[2:]}", "-sign", key, stdin=ada.encode())
    signature = encoded(b"".join(it.rjust(width, b"\0")[-width:] for _, it in fields(der)))
    address = f"127.0.0.1:{harness.free_ports(1)[0]}"

    def logs_in(token):
        with wire.Connection(address) as connection:
            connection.call(SASL_HANDSHAKE, 1, b"\0\x0bOAUTHBEARER", flexible=False)
            message = wire.compact_string(f"n,,\1auth=Bearer {token}\1\1")
            response, _ = connection.call(SASL_AUTHENTICATE, 2, message + wire.TAGS)
        return not any([response.int16(), response.compact_string(), response.compact_string()])
    settings = {
        "listener.security.protocol.map":
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,TOKENS:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "OAUTHBEARER",
        "sasl.oauthbearer.jwks.endpoint.url": keys.as_uri(),
        "sasl.oauthbearer.allow.unverified.audience": "true",
        "sasl.oauthbearer.allow.unverified.issuer": "true"}
    with servers.Cluster([servers.COMBINED], settings, start=False) as cluster:
        cluster.nodes[1].settings["listeners"] += f",TOKENS://{address}"
        cluster.start()
        assert logs_in(f"{ada}.{signature}") and not logs_in(f"{bob}.{signature}")
