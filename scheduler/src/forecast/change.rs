//! Changes that would start a waiting run, with the requests that make each change and the text that describes it to a
//! user.

use super::wording::{amount, count};
use crate::action::{NewQuota, UserAction};
use crate::command::{After, ClientCommand, QuotaKey, RunSelector, Scheduling, Submit};
use crate::duration::{format_exact, format_span};
use crate::ids::{NodeId, RunId};
use crate::job::{JobSettings, RunSetting};
use crate::policy::{Gang, Topology};
use crate::resources::{Need, Resources};
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::quota::Allowance;
use crate::state::runs::{Band, Run};
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::fmt;

/// One change that would help to start a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case")]
pub enum Change {
    Quota {
        key: QuotaKey,
        /// The whole allowance after the change.
        allowance: Allowance,
        /// The part of the allowance that is raised.
        raise: Raise,
    },
    MaxInstances {
        pool: String,
        max_instances: u32,
    },
    MaxRunning {
        workspace: String,
        max_running: u32,
    },
    /// Cancel the run, and submit it again with the given differences. If only the priority differs, it is changed in
    /// place.
    Instead(Resubmission),
    /// Resume drained nodes, so that they take runs again.
    Resume {
        nodes: Vec<NodeId>,
    },
    /// No change: the run starts by itself.
    Wait {
        /// The approximate number of milliseconds until the run starts.
        ms: u64,
    },
    /// Resume drained GPUs, each given by its node and its device number, so that they take runs again.
    ResumeGpus {
        gpus: Vec<(NodeId, u8)>,
    },
    /// Set the run's expected duration to `ms`, so that it ends before a booking.
    ExpectedTime {
        ms: u64,
    },
    /// Submit the run again, allowing it to be stopped for a booking.
    CrossBookings,
    /// Submit the run again, allowing it to use GPUs of several models.
    MixGpuModels,
}

/// The part of an allowance that is raised, and its new amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Raise {
    /// The maximum number of vCPUs that the account may have.
    Limit(u64),
    /// The number of vCPUs that the account may borrow beyond its own quota.
    Borrowing(u64),
    /// The number of the account's vCPUs that others may borrow.
    Lending(u64),
    /// The vCPU-hours in a period.
    Budget(u64),
}

/// The changes with which a run could be resubmitted. A field that is `None` keeps the run's current value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resubmission {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// The VM family of the new `pool`, if it differs from that of the run's current pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub family: Option<String>,
    /// Whether the new `pool` has low-priority VMs while the run's current pool does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub low_priority: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instances: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub need: Option<Resources>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Whether to drop the requirement that the run's instances be in one domain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub any_domain: bool,
}

/// Returns the name for a resubmission of `run`: the first of `NAME-2`, `NAME-3` and so on that is not in use.
fn free_name(state: &State, run: &Run) -> String {
    let workspace = state.workspace_name(run.workspace);
    let mut names = (2..).map(|number: u32| format!("{}-{number}", run.name));
    names.find(|name| state.find_run(workspace, name).is_none()).unwrap_or_default()
}

impl Change {
    /// Returns whether the change modifies the run, as opposed to the cluster.
    pub(super) fn is_of_run(&self) -> bool {
        matches!(
            self,
            Change::Instead(_) | Change::ExpectedTime { .. } | Change::CrossBookings | Change::MixGpuModels
        )
    }

