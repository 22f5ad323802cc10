"""A Kafka with an authorizer, a listener for each kind of security, and a plain one for the tests
themselves."""

from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

import harness

SECRET = "open-sesame"
MODULES = "org.apache.kafka.common.security."

# What a mirror's user needs: an operation, and the type of resource it is for.
PERMISSIONS = [
    (AclOperation.DESCRIBE, ResourceType.TOPIC),
    (AclOperation.READ, ResourceType.TOPIC),
    (AclOperation.DESCRIBE_CONFIGS, ResourceType.TOPIC),
    (AclOperation.DESCRIBE, ResourceType.GROUP),
]

SCRAM = (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512)
SESSION_SECONDS = 2


def user_without(permission):
    return f"no-{permission[0].name.lower().replace('_', '-')}-{permission[1].name.lower()}"


# Nobody listens there.
NOWHERE = "127.0.0.1:1"


class SecuredKafka(harness.Kafka):
    """SASL takes every mechanism, MUTUAL asks for certificates, BRIEF ends sessions early. FAR
    advertises another address, by default one that cannot be reached."""

    def __init__(self, issuer, far=NOWHERE):
        super().__init__()
        self.ports[0], self.controllers[0], *secured = harness.free_ports(6)
        self.secured = dict(zip(("SASL", "MUTUAL", "BRIEF", "FAR"), secured))
        listeners = "".join(f",{name}://localhost:{port}" for name, port in self.secured.items())
        plain = f"PLAINTEXT://{self.address(1)}"
        identity = issuer.identity("broker", "subjectAltName=DNS:localhost")
        users = " ".join(f'user_{user}="{SECRET}"'
                         for user in ["alice", *map(user_without, PERMISSIONS)])
        scram = f"{MODULES}scram.ScramLoginModule required;"
        token = (f"{MODULES}oauthbearer.OAuthBearerLoginModule required "
                 'unsecuredLoginStringClaim_sub="broker";')
        self.overrides = {
            "listeners": f"{plain},CONTROLLER://127.0.0.1:{self.controllers[0]}{listeners}",
            "advertised.listeners": plain + listeners.replace(self.listener("FAR"), far),
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,"
                                              "SASL:SASL_SSL,MUTUAL:SSL,BRIEF:SASL_SSL,"
                                              "FAR:PLAINTEXT",
            "inter.broker.listener.name": "PLAINTEXT",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "ssl.keystore.type": "PEM", "ssl.keystore.location": identity,
            "ssl.truststore.type": "PEM", "ssl.truststore.location": issuer.file,
            "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
            "listener.name.mutual.ssl.client.auth": "required",
            "listener.name.sasl.sasl.enabled.mechanisms":
                "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
            "listener.name.sasl.plain.sasl.jaas.config":
                f"{MODULES}plain.PlainLoginModule required {users};",
            "listener.name.sasl.scram-sha-256.sasl.jaas.config": scram,
            "listener.name.sasl.scram-sha-512.sasl.jaas.config": scram,
            "listener.name.sasl.oauthbearer.sasl.jaas.config": token,
            "listener.name.brief.sasl.enabled.mechanisms": "SCRAM-SHA-256,OAUTHBEARER",
            "listener.name.brief.scram-sha-256.sasl.jaas.config": scram,
            "listener.name.brief.oauthbearer.sasl.jaas.config": token,
            "listener.name.brief.scram-sha-256.connections.max.reauth.ms": SESSION_SECONDS * 1000,
            "listener.name.brief.oauthbearer.connections.max.reauth.ms": SESSION_SECONDS * 1000,
        }

    def listener(self, name, host="localhost"):
        return f"{host}:{self.secured[name]}"

    def set_password(self, user, password, mechanisms=SCRAM):
        client = harness.admin(self.bootstrap)
        changes = [UserScramCredentialUpsertion(user, ScramCredentialInfo(mechanism, 4096),
                                                password.encode())
                   for mechanism in mechanisms]
        for change in changes:
            client.alter_user_scram_credentials([change])[user].result(20)

    def set_permissions(self, user, permissions, permission_type=AclPermissionType.ALLOW,
                        name="*"):
        acls = [AclBinding(resource, name, ResourcePatternType.LITERAL, f"User:{user}", "*",
                           operation, permission_type) for operation, resource in permissions]
        client = harness.admin(self.bootstrap)
        for result in client.create_acls(acls).values():
            result.result(20)

    def lift_denial(self, user, permission):
        operation, resource = permission
        denial = AclBindingFilter(resource, "*", ResourcePatternType.LITERAL, f"User:{user}", "*",
                                  operation, AclPermissionType.DENY)
        client = harness.admin(self.bootstrap)
        assert client.delete_acls([denial])[denial].result(20)


def login(issuer, mechanism="SCRAM-SHA-256", user="alice", password=SECRET):
    module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
    return {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": mechanism,
        "sasl.jaas.config":
            f'{MODULES}{module} required username="{user}" password="{password}";',
        "ssl.truststore.location": issuer.file,
    }
