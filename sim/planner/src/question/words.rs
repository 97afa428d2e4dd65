//! Writes an answer as a terminal shows it.

use std::fmt;

use tidegate_scheduler::resources::Tier;

use super::answer::{Answer, Choice};
use crate::scenario::{PlannedPool, Scenario};
use crate::summary::{Unit, words::band};

/// If more pools have changed, only the sum of their nodes is told.
const MOST_POOLS: usize = 4;

/// What these pools have in a scenario, and the quotas that differ from the one before.
pub(super) fn describe(before: &Scenario, after: &Scenario, pools: &[usize]) -> String {
    let of_new = before.pools.len()..after.pools.len();
    let pools: Vec<_> = pools.iter().copied().chain(of_new).map(|pool| &after.pools[pool]).collect();
    let nodes = |nodes: u32, tier| {
        let tier = if tier == Tier::LowPriority { "low-priority " } else { "" };
        format!("{nodes} {tier}node{}", if nodes == 1 { "" } else { "s" })
    };
    let mut parts: Vec<String> = match pools.len() {
        ..=MOST_POOLS => {
            let part = |pool: &&PlannedPool| {
                let ready = match pool.min_nodes {
                    0 => String::new(),
                    min if min == pool.max_nodes => ", always ready".to_owned(),
                    min => format!(", {min} always ready"),
                };
                format!("{} in {}{ready}", nodes(pool.max_nodes, pool.tier), pool.name)
            };
            pools.iter().map(part).collect()
        }
        many => vec![format!(
            "{} in {many} pools",
            nodes(pools.iter().map(|pool| pool.max_nodes).sum(), Tier::Dedicated)
        )],
    };
    let quotas = after.quotas.iter().filter(|quota| !before.quotas.contains(quota));
    parts.extend(quotas.map(|quota| {
        let family = quota.family.as_deref().unwrap_or("all families");
        let team = quota.team.as_ref().map_or(String::new(), |team| format!(" for team {team}"));
        format!("{} vCPU of {family}{team}", quota.vcpu)
    }));
    parts.join(", ")
}

impl Choice {
    fn row(&self, name: &str) -> [String; 5] {
        let figures = &self.figures;
        let cost = figures.cost.map_or("unknown".to_owned(), |cost| band(Unit::Dollars, &cost));
        let kept = match figures.never_start {
            0 => format!("{} of {}", figures.met, figures.seeds),
            jobs => format!("{} of {}; jobs that can never start: {jobs}", figures.met, figures.seeds),
        };
        [
            format!("{name}: {}", self.what),
            band(Unit::Seconds, &figures.p90_wait),
            band(Unit::Seconds, &figures.p90_delay),
            cost,
            kept,
        ]
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for never in &self.never_start {
            let jobs = if never.jobs == 1 { "1 job" } else { &format!("{} jobs", never.jobs) };
            writeln!(f, "{jobs} can never start, such as {}: {}.", never.job, never.why)?;
        }
        match (&self.best, &self.why_none) {
            (Some(best), _) => {
                writeln!(f, "{}: {}", self.question, best.what)?;
                best.commands.iter().try_for_each(|command| writeln!(f, "  {command}"))?;
                if best.commands.is_empty() {
                    writeln!(f, "  That is what there is: nothing has to change.")?;
                }
            }
            (None, Some(why)) => writeln!(f, "{}: nothing gives that: {why}.", self.question)?,
            (None, None) => {
                writeln!(f, "{}: the search was stopped before it had found an answer.", self.question)?
            }
        }
        let headings = ["", "p90 wait", "p90 delay", "cost a week", "seeds that keep it"].map(str::to_owned);
        let named = [("best", &self.best), ("one less", &self.one_less), ("today", &self.today)];
        let named = named.into_iter().filter_map(|(name, choice)| Some(choice.as_ref()?.row(name)));
        let others = self.others.iter().map(|choice| choice.row("or"));
        let rows: Vec<[String; 5]> = std::iter::once(headings).chain(named).chain(others).collect();
        let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..5).map(width).collect();
        for row in &rows {
            let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
            writeln!(f, "{}", cells.collect::<Vec<_>>().join("  ").trim_end())?;
        }
        if let Some(binds) = self.best.as_ref().and_then(|best| best.figures.binds.as_ref()) {
            writeln!(f, "Jobs wait most for {binds}.")?;
        }
        if !self.targets.is_empty() {
            let targets: Vec<String> = self.targets.iter().map(ToString::to_string).collect();
            let has_wait = self.targets.iter().any(|target| !target.is_cost());
            let each = if has_wait { " Times count for each pool by itself." } else { "" };
            writeln!(f, "A seed keeps it if {}.{each}", targets.join(", "))?;
        }
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))
    }
}
