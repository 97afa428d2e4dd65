//! Formats the reasons why a run waits as sentences.

use super::blocker::{Blocker, TeamShare};
use super::booking_blockers::{build_booking_hint, write_booking_reason};
use super::find_blockers::{write_kept_quota, write_offer_reason};
use super::gpu_blockers::{build_gpu_hint, write_gpu_reason};
use super::misfits::{write_named, write_outdated};
use super::quota_blockers::{build_raise_hint, write_quota_reason};
use super::sharing_blockers::write_sharing_reason;
use super::shortage::write_shortage;
use super::workspace_view::{OTHER_POOL, OTHER_RUN};
use crate::action::{Hint, UserAction};
use crate::command::{After, DependsOn};
use crate::duration::format_span;
use crate::job::{AfterMilestone, Milestone};
use crate::resources::Resources;
use crate::state::rentals::SpendingKind;
use std::fmt;

/// Formats the runs that must end first, grouped by how they must end.
fn format_awaited(runs: &[After]) -> String {
    let groups = [DependsOn::Completed, DependsOn::Failed, DependsOn::Ended].map(|on| {
        let names: Vec<&str> =
            runs.iter().filter(|after| after.on == on).map(|after| after.run.as_str()).collect();
        if names.is_empty() { None } else { Some(format!("{} {}", list_names(&names), describe_end(on))) }
    });
    groups.into_iter().flatten().collect::<Vec<_>>().join(", and ")
}

fn describe_end(on: DependsOn) -> &'static str {
    match on {
        DependsOn::Completed => "completed",
        DependsOn::Failed => "failed or been canceled",
        DependsOn::Ended => "ended in any way",
    }
}

fn format_milestones(awaited: &[AfterMilestone]) -> String {
    let named = awaited.iter().take(3).map(|AfterMilestone { run, milestone, .. }| match milestone {
        Milestone::Started => format!("run {run} has started"),
        Milestone::ElementEnded { element, on } => {
            format!("element {element} of run {run} has {}", describe_end(*on))
        }
    });
    let mut parts = Vec::from_iter(named);
    if awaited.len() > 3 {
        parts.push(format!("{} more of its conditions hold", awaited.len() - 3));
    }
    parts.join(", and ")
}

/// Formats up to three run names, or two and the number of others, followed by `has` or `have`.
fn list_names(runs: &[&str]) -> String {
    match runs {
        [one] => format!("run {one} has"),
        [first, second] => format!("runs {first} and {second} have"),
        [first, second, third] => format!("runs {first}, {second} and {third} have"),
        [first, second, rest @ ..] => format!("runs {first}, {second} and {} others have", rest.len()),
        [] => "other runs have".to_owned(),
    }
}

/// Formats `micros`, in millionths of a US dollar, as dollars and cents, such as `$1.50`.
pub fn money(micros: u64) -> String {
    format!("${:.2}", micros as f64 / 1e6)
}

/// Formats resources as text, omitting those whose amount is zero.
pub(super) fn amount(amount: &Resources) -> String {
    format_free(amount, amount)
}

/// Formats the free resources in `amount`. A resource whose amount is zero is included only if `need` requests it.
pub(super) fn format_free(amount: &Resources, need: &Resources) -> String {
    if *amount == Resources::default() {
        return "nothing".to_owned();
    }

    let Resources { vcpu, memory_mib, gpu_milli } = *amount;
    let gpus = match (gpu_milli / 1000, gpu_milli % 1000) {
        (whole, 0) => format!("{whole} GPU"),
        (whole, milli) => format!("{whole}.{milli:03} GPU"),
    };

    let parts = [
        (vcpu > 0 || need.vcpu > 0, format!("{vcpu} vCPU")),
        (memory_mib > 0 || need.memory_mib > 0, format!("{memory_mib} MiB")),
        (gpu_milli > 0 || need.gpu_milli > 0, gpus),
    ];
    let parts: Vec<String> =
        parts.into_iter().filter(|(requested, _)| *requested).map(|(_, part)| part).collect();
    parts.join(", ")
}

