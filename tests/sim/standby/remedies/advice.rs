//! Follows the commands that are named inside a sentence: in the reason of a partition, or in a
//! refusal. Each case checks that the sentence has the command that it runs.

use mirror::MirroringState::{self, Failed, Mirroring, Stopped};
use mirror::bootstrap::BootstrapTarget;
use operations::bootstrap;
use operations::note::{Mode, Note};
use operations::notice::Notice;
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use operations::stop;

use super::desk::{Desk, MIRROR, OTHER_TOPIC, values, write};
use super::findings;
use crate::harness::mirroring::kafka_tools::commands_in;
use crate::harness::mirroring::site::TOPIC;

/// Runs the action of `kafka-mirrors` that the reason of a failed partition names.
async fn follow_reason(desk: &mut Desk, action: &str, result: MirroringState) {
    let reason = desk.row(TOPIC, |row| row.is(Failed)).await.reason.unwrap();
    assert!(reason.to_string().contains(action), "{reason}");
    desk.mirrors(action, TOPIC).await;
    desk.wait_for_state(TOPIC, result).await;
    if result == Mirroring {
        desk.wait_until_ready().await;
    }
    desk.cured.push(reason.code().to_owned());
}

/// Runs a command that changes nothing and gives this advice, and returns the code of its reason.
async fn refusal(desk: &Desk, line: &str, advice: &str) -> String {
    let output = desk.standby(&format!("{line} --yes")).await;
    assert!(output.says(advice), "{}", output.text);
    output.reason().to_owned()
}

pub async fn start_after_last_retry(desk: &mut Desk) {
    findings::exhaust_retries(desk).await;
    follow_reason(desk, "--start", Mirroring).await;
}

pub async fn discard_lost_tail(desk: &mut Desk) {
    findings::lose_tail(desk).await;
    follow_reason(desk, "--start --discard-local-records", Mirroring).await;
}

pub async fn stop_recreated_topic(desk: &mut Desk) {
    desk.create("").await;
    desk.pair.standby.cluster.to_source.cut();
    findings::delete_on_kafka(desk, &[TOPIC]).await;
    desk.pair.source.create_topic(TOPIC, 1).await;
    desk.pair.standby.cluster.to_source.heal();
    follow_reason(desk, "--stop", Stopped).await;
    write(&desk.pair.standby, TOPIC, 101).await;
    assert_eq!(values(&desk.pair.standby, TOPIC), [100, 101]);
}

/// Starts a topic without a preview, as if an application had written just after that.
pub async fn start_despite_own_records(desk: &mut Desk) {
    findings::write_to_stopped_topic(desk).await;
    let topics = TopicSelector::parse(TOPIC);
    let request = TopicRequest::new(MIRROR, &topics);
    desk.tool.standby().start(&request, LocalRecordsPolicy::Keep).await.unwrap();
    desk.wait_for_state(TOPIC, Failed).await;
}

pub async fn stop_topic_with_own_records(desk: &mut Desk) {
    start_despite_own_records(desk).await;
    follow_reason(desk, "--stop", Stopped).await;
    assert_eq!(values(&desk.pair.standby, TOPIC), [100, 101]);
}

pub async fn fail_back_topic_with_own_records(desk: &mut Desk) {
    start_despite_own_records(desk).await;
    let refusal = desk.standby("failback --yes").await;
    desk.paste(&commands_in(&refusal.text)[0]).await;
    desk.wait_for_state(TOPIC, Stopped).await;
    desk.confirm("failback").await;
    assert_eq!(values(&desk.pair.source, TOPIC), [100, 101]);
    desk.cured.push(refusal.reason().to_owned());
}

pub async fn fail_back_instead_of_restoring(desk: &mut Desk) {
    findings::delete_all_topics(desk).await;
    desk.row(TOPIC, |row| row.loss.is_some()).await;
    desk.confirm("failover").await;
    let code = refusal(desk, "restore", "standby failback").await;
    desk.confirm("failback").await;
    assert_eq!(values(&desk.pair.source, TOPIC), [100]);
    desk.cured.push(code);
}

