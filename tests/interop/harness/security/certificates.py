"""Makes the certificates of secured clusters and their clients, with openssl and keytool.

Each issuer has a directory. The files are valid for two days.
"""

import subprocess

STORE_PASSWORD = "store-secret"


class Issuer:
    def __init__(self, directory, name="issuer"):
        self.directory = directory
        self.name = name
        self.file = directory / f"{name}.pem"
        self.run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2",
                 "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", self.file)

    def run(self, *command):
        done = subprocess.run([str(part) for part in command], cwd=self.directory, text=True,
                              capture_output=True, timeout=60)
        assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"

    def identity(self, name, *extensions, key_password=None):
        """One PEM file with a private key, its certificate and the issuer's."""
        stem = f"{self.name}-{name}"
        (self.directory / "extensions").write_text(
            "\n".join(["basicConstraints=CA:FALSE", *extensions]))
        self.run("openssl", "req", "-new", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}",
                 "-keyout", f"{stem}.key", "-out", f"{stem}.csr")
        self.run("openssl", "x509", "-req", "-in", f"{stem}.csr", "-CA", self.file, "-CAkey",
                 f"{self.name}.key", "-CAcreateserial", "-days", "2", "-extfile", "extensions",
                 "-out", f"{stem}.crt")
        if key_password:
            self.run("openssl", "pkcs8", "-topk8", "-in", f"{stem}.key", "-out", f"{stem}.locked",
                     "-passout", f"pass:{key_password}")
            (self.directory / f"{stem}.locked").replace(self.directory / f"{stem}.key")
        whole = self.directory / f"{stem}.pem"
        parts = [self.directory / f"{stem}.key", self.directory / f"{stem}.crt", self.file]
        whole.write_text("".join(part.read_text() for part in parts))
        return whole

    def keystore(self, name):
        """The same as PKCS#12."""
        identity = self.identity(name)
        keystore = identity.with_suffix(".p12")
        self.run("openssl", "pkcs12", "-export", "-in", identity, "-out", keystore,
                 "-passout", f"pass:{STORE_PASSWORD}")
        return keystore

    def jks_keystore(self, name, key_password):
        """The same as JKS, with a separate password for the key."""
        source = self.keystore(name)
        keystore = source.with_suffix(".jks")
        self.run("env", "LC_ALL=C.UTF-8", "keytool", "-importkeystore", "-srckeystore", source,
                 "-srcstorepass", STORE_PASSWORD, "-srcalias", "1", "-destkeystore", keystore,
                 "-deststoretype", "JKS", "-deststorepass", STORE_PASSWORD,
                 "-destkeypass", key_password)
        return keystore

    def truststore(self, kind):
        """The issuer's certificate in a store of Java: JKS or PKCS12."""
        store = self.directory / f"{self.name}-trust.{kind.lower()}"
        self.run("keytool", "-importcert", "-noprompt", "-alias", self.name, "-file", self.file,
                 "-keystore", store, "-storetype", kind, "-storepass", STORE_PASSWORD)
        return store
