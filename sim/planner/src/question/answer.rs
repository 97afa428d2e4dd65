//! What a question is answered with.

use serde::Serialize;

use super::figures::ChoiceFigures;
use super::forms::Question;
use super::survey::NeverStart;
use super::target::Target;
use crate::scenario::Scenario;

/// The answer to a question. Its text is what a terminal shows.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Answer {
    pub question: Question,
    /// Jobs that no VM of their pool can hold, whatever is bought. They come first, and count in no figure.
    pub never_start: Vec<NeverStart>,
    /// What [`Answer::best`] keeps: the targets of the question, or those that the planner has found for it.
    pub targets: Vec<Target>,
    /// What to buy; `None` if nothing answers the question.
    pub best: Option<Choice>,
    /// Why nothing does, as a sentence.
    pub why_none: Option<String>,
    /// The same with one node, or one step of quota, less.
    pub one_less: Option<Choice>,
    /// The scenario as it was given.
    pub today: Option<Choice>,
    /// What else could be bought.
    pub others: Vec<Choice>,
    /// What a reader must know: assumptions, unknown prices, and where figures do not move as expected. Sentences.
    pub notes: Vec<String>,
    /// False if the search was stopped: then `best` is the best that was found.
    pub is_complete: bool,
}

/// Something that can be bought, with what it gives.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Choice {
    /// In a few words, such as `12 nodes in pool main`.
    pub what: String,
    /// The commands that make it from the scenario as it was given; none if nothing changes.
    pub commands: Vec<String>,
    pub figures: ChoiceFigures,
    pub scenario: Scenario,
}
