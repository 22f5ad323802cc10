//! `standby create` lists all missing permissions in one round.

use std::time::Duration;

use protocol::api::Request;
use tokio::time::sleep;

use serde_json::json;

use super::desk::{self, Desk, Output, Setup};
use crate::harness::faults::holds::Message;
use crate::harness::mirroring::kafka_tools::commands_in;
use crate::harness::mirroring::laptop::STANDBY;

/// Pastes the grants that a first attempt prints, and expects the second to need no more.
async fn create_in_two_attempts(desk: &Desk, options: &str) -> Output {
    let first = desk.standby(&format!("create {} {options} --yes", desk.clusters)).await;
    assert!(desk.tool.standby().list().await.unwrap().is_empty(), "{}", first.text);
    for command in commands_in(&first.text) {
        desk.paste(&command).await;
    }
    let second = desk.create(options).await;
    assert!(second.json["missingPermissions"].is_null(), "{}", second.text);
    let status = desk.wait_until_ready().await;
    assert!(!status.says("kafka-acls"), "{}", status.text);
    first
}

pub async fn create_without_any_permission(desk: &mut Desk) {
    let refusal = create_in_two_attempts(desk, "--forward").await;
    desk.cured.push(refusal.reason().to_owned());
}

#[test]
fn create_asks_only_for_the_selected_topics_and_for_writes_only_with_forwarding() {
    desk::run(Setup::Secured, async |desk| {
        let refusal = create_in_two_attempts(desk, "--topics t.*,u").await;
        assert!(refusal.says("prefixed") && refusal.says("--topic u"), "{}", refusal.text);
        assert!(!refusal.says("--topic '*'") && !refusal.says("Write"), "{}", refusal.text);

        let plan = desk.standby("create --forward --force --dry-run").await;
        let on_groups =
            json!({"resource": {"type": "all-groups"}, "operations": ["Read", "Delete"]});
        let missing = plan.json["missingPermissions"].as_array().unwrap();
        assert!(missing.contains(&on_groups), "{missing:?}");
        for command in commands_in(&plan.text) {
            desk.paste(&command).await;
        }
        desk.confirm("create --forward --force").await;
        let status = desk.wait_until_ready().await;
        assert!(!status.says("kafka-acls"), "{}", status.text);
    });
}

#[test]
fn create_says_when_it_could_not_check_the_permissions_on_groups() {
    desk::run(Setup::Secured, async |desk| {
        let kafka = &desk.pair.source.bootstrap[0];
        let create = format!("create --from {kafka} --on {STANDBY} --force --dry-run");
        let warning = "permissions on groups could not be checked";
        assert!(!desk.standby(&create).await.says(warning));
        let holds = &desk.tool.faults.holds;
        let hold =
            holds.add(|message| matches!(message, Message::Request(Request::DescribeGroups(_))));
        let (plan, ()) = tokio::join!(desk.standby(&create), async {
            hold.reached().await;
            sleep(Duration::from_secs(12)).await;
            drop(hold);
        });
        assert!(plan.says(warning), "{}", plan.text);
    });
}
