//! Finds the smallest changes that would start a run.
//!
//! Each suggestion is tested on a fork, where the run must start even though no running attempt ends.

use super::blocker::{Blocker, GpuOutageCause};
use super::change::{Change, Resubmission};
use super::cost_to_others::{CostToOthers, cost_to_others};
use super::estimate::starts;
use super::expected_durations::NothingEnds;
use super::fork::IndexedFork;
use super::quota_increase;
use super::simulation::Simulation;
use crate::action::SUBMIT;
use crate::command::Outcome;
use crate::duration::format_span;
use crate::ids::{NodeId, PoolId, RunId};
use crate::index::PoolNodes;
use crate::policy::Topology;
use crate::resources::{Need, Resources, Tier};
use crate::sorting::CompactSort;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::{Band, Run};
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// The maximum number of changes that are tested for one run.
const TRIES: u64 = 64;
/// The maximum number of simulation steps for testing one change.
const STEPS: usize = 4096;
/// The maximum number of nodes that a suggestion adds to a pool.
const NODES: u64 = 4096;
/// The maximum number of nodes that a suggestion resumes.
const RESUMED: usize = 4;
/// The maximum number of other pools that are suggested.
const POOLS: usize = 2;

/// A set of changes that together would start a waiting run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suggestion {
    /// The changes to make, all of which are necessary.
    pub changes: Vec<Change>,
    /// A sentence that describes what to do.
    pub text: String,
    /// The shell commands that make the changes.
    pub commands: Vec<String>,
    /// The milliseconds until the run starts after the changes, as far as that is known.
    pub starts_in_ms: u64,
    /// The runs that the changes immediately stop and queue again.
    #[serde(default)]
    pub stops: Vec<String>,
    /// The waiting runs that start later because of the changes.
    #[serde(default)]
    pub delays: Vec<String>,
}

/// A search for changes that would start one run.
pub(super) struct SuggestionSearch<'a> {
    present: &'a IndexedFork,
    id: RunId,
    run: &'a Run,
    pool: &'a Pool,
    /// Whether the run is already in the queue, as opposed to being the subject of a dry run.
    submitted: bool,
    tries: u64,
}

