//! `standby create` lists all missing permissions in one round.

use super::desk::{self, Desk, Output, Setup, commands_in};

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
        for command in commands_in(&plan.text) {
            desk.paste(&command).await;
        }
        desk.confirm("create --forward --force").await;
        let status = desk.wait_until_ready().await;
        assert!(!status.says("kafka-acls"), "{}", status.text);
    });
}
