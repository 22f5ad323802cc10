//! The operator's choice for each subject in which the clusters differ. No I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::backfill::BackfillCluster;
use crate::backfill::differences::ChangeSubject;

/// For each subject, the cluster whose state counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choices(BTreeMap<ChangeSubject, BackfillCluster>);

impl Choices {
    /// The same cluster for all subjects.
    pub fn all(cluster: BackfillCluster) -> Choices {
        Choices(ChangeSubject::CHOOSABLE.into_iter().map(|subject| (subject, cluster)).collect())
    }

    pub fn get(&self, subject: ChangeSubject) -> Option<BackfillCluster> {
        self.0.get(&subject).copied()
    }

    /// Those of the `subjects` in which a difference would change what the run does.
    pub(super) fn relevant(&self, subjects: &[ChangeSubject]) -> Vec<ChangeSubject> {
        let subjects = subjects.iter().copied();
        subjects.filter(|subject| self.get(*subject) != Some(BackfillCluster::Source)).collect()
    }

    pub(super) fn takes(&self, subject: ChangeSubject) -> bool {
        self.get(subject) == Some(BackfillCluster::Standby)
    }
}

/// Parses a list such as `standby,records=kafka`, in which later entries win.
impl FromStr for Choices {
    type Err = String;

    fn from_str(text: &str) -> Result<Choices, String> {
        let cluster = |word: &str| match word {
            "kafka" => Ok(BackfillCluster::Source),
            "standby" => Ok(BackfillCluster::Standby),
            _ => Err(format!("`{word}` is neither kafka nor standby")),
        };
        let mut choices = Choices::default();
        for entry in text.split(',').map(str::trim) {
            let Some((name, word)) = entry.split_once('=') else {
                choices = Choices::all(cluster(entry)?);
                continue;
            };
            let subjects = ChangeSubject::CHOOSABLE;
            let Some(subject) = subjects.into_iter().find(|subject| subject.name() == name) else {
                let names = subjects.map(ChangeSubject::name).join(", ");
                return Err(format!("`{name}` is not one of {names}"));
            };
            choices.0.insert(subject, cluster(word)?);
        }
        Ok(choices)
    }
}

impl fmt::Display for Choices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |cluster| match cluster {
            BackfillCluster::Source => "kafka",
            BackfillCluster::Standby => "standby",
        };
        let mut clusters = [BackfillCluster::Source, BackfillCluster::Standby].into_iter();
        if let Some(cluster) = clusters.find(|cluster| *self == Choices::all(*cluster)) {
            return f.write_str(word(cluster));
        }
        let entries = self
            .0
            .iter()
            .map(|(subject, cluster)| format!("{}={}", subject.name(), word(*cluster)));
        f.write_str(&entries.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_entry_wins_and_the_text_of_choices_repeats_them() {
        let choices: Choices = "standby,records=kafka".parse().unwrap();
        assert!(choices.takes(ChangeSubject::Keys) && !choices.takes(ChangeSubject::Records));
        assert_eq!(choices.to_string().parse(), Ok(choices));
        assert_eq!(Choices::all(BackfillCluster::Source).to_string(), "kafka");
        for invalid in ["", "both", "users=kafka", "acls=merge"] {
            assert!(invalid.parse::<Choices>().is_err(), "{invalid}");
        }
    }
}
