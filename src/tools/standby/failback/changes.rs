//! Lists the users, ACLs, quotas and settings in which the standby differs from Kafka. A failback
//! copies none of them, because its login should not be able to change who has access to Kafka.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use client::admin::Admin;
use client::standby::inventory;
use client::standby::settings::{ACL_INCLUDE, StoredSettings};
use mirror::problem::escape;
use serde_json::Map;

use crate::acls;
use crate::configs::quotas;
use crate::progress::with_spinner;
use crate::standby::connection::{Connection, Kafka};
use crate::standby::dialog::Dialog;

/// How many entries of each list are printed. `--json` has all of them.
const SHOWN_MAX: usize = 10;
/// Time limit for each request. The lists must not hold up a failback for long.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Compares the clusters, and prints the differences and what could not be compared.
pub async fn show(dialog: &Dialog, connection: &Connection, kafka: &Kafka, topics: &[String]) {
    let clusters = Clusters {
        standby: Admin::new(connection.admin.client().clone(), WAIT_TIMEOUT),
        kafka: kafka.admin.with_timeout(WAIT_TIMEOUT),
    };
    let comparing = async {
        tokio::join!(
            Box::pin(clusters.users()),
            Box::pin(clusters.acls(connection, kafka.principal())),
            Box::pin(clusters.quotas()),
            Box::pin(clusters.settings(topics))
        )
    };
    let (users, acls, quotas, settings) = with_spinner("Looking for changes", comparing).await;
    let lists = [("users", users), ("ACLs", acls), ("quotas", quotas), ("settings", settings)];
    let mut json = Map::new();
    let mut lines = Vec::new();
    for (subject, changes) in lists {
        match &changes {
            Ok(changes) => {
                lines.extend(changes.iter().take(SHOWN_MAX).map(|change| format!("- {change}")));
                if changes.len() > SHOWN_MAX {
                    lines.push(format!("- More {subject} differ. --json lists them all."));
                }
            }
            Err(error) => dialog.say(&format!("The {subject} could not be compared: {error:#}")),
        }
        json.insert(subject.to_lowercase(), changes.ok().into());
    }
    dialog.set("changes", json);
    if !lines.is_empty() {
        dialog.say(
            "These differences are not taken to Kafka, and Kafka's settings will replace the \
             standby's. If your applications depend on the differences, make the same changes on \
             Kafka:",
        );
        dialog.say_all(lines.iter().map(|line| escape(line).into_owned()));
    }
    if connection.security.has_login() {
        dialog.say("If you have changed a password on the standby, change it on Kafka too.");
    }
}

struct Clusters {
    standby: Admin,
    kafka: Admin,
}

impl Clusters {
    async fn users(&self) -> Result<Vec<String>> {
        let on_standby = inventory::users(&self.standby).await?;
        if on_standby.is_empty() {
            return Ok(Vec::new());
        }
        let added = &on_standby - &inventory::users(&self.kafka).await?;
        Ok(added.iter().map(|user| format!("Only the standby has the user {user}.")).collect())
    }

    /// Leaves out the ACLs of the failback's `own_principal`, which has just been given
    /// permissions.
    async fn acls(
        &self,
        connection: &Connection,
        own_principal: Option<String>,
    ) -> Result<Vec<String>> {
        if !inventory::has_authorizer(&self.standby).await?
            || !inventory::has_authorizer(&self.kafka).await?
        {
            return Ok(Vec::new());
        }
        let on_standby = acls::admin::summaries(&self.standby, own_principal.as_deref()).await?;
        let on_kafka = acls::admin::summaries(&self.kafka, own_principal.as_deref()).await?;
        let added = on_standby.difference(&on_kafka);
        let mut changes = Vec::from_iter(added.map(|acl| format!("Only the standby has {acl}.")));
        // Unless ACLs are copied, the standby has never had Kafka's.
        let settings = StoredSettings::of(&connection.admin, &connection.mirror).await?;
        if !settings.list(ACL_INCLUDE).is_empty() {
            changes.extend(
                on_kafka.difference(&on_standby).map(|acl| format!("Only Kafka has {acl}.")),
            );
        }
        Ok(changes)
    }

    async fn quotas(&self) -> Result<Vec<String>> {
        let on_standby = quotas::describe(&self.standby, &[]).await?;
        if on_standby.is_empty() {
            return Ok(Vec::new());
        }
        let on_kafka = quotas::describe(&self.kafka, &[]).await?;
        let on_kafka = BTreeSet::from_iter(on_kafka.lines());
        let changed = on_standby.lines().filter(|line| !on_kafka.contains(line));
        Ok(changed.map(|line| format!("{line} on the standby.")).collect())
    }

    /// Defaults that differ between the clusters are left out, because nobody has changed them.
    async fn settings(&self, topics: &[String]) -> Result<Vec<String>> {
        let on_kafka = self.kafka.topic_settings(topics).await?;
        let mut changes = Vec::new();
        for (topic, settings) in self.standby.topic_settings(topics).await? {
            let Some(kafka_settings) = on_kafka.get(&topic) else { continue };
            for (key, ours) in settings {
                let Some(theirs) = kafka_settings.get(&key) else { continue };
                let is_set = ours.is_explicit || theirs.is_explicit;
                if is_set && ours.value != theirs.value && !config::is_never_mirrored(&key) {
                    changes.push(format!(
                        "The topic {topic} has {key}={} on the standby, and {} on Kafka.",
                        ours.value.unwrap_or_default(),
                        theirs.value.as_deref().unwrap_or_default()
                    ));
                }
            }
        }
        Ok(changes)
    }
}
