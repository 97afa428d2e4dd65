//! The rules that a refusal identifies only by text.
//!
//! The fields of a [`Refusal`] are stored, and sent to other releases, so they stay text. One table writes that text
//! and parses it back, and all other code uses a [`BrokenRule`].

use super::Refusal;
use crate::gpus::Gpus;

macro_rules! rules {
    ($($rule:ident = $text:literal,)*) => {
        /// A rule that a refused command has broken, for which a driver may have its own message.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum BrokenRule {
            $($rule,)*
        }

        impl BrokenRule {
            const ALL: &[BrokenRule] = &[$(BrokenRule::$rule,)*];

            /// Returns the text with which the `reason` or `what` field of this rule's refusal ends.
            pub fn text(self) -> &'static str {
                match self {
                    $(BrokenRule::$rule => $text,)*
                }
            }
        }
    };
}

rules! {
    NoElements = "it has 0 elements; ask for 1 or more",
    GangAboveConcurrency = "all its instances start at once, so `max_concurrent` must not be below their number; raise it or leave it out",
    ArrayWithDeadline = "an array cannot have a `deadline`; submit single runs with one each, or let all instances start at once",
    NoConcurrency = "with a `max_concurrent` of 0 it would never start; allow 1 element or more, or leave it out",
    TeamChangedWhileRunning = "its running elements count for its team; change the `team` while none is running",
    SizeChanged = "size, tier and location of a pool cannot change; make another pool, then delete this one",
    RunName = "run name",
    TooManyElements = "the number of elements",
    TooManyMembers = "the number of instances that start at once",
    TooManyPrerequisites = "the number of runs that it depends on",
    NoVcpu = "has no vCPU",
    TooManyGpus = "has more than 16 GPUs",
}

const _: () = assert!(Gpus::COUNT == 16, "the text of `TooManyGpus` has this number");

impl Refusal {
    /// Returns the rule that was broken, for the variants that cover several rules. Returns `None` for other variants
    /// and for text that matches no rule.
    pub fn rule(&self) -> Option<BrokenRule> {
        let named_by =
            |reason: &str| BrokenRule::ALL.iter().copied().find(|rule| reason.ends_with(rule.text()));
        if let Refusal::BadRun { reason, .. } | Refusal::BadPool { reason, .. } = self {
            named_by(reason)
        } else if let Refusal::TooMuch { what, .. } | Refusal::BadName { what, .. } = self {
            named_by(what)
        } else {
            None
        }
    }
}
