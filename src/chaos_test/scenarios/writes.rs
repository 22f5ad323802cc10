//! The scenarios in which one request of the application goes wrong.

use anyhow::Result;
use chaos::Effect;

use super::{commit_apis, hit_commit, hit_output};
use crate::stage::Stage;

/// No client retries a write with this error.
const PERMANENT_ERROR: &str = "INVALID_RECORD";

pub async fn fail(stage: &Stage<'_>, topics: &[String]) -> Result<()> {
    let rules = hit_output(stage, topics, Effect::Error(PERMANENT_ERROR.to_owned())).await?;
    let topic = &topics[0];
    stage.note_hit(&rules, format!("Kafka refused a write to {topic} ({PERMANENT_ERROR})."))
}

/// Hits a write if the application has any, and the end of a transaction or else a commit.
pub async fn lose_acknowledgement(stage: &Stage<'_>, topics: &[String]) -> Result<()> {
    if let Some(topic) = topics.first() {
        let rules = hit_output(stage, topics, Effect::LoseResponse).await?;
        stage.note_hit(&rules, format!("The acknowledgement of a write to {topic} was lost."))?;
    }
    let has_transactions = stage.history(|history| history.habits.transactional_id.is_some());
    if has_transactions || topics.is_empty() {
        let api = if has_transactions { "EndTxn" } else { commit_apis(stage)?.0 };
        let rules = hit_commit(stage, api, Effect::LoseResponse).await?;
        stage.note_hit(&rules, "The acknowledgement of a commit was lost.")?;
    }
    Ok(())
}
