//! Plays a case on the real `State::apply` and planner, and lets the specification judge every log entry.
//!
//! The driver stands in for clients, agents and the provider. Time jumps from one event to the next.

mod agents;
mod clients;
mod explanation;
mod inert_rule;
mod loans;
mod observation;
mod provider;
mod rentals;

use crate::case::{CaseAction, CaseSubmission, ExploredCase, InertRule};
use crate::spec::cluster::{CLUSTER_OWNER, TinyCluster};
use crate::spec::finding::{BreachKind, PropertyBreach};
use crate::spec::gpu_set::GpuSet;
use crate::spec::rest::StartChance;
use crate::spec::{COOLDOWN, HOUR, Seconds};
pub(crate) use observation::TracedDecision;
use rentals::{StockOut, TinyRental};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use tidegate_scheduler::command::{ClientCommand, Command, Entry, PlanCommand};
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{Fence, NodeId, PoolId, RunId};
use tidegate_scheduler::index::Index;
use tidegate_scheduler::plan::{self, DrainMode, PlanInput};
use tidegate_scheduler::state::apply::Changes;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Limits, Outcome, State};

/// How long a case goes on after its last event. It outlasts every bounded wait, and no run rises by a band within it.
const AFTERMATH: Seconds = 3 * HOUR;
/// A case that needs more planning passes than this never comes to rest.
const MAX_PASSES: u32 = 1000;

/// What happened in one case.
#[derive(Clone, Debug, Default)]
pub(crate) struct CaseResult {
    /// The first breach of each kind for each run.
    pub(crate) breaches: Vec<PropertyBreach>,
    pub(crate) decisions: Vec<TracedDecision>,
    /// Whether a run waited while the cluster was at rest.
    pub(crate) has_wait: bool,
    pub(crate) has_hidden_start: bool,
}

/// Plays `case`, and checks all properties.
pub(crate) fn play(case: &ExploredCase) -> CaseResult {
    let played = catch_unwind(AssertUnwindSafe(|| {
        let mut result = CaseDriver::new(case, None).run();
        if let Some(rule) = case.inert_rule {
            let other = CaseDriver::new(case, Some(rule)).run();
            result.breaches.extend(inert_rule::compare(rule, &result.decisions, &other.decisions));
        }
        result
    }));
    played.unwrap_or_else(|_| CaseResult {
        breaches: vec![PropertyBreach::new(BreachKind::Panic, 0)],
        ..CaseResult::default()
    })
}

#[derive(Clone)]
struct CaseDriver<'a> {
    case: &'a ExploredCase,
    /// The rule that this play adds to the case. Such a play is only compared, and not judged.
    inert_rule: Option<InertRule>,
    state: State,
    index: Index,
    limits: Limits,
    /// The specification's view, which follows the state after every entry.
    cluster: TinyCluster,
    pool_ids: Vec<PoolId>,
    /// For each node of the case, the machine or VM that stands there now.
    node_ids: Vec<Option<NodeId>>,
    rentals: Vec<Option<TinyRental>>,
    stock_out: Option<StockOut>,
    /// For each submission so far, the run, unless it was refused.
    runs: Vec<(Option<RunId>, &'a CaseSubmission)>,
    /// The name of each booking in `cluster`.
    booking_names: Vec<String>,
    unhealthy: GpuSet,
    /// The users who have left their team.
    former_members: BTreeSet<usize>,
    /// The time at which each stopping attempt will report its end.
    report_times: BTreeMap<Fence, Seconds>,
    cooldown_ends: Seconds,
    /// The time at which the planner has asked for its next pass.
    next_pass: Option<Seconds>,
    passes: u32,
    result: CaseResult,
}

fn to_wall(time: Seconds) -> WallMicros {
    const JANUARY_2027: Seconds = 1_798_761_600;
    WallMicros((JANUARY_2027 + time) * 1_000_000)
}

/// Returns the number of attempts that a command starts.
fn count_attempts(command: &Command) -> usize {
    match command {
        Command::Plan(PlanCommand::Start { .. }) => 1,
        Command::Plan(PlanCommand::StartGang { places, .. }) => places.len(),
        _ => 0,
    }
}