    /// Returns the client commands that make this change for `run`, in order. The list is empty for a change that only
    /// requires waiting.
    pub fn requests(&self, state: &State, run: RunId) -> Vec<ClientCommand> {
        let Some(waiting_run) = state.run(run) else { return Vec::new() };

        match self {
            Change::Quota { key, allowance, .. } => {
                vec![ClientCommand::SetQuota { key: key.clone(), allowance: Some(*allowance) }]
            }
            Change::MaxInstances { pool, max_instances } => {
                let Some((_, pool)) = state.find_pool(waiting_run.workspace, pool) else { return Vec::new() };
                let settings = pool.settings.clone().with_max_instances(*max_instances);
                vec![ClientCommand::ApplyPool(Box::new(settings))]
            }
            Change::MaxRunning { workspace, max_running } => {
                let current = state.workspace_of(waiting_run.workspace).map(|workspace| workspace.limits);
                let limits = current.unwrap_or_default().with_max_running(Some(*max_running));
                vec![ClientCommand::SetWorkspace { workspace: workspace.clone(), limits }]
            }
            Change::Resume { nodes } => {
                nodes.iter().map(|node| ClientCommand::ResumeNode { node: *node }).collect()
            }
            // `Instead` cancels the run and submits it with other settings. A priority alone can be changed in place.
            Change::Instead(instead) if let Some(priority) = instead.priority_alone() => {
                let workspace = state.workspace_name(waiting_run.workspace).to_owned();
                let run = waiting_run.name.to_string();
                vec![ClientCommand::SetRun { workspace, run, settings: vec![RunSetting::Priority(priority)] }]
            }
            // The closure edits the job's optional settings, which stay as they are here.
            Change::Instead(instead) => instead.list_requests(state, (run, waiting_run), &|_| {}),
            Change::ResumeGpus { gpus } => {
                // A drain without a reason is no drain.
                let resume = |&(node, device): &(NodeId, u8)| ClientCommand::SetGpuDrain {
                    node,
                    device,
                    reason: None,
                };
                gpus.iter().map(resume).collect()
            }
            Change::ExpectedTime { ms } => {
                let workspace = state.workspace_name(waiting_run.workspace).to_owned();
                let run = waiting_run.name.to_string();
                let settings = vec![RunSetting::ExpectedTime(Some(Millis(*ms)))];
                vec![ClientCommand::SetRun { workspace, run, settings }]
            }
            Change::CrossBookings => {
                Resubmission::default()
                    .list_requests(state, (run, waiting_run), &|job| job.crosses_bookings = Some(true))
            }
            Change::MixGpuModels => {
                Resubmission::default()
                    .list_requests(state, (run, waiting_run), &|job| job.gpus.is_uniform = false)
            }
            Change::Wait { .. } => Vec::new(),
        }
    }

    /// Returns the actions that a user takes to make this change. `submitted` is whether `run` is already in the queue.
    pub fn actions(&self, state: &State, run: &Run, submitted: bool) -> Vec<UserAction> {
        // A run that is already in the queue is cancelled, and submitted again under a new name.
        let submit_with = |set| {
            if !submitted {
                return vec![UserAction::Submit { set }];
            }
            let like = run.name.to_string();
            let name = free_name(state, run);
            vec![UserAction::CancelRun { run: like.clone() }, UserAction::SubmitLike { like, name, set }]
        };
        let set_key = |key: &str, value: &str| submit_with(vec![(key.to_owned(), value.to_owned())]);

        match self.clone() {
            Change::Quota { key, allowance, .. } => vec![set_quota(key, allowance)],
            Change::MaxInstances { pool, max_instances } => {
                vec![UserAction::SetMaxInstances { pool, max_instances }]
            }
            Change::MaxRunning { workspace, max_running } => {
                vec![UserAction::SetMaxRunning { workspace, max_running }]
            }
            Change::Resume { nodes } => {
                nodes.iter().map(|node| UserAction::ResumeNode { node: Some(node.to_string()) }).collect()
            }
            // `Instead` is the same job with other settings. A queued run's priority and expected time can be changed in
            // place.
            Change::Instead(instead) if submitted && let Some(priority) = instead.priority_alone() => {
                vec![UserAction::SetPriority { run: run.name.to_string(), priority }]
            }
            Change::Instead(instead) => submit_with(instead.settings(state, run)),
            Change::ResumeGpus { gpus } => {
                let resume =
                    |(node, device): (NodeId, u8)| UserAction::ResumeGpu { node: node.to_string(), device };
                gpus.into_iter().map(resume).collect()
            }
            Change::ExpectedTime { ms } if submitted => {
                vec![UserAction::SetExpectedTime { run: run.name.to_string(), time: format_exact(ms) }]
            }
            Change::ExpectedTime { ms } => set_key("tidegate.expected_time", &format_exact(ms)),
            Change::CrossBookings => set_key("tidegate.cross_bookings", "true"),
            Change::MixGpuModels => set_key("tidegate.same_gpu_model", "false"),
            Change::Wait { .. } => Vec::new(),
        }
    }

