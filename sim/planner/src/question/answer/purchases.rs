//! The purchases that a lab can choose between, as its first screen lists them.

use super::Answer;
use crate::question::figures::ChoiceFigures;
use crate::scenario::Scenario;
use crate::summary::Unit;
use crate::summary::text::{span, value};

/// The number of purchases above which only the most telling ones of each offer are shown.
const MAX_ROWS: usize = 12;

/// Something that a lab could buy, or its machines as they are.
#[derive(Clone, Debug, PartialEq)]
pub struct Purchase {
    /// A short name, such as `+2 own:H100:8`.
    pub what: String,
    /// The same in words, such as `2 servers with 8 H100 each`.
    pub(in crate::question) description: String,
    /// A number that the purchases of one offer for one pool share, or `None` if this is no offer.
    pub(super) offer: Option<usize>,
    /// The monthly cost beyond today's in dollars, or `None` if it is unknown.
    pub dollars_per_month: Option<f64>,
    pub figures: ChoiceFigures,
    pub meets_targets: bool,
    /// The runs that miss the target by themselves or are not helped, such as `runs with 8 GPUs`.
    pub left_waiting: Option<String>,
    pub is_advised: bool,
    pub scenario: Scenario,
}

impl Purchase {
    pub(in crate::question) fn format_price(&self) -> String {
        self.dollars_per_month.map_or("unknown".to_owned(), |dollars| value(Unit::Dollars, dollars))
    }

    /// Returns the mean wait, and the mean wait weighted by work, in seconds.
    pub fn find_mean_waits(&self) -> [f64; 2] {
        [self.figures.mean_wait.p50, self.figures.waits.as_ref().map_or(0.0, |waits| waits.weighted_mean)]
    }

    /// Returns whether the purchase meets the targets, and leaves no size of runs waiting.
    pub(in crate::question) fn helps_all(&self) -> bool {
        self.meets_targets && self.left_waiting.is_none()
    }

    fn format_verdict(&self) -> String {
        match &self.left_waiting {
            _ if !self.meets_targets => "no".to_owned(),
            Some(runs) => format!("yes, but {runs} wait"),
            None => "yes".to_owned(),
        }
    }
}

impl Answer {
    /// Lists the purchases that the headline shows, the cheapest first. Of a long list, each offer keeps its smallest
    /// and largest count, and the counts between which its verdict changes.
    pub fn list_shown_purchases(&self) -> Vec<&Purchase> {
        let mut shown = Vec::new();
        for (at, purchase) in self.purchases.iter().enumerate() {
            let is_same = |other: &&Purchase| other.offer == purchase.offer;
            let previous = self.purchases[..at].iter().rfind(is_same);
            let next = self.purchases[at + 1..].iter().find(is_same);
            let is_alike = |other: &Purchase| other.format_verdict() == purchase.format_verdict();
            let is_between = previous.is_some_and(is_alike) && next.is_some_and(is_alike);
            if self.purchases.len() <= MAX_ROWS || purchase.is_advised || !is_between {
                shown.push(purchase);
            }
        }
        shown
    }
}

/// Returns the headings, and a row for each purchase that is shown.
pub(super) fn tabulate(answer: &Answer) -> Vec<Vec<String>> {
    let weighted = format!("by {}", answer.name_work());
    let headings =
        ["purchase", "a month", "p90 wait", "largest runs' p90", "mean wait", &weighted, "meets the target"];
    let mut rows = vec![headings.map(str::to_owned).to_vec()];
    for purchase in answer.list_shown_purchases() {
        let largest = purchase.figures.largest_runs.map(|largest| span(largest.p90_wait_seconds));
        let [mean, weighted] = purchase.find_mean_waits().map(span);
        rows.push(vec![
            purchase.what.clone(),
            purchase.format_price(),
            span(purchase.figures.p90_wait.p50),
            largest.unwrap_or_else(|| "-".to_owned()),
            mean,
            weighted,
            purchase.format_verdict(),
        ]);
    }
    rows
}