/// Formats `number` with the noun `of` in the singular or plural, such as `1 node` or `2 nodes`.
pub(super) fn count(number: u64, of: &str) -> String {
    format!("{number} {of}{}", if number == 1 { "" } else { "s" })
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_reason(f)?;
        self.hint().map_or(Ok(()), |hint| write!(f, "; {}", hint.text))
    }
}

impl Blocker {
    pub(super) fn format_without_hint(&self) -> String {
        fmt::from_fn(|f| self.write_reason(f)).to_string()
    }

    /// Writes the sentence for this blocker without its hint, mostly through the function for its subject.
    fn write_reason(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use Blocker as B;
        match self {
            B::Dependency { .. }
            | B::Concurrency { .. }
            | B::WorkspaceLimit { .. }
            | B::WorkspaceKept { .. }
            | B::Interrupted { .. }
            | B::Moved { .. }
            | B::InTime { .. }
            | B::Queue { .. }
            | B::Share { .. }
            | B::Held { .. } => self.write_run_reason(f),
            B::Capacity { .. } | B::Gang { .. } | B::Domain { .. } | B::TooLarge { .. } => {
                self.write_capacity_reason(f)
            }
            B::Kept { .. }
            | B::Grows { .. }
            | B::Booting { .. }
            | B::Silent { .. }
            | B::NodesDrained { .. }
            | B::Unfit { .. } => self.write_later_nodes_reason(f),
            B::PoolMax { .. }
            | B::Machines { .. }
            | B::Labels { .. }
            | B::Quota { .. }
            | B::QuotaLent { .. }
            | B::Reclaiming { .. }
            | B::GivingWay { .. }
            | B::Budget { .. }
            | B::Spending { .. }
            | B::BootFailed { .. }
            | B::Scarce { .. }
            | B::PoolDeleting { .. }
            | B::PoolDrained { .. }
            | B::Stopping => self.write_growth_reason(f),
            B::RunQuota { .. } | B::RunBudget { .. } | B::QuotaWithheld { .. } => write_quota_reason(f, self),
            B::PersonalShare { .. }
            | B::OwnerFirst { .. }
            | B::Reclaims { .. }
            | B::Protected { .. }
            | B::Preempting { .. }
            | B::Yielded { .. }
            | B::AwaitsYield { .. }
            | B::AwaitsMove { .. }
            | B::AwaitsShrink { .. }
            | B::OwnRunFirst { .. }
            | B::LimitRule { .. }
            | B::KeptForGpus { .. } => write_sharing_reason(f, self),
            B::GpuOutOfService { .. } | B::NoSuchGpus { .. } | B::MixedGpuModels { .. } => {
                write_gpu_reason(f, self)
            }
            B::Booked { .. } | B::OwnBooking { .. } | B::Deferred { .. } => write_booking_reason(f, self),
            B::OtherOffers { .. } | B::BootingElsewhere { .. } => write_offer_reason(f, self),
            B::KeptRental { .. } | B::PriceBound { .. } => write_offer_reason(f, self),
            B::VmQuotaKept { pool, run } => write_kept_quota(f, pool, run),
            B::Shortage { .. } => write_shortage(f, self),
            B::FallbackNotDue { pools, left_ms } => super::fallbacks::write_delay(f, pools, *left_ms),
            B::CannotMove { pools, obstacle } => super::fallbacks::write_obstacle(f, pools, *obstacle),
            B::NamedMachines { .. } => write_named(f, self),
            B::OutdatedAgents { machines, others } => write_outdated(f, machines, *others),
            B::Milestones { awaited } => write!(f, "it starts once {}", format_milestones(awaited)),
            B::ShortFirst { predicted_ms } => super::overtaking::write_short_first(f, *predicted_ms),
            B::Scattered { pool, team, .. } => super::scattered_runs::write_reason(f, pool, team),
            B::Standby => f.write_str(crate::action::STANDBY),
            B::Provider { provider, problem } => write!(f, "provider {provider}: {problem}"),
        }
    }