impl<'a> CaseDriver<'a> {
    fn new(case: &'a ExploredCase, inert_rule: Option<InertRule>) -> CaseDriver<'a> {
        let state = State::new();
        CaseDriver {
            case,
            inert_rule,
            index: Index::of(&state),
            state,
            limits: Limits::default(),
            cluster: case.cluster.clone(),
            pool_ids: Vec::new(),
            node_ids: vec![None; case.cluster.nodes.len()],
            rentals: vec![None; case.cluster.nodes.len()],
            stock_out: None,
            runs: Vec::new(),
            booking_names: Vec::new(),
            unhealthy: GpuSet::NONE,
            former_members: BTreeSet::new(),
            report_times: BTreeMap::new(),
            cooldown_ends: 0,
            next_pass: None,
            passes: 0,
            result: CaseResult::default(),
        }
    }

    fn run(mut self) -> CaseResult {
        self.create_pools();
        self.add_inert_rule();
        let case = self.case;

        // A user who is added later would not own the runs that were submitted under their name.
        for event in &case.events {
            if let CaseAction::Leave { team } = event.action {
                self.add_user(2 * team);
            }
        }
        if !self.cluster.for_owners.is_empty() {
            self.add_user(CLUSTER_OWNER);
        }

        for event in &case.events {
            if !event.is_soon {
                self.settle();
                self.pass_time(self.cluster.now + 1);
            }
            match &event.action {
                CaseAction::Wait(length) => self.pass_time(self.cluster.now + length),
                action => self.perform(action),
            }
            self.plan_until_quiet();
        }
        self.settle();
        self.check_explanations();
        self.pass_time(self.cluster.now + AFTERMATH);
        self.plan_until_quiet();
        self.settle();
        if self.passes >= MAX_PASSES {
            self.record(PropertyBreach::new(BreachKind::Restless, self.cluster.now));
        }
        self.result
    }

    /// Lets time pass until the cluster is at rest.
    fn settle(&mut self) {
        while !self.is_at_rest() && self.passes < MAX_PASSES {
            self.wake_at(self.find_next_wakeup().unwrap_or(self.cooldown_ends));
        }
        self.check_rest();
    }

    fn pass_time(&mut self, until: Seconds) {
        while let Some(time) =
            self.find_next_wakeup().filter(|time| *time <= until && self.passes < MAX_PASSES)
        {
            self.wake_at(time);
            self.check_rest();
        }
        self.set_time(until);
    }

    fn set_time(&mut self, time: Seconds) {
        // The scheduler does not foresee that a budget runs out.
        if self.cluster.spend_until(time) {
            self.cluster.release_promises();
            self.excuse_rentals();
        }
    }

    fn is_at_rest(&self) -> bool {
        self.report_times.is_empty()
            && self.list_provider_times().next().is_none()
            && self.cluster.now >= self.cooldown_ends
    }

    /// Lists the times at which the rules change for some run, although nobody acts.
    fn list_milestones(&self) -> impl Iterator<Item = Seconds> {
        let cluster = &self.cluster;
        let of_units = cluster.units.iter().flat_map(|unit| {
            let protected_until = unit.started + cluster.pools[cluster.runs[unit.run].pool].min_run_time;
            cluster.find_end(unit).into_iter().chain([protected_until])
        });
        // The last moment before a window shows whether its notices were given in time.
        let of_bookings = cluster
            .bookings
            .iter()
            .flat_map(|booking| [booking.from.saturating_sub(1), booking.from, booking.until]);
        of_units.chain(of_bookings).chain(cluster.runs.iter().map(|run| run.queued))
    }

    fn find_next_wakeup(&self) -> Option<Seconds> {
        let own = self.report_times.values().copied().chain(self.next_pass).chain([self.cooldown_ends]);
        own.chain(self.list_provider_times())
            .chain(self.find_recovery())
            .chain(self.list_milestones())
            .filter(|time| *time > self.cluster.now)
            .min()
    }

    fn wake_at(&mut self, time: Seconds) {
        self.set_time(time);
        if self.list_milestones().any(|milestone| milestone == time) {
            self.release_promises_for_waiting_runs();
            self.excuse_rentals();
        }
        if self.frees_owner_to_fall_back(time) {
            self.excuse_rentals();
        }
        self.drop_ended_bookings();
        self.report_completions();
        self.finish_provider_calls();
        self.finish_boots();
        if !self.report_stops() {
            self.plan_until_quiet();
        }
    }

    /// Returns whether the delay of an owner's fallback ends at `time`. Its start there goes before any borrower's claim.
    fn frees_owner_to_fall_back(&self, time: Seconds) -> bool {
        let cluster = &self.cluster;
        cluster.list_waiting().any(|run| {
            cluster.runs[run].queued + cluster.pools[0].fallback_after == time
                && cluster.teams[cluster.job(run).team].guarantee > 0
        })
    }

    fn release_promises_for_waiting_runs(&mut self) {
        for rival in self.cluster.list_waiting().collect::<Vec<_>>() {
            self.cluster.release_promises_for(rival);
        }
    }

    /// Runs planning passes and applies their decisions, until a pass decides nothing.
    fn plan_until_quiet(&mut self) {
        let (pools, silent) = (self.pool_ids.iter().copied().collect(), BTreeSet::new());
        while self.passes < MAX_PASSES {
            self.passes += 1;
            let (now, wall) = (Millis::seconds(self.cluster.now), to_wall(self.cluster.now));
            let input = PlanInput {
                state: &self.state,
                now,
                wall,
                silent: &silent,
                drain: DrainMode::No,
                limits: &self.limits,
            };
            let plan = plan::plan(&input, &mut self.index, &pools);
            self.next_pass = plan.look_again.map(|time| time.0.div_ceil(1000));
            let requests = plan.requests.into_iter().map(|command| Command::Client { key: None, command });
            let commands: Vec<Command> =
                plan.commands.into_iter().map(Command::Plan).chain(requests).collect();
            if commands.is_empty() {
                if self.lend() {
                    continue;
                }
                return;
            }
            if commands.iter().any(|command| matches!(command, Command::Plan(PlanCommand::GiveWay { .. }))) {
                self.cooldown_ends = self.cooldown_ends.max(self.cluster.now + COOLDOWN);
            }
            // No entry can come between a plan and its application here, so a refused start is the planner's fault.
            let planned: usize = commands.iter().map(count_attempts).sum();
            let events = self.apply(commands).events;
            if events.iter().filter(|event| matches!(event.what, What::Started { .. })).count() < planned {
                return self.record(PropertyBreach::new(BreachKind::RefusedStart, self.cluster.now));
            }
        }
    }

    /// Applies one log entry, judges its effects, and plays the provider's part.
    fn apply(&mut self, commands: Vec<Command>) -> Changes {
        let entry =
            Entry { now: Millis::seconds(self.cluster.now), wall: to_wall(self.cluster.now), commands };
        let changes = self.state.apply(self.state.applied() + 1, &entry);
        for update in &changes.touched {
            self.index.refresh(*update, &self.state);
        }
        if !self.runs.is_empty() || !self.booking_names.is_empty() {
            self.note_releases(&changes);
            self.observe(&changes);
        }
        self.provide_nodes(&changes);
        changes
    }

    /// Sends a client's command, and returns its outcome unless it was refused.
    fn request(&mut self, command: ClientCommand) -> Option<Outcome> {
        self.apply(vec![Command::Client { key: None, command }]).replies.pop()?.1.ok()
    }

    fn check_rest(&mut self) {
        if !self.is_at_rest() || self.inert_rule.is_some() || self.passes >= MAX_PASSES {
            return;
        }
        self.check_rentals();
        let mut breaches = Vec::new();
        self.cluster.check_rest(&mut breaches);
        for run in self.cluster.list_waiting() {
            self.result.has_wait = true;
            match self.cluster.find_chance(run) {
                StartChance::None => {}
                StartChance::Hidden => self.result.has_hidden_start = true,
                StartChance::Certain(breach) => breaches.push(breach),
            }
        }
        breaches.into_iter().for_each(|breach| self.record(breach));
    }

    fn record(&mut self, breach: PropertyBreach) {
        if self.result.breaches.iter().all(|known| (known.kind, known.run) != (breach.kind, breach.run)) {
            let breach = breach
                .with_if(self.stock_out.is_some(), "stock-out")
                .with_if(self.cluster.pools.iter().any(|pool| pool.boot_time > 0), "boot-time")
                .with_if(self.node_ids.contains(&None), "unrented-node")
                .with_if(!self.cluster.for_one_user.is_empty(), "one-user")
                .with_if(!self.cluster.for_owners.is_empty(), "for-owners");
            self.result.breaches.push(breach);
        }
    }
}
