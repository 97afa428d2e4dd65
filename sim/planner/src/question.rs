//! Answers questions about a cluster: which sizes and pools, how many nodes, which quota, how to pay, and what it
//! costs.
//!
//! A search simulates scenarios that differ in these choices, all with the same seeds.
//!
//! ```text
//! forms, target, duration, parse     what can be asked
//! reply                              answers a question
//! offers, kinds                      what can be bought, and the sizes and pools that are worth simulating
//! baseline, demand                   what the jobs would use without limits, and where a search begins
//! find_nodes, find_mix, find_low_priority, change_nodes, change_quota     what to simulate for each form
//! add_servers                        what other servers would change
//! search, settle                     the fewest nodes that keep targets, also with fresh seeds
//! sizing, low_priority               scenarios with other nodes
//! simulations, effort, early_exit    as few simulations as are needed, each ended once its target is lost
//! subject, measure                   the jobs in question, and their figures
//! findings, obstacle                 what was found, or why nothing was
//! presentation, answer, figures, owning, commands, headline, text      the answer, with commands that can be run
//! ```

use tidegate_scheduler::allowance::Period;

mod add_servers;
mod answer;
mod baseline;
mod change_nodes;
mod change_quota;
mod commands;
mod curve;
mod demand;
mod duration;
mod early_exit;
mod effort;
mod figures;
mod find_low_priority;
mod find_mix;
mod find_nodes;
mod findings;
mod forms;
pub(crate) mod headline;
mod kinds;
mod low_priority;
mod measure;
mod obstacle;
mod offers;
mod owning;
mod parse;
mod presentation;
mod reply;
mod search;
mod settle;
mod simulations;
mod sizing;
mod subject;
mod target;
mod text;

pub use answer::policies::{PolicyEffect, WorseOff};
pub use answer::purchases::Purchase;
pub use answer::servers::RankedServer;
pub use answer::{Answer, Choice, CurvePoint};
pub use baseline::NeverStart;
pub use commands::{QuotaRequest, SuggestedFile};
pub use duration::write as exact_span;
pub use effort::{SearchProgress, SearchWatch};
pub use figures::{ChoiceFigures, RequestedFigure};
pub use forms::{FORMS, Form, Question, QuestionKind, QuotaChange, ServerChange, list_of_forms};
pub use headline::Headline;
pub use offers::OfferedSize;
pub use owning::Owning;
pub use parse::QuestionError;
pub use reply::{Inquiry, QuestionFailure, answer};
pub use target::{JobsOf, Statistic, Target, TargetLimit};

pub use super::summary::{LargestRuns, SeedBand};

/// Converts a cost per week into a cost per month.
fn monthly(weekly: f64) -> f64 {
    weekly * weeks_in(Period::Month)
}

/// Returns the length of `period` in weeks.
fn weeks_in(period: Period) -> f64 {
    match period {
        Period::Day => 1.0 / 7.0,
        Period::Week => 1.0,
        Period::Month => 365.25 / 12.0 / 7.0,
    }
}