    /// Returns advice on what the user can do about this blocker, if there is any. The blocker's `Display` text ends
    /// with the hint.
    pub fn hint(&self) -> Option<Hint> {
        let resumes = |action| Hint::around("", action, " lets runs start there again");
        Some(match self {
            Blocker::Held { run } => {
                Hint::around("", UserAction::ReleaseRun { run: run.clone() }, " lets it start")
            }
            Blocker::NodesDrained { .. } => resumes(UserAction::ResumeNode { node: None }),
            Blocker::PoolDrained { pool, .. } => resumes(UserAction::ResumePool { pool: pool.clone() }),
            Blocker::Unfit { nodes: nodes @ 2.., .. } => {
                Hint::around(&format!("{} more cannot either, see ", nodes - 1), UserAction::list("node"), "")
            }
            Blocker::Machines { pool, .. } | Blocker::TooLarge { pool, .. } => {
                let create =
                    UserAction::CreateJoinToken { admits: Some("worker".into()), pool: Some(pool.clone()) };
                Hint::around("", create, " lets machines join")
            }
            Blocker::Labels { .. } => {
                Hint::around("", UserAction::list("node"), " shows which labels there are")
            }
            Blocker::RunQuota { key, raised, .. } | Blocker::RunBudget { key, raised, .. } => {
                build_raise_hint(key, *raised)
            }
            Blocker::QuotaWithheld { .. } | Blocker::PersonalShare { .. } | Blocker::OwnerFirst { .. } => {
                Hint::around("", UserAction::ShowShares, " shows who holds what")
            }
            Blocker::KeptForGpus { .. } => Hint::plain("a smaller run, or one with a GPU, may start sooner"),
            Blocker::Scattered { defragments, .. } => super::scattered_runs::build_hint(*defragments),
            Blocker::Standby => Hint::around("", UserAction::TakeOver, " ends that"),
            Blocker::Stopping => {
                Hint::around("unless it is being stopped, ", UserAction::ResumeCluster, " ends that")
            }
            _ => return build_gpu_hint(self).or_else(|| build_booking_hint(self)),
        })
    }

