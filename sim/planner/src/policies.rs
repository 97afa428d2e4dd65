//! Reference scheduling policies from the literature, on a machine of identical processors.
//!
//! Tidegate's own planner is compared with these policies. They model no pools, nodes, quotas or evictions. A job holds
//! its processors for as long as it runs, and is stopped when the time that its user requested is over.

pub mod by_wait;
pub mod conservative;
pub mod easy;
pub mod freed_capacity;
pub mod in_order;
pub mod least_attained_service;
pub mod machine;
pub mod profile;
pub mod replay;
pub mod request;
pub mod scheduler;
pub mod waiting;

pub use machine::ReferenceMachine;
pub use replay::{PolicyOptions, PolicyReplay, replay};
pub use request::{JobOrder, Request};
pub use scheduler::{Scheduler, simulate};

use std::fmt;
use std::str::FromStr;

/// A reference scheduling policy. "Shorter" and "longer" refer to the run times that users requested; only
/// `EasyClairvoyant` knows the true ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Policy {
    /// No job starts before one that was submitted earlier.
    FirstComeFirstServed,
    /// No job starts before a shorter one.
    ShortestFirst,
    /// Jobs that have received the least processor time run first, and pause other jobs if necessary.
    LeastAttainedService,
    /// First come first served, but later jobs may start if they do not delay the first one that waits.
    Easy,
    /// EASY, but shorter jobs are backfilled before longer ones.
    EasyByShortest,
    /// EASY that knows how long jobs will really run, which no real scheduler does.
    EasyClairvoyant,
    /// Later jobs may start if they delay none of the earlier ones.
    Conservative,
    /// Favours jobs that need few processors, are short and were submitted early, by a formula that was found by
    /// regression.
    F1,
    /// Favours jobs that have waited long relative to their length and, less strongly, jobs that need many processors.
    Wfp3,
    /// Favours jobs that have waited long relative to their length and their number of processors.
    Unicep,
}

impl Policy {
    pub const ALL: [Policy; 10] = [
        Policy::FirstComeFirstServed,
        Policy::ShortestFirst,
        Policy::LeastAttainedService,
        Policy::Easy,
        Policy::EasyByShortest,
        Policy::EasyClairvoyant,
        Policy::Conservative,
        Policy::F1,
        Policy::Wfp3,
        Policy::Unicep,
    ];

    /// Returns `true` if the policy uses true run times, which no real scheduler knows.
    pub fn sees_run_times(self) -> bool {
        self == Policy::EasyClairvoyant
    }

    fn name(self) -> &'static str {
        match self {
            Policy::FirstComeFirstServed => "first come first served",
            Policy::ShortestFirst => "shortest first",
            Policy::LeastAttainedService => "least attained service",
            Policy::Easy => "EASY",
            Policy::EasyByShortest => "EASY by shortest",
            Policy::EasyClairvoyant => "EASY clairvoyant",
            Policy::Conservative => "conservative",
            Policy::F1 => "F1",
            Policy::Wfp3 => "WFP3",
            Policy::Unicep => "UNICEP",
        }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The error returned when parsing a name that no policy has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown policy `{0}`; choose from {names}", names = Policy::ALL.map(Policy::name).join(", "))]
pub struct UnknownPolicy(pub String);

impl FromStr for Policy {
    type Err = UnknownPolicy;

    /// Parses a policy name. Case is ignored, and `-` or `_` may stand for a space.
    fn from_str(text: &str) -> Result<Policy, UnknownPolicy> {
        let plain = text.trim().replace(['-', '_'], " ");
        let known = Policy::ALL.into_iter().find(|policy| policy.name().eq_ignore_ascii_case(&plain));
        known.ok_or_else(|| UnknownPolicy(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_are_found_by_name() {
        for policy in Policy::ALL {
            assert_eq!(policy.to_string().parse(), Ok(policy));
            assert_eq!(policy.to_string().to_lowercase().replace(' ', "-").parse(), Ok(policy));
        }
        let refused = "esay".parse::<Policy>().expect_err("no such policy").to_string();
        assert!(refused.starts_with("unknown policy `esay`; choose from first come"), "{refused}");
    }
}
