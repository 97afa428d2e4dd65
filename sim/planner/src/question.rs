//! Answers questions about a cluster: how many nodes, which quota, how much of it low-priority, and what it costs.
//!
//! A search simulates scenarios that differ in nodes, quota or the share of low-priority nodes, all with the same seeds.
//!
//! ```text
//! forms, target, duration, parse     what can be asked
//! reply                              answers a question
//! survey                             what the jobs would use without limits
//! find_nodes, find_low_priority, change_quota     what to simulate for each form
//! search                             the fewest nodes that keep targets
//! sizing, low_priority               scenarios with other nodes
//! simulations, subject, measure      simulations with as few seeds as are needed, and their figures
//! findings, obstacle                 what was found, or why nothing was
//! answer, figures, commands, words   the answer, with commands that can be run
//! ```

use tidegate_scheduler::allowance::Period;

mod answer;
mod change_quota;
mod commands;
mod duration;
mod figures;
mod find_low_priority;
mod find_nodes;
mod findings;
mod forms;
mod low_priority;
mod measure;
mod obstacle;
mod parse;
mod reply;
mod search;
mod simulations;
mod sizing;
mod subject;
mod survey;
mod target;
mod words;

pub use answer::{Answer, Choice};
pub use figures::ChoiceFigures;
pub use forms::{Ask, FORMS, Form, Question, QuotaChange, list_of_forms};
pub use parse::QuestionError;
pub use reply::{AnswerError, answer};
pub use simulations::{SearchProgress, SearchWatch};
pub use survey::NeverStart;
pub use target::{JobsOf, Statistic, Target, TargetLimit};

pub use super::summary::SeedBand;

/// How many weeks a period has.
fn weeks_in(period: Period) -> f64 {
    match period {
        Period::Day => 1.0 / 7.0,
        Period::Week => 1.0,
        Period::Month => 365.25 / 12.0 / 7.0,
    }
}