    /// Writes the sentence for a blocker that concerns the run itself, or its position in the queue.
    fn write_run_reason(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Blocker::Held { .. } => write!(f, "it is held"),
            Blocker::Dependency { runs } => write!(f, "it starts once {}", format_awaited(runs)),
            Blocker::Concurrency { running, max_concurrent } => write!(
                f,
                "{running} of its elements {}, and no more than {max_concurrent} may at once (`max_concurrent`)",
                if *running == 1 { "runs" } else { "run" }
            ),
            Blocker::WorkspaceLimit { workspace, running, max_running, members } => {
                write!(
                    f,
                    "{} in workspace {workspace}, and {max_running} may run at once",
                    run_count(*running)
                )?;
                match members {
                    ..2 => Ok(()),
                    members => write!(f, "; the {members} instances of this run start together"),
                }
            }
            Blocker::WorkspaceKept { workspace, max_running, members, run } => write!(
                f,
                "workspace {workspace} may run {} at once, and reserves {members} of them for run \
                 {run}, whose instances start together and have waited long",
                count((*max_running).into(), "element")
            ),
            Blocker::Interrupted { preempted, evicted: 0 } => write!(
                f,
                "it was preempted {}, and waits for free capacity again",
                times((*preempted).into())
            ),
            Blocker::Interrupted { preempted: 0, evicted } => write!(
                f,
                "its VM was evicted by the provider {}, and it waits for another one",
                times((*evicted).into())
            ),
            Blocker::Interrupted { preempted, evicted } => write!(
                f,
                "it was preempted {}, and lost its VM to the provider {}: it waits for free capacity again",
                times((*preempted).into()),
                times((*evicted).into())
            ),
            Blocker::Moved { from, pool } => {
                write!(f, "pool {from} could get no node for it, so it waits for pool {pool} now")
            }
            Blocker::InTime { pool, left_ms: 0 } => {
                write!(
                    f,
                    "to meet its deadline, it moves to a dedicated pool if pool {pool} has no VM for it"
                )
            }
            Blocker::InTime { pool, left_ms } => write!(
                f,
                "it is on schedule for its deadline: it waits for a VM of pool {pool} for {} at most, then it moves to a dedicated pool",
                format_span(*left_ms)
            ),
            Blocker::Queue { pool, ahead: 1 } => write!(f, "one is ahead of it in the queue of pool {pool}"),
            Blocker::Queue { pool, ahead } => {
                write!(f, "{ahead} are ahead of it in the queue of pool {pool}")
            }
            Blocker::Share { pool, team, shares } => write_shares(f, pool, team, shares),
            _ => Ok(()),
        }
    }

    /// Writes the sentence for a blocker that concerns the free capacity of nodes.
    fn write_capacity_reason(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Blocker::Capacity { pool, need, ready: 0, large_only, .. } => {
                let large = if *large_only { " and large enough" } else { "" };
                write!(f, "it needs {need}, and pool {pool} has no node that is ready{large}")
            }
            Blocker::Capacity { pool, need, ready, best_free, runs, others, labels, large_only } => {
                let free = best_free.as_deref().unwrap_or("nothing");
                let with = if labels.is_empty() { "" } else { " with " };
                let large = if *large_only { " that can hold it" } else { "" };
                let pool = format!("{pool}{with}{}{large}", labels.join(" and "));

                let there = match ready {
                    1 => {
                        write!(f, "it needs {need}; the only ready node of pool {pool} has {free} free")?;
                        "there"
                    }
                    _ => {
                        write!(
                            f,
                            "it needs {need}; the emptiest of the {ready} ready nodes of pool {pool} has {free} free"
                        )?;
                        "on them"
                    }
                };
                write_occupants(f, runs, *others, there)
            }
            Blocker::Gang { pool, members, need, room: capacity, idle, hour_micros } => {
                let shortfall = match u64::from(*members) - capacity {
                    1 => "one is".to_owned(),
                    shortfall => format!("{shortfall} are"),
                };
                write!(
                    f,
                    "its {members} instances must start together, each on {need}; pool {pool} has free capacity for {capacity}, \
                     so {shortfall} missing"
                )?;
                match hour_micros {
                    0 => Ok(()),
                    micros => {
                        let nodes = count(*idle, "node");
                        write!(f, "; kept idle for it: {nodes}, at {} an hour", money(*micros))
                    }
                }
            }
            Blocker::Domain { pool, members, domain, room: capacity } => write!(
                f,
                "its {members} instances must run in one domain; in pool {pool}, {} has the most free capacity, for \
                 {capacity} of them",
                if domain.is_empty() { "the unnamed domain" } else { domain }
            ),
            Blocker::TooLarge { pool, need, largest } => write!(
                f,
                "it needs {need}, and no machine of pool {pool} has that; the largest: {}",
                largest.join(", ")
            ),
            _ => Ok(()),
        }
    }

    /// Writes the sentence for a blocker that concerns nodes that the run could use later.
    fn write_later_nodes_reason(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Blocker::NodesDrained { pool, nodes } => write!(
                f,
                "{} of pool {pool} {} drained",
                count(*nodes, "node"),
                if *nodes == 1 { "is" } else { "are" }
            ),
            Blocker::Kept { pool, nodes, run, until_ms } => {
                write!(
                    f,
                    "{} of pool {pool} could execute it, but {} reserved for run {run}, which comes first",
                    count(*nodes, "node"),
                    if *nodes == 1 { "is" } else { "are" }
                )?;
                match until_ms {
                    Some(until) => {
                        write!(
                            f,
                            " and should start in {}; other runs must end before that, or fit beside it",
                            format_span(*until)
                        )
                    }
                    None => write!(f, "; the start of that run cannot be estimated"),
                }
            }
            Blocker::Grows { pool, nodes } => {
                write!(f, "{} of pool {pool} would be requested", count(*nodes, "node"))
            }
            Blocker::Booting { pool, nodes, for_ms: ..1000 } => {
                write!(
                    f,
                    "{} of pool {pool} {} just been requested",
                    count(*nodes, "node"),
                    if *nodes == 1 { "has" } else { "have" }
                )
            }
            Blocker::Booting { pool, nodes: 1, for_ms } => {
                write!(f, "a node of pool {pool} has been booting for {}", format_span(*for_ms))
            }
            Blocker::Booting { pool, nodes, for_ms } => {
                write!(f, "{nodes} nodes of pool {pool} are booting, the first for {}", format_span(*for_ms))
            }
            Blocker::Silent { pool, nodes } => write!(
                f,
                "{} of pool {pool} {}: no new run starts there until {} again",
                count(*nodes, "node"),
                if *nodes == 1 { "is silent" } else { "are silent" },
                if *nodes == 1 { "its agent reports" } else { "their agents report" }
            ),
            Blocker::Unfit { pool, node, machine, why, .. } => {
                write!(f, "node {node} of pool {pool}, on machine {machine}, can take no run: {why}")
            }
            _ => Ok(()),
        }
    }

    /// Writes the sentence for a blocker that keeps the pool from growing.
    fn write_growth_reason(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Blocker::PoolMax { pool, max_instances, nodes, lacks: shortfall } => write!(
                f,
                "pool {pool} has {}{} and may not grow beyond max_instances = {max_instances}",
                count((*nodes).into(), "node"),
                if *shortfall > 1 { format!(", {shortfall} more are needed,") } else { String::new() }
            ),
            Blocker::Machines { pool, nodes, lacks: shortfall } => write!(
                f,
                "pool {pool} has {}, and {shortfall} more {} needed",
                count((*nodes).into(), "node"),
                if *shortfall == 1 { "is" } else { "are" }
            ),
            Blocker::Labels { pool, labels } => {
                write!(f, "no node of pool {pool} has the label {}", labels.join(" and "))
            }
            Blocker::Quota { limit_of, limit, used, lacks: shortfall, needed, .. } => {
                write!(
                    f,
                    "quota of {limit_of}: {} {needed} vCPU, {used} of {limit} are used",
                    more(*shortfall)
                )
            }
            Blocker::QuotaLent { limit_of, all, used, lacks: shortfall, needed } => write!(
                f,
                "quota of {limit_of}: {} {needed} vCPU; {used} of the {all} that may be lent are in use, \
                 and other accounts keep the rest for themselves",
                more(*shortfall)
            ),
            Blocker::Reclaiming { nodes, pools } => write!(
                f,
                "{} with borrowed quota {} being released by {}: the owner of the quota reclaims it",
                count(*nodes, "node"),
                if *nodes == 1 { "is" } else { "are" },
                list_pools(pools)
            ),
            Blocker::GivingWay { nodes, pools } => write!(
                f,
                "{} of {}, which {} a larger share, take{} no new runs, and will be released when the present ones end",
                count(*nodes, "node"),
                list_pools(pools),
                if pools.len() == 1 { "has" } else { "have" },
                if *nodes == 1 { "s" } else { "" },
            ),
            Blocker::Budget { budget_of, vcpu_hours, period, resets_in_ms } => write!(
                f,
                "the budget of {budget_of} is used up: {vcpu_hours} vCPU-hours a {period}; the next {period} begins in {}",
                format_span(*resets_in_ms)
            ),
            Blocker::BootFailed { .. } | Blocker::Scarce { .. } => self.write_provider_reason(f),
            Blocker::Spending { limit_of, kind, limit, used } => {
                write_spending(f, limit_of, *kind, *limit, *used)
            }
            Blocker::PoolDeleting { pool } => write!(f, "pool {pool} is being deleted"),
            Blocker::PoolDrained { pool, why } => {
                let why = if why.is_empty() { String::new() } else { format!(" ({why})") };
                write!(f, "pool {pool} is drained{why}")
            }
            Blocker::Stopping => write!(f, "the server is drained and starts no more runs"),
            _ => Ok(()),
        }
    }

    /// Writes the sentence for a blocker that keeps the provider from creating a node now.
    fn write_provider_reason(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Blocker::BootFailed { pool, error, failures, retry_in_ms } => write!(
                f,
                "pool {pool} could not get a node{}; last error: {error}; {}",
                if *failures > 1 {
                    format!(" {} in a row", times((*failures).into()))
                } else {
                    String::new()
                },
                match *retry_in_ms {
                    0 => "it tries again".to_owned(),
                    pause => format!("next try in {}", format_span(pause)),
                }
            ),
            Blocker::Scarce { region, family: Some(family), error, retry_in_ms } => write!(
                f,
                "the provider gives no more {family} VMs in {region}: {error}; next try in {}",
                format_span(*retry_in_ms)
            ),
            Blocker::Scarce { region, family: None, error, retry_in_ms } => write!(
                f,
                "the provider gives no more VMs in {region} for now: {error}; next try in {}",
                format_span(*retry_in_ms)
            ),
            _ => Ok(()),
        }
    }
}