    /// Returns the [`actions`](Change::actions) for this change as shell commands.
    pub fn commands(&self, state: &State, run: &Run, submitted: bool) -> Vec<String> {
        let workspace = state.workspace_name(run.workspace);
        self.actions(state, run, submitted).iter().map(|action| action.command_in(workspace)).collect()
    }
}

impl Resubmission {
    /// Returns the new priority if nothing else differs.
    fn priority_alone(&self) -> Option<u8> {
        let only_priority = Resubmission { priority: self.priority, ..Resubmission::default() };
        if *self == only_priority { self.priority } else { None }
    }

    /// Returns the requests that cancel a run and submit it again. `change` adjusts its optional settings.
    fn list_requests(
        &self,
        state: &State,
        (id, run): (RunId, &Run),
        change: &dyn Fn(&mut JobSettings),
    ) -> Vec<ClientCommand> {
        let submit = self.submit(state, run);
        let cancel =
            RunSelector { workspace: submit.workspace.clone(), run: run.name.to_string(), element: None };

        // Keep the run's optional settings, such as its owner, its class and its required labels.
        let mut settings = state.settings(id).cloned().unwrap_or_default();
        let partitions = settings.list_named_partitions().to_vec();
        settings.reset_partitions(&partitions);
        change(&mut settings);

        // In a pool with rules, mark these values as explicit, as the real job could. Otherwise a pool default could replace a
        // value that the pool's limits would refuse.
        if let Some(name) = &submit.pool
            && let Some((pool, _)) = state.find_pool(run.workspace, name)
            && (!state.find_run_rules(pool, settings.class.as_deref()).is_empty()
                || state.has_partitions(pool))
        {
            settings.stated.priority = true;
            settings.stated.preemptible = true;
        }

        vec![ClientCommand::Cancel(cancel), ClientCommand::Submit(Box::new(Submit { settings, ..submit }))]
    }

    /// Builds the `Submit` with which `run` would be resubmitted. It has no body: only the store has the body, and
    /// finds it by its digest.
    fn submit(&self, state: &State, run: &Run) -> Submit {
        let pool = state.pool(run.pool).map(|pool| pool.settings.name.clone());
        let settings = run.terms.as_deref().cloned().unwrap_or_default();

        // The new run waits only for those prerequisites that have not ended yet.
        let mut after = Vec::new();
        for (prerequisite, on) in settings.after.iter() {
            if let Some((name, None)) = state.prerequisite(*prerequisite) {
                after.push(After::new(name.to_owned(), *on));
            }
        }

        // `any_domain` lifts the gang's need for nodes of one domain.
        let gang = match settings.gang {
            Some(_) if self.any_domain => Some(Gang::new(Topology::Any)),
            gang => gang,
        };
        let scheduling = Scheduling::default()
            .with_team(settings.team.as_deref().map(str::to_owned))
            .with_after(after)
            .with_max_concurrent(settings.max_concurrent)
            .with_gang(gang)
            .with_expected_time(settings.expected_time)
            .with_protected(settings.protected)
            .with_dedicated_after(settings.dedicated_after)
            .with_deadline(settings.deadline);

        Submit {
            name: free_name(state, run),
            workspace: state.workspace_name(run.workspace).to_owned(),
            experiment: String::new(),
            pool: self.pool.clone().or(pool),
            count: self.instances.unwrap_or(run.elements.count()),
            need: self.need.map_or(run.need, Need::Part),
            priority: self.priority.unwrap_or(run.priority),
            scheduling,
            retries: run.retries,
            on_disconnect: run.on_disconnect,
            grace: run.grace,
            digest: run.digest,
            body: Vec::new(),
            settings: JobSettings::default(),
        }
    }

