//! The ways in which a scheduler can break the thirteen properties, and the facts that tell such failures apart.

use super::cluster::{NoticeKind, TinyBackfill, TinyCluster, TinyOrder};
use super::{RuleReading, Seconds};
use std::collections::BTreeSet;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BreachKind {
    IllegalStart,
    ScarceModelTaken,
    RefusedStart,
    Panic,
    PartialNotice,
    RetryUsed,
    ForbiddenStop,
    GuaranteeTaken,
    FutileStop,
    BrokenPromise,
    NeedlessVictim,
    CostlierVictim,
    CouldStart,
    MissingNotice,
    BookingMisshapen,
    FirstRunDelayed,
    ForbiddenMove,
    NoStartAfterMove,
    Restless,
    InertRuleMatters,
    WrongNever,
    ForbiddenEntry,
    YieldWithoutRestart,
    IdleInVain,
    IllegalRental,
    WastedRental,
    IdleRental,
}

/// How often a breach may occur.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BreachGravity {
    /// The breach must never occur.
    Fault,
    /// The search for victims is greedy, and has stopped more work than it had to.
    NeedlessLoss,
    /// Placement is greedy, and has delayed a run or chosen worse resources than it could.
    GreedyMiss,
}

impl BreachKind {
    /// Returns the number of the property in `docs/design/explorer.md`, and what went wrong.
    fn describe(self) -> (u8, &'static str) {
        match self {
            BreachKind::IllegalStart => (1, "starts where it may not"),
            BreachKind::ScarceModelTaken => {
                (1, "names no model, and takes the scarce one while the other is free")
            }
            BreachKind::RefusedStart => (1, "plans a start that `State::apply` refuses"),
            BreachKind::Panic => (1, "panics"),
            BreachKind::PartialNotice => (2, "has members that get no notice"),
            BreachKind::RetryUsed => (2, "uses up a retry although its program never fails"),
            BreachKind::ForbiddenStop => (3, "is stopped without a right to do so"),
            BreachKind::GuaranteeTaken => (3, "gets GPUs that are within another team's guarantee"),
            BreachKind::FutileStop => (4, "cannot start after the stops, or a victim cannot restart"),
            BreachKind::BrokenPromise => (4, "does not get the start for which something was stopped"),
            BreachKind::NeedlessVictim => (5, "could start with fewer stops"),
            BreachKind::CostlierVictim => (5, "could start by stopping a run that loses less"),
            BreachKind::CouldStart => (6, "waits although it could start"),
            BreachKind::MissingNotice => {
                (6, "is in the way of a booking or a drain, and gets no notice in time")
            }
            BreachKind::BookingMisshapen => (6, "gives a booking fewer or more scattered GPUs than it could"),
            BreachKind::FirstRunDelayed => (7, "is first in the queue, and is delayed by a later run"),
            BreachKind::ForbiddenMove => (8, "moves to another pool too early, or without need"),
            BreachKind::NoStartAfterMove => (8, "moves to a pool or a partition in which it does not start"),
            BreachKind::Restless => (8, "never comes to rest"),
            BreachKind::InertRuleMatters => (9, "is treated differently under a rule that cannot bind"),
            BreachKind::WrongNever => (10, "is told that it can never start, although it can"),
            BreachKind::ForbiddenEntry => {
                (1, "enters a queue with a team or a pool that its owner may not use")
            }
            BreachKind::YieldWithoutRestart => (11, "yields although it cannot start again"),
            BreachKind::IdleInVain => (12, "waits beside idle resources, for a run whose start cannot come"),
            BreachKind::IllegalRental => (1, "rents a VM beyond the quota of its family"),
            BreachKind::WastedRental => (13, "rents a VM on which nothing starts"),
            BreachKind::IdleRental => (13, "keeps a VM beyond its idle time, although no start is near"),
        }
    }
}

/// A breach of a property in one case.
#[derive(Clone, Debug)]
pub(crate) struct PropertyBreach {
    pub(crate) kind: BreachKind,
    pub(crate) time: Seconds,
    /// The name of the run concerned, if the breach concerns one.
    pub(crate) run: Option<char>,
    /// Words that describe the circumstances.
    pub(crate) facts: BTreeSet<&'static str>,
}

impl PropertyBreach {
    pub(crate) fn new(kind: BreachKind, time: Seconds) -> PropertyBreach {
        PropertyBreach { kind, time, run: None, facts: BTreeSet::new() }
    }

