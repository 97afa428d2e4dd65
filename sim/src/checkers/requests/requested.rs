//! Records the runs, pools and limits that clients have successfully requested, by log entry.

use super::effect::is_as_requested;
use super::lookup::{find_pool, prerequisites};
use super::serverless::is_for_runs;
use crate::checkers::is_due;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::command::{
    Command, DependsOn, Entry, PlanCommand, PoolSettings, QuotaKey, RunLimits, Submit,
};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::job::RunSetting;
use tidegate_scheduler::run_quota::{QuotaHolder, RunQuotaKey};
use tidegate_scheduler::state::quota::Allowance;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::{State, version};

/// The workspace and the lower-case name of a pool.
type PoolName = (String, String);

/// The history of a value, by log index. The value at an entry is the newest one set at or before that entry.
#[derive(Clone, Debug)]
struct Register<T>(Vec<(u64, Option<T>)>);

impl<T> Default for Register<T> {
    fn default() -> Self {
        Register(Vec::new())
    }
}

impl<T> Register<T> {
    fn set(&mut self, index: u64, value: Option<T>) {
        self.0.push((index, value));
    }

    fn at(&self, index: u64) -> Option<&T> {
        let newest = self.0.iter().rev().find(|(set, _)| *set <= index);
        newest.and_then(|(_, value)| value.as_ref())
    }
}

#[derive(Clone, Debug)]
struct RequestedRun {
    index: u64,
    submit: Submit,
    forgotten: Option<u64>,
    /// Settings that clients changed later, each with its log entry.
    changes: Vec<(u64, RunSetting)>,
    /// The runs on which this run depends, and how they must end.
    after: Vec<(RunId, DependsOn)>,
}

#[derive(Debug, Default)]
pub(super) struct RequestedState {
    runs: BTreeMap<RunId, RequestedRun>,
    allowances: BTreeMap<QuotaKey, Register<Allowance>>,
    run_allowances: BTreeMap<RunQuotaKey, Register<Allowance>>,
    workspaces: BTreeMap<String, Register<RunLimits>>,
    pools: BTreeMap<PoolName, Register<PoolSettings>>,
    /// Pools that are being deleted.
    deleting: BTreeSet<PoolName>,
    /// Runs that the planner forgets in the newest entry.
    forgettable: BTreeSet<RunId>,
    /// Runs that clients deleted in the newest entry.
    deleted: BTreeSet<RunId>,
    lost: Vec<RunId>,
}

impl RequestedRun {
    /// Returns the submission with all changes up to the log entry `index` applied.
    fn at(&self, index: u64) -> Submit {
        let mut submit = self.submit.clone();
        for (_, setting) in self.changes.iter().filter(|(changed, _)| *changed <= index) {
            match setting {
                RunSetting::Priority(priority) => submit.priority = *priority,
                RunSetting::Team(team) => submit.scheduling.team.clone_from(team),
                RunSetting::ExpectedTime(time) => submit.scheduling.expected_time = *time,
                RunSetting::MaxConcurrent(max) => submit.scheduling.max_concurrent = *max,
                RunSetting::TimeLimit(_) | RunSetting::Resume { .. } | RunSetting::Repair(_) => {}
                RunSetting::KeepBytes(_) | RunSetting::Scratch(_) => {}
            }
        }
        submit
    }
}

impl RequestedState {
    pub(super) fn record_submit(&mut self, index: u64, run: RunId, submit: &Submit, before: &State) {
        let after = prerequisites(submit, before).unwrap_or_default();
        // The state has only the digest of the body.
        let submit = Submit { body: Vec::new(), ..submit.clone() };
        self.runs.insert(run, RequestedRun { index, submit, forgotten: None, changes: Vec::new(), after });
    }

    pub(super) fn record_change(&mut self, index: u64, run: RunId, settings: &[RunSetting]) {
        if let Some(made) = self.runs.get_mut(&run) {
            made.changes.extend(settings.iter().map(|setting| (index, setting.clone())));
        }
    }

    pub(super) fn record_delete(&mut self, run: Option<RunId>) {
        self.deleted.extend(run);
    }