pub async fn fill_rebuilt_kafka(desk: &mut Desk) {
    desk.create("").await;
    let create = format!("create {}", desk.clusters);
    for command in ["restore", "failback"] {
        if command == "failback" {
            desk.confirm("failover --force").await;
        }
        desk.pair.source.cluster.rebuild(None).await;
        let refusal = desk.standby(&format!("{create} --yes")).await;
        assert!(refusal.says(&format!("heliograph standby {command}")), "{}", refusal.text);
        // Without a terminal, this option answers the question about the new cluster.
        let id = refusal.json["errors"][0]["fields"]["found"].as_str().unwrap();
        desk.confirm(&format!("{command} --cluster-id={id}")).await;
        assert_eq!(values(&desk.pair.source, TOPIC), [100]);
        desk.confirm(&create).await;
        desk.cured.push(refusal.reason().to_owned());
    }
}

pub async fn resume_before_failback(desk: &mut Desk) {
    findings::pause_topic(desk).await;
    desk.mirrors("--stop", OTHER_TOPIC).await;
    desk.wait_for_state(OTHER_TOPIC, Stopped).await;
    resume_and_repeat(desk, &format!("failback --leave-behind {OTHER_TOPIC}")).await;
}

pub async fn resume_before_deployment(desk: &mut Desk) {
    findings::pause_topic(desk).await;
    resume_and_repeat(desk, "create --unattended").await;
}

async fn resume_and_repeat(desk: &mut Desk, line: &str) {
    let code = refusal(desk, line, "kafka-mirrors --resume").await;
    desk.mirrors("--resume", TOPIC).await;
    desk.wait_for_state(TOPIC, Mirroring).await;
    desk.confirm(line).await;
    desk.cured.push(code);
}

pub async fn upgrade_transactions(desk: &mut Desk) {
    let code = "transaction-version-too-low";
    desk.on_kafka("kafka-features downgrade --feature transaction.version=1").await;
    desk.create("--forward").await;
    let command = "kafka-features upgrade --feature transaction.version=2";
    desk.status(code, |status| status.finding(code).is_some() && status.says(command)).await;
    desk.on_kafka(command).await;
    desk.status("the cure", |status| status.finding("transactions-forwarded").is_some()).await;
    desk.cured.push(code.to_owned());
}

pub async fn redirect_clients_both_ways(desk: &mut Desk) {
    desk.create("--bootstrap-port 9000").await;
    let admin = desk.tool.standby();
    let topics = TopicSelector::parse(".*");
    let request = TopicRequest::new(MIRROR, &topics);
    let preview = Box::pin(stop::preview_losses(&admin, &request)).await.unwrap();
    let Some(Note::Port(notice)) = preview.outcome.notes.last() else { panic!("no note") };
    desk.mirrors("--stop --wait", ".*").await;
    redirect_clients(desk, notice, "--stop", BootstrapTarget::Destination).await;

    desk.mirrors("--start --wait", ".*").await;
    let notices = bootstrap::start_notes(&admin, &request, &[], Mode::Real).await;
    redirect_clients(desk, &notices[0], "--start", BootstrapTarget::Source).await;
}

async fn redirect_clients(desk: &mut Desk, notice: &Notice, action: &str, to: BootstrapTarget) {
    assert!(notice.to_string().contains(&format!("{action} with --redirect-clients")), "{notice}");
    desk.mirrors(&format!("{action} --redirect-clients"), ".*").await;
    desk.row(TOPIC, |row| row.mirror_status.bootstrap.as_ref().unwrap().leads_to == to).await;
    desk.cured.push(notice.code().to_owned());
}

/// A mirror that forwards transactions stops a single topic only if that is excluded.
pub async fn exclude_by_hand(desk: &mut Desk) {
    desk.create(&format!("--forward --topics {TOPIC},{OTHER_TOPIC}")).await;
    let deployment = format!("create --unattended --exclude {TOPIC}");
    let code = refusal(desk, &deployment, "heliograph standby create --exclude").await;
    desk.confirm(&format!("create --exclude {TOPIC}")).await;
    desk.wait_for_state(TOPIC, Stopped).await;
    desk.confirm(&deployment).await;
    desk.wait_until_ready().await;
    write(&desk.pair.standby, OTHER_TOPIC, 101).await;
    assert_eq!(values(&desk.pair.source, OTHER_TOPIC), [100, 101]);
    desk.cured.push(code);
}

pub async fn remove_instead_of_excluding(desk: &mut Desk) {
    desk.create("").await;
    let code = refusal(desk, "create --exclude .*", "heliograph standby remove").await;
    desk.confirm("remove").await;
    assert!(desk.tool.standby().list().await.unwrap().is_empty());
    desk.cured.push(code);
}
