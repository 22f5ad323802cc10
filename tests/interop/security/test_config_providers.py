"""Servers and tools use the providers in their own settings, but never for a request."""

import pytest
from harness.clusters import servers
from harness.security.users import PLAIN, User

pytestmark = pytest.mark.mirroring

CLASS = "org.apache.kafka.common.config.provider.{}ConfigProvider".format
PROVIDERS = {"config.providers": "file,dir,env", "config.providers.file.class": CLASS("File"),
             "config.providers.dir.class": CLASS("Directory"),
             "config.providers.env.class": CLASS("EnvVar")}


def test_secrets_are_resolved_in_files_but_not_in_requests(tmp_path):
    (tmp_path / "all").write_text("ada=x\n")
    (tmp_path / "bob").write_text("x")
    users = (f'user_ada="${{file:{tmp_path}/all:ada}}" user_bob="${{dir:{tmp_path}:bob}}" '
             'user_eve="${env:EVE}"')
    settings = {
        **PROVIDERS, "config.providers.dir.param.allowed.paths": tmp_path,
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
        "inter.broker.listener.name": "PLAINTEXT", "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "sasl.jaas.config": f"{PLAIN} username=ada password=x {users};"}
    with servers.Cluster([servers.COMBINED], settings, environment={"EVE": "x", "NUMBER": "7000"},
                         arguments=["--strict"]) as cluster:
        for name in ("ada", "bob", "eve"):
            user = User(cluster, name)
            user.run("topics --list")
        login = user.file.read_text().replace('"x"', f'"${{dir:{tmp_path}:bob}}"')
        declared = [f"{key}={value}" for key, value in PROVIDERS.items()]
        user.file.write_text(login + "\n".join(declared))
        (tmp_path / "source").write_text("127.0.0.1:1")
        printed = user.create("m", [*declared, f"bootstrap.servers=${{dir:{tmp_path}:source}}"])
        assert "stores its secrets as they are now" in printed

        number = "${env:NUMBER}"
        user.set("m", "config.providers=env", "config.providers")
        user.set("m", f"mirror.groups.sync.interval.ms={number}", number)
        user.run(f"configs --broker 1 --alter --add-config log.retention.ms={number}", number)
        user.run(f"topics --create --topic t --config retention.ms={number}", number)


@pytest.mark.parametrize("setting, expected", [
    ("broker.rack=${env:OPEN_UNSET}", "OPEN_UNSET is not set"),
    ("broker.rack=${env:PATH}", "allowlist.pattern"),
    ("broker.rack=${file:HERE/secret:other}", "has no key 'other'"),
    ("broker.rack=${file:HERE/none:key}", "cannot read"),
    ("broker.rack=${dir:HERE/open/..:secret}", "outside of"),
    ("broker.rack=${dir:HERE/open:link}", "outside of"),
    ("broker.rack=${dir:HERE/open:../secret}", "not the name of a file"),
    ("num.partitions=${other:a}${b}${env:OPEN}${", "'${other:a}${b}${env:PATH}${'"),
    ("config.providers.env.class=com.example.Vault", "cannot run here"),
    ("config.providers.file.param.allowed.path=/", "not a setting of that provider"),
])
def test_unresolvable_placeholder_stops_the_start(tmp_path, setting, expected):
    (tmp_path / "secret").write_text("key=hunter2")
    (tmp_path / "open").mkdir()
    (tmp_path / "open" / "link").symlink_to(tmp_path / "secret")
    node = servers.Node(1, servers.COMBINED, tmp_path, "127.0.0.1")
    node.settings |= {**PROVIDERS, "config.providers.dir.param.allowed.paths": tmp_path / "open",
                      "config.providers.env.param.allowlist.pattern": "OPEN.*"}
    done = servers.run("server", node.file(), "--check", "--override",
                       setting.replace("HERE", str(tmp_path)), environment={"OPEN": "${env:PATH}"})
    assert done.returncode == 1 and expected in done.stderr and "hunter2" not in done.stderr, done
