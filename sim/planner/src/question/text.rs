//! Formats an answer for a terminal.

use std::fmt;

use tidegate_scheduler::resources::Tier;

use super::answer::{Answer, Choice};
use super::baseline::NeverStart;
use super::commands::ScenarioChange;
use crate::scenario::{PlannedPool, PlannedQuota};
use crate::summary::{Unit, text::band};

/// The maximum number of changed pools that are described by name. If more have changed, only their nodes are listed.
pub(super) const MAX_POOLS: usize = 4;

/// The ratio between the costs of seeds above which the costs in different table rows cannot be compared directly.
const UNEVEN: f64 = 1.1;

/// Describes the nodes of `pools`, and the quotas that differ from today's.
pub(super) fn describe(change: &ScenarioChange<'_>, pools: &[&PlannedPool], with_sizes: bool) -> String {
    let nodes = |nodes: u32, tier| {
        let tier = if tier == Tier::LowPriority { "low-priority " } else { "" };
        format!("{nodes} {tier}node{}", if nodes == 1 { "" } else { "s" })
    };
    let part = |pool: &&PlannedPool| {
        let ready = match pool.min_nodes {
            0 => String::new(),
            min if min == pool.max_nodes => ", always ready".to_owned(),
            min => format!(", {min} always ready"),
        };
        let what = if with_sizes || pool.has_machines() {
            super::headline::nodes(&[pool])
        } else {
            nodes(pool.max_nodes, pool.tier)
        };
        format!("{what} in {}{ready}", pool.name)
    };
    let mut parts: Vec<String> = match pools.len() {
        ..=MAX_POOLS => pools.iter().map(part).collect(),
        _ => vec![super::headline::nodes(pools)],
    };
    let quotas = change.after.quotas.iter().filter(|quota| !change.before.quotas.contains(quota));
    parts.extend(quotas.map(format_quota));
    parts.join(", ")
}

/// Formats the limit of `quota`, including how much of it is nominal.
pub(super) fn format_quota(quota: &PlannedQuota) -> String {
    let family = quota.family.as_deref().unwrap_or("all families");
    let team = quota.team.as_ref().map_or(String::new(), |team| format!(" for team {team}"));
    let tier = if quota.tier == Tier::LowPriority { "low-priority " } else { "" };
    let parts = match (quota.vcpu, quota.borrow) {
        (_, PlannedQuota::UNLIMITED..) => " (nominal; it may borrow more)".to_owned(),
        (0, _) | (_, 0) => String::new(),
        (nominal, borrow) => format!(" ({nominal} nominal + {borrow} to borrow)"),
    };
    format!("{} {tier}vCPU of {family}{team}{parts}", quota.limit())
}

/// The suffix for the heading of a time that a target limits, if there are several pools. Such a time is judged pool by
/// pool.
const OF_SLOWEST: &str = ", slowest pool";

/// Returns the name of the time that the curve shows.
pub(super) fn name_of_wait(best: &Choice) -> String {
    let name = super::headline::wait(best).0;
    let is_of_slowest = best.scenario.pools.len() > 1 && !best.figures.asked.is_empty();
    heading(name, if is_of_slowest { OF_SLOWEST } else { "" })
}

/// Returns `name` followed by the suffix `whose`, unless `name` already names a pool.
fn heading(name: &str, whose: &str) -> String {
    if name.contains(" for pool ") { name.to_owned() } else { format!("{name}{whose}") }
}

/// Formats `rows`, which must all have the same length, as lines with aligned columns.
pub(super) fn columns(rows: &[Vec<String>]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let line = |row: &Vec<String>| {
        let cells = row.iter().enumerate().map(|(at, cell)| format!("{cell:0$}", width(at)));
        format!("{}\n", cells.collect::<Vec<_>>().join("  ").trim_end())
    };
    rows.iter().map(line).collect()
}

