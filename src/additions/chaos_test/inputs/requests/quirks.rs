//! Sends requests with a quirk, and those that cannot be read. The application may decline them,
//! but must go on with the usual ones that follow.

use anyhow::Result;

use super::InputCaller;
use crate::history::event::InputKind;
use crate::quirks::{Change, QUIRK_RECORDS};

impl InputCaller<'_> {
    /// The accepted sample with the most results, among those that can have a change.
    pub fn sample_for(&self, change: Change) -> Option<usize> {
        let id = self.stage.subject.ids.of(0);
        self.stage.history(|history| {
            let accepted = history.accepted_samples.iter().copied();
            let fitting = accepted.filter(|sample| self.changed(*sample, change, &id).is_some());
            fitting.max_by_key(|sample| history.expected_total(*sample))
        })
    }

    /// Sends changed requests of a [sample that fits](InputCaller::sample_for). The promise for an
    /// old event counts like any other.
    pub async fn send_changed(&self, change: Change, sample: usize) -> Result<()> {
        let is_valid = matches!(change, Change::Behind(_));
        let kind = if is_valid { InputKind::Valid(sample) } else { InputKind::Odd(sample) };
        for _ in 0..QUIRK_RECORDS {
            let record = self.offer(kind, 0)?;
            let id = self.stage.subject.ids.of(record);
            let value = self.changed(sample, change, &id).expect("the sample fits");
            if change == Change::Repetition {
                self.attempt_with(record, 0, value.clone()).await.ok();
            }
            self.attempt_with(record, 0, value).await.ok();
        }
        self.send_followers().await
    }

    /// Sends a request whose body is empty, or else cannot be parsed.
    pub async fn send_unreadable(&self, kind: InputKind) -> Result<()> {
        let record = self.offer(kind, 0)?;
        let id = self.stage.subject.ids.of(record);
        let garbage = (kind != InputKind::Empty).then(|| format!("{{\"unparsable {id}"));
        self.attempt_with(record, 0, garbage.unwrap_or_default()).await.ok();
        self.send_followers().await
    }

    fn changed(&self, sample: usize, change: Change, id: &str) -> Option<String> {
        let sample = &self.stage.subject.samples[sample];
        match change {
            Change::Behind(age) => sample.older_value(id, age),
            // A request that needs no result could break the invariant.
            _ if self.stage.plan.verify.is_some() => None,
            Change::Insertion(text, times) => {
                let value = sample.value(id);
                let fields = value.strip_prefix('{').filter(|_| sample.is_json_object(id))?;
                Some(format!("{{{}{fields}", text.repeat(times)))
            }
            Change::Repetition => Some(sample.value(id)),
            // Only records have these. And no later request would have a time beyond a future one.
            Change::Transactional
            | Change::Key(_)
            | Change::MovedKey
            | Change::Headers(_)
            | Change::Compression(_)
            | Change::Ahead(_) => None,
        }
    }
}
