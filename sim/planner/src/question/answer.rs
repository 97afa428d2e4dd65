//! The types that make up the answer to a question.

pub(super) mod policies;
pub(super) mod purchases;
pub(super) mod servers;

use serde::Serialize;

use self::policies::PolicyEffect;
use self::purchases::Purchase;
use super::baseline::NeverStart;
use super::commands::{QuotaRequest, SuggestedFile};
use super::figures::ChoiceFigures;
use super::forms::Question;
use super::headline::Headline;
use super::owning::Owning;
use super::target::Target;
use crate::cluster::CostWindow;
use crate::scenario::Scenario;

/// The answer to a question. Its `Display` output is the text shown in a terminal.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Answer {
    pub question: Question,
    /// The whole answer in one sentence: nodes, quota, cost and wait.
    pub sentence: String,
    /// The answer for a person, with the waits that `sentence` does not show.
    pub headline: Headline,
    /// Sentences about assumptions behind `sentence` that a reader may not expect. They are shown directly below it.
    pub caveats: Vec<String>,
    /// The cost and wait of scenarios near the answer, the longest wait first.
    pub curve: Vec<CurvePoint>,
    /// The name of the wait statistic that `curve` shows, such as `p90 wait`.
    pub curve_shows: String,
    /// The length of the period in which the jobs arrived, in seconds. Weekly and monthly costs assume that jobs keep
    /// arriving at the same rate.
    pub window_seconds: f64,
    #[serde(skip)]
    pub(super) window: CostWindow,
    /// The jobs that no VM of their pool can hold, whatever is bought. They are reported first, and are left out of all
    /// figures.
    pub never_start: Vec<NeverStart>,
    /// The targets that [`Answer::best`] meets: those of the question, or those that the planner has derived for it.
    pub targets: Vec<Target>,
    /// The recommended purchase, or the change that the question is about. `None` if nothing answers the question.
    pub best: Option<Choice>,
    /// A sentence that explains why `best` is `None`.
    pub why_none: Option<String>,
    /// The choice that has one node, or one step of quota, less than `best`.
    pub one_less: Option<Choice>,
    /// The scenario as it was given.
    pub today: Option<Choice>,
    /// Alternative choices that could be bought instead.
    pub others: Vec<Choice>,
    /// For a question about policies, the figures of today's pools and then those of each policy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<PolicyEffect>,
    /// The same for the policies with `short_first`. They are apart because programs rely on the positions in `policies`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub more_policies: Vec<PolicyEffect>,
    /// The priced servers that could join the scenario's own machines, the best value first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<servers::RankedServer>,
    /// Today's machines, followed by `servers` and `best` in the order of their price. Empty if `servers` is.
    #[serde(skip)]
    pub purchases: Vec<Purchase>,
    /// Whether `best` has fewer nodes than its jobs keep busy.
    #[serde(skip)]
    pub(super) is_overloaded: bool,
    /// For a question about policies, a sentence on what time limits would gain.
    #[serde(skip)]
    pub(super) gain_of_time_limits: Option<String>,
    /// For each pool, the utilisation from which reserving or owning its nodes pays off.
    pub owning: Vec<Owning>,
    /// Sentences that a reader must know: assumptions, unknown prices, and figures that do not move as expected.
    pub notes: Vec<String>,
    /// The number of simulations that the answer took, including those for its table and its curve.
    pub simulations: u32,
    /// The number of those simulations that were ended early because they could no longer meet their target.
    pub ended_early: u32,
    /// Whether the search ran to its end. If `false`, it was stopped, and `best` is the best choice found until then.
    pub is_complete: bool,
}

impl Answer {
    /// Lists the figures of today's pools, and then those of every policy that was compared.
    pub fn list_policies(&self) -> impl Iterator<Item = &PolicyEffect> {
        self.policies.iter().chain(&self.more_policies)
    }

    pub(super) fn find_advised_policy(&self) -> Option<&PolicyEffect> {
        self.list_policies().find(|effect| effect.is_recommended)
    }

    /// Returns the advised purchase, if it is one of `servers`.
    pub fn find_advised_server(&self) -> Option<&Purchase> {
        self.purchases.iter().find(|purchase| purchase.is_advised && purchase.offer.is_some())
    }

    /// Returns the name of the work by which waits are weighted, such as `GPU hours`.
    pub fn name_work(&self) -> String {
        let of_purchases = self.purchases.iter().flat_map(|purchase| &purchase.figures.waits);
        let mut waits = of_purchases.chain(self.policies.iter().flat_map(|effect| &effect.waits));
        format!("{} hours", waits.next().map_or("GPU", |waits| waits.unit))
    }

    /// Returns the headings and rows that rank the servers by their value, or nothing if there are none.
    pub fn tabulate_ranking(&self) -> Vec<Vec<String>> {
        if self.servers.is_empty() { Vec::new() } else { servers::tabulate(&self.servers) }
    }

    /// Returns the headings and rows that compare policies or servers, or nothing if the answer compares neither.
    pub fn tabulate_comparison(&self) -> Vec<Vec<String>> {
        if !self.servers.is_empty() {
            purchases::tabulate(self)
        } else if !self.policies.is_empty() {
            policies::tabulate(self)
        } else {
            Vec::new()
        }
    }
}

/// A set of pools and quotas that could be bought, with its simulated figures.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Choice {
    /// A short description, such as `12 nodes in pool main`.
    pub what: String,
    /// The choice's nodes by size, such as `6 x D4s_v5`.
    pub nodes: String,
    /// The commands that turn the given scenario into this choice. Empty if nothing changes.
    pub commands: Vec<String>,
    /// The changes of `commands` as files for `tidegate apply`.
    pub files: Vec<SuggestedFile>,
    /// The quota to request from the provider.
    pub quota_requests: Vec<QuotaRequest>,
    pub figures: ChoiceFigures,
    pub scenario: Scenario,
}

/// A point on the curve of cost against wait: a scenario near the answer, with the median figures of its seeds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CurvePoint {
    /// The scenario's nodes, such as `6 x D4s_v5`.
    pub what: String,
    /// The monthly cost in dollars, or `None` if a price is unknown.
    pub cost_per_month: Option<f64>,
    pub wait_seconds: f64,
    pub is_answer: bool,
}