fn write_occupants(f: &mut fmt::Formatter<'_>, runs: &[String], others: u64, there: &str) -> fmt::Result {
    match (runs, others) {
        ([], _) => Ok(()),
        ([run], 0) => write!(f, " ({run} is {there})"),
        ([runs @ .., last], 0) => write!(f, " ({} and {last} are {there})", runs.join(", ")),
        (runs, others) => write!(f, " ({} and {} are {there})", runs.join(", "), count(others, "other run")),
    }
}

fn write_spending(
    f: &mut fmt::Formatter<'_>,
    of: &str,
    kind: SpendingKind,
    limit: u64,
    used: u64,
) -> fmt::Result {
    let max = money(limit);
    let spent = money(used);
    match kind {
        SpendingKind::Vms => write!(f, "{of} has {} and may have {limit} (`max_vms`)", count(used, "VM")),
        SpendingKind::Hourly => {
            write!(
                f,
                "the VMs of {of} cost {spent} an hour, and those that the run needs would take that above {max} (`max_hourly_cost`)"
            )
        }
        SpendingKind::Monthly => {
            write!(
                f,
                "{of} has spent {spent} this month and may spend {max}; raise `max_monthly_cost`, or wait for the next month"
            )
        }
        SpendingKind::NoPrice => write!(f, "{of} has a limit in money, and the pool's VM size has no price"),
    }
}

