//! One node of Apache Kafka with its StandardAuthorizer, and logins with PLAIN on both listeners.

use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use protocol::api::{ApiKey, Request, Response};
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslHandshakeRequest,
};

use super::{ADMIN, AUTHORIZER};
use crate::fixture::{OpenConnection, eventually};

pub struct Kafka {
    process: Child,
    /// Of the broker's listener, then of the controller's.
    ports: [u16; 2],
    versions: Vec<ApiVersionsResponse>,
    _dir: tempfile::TempDir,
}

impl Drop for Kafka {
    fn drop(&mut self) {
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}

fn java(class: &str) -> Command {
    let mut java = Command::new("java");
    let jars = concat!(env!("CARGO_MANIFEST_DIR"), "/.kafka/libs/4.4.0/*");
    java.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", jars, class]).stdout(Stdio::null());
    java
}

impl Kafka {
    pub async fn start(users: impl Iterator<Item = String>) -> Kafka {
        let dir = tempfile::tempdir().unwrap();
        let free = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let ports @ [broker, controller] =
            free.map(|listener| listener.local_addr().unwrap().port());
        let users = users.map(|user| format!("user_{user}=pw")).collect::<Vec<_>>().join(" ");
        let logins = format!(
            "org.apache.kafka.common.security.plain.PlainLoginModule required username={ADMIN} \
             password=pw user_{ADMIN}=pw {users};"
        );
        let settings = format!(
            "process.roles=broker,controller
             node.id=1
             log.dirs={}/data
             listeners=B://127.0.0.1:{broker},C://127.0.0.1:{controller}
             listener.security.protocol.map=B:SASL_PLAINTEXT,C:SASL_PLAINTEXT
             inter.broker.listener.name=B
             controller.listener.names=C
             controller.quorum.voters=1@127.0.0.1:{controller}
             sasl.enabled.mechanisms=PLAIN
             sasl.mechanism.inter.broker.protocol=PLAIN
             sasl.mechanism.controller.protocol=PLAIN
             listener.name.b.plain.sasl.jaas.config={logins}
             listener.name.c.plain.sasl.jaas.config={logins}
             authorizer.class.name={AUTHORIZER}
             super.users=User:{ADMIN}
             log.retention.ms=-1
             transaction.state.log.num.partitions=1
             transaction.state.log.replication.factor=1
             transaction.state.log.min.isr=1
             share.coordinator.state.topic.num.partitions=1
             share.coordinator.state.topic.replication.factor=1
             share.coordinator.state.topic.min.isr=1
             offsets.topic.num.partitions=1
             offsets.topic.replication.factor=1",
            dir.path().display()
        );
        let file = dir.path().join("server.properties");
        std::fs::write(&file, settings).unwrap();
        let format = ["format", "-t", "MkU3OEVBNTcwNTJENDM2Qk", "-c"];
        let formatted = java("kafka.tools.StorageTool").args(format).arg(&file).status().unwrap();
        assert!(formatted.success(), "Kafka comes from `scripts/kafka.sh fetch`");
        let process = java("kafka.Kafka").arg(&file).spawn().unwrap();
        let mut kafka = Kafka { process, ports, versions: Vec::new(), _dir: dir };
        let request = ApiVersionsRequest::default().into();
        eventually("Kafka serves", async || kafka.call(ADMIN, false, 0, &request).await.is_some())
            .await;
        for to_controller in [false, true] {
            let versions = kafka.call(ADMIN, to_controller, 0, &request).await.unwrap();
            kafka.versions.push(versions.try_into().unwrap());
        }
        kafka
    }

    pub fn serves(&self, to_controller: bool, api: ApiKey, version: i16) -> bool {
        self.versions[usize::from(to_controller)].api_keys.iter().any(|key| {
            key.api_key == api.as_i16() && (key.min_version..=key.max_version).contains(&version)
        }) && !api.is_mirroring()
    }

    /// Logs in and sends one request. `None` if the connection is refused or closed.
    pub async fn call(
        &self,
        user: &str,
        to_controller: bool,
        version: i16,
        request: &Request,
    ) -> Option<Response> {
        let address = ([127, 0, 0, 1], self.ports[usize::from(to_controller)]).into();
        let mut connection = OpenConnection::to(address).await?;
        connection.call(1, &SaslHandshakeRequest { mechanism: "PLAIN".to_owned() }.into()).await?;
        let login = SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0pw").into() };
        assert_eq!(connection.call(1, &login.into()).await?.error_code(), 0);
        connection.call(version, request).await
    }
}
