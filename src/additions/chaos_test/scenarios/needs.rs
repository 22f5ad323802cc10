//! What a scenario needs from the application. Without it, the scenario is not exercised. One
//! that needs an option which the user has not given is left out of the plan.

use crate::history::History;
use crate::plan::TestPlan;
use crate::stage::TestSubject;

#[derive(Debug, Clone, Copy)]
pub enum Need {
    OutputTopic,
    /// It joins a group or commits to one. Some clients name a group that they never use.
    Group,
    /// Its group assigns its partitions.
    Members,
    /// It commits offsets. A share consumer acknowledges records instead.
    Commits,
    Transactions,
    /// It waits for the responses to its writes, or commits if it writes nothing.
    Acknowledgements,
    /// Each input has a key that no valid record has.
    UnusedKey,
    /// An application may reject its records on purpose, which would break `--verify` for good.
    NoVerify,

    // Options.
    InputTopic,
    Requests,
    SameIds,
    /// A record that is never completed would stop a correct join.
    OwnIds,
    DeadLetters,
    /// The dependency's calls come through the test.
    Calls,
    Http,
}

impl Need {
    /// The option that a plan lacks for it, with the dependency of this index.
    pub fn missing_option(
        self,
        plan: &TestPlan,
        dependency: Option<usize>,
    ) -> Option<&'static str> {
        let kind = dependency.map(|index| &plan.dependencies[index].kind);
        let (is_met, option) = match self {
            Need::OutputTopic | Need::Transactions | Need::Acknowledgements | Need::NoVerify => {
                return None;
            }
            Need::Group | Need::Members | Need::Commits | Need::UnusedKey | Need::InputTopic => {
                (plan.requests.is_none(), "--input")
            }
            Need::Requests => (plan.requests.is_some(), "--post or --feed"),
            Need::SameIds => (plan.has_same_ids, "--same-ids"),
            Need::OwnIds => (!plan.has_same_ids, "a run without --same-ids"),
            Need::DeadLetters => (!plan.dead_letters.is_empty(), "--dead-letters"),
            Need::Calls => (kind?.sees_calls(), "--dependency or --stub"),
            Need::Http => (kind?.is_http(), "--stub, or a --dependency with http://"),
        };
        (!is_met).then_some(option)
    }

    /// Why it is not met, if it is not.
    pub fn lack(self, subject: &TestSubject, history: &History) -> Option<&'static str> {
        let History { habits, plan, .. } = history;
        let has_members = history.has_members();
        let (is_met, reason) = match self {
            Need::OutputTopic => {
                (!history.written_topics().is_empty(), "it has no --output topic")
            }
            Need::Group => (has_members || history.has_sent_commit(), "it uses no consumer group"),
            Need::Members => (has_members, "it assigns its partitions itself"),
            Need::Commits => (history.commits_offsets(), "it commits no offsets"),
            Need::Transactions => (habits.transactional_id.is_some(), "it uses no transactions"),
            Need::Acknowledgements if history.written_topics().is_empty() => {
                return Need::Commits.lack(subject, history);
            }
            Need::Acknowledgements => {
                (habits.weak_acks != Some(0), "it asks for no acknowledgements")
            }
            Need::NoVerify => (plan.verify.is_none(), "its records could break --verify"),
            Need::UnusedKey => {
                let has_key = |topic| {
                    let mut samples = subject.samples.iter();
                    samples.any(|sample| sample.topic == topic && sample.unused_key(0).is_some())
                };
                let reason = "a tombstone needs a key of its own: put {id} into a sample's key";
                (plan.input_topics().all(has_key), reason)
            }
            Need::InputTopic
            | Need::Requests
            | Need::SameIds
            | Need::OwnIds
            | Need::DeadLetters
            | Need::Calls
            | Need::Http => return None,
        };
        (!is_met).then_some(reason)
    }
}