fn write_shares(f: &mut fmt::Formatter<'_>, pool: &str, team: &str, shares: &[TeamShare]) -> fmt::Result {
    let (own, others): (Vec<_>, Vec<_>) = shares.iter().partition(|share| share.team == team);
    let others: Vec<String> = others.into_iter().map(format_share).collect();
    write!(f, "the next node of pool {pool} goes to the team with the lowest share of its recent use: ")?;
    write!(f, "{}", others.join(", "))?;
    own.into_iter().try_for_each(|own| write!(f, "; {}", format_share(own)))
}

fn format_share(TeamShare { team, percent }: &TeamShare) -> String {
    match team.as_str() {
        "" => format!("runs without a team have {percent}%"),
        team => format!("team {team} has {percent}%"),
    }
}

/// Formats a number of running elements, such as `1 element runs` or `2 elements run`.
fn run_count(running: u32) -> String {
    format!("{} {}", count(running.into(), "element"), if running == 1 { "runs" } else { "run" })
}

/// Formats a list of run names, such as `run a`, `runs a and b`, `runs a, b and c` or
/// `run a and 2 runs of other workspaces`.
pub(super) fn list_runs(runs: &[&str]) -> String {
    let named: Vec<&str> = runs.iter().copied().filter(|run| *run != OTHER_RUN).collect();
    let others = format_unnamed(runs.len() - named.len(), OTHER_RUN, "runs");
    match (named.as_slice(), others) {
        ([], None) => "other runs".to_owned(),
        ([], Some(others)) => others,
        ([one], None) => format!("run {one}"),
        ([one], Some(others)) => format!("run {one} and {others}"),
        ([first @ .., last], None) => format!("runs {} and {last}", first.join(", ")),
        (named, Some(others)) => format!("runs {} and {others}", named.join(", ")),
    }
}

/// Formats a list of pool names, such as `a, b` or `a, 2 pools of other workspaces`.
fn list_pools(pools: &[String]) -> String {
    let mut named: Vec<String> = pools.iter().filter(|pool| *pool != OTHER_POOL).cloned().collect();
    named.extend(format_unnamed(pools.len() - named.len(), OTHER_POOL, "pools"));
    named.join(", ")
}

/// Returns a phrase for `number` runs or pools of other workspaces, or `None` if `number` is 0.
fn format_unnamed(number: usize, one: &str, several: &str) -> Option<String> {
    match number {
        0 => None,
        1 => Some(one.to_owned()),
        _ => Some(format!("{number} {several} of other workspaces")),
    }
}

fn more(nodes: u64) -> String {
    if nodes == 1 { "one more node needs".to_owned() } else { format!("{nodes} more nodes need") }
}

fn times(times: u64) -> String {
    match times {
        1 => "once".to_owned(),
        2 => "twice".to_owned(),
        times => format!("{times} times"),
    }
}