    pub(super) fn allowance(&mut self, index: u64, key: &QuotaKey, allowance: Option<Allowance>) {
        self.allowances.entry(key.clone()).or_default().set(index, allowance);
    }

    /// Records the `allowance` of a run quota. It replaces any allowance that an earlier version stored among the VM
    /// quotas.
    pub(super) fn record_run_allowance(
        &mut self,
        index: u64,
        key: RunQuotaKey,
        allowance: Option<Allowance>,
    ) {
        if let Some(of_vms) = key.to_machines_key() {
            self.allowance(index, &of_vms, None);
        }
        self.run_allowances.entry(key).or_default().set(index, allowance);
    }

    /// A new user does not inherit the allowances of a deleted user with the same name.
    pub(super) fn record_new_user(&mut self, index: u64, name: &str, before: &State) {
        for (key, register) in &mut self.run_allowances {
            if matches!(&key.holder, QuotaHolder::User(user) if user == name)
                && before.run_quota().is_left_behind(key)
            {
                register.set(index, None);
            }
        }
    }

    pub(super) fn workspace(&mut self, index: u64, name: &str, limits: RunLimits) {
        self.workspaces.entry(name.to_owned()).or_default().set(index, Some(limits));
    }

    pub(super) fn record_pool(&mut self, index: u64, settings: &PoolSettings) {
        let name = (settings.workspace.clone(), settings.name.to_ascii_lowercase());
        self.pools.entry(name).or_default().set(index, Some(settings.clone()));
    }

    /// The upgrade to offers takes the fallbacks from serverless pools that a client has applied again without a change.
    pub(super) fn record_upgrade(&mut self, before: &State, after: &State) {
        if before.version() >= version::OFFERS || after.version() < version::OFFERS {
            return;
        }
        for ((workspace, name), register) in &mut self.pools {
            let has_offer = find_pool(after, workspace, name).is_some_and(|(_, pool)| pool.offer.is_some());
            if has_offer && let Some(mut settings) = register.at(after.applied()).cloned() {
                settings.policy.fallbacks.clear();
                register.set(after.applied(), Some(settings));
            }
        }
    }

    pub(super) fn pool_deleted(&mut self, workspace: &str, pool: &str) {
        self.deleting.insert((workspace.to_owned(), pool.to_ascii_lowercase()));
    }

    pub(super) fn forgotten(&mut self, index: u64, run: RunId) {
        match self.runs.get_mut(&run) {
            Some(made) => made.forgotten = Some(index),
            None => self.lost.push(run),
        }
    }

    /// Records which runs and pools may disappear: runs that the planner forgets, and pools that are being deleted.
    pub(super) fn allow_removals(&mut self, entry: &Entry, after: &State) {
        self.forgettable = std::mem::take(&mut self.deleted);
        for command in &entry.commands {
            if let Command::Plan(PlanCommand::Forget { runs }) = command {
                self.forgettable.extend(runs);
            }
        }
        for command in &entry.commands {
            if let Command::Plan(PlanCommand::Move { run, .. }) = command
                && let Some(made) = self.runs.get_mut(run)
            {
                // The planner may move a run to any pool.
                made.submit.pool = None;
            }
        }
        let index = after.applied();
        let gone: Vec<PoolName> =
            self.deleting.iter().filter(|(w, name)| find_pool(after, w, name).is_none()).cloned().collect();
        for name in gone {
            self.deleting.remove(&name);
            self.pools.entry(name).or_default().set(index, None);
        }
    }

    /// Returns `true` if a run called `name` was created in `workspace` and still exists.
    pub(super) fn exists(&self, workspace: &str, name: &str, state: &State) -> bool {
        let named = |made: &RequestedRun| made.submit.workspace == workspace && made.submit.name == name;
        self.runs.iter().any(|(id, made)| named(made) && made.forgotten.is_none() && state.run(*id).is_some())
    }

    /// Returns `true` if `run` was created by `submit`, or by a submission with the same name, count and digest.
    pub(super) fn is_made(&self, run: RunId, submit: &Submit) -> bool {
        self.runs.get(&run).is_some_and(|RequestedRun { submit: made, .. }| {
            (&made.workspace, &made.name) == (&submit.workspace, &submit.name)
                && (made.count, made.digest) == (submit.count, submit.digest)
        })
    }

