//! Checks that the owner of a run may still use its team, its pool and its class when the run enters a queue.
//!
//! A run that the scheduler requeues after a stop is never checked, so a change of rights interrupts no work.

use crate::access::principal;
use crate::ids::{PoolId, RunId};
use crate::job::JobSettings;
use crate::mutants::{self, Mutant};
use crate::partition::RuleSelector;
use crate::refusal::Refusal;
use crate::run_rules::RunValues;
use crate::state::State;
use crate::state::migration;
use crate::state::runs::Run;

/// What a run uses when it enters a queue. The parts that are `None` are not checked, because the run has none, or has been
/// given them by an operator.
#[derive(Clone, Copy)]
pub(crate) struct QueueEntry<'a> {
    pub(crate) owner: &'a str,
    pub(crate) workspace: &'a str,
    pub(crate) team: Option<&'a str>,
    pub(crate) pool: Option<PoolId>,
    /// A class, with the pool that has it.
    pub(crate) class: Option<(PoolId, &'a str)>,
    /// What the partitions of a pool and its rules for teams must allow, with that pool.
    pub(crate) rules: Option<(PoolId, RuleSelector<'a>)>,
}

impl<'a> QueueEntry<'a> {
    pub(crate) fn new(owner: &'a str, workspace: &'a str) -> QueueEntry<'a> {
        QueueEntry { owner, workspace, team: None, pool: None, class: None, rules: None }
    }
}

/// The part of a [`QueueEntry`] that its owner may not use.
pub(crate) enum AccessDenial {
    Team(Refusal),
    /// The pool spends the quota of another team.
    Pool(Refusal),
    /// The class or the partition is reserved for others, as the text says.
    Class(String),
}

impl AccessDenial {
    /// Returns the refusal of the submission of the run `name`.
    pub(crate) fn into_refusal(self, name: &str) -> Refusal {
        match self {
            AccessDenial::Team(refusal) | AccessDenial::Pool(refusal) => refusal,
            AccessDenial::Class(reason) => Refusal::BadRun { run: name.to_owned(), reason },
        }
    }
}

impl State {
    /// Checks the rights of a run that enters a queue: by submission, schedule, step, retry, repair or move.
    /// Only the parts that `entry` sets are checked. Operators are exempt.
    pub(crate) fn check_queue_access(&self, entry: QueueEntry<'_>) -> Result<(), AccessDenial> {
        let QueueEntry { owner, workspace, team, pool, class, rules } = entry;
        if team.is_some() {
            self.check_team(owner, workspace, team).map_err(AccessDenial::Team)?;
        }
        // A pool that belongs to a team is open only to those who may submit for that team.
        if let Some(team) = pool.and_then(|id| self.pool(id)?.settings.team.as_deref()) {
            self.check_team(owner, workspace, Some(team)).map_err(AccessDenial::Pool)?;
        }

        // The pool's partitions and its rules for teams may exclude this combination of team, class and partition.
        if let Some((id, selector)) = rules
            && let Some((pool, options)) = self.pool(id).zip(self.pool_options.get(&id))
            && let Some(reason) = options.describe_denial(&pool.settings.name, selector)
            && !self.is_exempt(owner, workspace)
        {
            return Err(AccessDenial::Class(reason));
        }

        // A class without a list of users and teams is open to all.
        let Some((id, class)) = class else { return Ok(()) };
        let Some(access) = self.pool_options.get(&id).and_then(|options| options.class_access.get(class))
        else {
            return Ok(());
        };

        let user = principal::user_of(owner);
        if access.users.contains(user)
            || access.teams.iter().any(|team| self.is_member(owner, workspace, team))
            || self.is_exempt(owner, workspace)
        {
            return Ok(());
        }

        let pool = self.pool(id).map_or("", |pool| &pool.settings.name);
        Err(AccessDenial::Class(format!(
            "class {class} of pool {pool} is not open to {user}; choose another class, or ask an operator to add you to its \
             `users` or `teams`"
        )))
    }

    /// Returns the team of the run `id` if further work like that run, a retry or a child, needs the right to it.
    pub(in crate::state) fn find_chosen_team(&self, id: RunId) -> Option<&str> {
        let run = self.run(id)?;
        let is_chosen = self.has_reached(migration::CURRENT_ACCESS)
            && !run.team().is_empty()
            && !self.has_assigned_team(id, run);
        is_chosen.then_some(run.team())
    }

