//! What a question is answered with.

pub(super) mod policies;

use serde::Serialize;

use self::policies::PolicyEffect;
use super::baseline::NeverStart;
use super::commands::{QuotaRequest, SuggestedFile};
use super::figures::ChoiceFigures;
use super::forms::Question;
use super::owning::Owning;
use super::target::Target;
use crate::cluster::CostWindow;
use crate::scenario::Scenario;

/// The answer to a question. Its text is what a terminal shows.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Answer {
    pub question: Question,
    /// The whole answer in one sentence: nodes, quota, cost and wait.
    pub sentence: String,
    /// What the sentence rests on, and a reader may not expect. Sentences that stand right below it.
    pub caveats: Vec<String>,
    /// Cost against wait around the answer, the longest wait first.
    pub curve: Vec<CurvePoint>,
    /// Which wait the curve shows, such as `p90 wait`.
    pub curve_shows: String,
    /// The time in which the jobs came, in seconds. Costs of a week or a month are for jobs that go on like this.
    pub window_seconds: f64,
    #[serde(skip)]
    pub(super) window: CostWindow,
    /// Jobs that no VM of their pool can hold, whatever is bought. They come first, and count in no figure.
    pub never_start: Vec<NeverStart>,
    /// What [`Answer::best`] keeps: the targets of the question, or those that the planner has found for it.
    pub targets: Vec<Target>,
    /// What to buy, or the change that was asked about; `None` if nothing answers the question.
    pub best: Option<Choice>,
    /// Why nothing does, as a sentence.
    pub why_none: Option<String>,
    /// The same with one node, or one step of quota, less.
    pub one_less: Option<Choice>,
    /// The scenario as it was given.
    pub today: Option<Choice>,
    /// What else could be bought.
    pub others: Vec<Choice>,
    /// For a question about policies, the figures of today's pools and then those of each policy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<PolicyEffect>,
    /// When reserving or owning the nodes of each pool pays.
    pub owning: Vec<Owning>,
    /// What a reader must know: assumptions, unknown prices, and where figures do not move as expected. Sentences.
    pub notes: Vec<String>,
    /// How many simulations the answer took, with its table and its curve.
    pub simulations: u32,
    /// How many of them were ended as soon as their target was lost.
    pub ended_early: u32,
    /// False if the search was stopped: then `best` is the best that was found.
    pub is_complete: bool,
}

/// Something that can be bought, with what it gives.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Choice {
    /// In a few words, such as `12 nodes in pool main`.
    pub what: String,
    /// Its nodes by size, such as `6 x D4s_v5`.
    pub nodes: String,
    /// The commands that make it from the scenario as it was given; none if nothing changes.
    pub commands: Vec<String>,
    /// The same as files for `tidegate apply`.
    pub files: Vec<SuggestedFile>,
    /// The quota to ask the provider for.
    pub quota_requests: Vec<QuotaRequest>,
    pub figures: ChoiceFigures,
    pub scenario: Scenario,
}

/// A scenario near the answer, with the middle of its seeds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CurvePoint {
    /// Its nodes, such as `6 x D4s_v5`.
    pub what: String,
    /// In dollars; `None` if a price is unknown.
    pub cost_per_month: Option<f64>,
    pub wait_seconds: f64,
    pub is_answer: bool,
}