impl<'a> SuggestionSearch<'a> {
    pub(super) fn new(present: &'a IndexedFork, id: RunId, submitted: bool) -> Option<SuggestionSearch<'a>> {
        let run = present.state().run(id)?;
        let pool = present.state().pool(run.pool)?;
        // Each try copies the page tables of the queue, so allow fewer tries for a long queue.
        let tries = (20_000_000 / (present.index.waiting_runs() + 1)).clamp(8, TRIES);
        Some(SuggestionSearch { present, id, run, pool, submitted, tries })
    }

    /// Returns one suggestion of each kind, with the smallest changes that start the run. The list is empty if the run
    /// starts without any change.
    pub(super) fn all(&mut self, reasons: &[Blocker]) -> Vec<Suggestion> {
        if self.start_after(&[]).is_some() {
            return Vec::new();
        }

        // These changes leave the run in the queue.
        let mut found = Vec::new();
        found.extend(self.suggest_resuming_nodes());
        found.extend(self.suggest_resuming_gpus(reasons));
        found.extend(self.suggest_expected_time(reasons));
        found.extend(self.suggest_raising_limits());

        // A resubmission would stop the running elements, repeat the finished ones, and cancel dependent runs. So suggest
        // none for a run that has any of those. `submitted` is `false` in a dry run.
        let has_begun = self.run.elements.counts().waiting < self.run.elements.count();
        let dependents = (self.id, RunId(0))..=(self.id, RunId(u64::MAX));
        let is_awaited = self.present.state().dependents.range(dependents).next().is_some();
        if self.submitted && (has_begun || is_awaited) {
            found.extend(self.suggest_higher_priority());
            return found;
        }

        // The remaining changes, except that of the priority, submit the run again. Crossing a booking means starting at
        // once, and being stopped when it begins.
        if reasons.iter().any(|reason| matches!(reason, Blocker::Booked { may_cross: false, .. })) {
            found.extend(self.try_one(Change::CrossBookings));
        }
        if self.present.state().settings(self.id).is_some_and(|settings| settings.gpus.is_uniform) {
            found.extend(self.try_one(Change::MixGpuModels));
        }
        found.extend(self.suggest_other_pools());
        found.extend(self.any_domain());
        found.extend(self.suggest_fewer_instances());
        found.extend(self.smaller_need());
        found.extend(self.suggest_higher_priority());
        found
    }

    /// Simulates `changes`, and returns the time until the run starts. Returns `None` if the run does not start soon
    /// while all other runs continue, or if no tries are left.
    fn start_after(&mut self, changes: &[Change]) -> Option<Millis> {
        self.tries = self.tries.checked_sub(1)?;
        let state = self.present.state();

        // "Soon" leaves time for two boots of the slowest pool, and half a minute more.
        let boot_times = state.pools().map(|(_, pool)| self.present.fork.boots.of(state, pool));
        let boot = boot_times.max().unwrap_or_default();
        let within = boot.after(boot).after(Millis::seconds(30));

        // Apply the changes. A resubmission gives the run a new id.
        let mut simulation = Simulation::from(self.present.clone(), NothingEnds::of(self.present, self.id));
        let mut run = self.id;
        for request in changes.iter().flat_map(|change| change.requests(state, self.id)) {
            if let Outcome::Submitted { run: other, .. } = simulation.ask(request).ok()? {
                run = other;
            }
        }

        for _ in 0..STEPS {
            let events = simulation.step()?;
            if simulation.elapsed() > within {
                return None;
            }
            if events.iter().any(|event| starts(event, run)) {
                return Some(simulation.elapsed());
            }
        }
        None
    }

    fn suggestion(&self, changes: Vec<Change>, starts_in: Millis) -> Suggestion {
        let state = self.present.state();
        let text: Vec<String> = changes.iter().map(ToString::to_string).collect();

        let commands = changes.iter().flat_map(|change| change.commands(state, self.run, self.submitted));
        let mut commands: Vec<String> = commands.collect();
        let changes_run = changes.iter().any(Change::is_of_run);
        if !self.submitted && !changes_run {
            commands.push(SUBMIT.to_owned());
        }

        // Adding nodes or quota costs other runs nothing.
        let cost = if changes_run {
            cost_to_others(self.present, self.id, &changes)
        } else {
            CostToOthers::default()
        };

        let text = text.join(", and ") + &cost.clause();
        let CostToOthers { stops, delays } = cost;
        Suggestion { text, commands, changes, starts_in_ms: starts_in.0, stops, delays }
    }

    fn try_one(&mut self, change: Change) -> Option<Suggestion> {
        let changes = vec![change];
        let starts_in = self.start_after(&changes)?;
        Some(self.suggestion(changes, starts_in))
    }

    /// Suggests resuming as few drained nodes as possible, idle ones first.
    fn suggest_resuming_nodes(&mut self) -> Option<Suggestion> {
        let state = self.present.state();
        let drained = self.present.index.pool_nodes(self.run.pool)?.cordoned().map(|(_, node)| node);
        let drained: Vec<NodeId> =
            drained.filter(|node| state.fulfils(*node, self.id)).take(RESUMED).collect();
        (1..=drained.len())
            .find_map(|count| self.try_one(Change::Resume { nodes: drained[..count].to_vec() }))
    }

    /// Suggests resuming the drained GPUs that `reasons` name, using as few of them as start the run.
    fn suggest_resuming_gpus(&mut self, reasons: &[Blocker]) -> Option<Suggestion> {
        let state = self.present.state();
        let find_drained = |reason: &Blocker| match reason {
            Blocker::GpuOutOfService { node, device, cause: GpuOutageCause::Drained, .. } => {
                state.nodes().find(|(id, _)| id.to_string() == *node).map(|(id, _)| (id, *device))
            }
            _ => None,
        };
        let drained: Vec<(NodeId, u8)> = reasons.iter().filter_map(find_drained).collect();

        // Try each GPU alone, and then more and more of them together.
        let mut choices = drained.chunks(1).chain((2..=drained.len()).map(|count| &drained[..count]));
        choices.find_map(|gpus| self.try_one(Change::ResumeGpus { gpus: gpus.to_vec() }))
    }

    /// Suggests the longest expected time with which a run that has none would end before a booking.
    fn suggest_expected_time(&mut self, reasons: &[Blocker]) -> Option<Suggestion> {
        const MINUTE: u64 = 60_000;
        reasons.iter().rev().find_map(|reason| {
            let Blocker::Booked { period, expected_ms: None, .. } = reason else { return None };
            // Leave a margin: the planner rounds times up by at most an eighth, and the user needs a moment to act.
            let ms = period.starts_in_ms / 6 * 5 / MINUTE * MINUTE;
            if ms > 0 { self.try_one(Change::ExpectedTime { ms }) } else { None }
        })
    }

    /// Suggests raising the limits that keep the pool from growing, by as few nodes as possible.
    fn suggest_raising_limits(&mut self) -> Option<Suggestion> {
        // Double the number of added nodes until the run starts, up to `NODES`. It begins at 0, since only the workspace's
        // limit may be in the way. All numbers below `low` are too few. `found` has the changes, and the time until the
        // start.
        let mut low = 0;
        let mut nodes = 0;
        let mut found = loop {
            if let Some(found) = self.with_nodes(nodes) {
                break found;
            }
            if nodes >= NODES {
                return None;
            }
            low = nodes + 1;
            nodes = (nodes * 2).max(1);
        };

        // Bisect for the smallest number that is enough.
        while low < nodes {
            let middle = (low + nodes) / 2;
            match self.with_nodes(middle) {
                Some(fewer) => {
                    found = fewer;
                    nodes = middle;
                }
                None => low = middle + 1,
            }
        }

        // Drop each change that is not needed to start the run.
        let (mut changes, mut starts_in) = found;
        for at in (0..changes.len()).rev() {
            let mut fewer = changes.clone();
            fewer.remove(at);
            if !fewer.is_empty()
                && let Some(after) = self.start_after(&fewer)
            {
                changes = fewer;
                starts_in = after;
            }
        }
        Some(self.suggestion(changes, starts_in))
    }

    /// Returns the changes that raise all limits far enough for `nodes` more nodes, and the time until the run then
    /// starts. Returns `None` if the run would still not start.
    fn with_nodes(&mut self, nodes: u64) -> Option<(Vec<Change>, Millis)> {
        let state = self.present.state();
        let mut changes = Vec::new();

        // The workspace needs room for the run, and for a gang that goes before it.
        let reserved_for_gang =
            self.present.find_blocking_gang(self.id, self.run).map_or(0, |(_, members)| members);
        let needed = self.run.members() + reserved_for_gang;
        if let Some(workspace) = state.workspace_of(self.run.workspace)
            && workspace.room() < needed
        {
            let max_running = workspace.running + needed;
            changes.push(Change::MaxRunning { workspace: workspace.name.to_string(), max_running });
        }

        // The pool needs room for the nodes. Only one that rents VMs can be given that by a setting.
        let settings = &self.pool.settings;
        let max_instances = u32::try_from(u64::from(self.pool.nodes) + nodes).ok()?;
        if max_instances > settings.max_instances {
            if self.pool.is_this_machine() || state.machines().has_pool(self.run.pool) {
                return None;
            }
            changes.push(Change::MaxInstances { pool: settings.name.clone(), max_instances });
        }

        // The pool's accounts need quota for the nodes.
        if nodes > 0 {
            let time = self.run.expected_time();
            let now = self.present.moment();
            changes.extend(quota_increase::compute_raised_allowances(
                state.quota(),
                self.pool,
                nodes,
                time,
                now,
            )?);
        }

        // No limit is in the way, so raising limits cannot help.
        if changes.is_empty() {
            return None;
        }
        let starts_in = self.start_after(&changes)?;
        Some((changes, starts_in))
    }

    /// Suggests the cheapest other pools of the workspace in which the run would start.
    fn suggest_other_pools(&mut self) -> Vec<Suggestion> {
        let own = &self.pool.settings;
        let mut others: Vec<(u64, PoolId, Resubmission)> = Vec::new();
        for (id, pool) in usable_pools(self.present.state(), self.run) {
            let size = &pool.settings.size;
            let instead = Resubmission {
                pool: Some(pool.settings.name.clone()),
                family: if size.family == own.size.family { None } else { Some(size.family.clone()) },
                low_priority: own.tier == Tier::Dedicated && pool.settings.tier == Tier::LowPriority,
                ..Resubmission::default()
            };
            others.push((size.hourly_price_micros, id, instead));
        }

        others.compact_sort_by_key(|(price, id, _)| (*price, *id));
        let tried = others.into_iter().take(4 * POOLS);
        tried.filter_map(|(_, _, instead)| self.try_one(Change::Instead(instead))).take(POOLS).collect()
    }

    /// Suggests letting a gang span several domains, if it currently must be in one.
    fn any_domain(&mut self) -> Option<Suggestion> {
        if self.run.gang()?.topology != Topology::Required {
            return None;
        }
        self.try_one(Change::Instead(Resubmission { any_domain: true, ..Resubmission::default() }))
    }

    /// Suggests the largest number of instances for which there is free capacity now.
    fn suggest_fewer_instances(&mut self) -> Option<Suggestion> {
        let mut found = None;
        let mut low = 1;
        let mut high = self.run.members().checked_sub(1)?;
        while low <= high {
            let middle = low + (high - low) / 2;
            let instead = Resubmission { instances: Some(middle), ..Resubmission::default() };
            match self.try_one(Change::Instead(instead)) {
                Some(suggestion) => {
                    found = Some(suggestion);
                    low = middle + 1;
                }
                None => high = middle - 1,
            }
        }
        found
    }

    /// Suggests shrinking the run's need to the free capacity of the emptiest node, if that is less than the run
    /// requests but has enough GPUs.
    fn smaller_need(&mut self) -> Option<Suggestion> {
        let takes = self.run.need.on(self.pool.capacity());
        let free = self.present.index.pool_nodes(self.run.pool).into_iter().flat_map(PoolNodes::free);
        let usable =
            free.map(|(free, _)| free).filter(|free| free.vcpu > 0 && free.gpu_milli >= takes.gpu_milli);
        let best = usable.max_by_key(|free| (free.vcpu.min(takes.vcpu), free.memory_mib))?;

        let memory_mib = match self.run.need {
            Need::WholeNode => 0,
            Need::Part(_) => takes.memory_mib.min(best.memory_mib),
        };
        let need = Resources { vcpu: best.vcpu.min(takes.vcpu), memory_mib, gpu_milli: takes.gpu_milli };
        if need == takes {
            return None;
        }
        self.try_one(Change::Instead(Resubmission { need: Some(need), ..Resubmission::default() }))
    }

    /// Suggests the next higher priority that lets the run start, within the limit of its pool.
    fn suggest_higher_priority(&mut self) -> Option<Suggestion> {
        let max = self.present.state().find_max_priority(self.id).unwrap_or(u8::MAX);
        for priority in [50, 75].map(|priority: u8| priority.min(max)) {
            if Band::of(priority) > Band::of(self.run.priority) {
                let instead = Resubmission { priority: Some(priority), ..Resubmission::default() };
                if let Some(suggestion) = self.try_one(Change::Instead(instead)) {
                    return Some(suggestion);
                }
            }
        }
        None
    }
}

/// Returns the other pools that could execute `run`, except those of other teams.
///
/// A whole-node run needs nodes at least as large as its current ones. GPU pools are too expensive to suggest for a run
/// in a pool without GPUs.
fn usable_pools<'a>(state: &'a State, run: &'a Run) -> impl Iterator<Item = (PoolId, &'a Pool)> {
    let own = state.pool(run.pool).map(Pool::capacity);
    let of_its_team = |pool: &Pool| pool.settings.team.as_deref().is_none_or(|team| team == run.team());
    state.pools().filter(move |(id, pool)| {
        let fits = pool.capacity().fits(&run.need.on(own.unwrap_or(pool.capacity())));
        let has_unused_gpus = pool.capacity().gpu_milli > 0 && own.is_some_and(|own| own.gpu_milli == 0);
        *id != run.pool
            && !has_unused_gpus
            && pool.workspace == run.workspace
            && state.may_choose_pool(*id)
            && of_its_team(pool)
            && fits
    })
}

/// Returns the suggestion to wait for `ms` milliseconds. `is_latest` means that this is an upper bound, and the run may
/// start sooner.
pub(super) fn wait(ms: u64, is_latest: bool) -> Suggestion {
    let change = Change::Wait { ms };
    let text = if is_latest {
        format!("wait: it should start by itself in {} at the latest", format_span(ms))
    } else {
        change.to_string()
    };
    let stops = Vec::new();
    let delays = Vec::new();
    Suggestion { text, commands: Vec::new(), changes: vec![change], starts_in_ms: ms, stops, delays }
}