    /// Checks the state `after` entry `index` against the recorded requests.
    pub(super) fn compare(&mut self, index: u64, after: &State, broken: &mut Vec<String>) {
        broken
            .extend(self.lost.drain(..).map(|run| format!("{run} is gone, and no client had requested it")));
        for (run, made) in self.runs.iter().filter(|(_, made)| made.forgotten == Some(index)) {
            if !self.forgettable.contains(run) {
                broken.push(format!(
                    "run {} of entry {} is gone, and the planner did not forget it",
                    made.submit.name, made.index
                ));
            }
        }
        if is_due(index, after) {
            self.check_runs(after, broken);
        }
        self.check_all_else(after, broken);
    }

    /// Checks a `state` that a client has read against the recorded requests.
    pub(super) fn check(&self, state: &State, broken: &mut Vec<String>) {
        self.check_runs(state, broken);
        self.check_all_else(state, broken);
    }

    /// Returns the runs that should exist after entry `index`.
    fn there(&self, index: u64) -> impl Iterator<Item = (&RunId, &RequestedRun)> {
        let there = move |made: &RequestedRun| {
            made.index <= index && made.forgotten.is_none_or(|forgotten| forgotten > index)
        };
        self.runs.iter().filter(move |(_, made)| there(made))
    }

    /// Checks that each run is as it was requested.
    fn check_runs(&self, state: &State, broken: &mut Vec<String>) {
        for (id, made) in self.there(state.applied()) {
            let is_so = |run: &Run| {
                let after = run.terms.as_ref().map(|settings| settings.after.as_slice()).unwrap_or_default();
                is_as_requested(&made.at(state.applied()), run, state) && after == made.after
            };
            if !state.run(*id).is_some_and(is_so) {
                broken.push(format!(
                    "run {} of entry {} is missing or not as requested: {:?}",
                    made.submit.name,
                    made.index,
                    state.run(*id)
                ));
            }
        }
    }

    /// Checks the number of runs, and the requested allowances, workspaces and pools.
    fn check_all_else(&self, state: &State, broken: &mut Vec<String>) {
        let index = state.applied();
        let runs = self.there(index).count();
        if state.runs().len() != runs {
            broken.push(format!("the state has {} runs, and clients requested {runs}", state.runs().len()));
        }
        for (key, register) in &self.allowances {
            let is = state.quota().allowance(key);
            let requested = register.at(index).copied();
            if is != requested {
                broken.push(format!("{key} has the allowance {is:?}, and {requested:?} was requested"));
            }
        }
        for (key, register) in &self.run_allowances {
            let (is, requested) = (state.run_quota().allowance(key), register.at(index).copied());
            if is != requested {
                broken.push(format!("{key} have the allowance {is:?}, and {requested:?} was requested"));
            }
        }
        for key in state.quota().keys().filter(|key| state.quota().allowance(key).is_some()) {
            if !self.allowances.contains_key(&key) {
                broken.push(format!("{key} has an allowance that no client requested"));
            }
        }
        for workspace in state.workspaces() {
            let requested =
                self.workspaces.get(&*workspace.name).and_then(|register| register.at(index).copied());
            if workspace.limits != requested.unwrap_or_default() {
                broken
                    .push(format!("workspace {workspace:?} has other limits than requested: {requested:?}"));
            }
        }
        for ((workspace, name), register) in &self.pools {
            let is = find_pool(state, workspace, name).map(|(_, pool)| &pool.settings);
            let was_made = is_for_runs(name) && register.at(index).is_none();
            if is != register.at(index) && !was_made {
                broken.push(format!("pool {name} is {is:?}, and {:?} was requested", register.at(index)));
            }
        }
        let requested = self.pools.iter().filter(|(_, register)| register.at(index).is_some());
        let requested = requested.filter(|((_, name), _)| !is_for_runs(name)).count();
        let of_vms = state.pools().filter(|(id, _)| !state.machines().has_pool(*id));
        let there = of_vms.filter(|(_, pool)| !is_for_runs(&pool.settings.name)).count();
        if there != requested {
            broken.push(format!("the state has {there} pools, and clients requested {requested}"));
        }
    }
}