impl Answer {
    /// Returns the headings of the answer's table, followed by a row for each choice. The times that the question asked
    /// for come first. The result is empty if there is no choice.
    pub fn table(&self) -> Vec<Vec<String>> {
        let first = if self.question.is_about_a_change() { "with it" } else { "best" };
        let named = [(first, &self.best), ("one less", &self.one_less), ("today", &self.today)];
        let named = named.into_iter().filter_map(|(name, choice)| Some((name, choice.as_ref()?)));
        let other = if self.best.is_none() && self.question.is_about_a_change() { first } else { "or" };
        let choices: Vec<(&str, &Choice)> =
            named.chain(self.others.iter().map(|choice| (other, choice))).collect();
        let Some((_, top)) = choices.first() else { return Vec::new() };
        let mut times: Vec<&str> = top.figures.asked.iter().map(|requested| &*requested.name).collect();
        // Without evictions, the delay equals the wait, so it needs no column.
        let is_evicted = choices.iter().any(|(_, choice)| choice.figures.evictions.p95 > 0.0);
        let mut defaults = if is_evicted { vec!["p90 wait", "p90 delay"] } else { vec!["p90 wait"] };
        defaults.retain(|name| !times.contains(name));
        let has_pools = choices.iter().any(|(_, choice)| choice.scenario.pools.len() > 1);
        let (of_requested, of_default) = if has_pools { (OF_SLOWEST, ", all pools") } else { ("", "") };
        let mut headings = vec![String::new()];
        headings.extend(times.iter().map(|name| heading(name, of_requested)));
        headings.extend(defaults.iter().map(|name| heading(name, of_default)));
        times.extend(defaults);
        let row = |(name, choice): &(&str, &Choice)| {
            let figures = &choice.figures;
            let time = |name: &&str| {
                let requested = figures
                    .asked
                    .iter()
                    .find(|requested| requested.name == *name)
                    .map(|requested| requested.seconds);
                let defaults = [("p90 wait", figures.p90_wait), ("p90 delay", figures.p90_delay)];
                let default =
                    defaults.into_iter().find(|(default, _)| default == name).map(|(_, seconds)| seconds);
                requested.or(default).map_or("-".to_owned(), |seconds| band(Unit::Seconds, &seconds))
            };
            let cost = figures.cost.map_or("unknown".to_owned(), |cost| band(Unit::Dollars, &cost));
            let kept = match figures.never_start {
                0 => format!("{} of {}", figures.met, figures.seeds),
                jobs => format!("{} of {}; jobs that can never start: {jobs}", figures.met, figures.seeds),
            };
            [format!("{name}: {}", choice.what)]
                .into_iter()
                .chain(times.iter().map(time))
                .chain([cost, kept])
                .collect()
        };
        headings.extend(["cost a week", "seeds that keep it"].map(str::to_owned));
        [headings].into_iter().chain(choices.iter().map(row)).collect()
    }

    /// Returns the sentences that are shown below the table.
    pub fn remarks(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        if let Some(best) = &self.best {
            remarks.extend(best.figures.binds.iter().map(|binds| format!("Jobs wait most for {binds}.")));
            if best.figures.cost.is_some_and(|cost| cost.p95 > cost.p5 * UNEVEN) {
                remarks.push("Costs vary with the seed, and rows have unlike numbers of seeds. The curve allows for that.".to_owned());
            }
            remarks.extend(best.quota_requests.iter().map(|request| {
                let family = request.family.as_deref().unwrap_or("all families");
                format!("The provider must allow {} {} vCPU of {family}.", request.vcpu, request.tier)
                    .replace("low_", "low-")
            }));
        }
        if !self.targets.is_empty() {
            let targets: Vec<String> = self.targets.iter().map(ToString::to_string).collect();
            let has_wait = self.targets.iter().any(|target| !target.is_cost());
            let each = if has_wait { " Times count for each pool by itself." } else { "" };
            remarks.push(format!("A simulation meets the target if {}.{each}", targets.join(", ")));
        }
        if self.one_less.as_ref().is_some_and(|less| less.scenario.pools.len() > 1)
            && !self.question.is_about_a_change()
        {
            remarks.push(
                "\"One less\" has a node less in each pool that can spare one, or less of a shared quota."
                    .to_owned(),
            );
        }
        remarks.extend(self.owning.iter().take(MAX_POOLS).map(ToString::to_string));
        remarks.extend(self.notes.iter().cloned());
        remarks.push(format!(
            "Simulations for this answer: {}, of which {} ended as soon as their target was lost.",
            self.simulations, self.ended_early
        ));
        remarks
    }
}

impl fmt::Display for NeverStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let jobs = if self.jobs == 1 { "1 job" } else { &format!("{} jobs", self.jobs) };
        write!(f, "{jobs} can never start, such as {}: {}.", self.job, self.why)
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.never_start.iter().try_for_each(|never| writeln!(f, "{never}"))?;
        if !self.policies.is_empty() {
            // The headline already contains the whole result.
            return Ok(());
        }
        if let Some(best) = &self.best {
            writeln!(f, "{}: {}", self.question, best.what)?;
            best.commands.iter().try_for_each(|command| writeln!(f, "  {command}"))?;
            if best.commands.is_empty() {
                writeln!(f, "  That is what there is: nothing has to change.")?;
            }
        } else {
            writeln!(f, "{}: what was tried", self.question)?;
        }
        f.write_str(&columns(&self.table()))?;
        f.write_str(&columns(&self.tabulate_ranking()))?;
        self.remarks().iter().try_for_each(|remark| writeln!(f, "{remark}"))
    }
}