    /// Returns an entry of the owner of the run `id`, in its workspace.
    pub(crate) fn start_entry_of(&self, id: RunId) -> QueueEntry<'_> {
        let workspace = self.run(id).map_or("", |run| self.workspace_name(run.workspace));
        QueueEntry::new(self.owner(id), workspace)
    }

    /// Returns whether an operator has moved the run, or a run above it, to its present team.
    fn has_assigned_team(&self, id: RunId, run: &Run) -> bool {
        let mut line = std::iter::once(id).chain(self.trees().ancestors(id)).filter_map(|id| self.run(id));
        line.any(|above| {
            above.team() == run.team() && above.terms.as_ref().is_some_and(|extras| extras.is_team_assigned)
        })
    }

    /// Records whether the team that the run `id` has just been given is one that its owner could not have chosen.
    pub(in crate::state) fn record_team_change(&mut self, id: RunId) {
        if let Some(extras) = self.runs.get_mut(id).and_then(|run| run.terms.as_mut()) {
            extras.is_team_assigned = false;
        }
        let entry = QueueEntry { team: self.find_chosen_team(id), ..self.start_entry_of(id) };
        let is_assigned = self.check_queue_access(entry).is_err();
        if let Some(extras) = self.runs.get_mut(id).and_then(|run| run.terms.as_mut()) {
            extras.is_team_assigned = is_assigned;
        }
    }

    /// Refuses the retry of the run `id` if its owner has lost the right to its team, its pool or its class.
    pub(in crate::state) fn check_retry_access(&self, id: RunId) -> Result<(), Refusal> {
        let Some(run) = self.run(id) else { return Ok(()) };
        // Older logs replay without this check. A mutant is a deliberate bug that only tests switch on.
        if !self.has_reached(migration::CURRENT_ACCESS) || mutants::is(Mutant::RetryWithLostTeam) {
            return Ok(());
        }
        let owner = self.owner(id);

        // A run that has moved to a fallback pool did so by the operator's choice. So it is checked in its home, the pool that
        // it was submitted to, with the class that it has there.
        let home = self.home_pool(id).unwrap_or(run.pool);
        let class = match self.find_home_terms(id) {
            Some(terms) => terms.class.as_deref(),
            None => self.settings(id).and_then(|settings| settings.class.as_deref()),
        };
        let entry = QueueEntry {
            team: self.find_chosen_team(id),
            pool: Some(home),
            class: class.map(|class| (home, class)),
            rules: Some((home, RuleSelector { class, ..self.select_run_rules(id) })),
            ..self.start_entry_of(id)
        };

        let reason = match self.check_queue_access(entry) {
            // The owner has all rights, but the pool may no longer have the class.
            Ok(()) => class.and_then(|class| self.describe_removed_class(id, run, home, class)),
            Err(AccessDenial::Team(_)) => Some(format!(
                "its owner {owner} may no longer submit runs for team {}; submit the job again for another team",
                run.team()
            )),
            Err(AccessDenial::Pool(_)) => Some(format!(
                "pool {} belongs to a team that its owner {owner} is not in; submit the job again to another pool",
                self.pool(home).map_or("", |pool| &pool.settings.name)
            )),
            Err(AccessDenial::Class(reason)) => Some(reason),
        };

        reason.map_or(Ok(()), |reason| Err(Refusal::BadRun { run: run.name.to_string(), reason }))
    }

    /// Describes why the run `id` cannot do without `class`, if the pool `home` no longer has it.
    fn describe_removed_class(&self, id: RunId, run: &Run, home: PoolId, class: &str) -> Option<String> {
        let pool = &self.pool(home)?.settings;
        let has_class =
            self.pool_options.get(&home).is_some_and(|options| options.classes.contains_key(class));
        if has_class || self.is_exempt(self.owner(id), &pool.workspace) {
            return None;
        }

        // The class is gone, which matters only if the run relied on its limits.
        let time = self.settings(id).and_then(JobSettings::find_time_limit);
        let values = RunValues::of_run(run.need, run.priority, run.is_protected(), time);
        let reason = self.find_run_rules(home, None).limits.describe_violation(values)?;
        Some(format!("pool {} no longer has class {class}, and {reason}", pool.name))
    }
}
