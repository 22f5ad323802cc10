//! Decides what `kafka-mirrors` prints besides the output that KIP-1279 defines.
//!
//! There is one rule. A line is printed by default only if something is wrong, or if the command
//! can lose or expose data. The kind of a problem or notice decides that, whichever command has
//! found it.

mod notices;
mod problems;

pub use self::notices::of_notice;
pub use self::problems::of_problem;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Importance {
    /// A time, advice, progress, or whether applications could fail over.
    Detail,
    /// Something is wrong, or the command can lose or expose data.
    Warning,
}

/// How much the operator wants to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verbosity {
    Normal,
    Verbose,
}

impl Verbosity {
    pub fn shows(self, importance: Importance) -> bool {
        self == Verbosity::Verbose || importance == Importance::Warning
    }
}

/// A line of text with its importance.
#[derive(Clone, Debug)]
pub struct Remark {
    pub importance: Importance,
    pub text: String,
}

impl Remark {
    pub fn warning(text: String) -> Remark {
        Remark { importance: Importance::Warning, text }
    }

    pub fn detail(text: String) -> Remark {
        Remark { importance: Importance::Detail, text }
    }
}

#[cfg(test)]
mod tests {
    use mirror::problem::{List, Problem};
    use operations::notice::Notice;

    use super::*;

    #[test]
    fn state_of_a_partition_is_as_important_as_its_cause() {
        let with = |cause: Problem| {
            of_notice(&Notice::PartitionState { state: "MIRRORING".into(), cause: cause.into() })
        };
        assert_eq!(with(Problem::DelayedByQuota), Importance::Detail);
        assert_eq!(with(Problem::Gap { first: 1, last: 2 }), Importance::Warning);
    }

    #[test]
    fn one_warning_among_details_makes_a_warning() {
        let several = |problems| of_problem(&Problem::Several { problems });
        assert_eq!(several(List::complete([Problem::Restarting])), Importance::Detail);
        let mixed = [Problem::Restarting, Problem::SourceUnreachable];
        assert_eq!(several(List::complete(mixed.clone())), Importance::Warning);
        assert_eq!(several(List::first(1, mixed)), Importance::Warning);
    }

    #[test]
    fn problem_of_a_newer_broker_is_a_warning() {
        assert_eq!(of_problem(&Problem::decode(r#"{"code": "new"}"#)), Importance::Warning);
    }
}
