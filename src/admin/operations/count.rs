//! A number of records together with how well it is known.

use std::fmt;
use std::iter::Sum;

use serde_json::{Value, json};

/// A number that is exact, a lower bound, or unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Count {
    Exact(i64),
    AtLeast(i64),
    #[default]
    Unknown,
}

impl Count {
    /// A lower bound from a server's figure, which is negative if unknown.
    pub fn at_least(number: i64) -> Count {
        if number < 0 { Count::Unknown } else { Count::AtLeast(number) }
    }

    /// Turns a lower bound into an exact count if `is_exact`.
    #[must_use]
    pub fn exact_if(self, is_exact: bool) -> Count {
        match self {
            Count::AtLeast(number) if is_exact => Count::Exact(number),
            Count::Exact(_) | Count::AtLeast(_) | Count::Unknown => self,
        }
    }

    /// The smallest possible value.
    pub fn minimum(self) -> i64 {
        match self {
            Count::Exact(number) | Count::AtLeast(number) => number,
            Count::Unknown => 0,
        }
    }

    /// The smallest possible value, and whether the true one may be higher.
    pub fn bound(self) -> (i64, bool) {
        (self.minimum(), !matches!(self, Count::Exact(_)))
    }

    /// `exact` is null unless it is known, so that scripts cannot mistake a lower bound for it.
    pub fn json(self) -> Value {
        let exact = matches!(self, Count::Exact(_)).then_some(self.minimum());
        json!({ "exact": exact, "atLeast": self.minimum() })
    }
}

impl fmt::Display for Count {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Count::Exact(number) => write!(out, "{number}"),
            Count::AtLeast(number) => write!(out, "at least {number}"),
            Count::Unknown => out.write_str("?"),
        }
    }
}

impl Sum for Count {
    fn sum<I: Iterator<Item = Count>>(counts: I) -> Count {
        counts.fold(Count::Exact(0), |a, b| {
            match (a, b, a.minimum().saturating_add(b.minimum())) {
                (Count::Exact(_), Count::Exact(_), sum) => Count::Exact(sum),
                (Count::Unknown, _, 0) | (_, Count::Unknown, 0) => Count::Unknown,
                (_, _, sum) => Count::AtLeast(sum),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Count::{self, AtLeast, Exact, Unknown};

    #[test]
    fn sum_is_exact_only_if_all_terms_are() {
        let sum = |counts: [Count; 2]| counts.into_iter().sum::<Count>().to_string();
        assert_eq!(sum([Exact(1), Exact(2)]), "3");
        assert_eq!(sum([Exact(1), AtLeast(2)]), "at least 3");
        assert_eq!(sum([Unknown, Exact(2)]), "at least 2");
        assert_eq!(sum([Exact(0), Unknown]), "?");
    }
}