    pub(crate) fn rate(&self) -> BreachGravity {
        use BreachKind::{CouldStart, FirstRunDelayed, InertRuleMatters, ScarceModelTaken};
        match self.kind {
            CouldStart | FirstRunDelayed | ScarceModelTaken | InertRuleMatters => BreachGravity::GreedyMiss,
            BreachKind::ForbiddenMove if self.facts.contains("could-stay") => BreachGravity::GreedyMiss,
            BreachKind::NeedlessVictim | BreachKind::CostlierVictim => BreachGravity::NeedlessLoss,
            _ => BreachGravity::Fault,
        }
    }

    pub(crate) fn with(mut self, facts: impl IntoIterator<Item = &'static str>) -> PropertyBreach {
        self.facts.extend(facts);
        self
    }

    pub(crate) fn with_if(self, holds: bool, fact: &'static str) -> PropertyBreach {
        self.with(holds.then_some(fact))
    }
}

impl fmt::Display for PropertyBreach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (property, text) = self.kind.describe();
        let subject = self.run.map_or("the scheduler".to_owned(), |name| format!("run {name}"));
        let facts = Vec::from_iter(self.facts.iter().copied()).join(" ");
        write!(f, "property {property} at {} s: {subject} {text} [{:?} {facts}]", self.time, self.kind)
    }
}

impl NoticeKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            NoticeKind::Cancel => "cancel",
            NoticeKind::NodeLeaves => "node-leaves",
            NoticeKind::Booking => "booking",
            NoticeKind::Preempt => "preempt",
            NoticeKind::Yield => "yield",
            NoticeKind::Move => "move",
            NoticeKind::Shrink => "shrink",
            NoticeKind::Grow => "grow",
            NoticeKind::Postpone => "postpone",
            NoticeKind::Other => "other",
        }
    }
}

impl TinyCluster {
    /// Creates a breach that concerns `run`, with the facts about that run.
    pub(crate) fn report(&self, kind: BreachKind, run: usize) -> PropertyBreach {
        let job = self.job(run);
        let has_rival = self.list_waiting().any(|other| other != run);
        let pool = self.gpus_of_pool(self.runs[run].pool);
        let is_mixed = |gpus| self.v100s.overlaps(gpus) && !self.v100s.contains(gpus);
        let has_mixed_node = self.nodes.iter().any(|node| is_mixed(node.gpus));
        PropertyBreach { run: Some(job.name), ..PropertyBreach::new(kind, self.now) }
            .with_if(job.min_size > 1, "gang")
            .with_if(job.max_size > job.min_size, "elastic")
            .with_if(job.elements > 1, "array")
            .with_if(job.is_protected, "protected")
            .with_if(self.has_uneven_jobs, "uneven")
            .with_if(self.runs.iter().any(|run| run.job.parent.is_some()), "children")
            .with_if(self.runs.iter().any(|run| run.job.deadline.is_some()), "deadline")
            .with_if(self.runs.iter().any(|run| run.job.is_service), "service")
            .with_if(self.runs.iter().any(|run| run.is_retried), "retry")
            .with_if(self.runs.iter().any(|run| run.partition.is_some()), "partitions")
            .with_if(self.max_running.is_some(), "max-running")
            .with_if(!self.unready.is_empty(), "unready")
            .with_if(job.needs_one_model, "one-model")
            .with_if(self.is_holder(run), "holder")
            .with_if(self.is_guaranteed(run, self.count_needed(run)), "owner")
            .with_if(self.is_at_limit(run, RuleReading::Must), "at-limit")
            .with_if(self.teams.iter().any(|quota| quota.a100_limit.is_some()), "model-limit")
            .with_if(self.pool_of(run).backfill == TinyBackfill::None, "no-backfill")
            .with_if(self.pool_of(run).backfill == TinyBackfill::Conservative, "conservative")
            .with_if(has_mixed_node, "mixed-node")
            .with_if(has_rival, "rival")
            .with_if(self.pools.len() > 1, "fallbacks")
            .with_if(self.pool_of(run).order == TinyOrder::Strict, "strict")
            .with_if(self.pool_of(run).is_rented, "vms")
            .with_if(self.bookings.iter().any(|booking| booking.gpus.overlaps(pool)), "booked-pool")
            .with_if(!self.out_of_service.is_empty(), "outage")
            .with_if(self.teams.iter().any(|quota| quota.lending_limit.is_some()), "lending-limit")
    }
}