    /// Returns the job keys that the resubmission changes, with their new values.
    fn settings(&self, state: &State, run: &Run) -> Vec<(String, String)> {
        let mut settings = Vec::new();
        let mut set =
            |key: &str, value: &dyn fmt::Display| settings.push((key.to_owned(), value.to_string()));

        if let Some(pool) = &self.pool {
            set("compute", pool);
            if state.pool(run.pool).is_some_and(Pool::is_serverless) {
                // Clear any VM size and tier that the job requests, because the named pool determines both.
                set("resources.instance_type", &"null");
                set("queue_settings.job_tier", &"null");
            }
        }

        if let Some(instances) = self.instances {
            set("resources.instance_count", &instances);
        }
        if let Some(Resources { vcpu, memory_mib, gpu_milli }) = self.need {
            if vcpu > 0 {
                set("resources.cpus", &vcpu);
            }
            if memory_mib > 0 {
                set("resources.memory", &format_args!("{memory_mib}Mi"));
            }
            if gpu_milli > 0 {
                set("resources.gpus", &(f64::from(gpu_milli) / 1000.0));
            }
        }

        if let Some(priority) = self.priority {
            set("tidegate.priority", &priority);
        }
        if self.any_domain {
            set("tidegate.topology", &"any");
        }
        settings
    }
}

/// Returns Azure ML's name for the band of `priority`.
fn band(priority: u8) -> &'static str {
    match Band::of(priority) {
        Band::Low => "low",
        Band::Medium => "medium",
        Band::High => "high",
    }
}

/// Returns the shell command that sets `allowance` for `key`.
pub fn quota_command(key: &QuotaKey, allowance: &Allowance) -> String {
    set_quota(key.clone(), *allowance).to_string()
}

pub(super) fn set_quota(
    QuotaKey { region, family, tier, workspace, team, .. }: QuotaKey,
    allowance: Allowance,
) -> UserAction {
    UserAction::SetQuota(Box::new(NewQuota { region, family, tier, workspace, team, allowance }))
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Quota { key, raise, .. } => match raise {
                Raise::Limit(to) => write!(f, "raise the quota of {key} to {to} vCPU"),
                Raise::Borrowing(to) => write!(f, "let {key} borrow up to {to} vCPU"),
                Raise::Lending(to) => write!(f, "borrow from {}: let it lend {to} vCPU", lender(key)),
                Raise::Budget(to) => write!(f, "raise the budget of {key} to {to} vCPU-hours"),
            },
            Change::MaxInstances { pool, max_instances } => {
                write!(f, "let pool {pool} grow to {}", count((*max_instances).into(), "node"))
            }
            Change::MaxRunning { workspace, max_running } => {
                write!(f, "let workspace {workspace} run {} at once", count((*max_running).into(), "element"))
            }
            Change::Instead(instead) => write!(f, "{instead}"),
            Change::Resume { nodes } => write!(f, "resume {}", count(nodes.len() as u64, "drained node")),
            Change::ResumeGpus { gpus } => write!(f, "resume {}", count(gpus.len() as u64, "drained GPU")),
            Change::ExpectedTime { ms } => {
                write!(
                    f,
                    "state an expected time of {} or less, so that it ends before the booking",
                    format_exact(*ms)
                )
            }
            Change::CrossBookings => f.write_str("let it run until the booking needs its resources"),
            Change::MixGpuModels => f.write_str("let it use GPUs of several models"),
            Change::Wait { ms } => {
                write!(f, "wait: it should start by itself in about {}", format_span(*ms))
            }
        }
    }
}

fn lender(key: &QuotaKey) -> String {
    match (&key.workspace, &key.team) {
        (_, Some(team)) => format!("team {team}"),
        (Some(workspace), None) => format!("workspace {workspace}"),
        (None, None) => "the region".to_owned(),
    }
}

impl fmt::Display for Resubmission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(pool) = &self.pool {
            write!(f, "run it on pool {pool}")?;
            if let Some(family) = &self.family {
                write!(f, " ({family})")?;
            }
            if self.low_priority {
                f.write_str(", whose VMs the provider may evict")?;
            }
        }

        if let Some(instances) = self.instances {
            write!(f, "run it with {}", count(instances.into(), "instance"))?;
        }
        if let Some(need) = self.need {
            write!(f, "ask for {}, which one node has free now", amount(&need))?;
        }
        if let Some(priority) = self.priority {
            write!(f, "give it {} priority", band(priority))?;
        }
        if self.any_domain {
            f.write_str("let its instances run in different domains")?;
        }
        Ok(())
    }
}
