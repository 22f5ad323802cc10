//! Finds the applications that were left running, and have reconnected to Kafka since its return.
//! Their consumers would process every record that a failback copies there for a second time.

use std::collections::BTreeSet;
use std::time::Duration;

use client::mirrors::check::Cause;
use client::mirrors::push_back::Report;
use wording::text::some_of;

use crate::progress::with_spinner;
use crate::standby::connection::{Connection, Kafka};
use crate::standby::dialog::{Dialog, Step};

const POLL_PAUSE: Duration = Duration::from_secs(1);

/// Warns of consumers and producers that use Kafka.
pub async fn warn(dialog: &Dialog, connection: &Connection, kafka: &Kafka, plan: &Report) -> Step {
    let states = connection.admin.protection(Some(&connection.mirror)).await?;
    if states.values().any(|state| state.cause == Some(Cause::SourceInUse)) {
        dialog.say("Warning: applications have written to Kafka since the failover. Stop them.");
    }
    let groups = active_groups(kafka, plan).await?;
    if !groups.is_empty() {
        dialog.say(&format!(
            "Warning: these groups still have consumers on Kafka: {}. Stop those consumers. \
             Otherwise they would reprocess the records that the failback copies from the \
             standby. Nothing is copied until those consumers have left their groups.",
            some_of(&groups)
        ));
    }
    Ok(())
}

/// Waits until the consumers have left Kafka. A restarted Kafka also lists dead ones, until their
/// sessions expire.
pub async fn wait_until_gone(kafka: &Kafka, plan: &Report) -> Step {
    let waiting = async {
        while !active_groups(kafka, plan).await?.is_empty() {
            tokio::time::sleep(POLL_PAUSE).await;
        }
        Ok(())
    };
    with_spinner("Waiting for the consumers on Kafka to stop", waiting).await
}

/// The groups that the failback will move, and that have members on Kafka.
async fn active_groups(kafka: &Kafka, plan: &Report) -> Step<Vec<String>> {
    let moving = plan.groups.iter().filter(|group| !group.is_left_out());
    let moving = BTreeSet::from_iter(moving.map(|group| &group.id));
    let mut listings = kafka.admin.groups().await?;
    listings.retain(|listing| listing.has_members() && moving.contains(&listing.id));
    Ok(listings.into_iter().map(|listing| listing.id).collect())
}
