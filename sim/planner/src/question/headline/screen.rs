//! Formats the headline of an answer for a terminal, with its chart of waits against money.

use crate::question::answer::{Answer, policies};
use crate::question::text::columns;
use crate::summary::text::span;

/// The length, in characters, of the bar for the longest wait.
const BAR: f64 = 24.0;
/// The same in the table of purchases, which has more columns.
const SHORT_BAR: f64 = 16.0;

fn measure_bar(wait: f64, longest: f64, length: f64) -> usize {
    (wait / longest * length).ceil() as usize
}

impl Answer {
    /// Formats the headline, the caveats and the chart for a terminal.
    pub fn headline(&self) -> String {
        let lines = [std::slice::from_ref(&self.headline.sentence), &self.headline.details].concat();
        if !self.policies.is_empty() {
            let table = columns(&policies::tabulate(self));
            return format!("{}\n\n{table}\n{}\n", lines.join("\n"), self.caveats.join("\n"));
        }
        let mut text = [lines, self.caveats.clone()].concat().join("\n") + "\n";
        if !self.purchases.is_empty() {
            text += &format!("\n{}", self.chart_purchases());
        }
        if self.shows_curve() {
            text += &format!("\n{}", self.chart_curve());
        }
        text
    }

    /// Returns whether the headline has a curve. The table of purchases replaces it, if it has the advised one.
    pub fn shows_curve(&self) -> bool {
        self.curve.len() >= 2 && !self.purchases.iter().any(|purchase| purchase.is_advised)
    }

    fn chart_purchases(&self) -> String {
        let purchases = self.list_shown_purchases();
        let waits = Vec::from_iter(purchases.iter().map(|purchase| purchase.find_mean_waits()));
        let longest = waits.iter().flatten().copied().fold(1.0, f64::max);
        let mut rows = self.tabulate_comparison();
        let bar_column = rows[0].len() - 1;
        rows[0].insert(bar_column, String::new());
        rows[0][0].insert_str(0, "  ");
        for ((row, purchase), waits) in rows[1..].iter_mut().zip(purchases).zip(waits) {
            let [mean, weighted] = waits.map(|wait| measure_bar(wait.floor(), longest, SHORT_BAR));
            row.insert(bar_column, "█".repeat(mean) + &"░".repeat(weighted.saturating_sub(mean)));
            row[0].insert_str(0, if purchase.is_advised { "> " } else { "  " });
        }
        let work = self.name_work();
        format!("{}  █ mean wait, ░ mean wait weighted by {work}\n", columns(&rows))
    }

    fn chart_curve(&self) -> String {
        let longest = self.curve.iter().map(|point| point.wait_seconds).fold(1.0, f64::max);
        let rows = self.curve.iter().map(|point| {
            let is_today = self.question.is_about_a_change()
                && !point.is_answer
                && self.today.as_ref().is_some_and(|today| today.nodes == point.what);
            let today = if is_today { " (today)" } else { "" };
            vec![
                format!("{} {}{today}", if point.is_answer { '>' } else { ' ' }, point.what),
                point.cost_per_month.map_or("unknown".to_owned(), |cost| self.dollars(cost)),
                span(point.wait_seconds),
                "█".repeat(measure_bar(point.wait_seconds, longest, BAR)),
            ]
        });
        let headings =
            ["", &format!("cost {}", self.cost_is_for()), &self.curve_shows, ""].map(str::to_owned).to_vec();
        columns(&[headings].into_iter().chain(rows).collect::<Vec<_>>())
    }
}
