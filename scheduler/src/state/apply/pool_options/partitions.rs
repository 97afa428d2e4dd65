//! Finds the rules of a job's partition, class and team, puts the job into a partition, and moves a run between them.

use crate::access::{SERVER_USER, principal};
use crate::command::Submit;
use crate::ids::{PoolId, RunId};
use crate::job::{JobSettings, RunSetting};
use crate::limits::agreed;
use crate::machine::GPU_LABEL;
use crate::partition::{PartitionTerms, RuleSelector};
use crate::policy::PoolOptions;
use crate::refusal::Refusal;
use crate::run_rules::RunRules;
use crate::state::State;
use crate::state::apply::{ApplyContext, IndexUpdate};
use crate::state::pools::Pool;
use crate::state::runs::{Band, Run};
use crate::state::teams::QueueEntry;
use std::collections::BTreeSet;

impl State {
    /// Returns the options of the pool `id` without copying them, or `None` if it has none.
    pub fn find_pool_options(&self, id: PoolId) -> Option<&PoolOptions> {
        self.pool_options.get(&id)
    }

    pub(crate) fn has_partitions(&self, id: PoolId) -> bool {
        self.pool_options.get(&id).is_some_and(|options| !options.partitions.is_empty())
    }

    /// Returns what selects the rules of a job in the pool `id`. A job that is in no partition yet counts as being in its
    /// first.
    pub(crate) fn select_job_rules<'a>(&'a self, id: PoolId, submit: &'a Submit) -> RuleSelector<'a> {
        let owner = submit.settings.owner.as_deref().unwrap_or(SERVER_USER);
        let user = principal::user_of(owner);
        let Some(options) = self.pool_options.get(&id) else {
            return RuleSelector { class: submit.settings.class.as_deref(), user, ..RuleSelector::default() };
        };

        let team = submit.scheduling.team.as_deref();
        let team = team.or_else(|| self.list_teams_of(owner, &submit.workspace).first().copied());
        let team = team.or_else(|| self.pool(id)?.settings.team.as_deref()).unwrap_or_default();
        let first = submit.settings.list_named_partitions().first().or(options.default_partition.as_ref());
        RuleSelector {
            partition: submit.settings.find_partition().or(first.map(String::as_str)),
            class: submit.settings.class.as_deref().or_else(|| options.find_default_class(team, user)),
            team,
            user,
        }
    }

    /// Returns what selects the rules of the run `id`.
    pub(crate) fn select_run_rules(&self, id: RunId) -> RuleSelector<'_> {
        let settings = self.settings(id);
        RuleSelector {
            partition: settings.and_then(JobSettings::find_partition),
            class: settings.and_then(|settings| settings.class.as_deref()),
            team: self.charged_team(id),
            user: principal::user_of(self.owner(id)),
        }
    }

    pub(crate) fn find_selected_rules(&self, pool: PoolId, selector: RuleSelector<'_>) -> RunRules {
        self.pool_options.get(&pool).map(|options| options.find_rules(selector)).unwrap_or_default()
    }

    /// Returns the defaults and limits that a job gets in the pool `id`, from its partition, its class and its team.
    pub fn find_job_rules(&self, id: PoolId, submit: &Submit) -> RunRules {
        self.find_selected_rules(id, self.select_job_rules(id, submit))
    }

    /// Returns the defaults and limits of the run `id` in its pool.
    pub fn find_rules_of(&self, id: RunId) -> RunRules {
        self.run(id)
            .map(|run| self.find_selected_rules(run.pool, self.select_run_rules(id)))
            .unwrap_or_default()
    }

    /// Puts a job into the first of its partitions that admits it, and keeps its settings for the others that do. If none
    /// does, describes what each one objects to.
    /// A partition is a named part of the pool `id`, with its own machines and rules. Returns `None` if the job is admitted.
    pub(super) fn impose_partitions(&self, id: PoolId, submit: &mut Submit) -> Option<String> {
        // Start from what the job names, without the effects of a partition that it was in before.
        let named = submit.settings.list_named_partitions().to_vec();
        submit.settings.reset_partitions(&named);
        let candidates = match self.list_candidate_partitions(id, submit) {
            // Without a partition, only the rules of the pool, the class and the team apply.
            Ok(candidates) if candidates.is_empty() => {
                return self.impose_selected_rules(id, submit);
            }
            Ok(candidates) => candidates,
            Err(PartitionDenial(reason)) => return Some(reason),
        };

        let mut first = None;
        let mut alternatives = Vec::new();
        let mut reasons = Vec::new();
        // Try each partition on a copy, since its rules change the job. A reason that several share is given once.
        for name in candidates {
            let mut own_submit = submit.clone();
            match self.impose_partition(id, name, &mut own_submit) {
                Some(reason) if reasons.contains(&reason) => {}
                Some(reason) => reasons.push(reason),
                None => {
                    alternatives.push(read_terms(name, &own_submit));
                    first.get_or_insert(own_submit);
                }
            }
        }

        let Some(admitted) = first else { return Some(reasons.join(". Also, ")) };
        *submit = admitted;
        // The alternatives include the first partition, so one alone leaves the run nowhere to switch to.
        if alternatives.len() > 1 {
            submit.settings.partitions.get_or_insert_default().alternatives = alternatives;
        }
        None
    }

    /// Lists the partitions that a job names, or else the default one. The list is empty if the job needs none.
    /// Fails if the job names too many partitions, or one that the pool `id` lacks, or needs one and there is no default.
    fn list_candidate_partitions(&self, id: PoolId, submit: &Submit) -> Result<Vec<&str>, PartitionDenial> {
        let pool = self.pool(id).map_or("", |pool| &pool.settings.name);
        let options = self.pool_options.get(&id);
        let known =
            Vec::from_iter(options.iter().flat_map(|options| options.partitions.keys()).map(String::as_str));
        let named = submit.settings.list_named_partitions();
        if named.len() as u64 > agreed::NAMED_PARTITIONS {
            return Err(PartitionDenial(format!(
                "it names more than {} partitions; name fewer",
                agreed::NAMED_PARTITIONS
            )));
        }

        let mut candidates = Vec::new();
        for name in named {
            let Some(&found) = known.iter().find(|known| **known == name.as_str()) else {
                let advice = if known.is_empty() {
                    "remove `partitions`".to_owned()
                } else {
                    format!("choose one of {}", known.join(", "))
                };
                return Err(PartitionDenial(format!("pool {pool} has no partition {name:.300}; {advice}")));
            };
            if !candidates.contains(&found) {
                candidates.push(found);
            }
        }
        if candidates.is_empty() {
            candidates.extend(options.and_then(|options| options.default_partition.as_deref()));
        }

        // Only operators may run outside the partitions of a pool that has some.
        let owner = submit.settings.owner.as_deref().unwrap_or(SERVER_USER);
        if candidates.is_empty() && !known.is_empty() && !self.is_exempt(owner, &submit.workspace) {
            return Err(PartitionDenial(format!(
                "pool {pool} has no default partition; name one of {}",
                known.join(", ")
            )));
        }
        Ok(candidates)
    }

    /// Gives a job the machines and the rules of one partition, and describes the first rule that the job breaks.
    /// Returns `None` if the partition `name` of the pool `id` admits the job.
    fn impose_partition(&self, id: PoolId, name: &str, submit: &mut Submit) -> Option<String> {
        let pool = self.pool(id)?;
        let machines = &self.pool_options.get(&id)?.partitions.get(name)?.machines;
        let place = format!("partition {name} of pool {}", pool.settings.name);
        // Keep the machines that the job itself names, so that they can be restored when it leaves the partition.
        let choice = submit.settings.partitions.get_or_insert_default();
        choice.current = Some(name.to_owned());
        choice.own_machines.clone_from(&submit.settings.machines.only);
        if let Some(reason) = self.impose_selected_rules(id, submit) {
            return Some(reason);
        }

        // Narrow the job to the partition's machines. An empty list means any machine, so the job's must not become empty.
        if !machines.is_empty() {
            let allowed =
                machines.iter().filter(|machine| submit.settings.machines.allows(Some(machine.as_str())));
            submit.settings.machines.only = allowed.cloned().collect();
            if submit.settings.machines.only.is_empty() {
                return Some(format!(
                    "{place} has none of the machines that it may use; choose other machines or another partition"
                ));
            }
        }

        // Refuse a job that none of those machines could ever hold.
        if !submit.settings.machines.only.is_empty() && self.are_all_unsuitable(id, pool, submit) {
            let labels =
                if submit.settings.require.is_empty() { "" } else { " and the labels that it requires" };
            return Some(format!(
                "no machine of {place} has {}{labels}; ask for less, or choose another partition",
                submit.need
            ));
        }
        None
    }

    /// Returns whether all machines that a job may use have joined the pool `id`, and none has the size and the labels that
    /// the job needs.
    fn are_all_unsuitable(&self, id: PoolId, pool: &Pool, submit: &Submit) -> bool {
        let names = &submit.settings.machines.only;
        let mut unsuitable = BTreeSet::new();
        for (node, machine) in self.machines.nodes().filter(|(_, machine)| names.contains(&*machine.name)) {
            let Some(node) = self.node(node).filter(|node| node.pool == id) else { continue };
            let capacity = node.capacity(pool);
            let has_label = |(name, value): (&String, &String)| {
                name == GPU_LABEL || machine.labels.get(name) == Some(value)
            };
            if capacity.fits(&submit.need.on(capacity)) && submit.settings.require.iter().all(has_label) {
                return false;
            }
            unsuitable.insert(&*machine.name);
        }
        unsuitable.len() == names.len()
    }

    /// Lists the partitions that `child` inherits from `parent`: those that its pool has too, or all if it only passes
    /// them on to its steps.
    pub(in crate::state::apply) fn list_inherited_partitions(
        &self,
        parent: RunId,
        child: &Submit,
        has_steps: bool,
    ) -> Vec<String> {
        let mut names =
            self.settings(parent).map(|own| own.list_named_partitions().to_vec()).unwrap_or_default();
        if names.is_empty() || has_steps {
            return names;
        }
        if child.pool.is_none() && child.scheduling.serverless.is_some() {
            return Vec::new();
        }
        let pool = self.run(parent).and_then(|run| self.resolve_pool(run.workspace, child).ok());
        let options = pool.and_then(|pool| self.pool_options.get(&pool));
        names.retain(|name| options.is_some_and(|options| options.partitions.contains_key(name)));
        names
    }

    /// Returns whether the run `id` waits as a whole, and several partitions have admitted it.
    pub(crate) fn can_switch_partition(&self, id: RunId, run: &Run) -> bool {
        self.settings(id)
            .and_then(|own| own.partitions.as_ref())
            .is_some_and(|own| !own.alternatives.is_empty())
            && run.startable() > 0
            && run.elements.counts().placed == 0
    }

    /// Returns whether the owner of the run `id` may still use the partition of `terms`.
    pub(crate) fn may_enter_partition(&self, id: RunId, terms: &PartitionTerms) -> bool {
        let Some(run) = self.run(id) else { return false };
        let selector = RuleSelector { partition: Some(&terms.partition), ..self.select_run_rules(id) };
        let entry = QueueEntry { rules: Some((run.pool, selector)), ..self.start_entry_of(id) };
        self.has_partitions(run.pool) && self.check_queue_access(entry).is_ok()
    }

    /// Refuses a change of the run `id` if its partition has been removed, because no limit would bound that change.
    pub(super) fn check_partition_exists(&self, id: RunId) -> Result<(), Refusal> {
        let Some(run) = self.run(id) else { return Ok(()) };
        let Some(name) = self.settings(id).and_then(JobSettings::find_partition) else { return Ok(()) };
        let home = self.home_pool(id).unwrap_or(run.pool);
        let Some(options) = self.pool_options.get(&home) else { return Ok(()) };
        if options.partitions.is_empty() || options.partitions.contains_key(name) {
            return Ok(());
        }

        let reason = format!(
            "its pool no longer has partition {name}, so only an operator can change its time or priority"
        );
        Err(Refusal::BadRun { run: run.name.to_string(), reason })
    }

    /// Returns whether the run `id` has the priority that its partition gives to a job that states none.
    pub(in crate::state::apply) fn has_priority_of_partition(&self, id: RunId) -> bool {
        self.settings(id).and_then(JobSettings::find_partition).is_some()
            && self.find_rules_of(id).defaults.priority == self.run(id).map(|run| run.priority)
    }

    pub(in crate::state::apply) fn switch_partition(
        &mut self,
        id: RunId,
        partition: &str,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let run = self.run(id).filter(|run| self.can_switch_partition(id, run))?;
        let before = run.demand();
        let alternatives = &self.settings(id)?.partitions.as_ref()?.alternatives;
        let terms = alternatives.iter().find(|terms| terms.partition == partition)?.clone();
        if self.claim(id).is_some() || !self.may_enter_partition(id, &terms) {
            return None;
        }

        // The charge depends on the partition, and is made again after the command.
        self.refund_queued_run(id);
        context.touch(IndexUpdate::Settings(id, before));
        self.adopt_partition(id, &terms);
        self.update_backfill_time(id, context);
        Some(())
    }

    /// Gives the run `id` the settings of one of its partitions. It updates neither the index nor the quotas.
    fn adopt_partition(&mut self, id: RunId, terms: &PartitionTerms) {
        self.settings.change(id, |settings| {
            settings.partitions.get_or_insert_default().current = Some(terms.partition.clone());
            settings.machines.only.clone_from(&terms.machines);
            settings.attempts.time_limit = terms.time_limit;
            settings.stall_rules.clone_from(&terms.stall_rules);
        });
        let require = self.settings(id).map_or(0, JobSettings::requirement_hash);

        let Some(run) = self.runs.get_mut(id) else { return };
        if run.priority != terms.priority {
            run.priority = terms.priority;
            run.band = Band::of(terms.priority);
        }
        run.need = terms.need;
        run.grace = terms.grace;
        let extras = run.terms.get_or_insert_default();
        extras.require = require;
        extras.protected = terms.is_protected;
        extras.expected_time = terms.expected_time;
    }

    /// Keeps the run `id` in its partition after `changes` that its other partitions have not admitted.
    pub(in crate::state::apply) fn bind_to_partition(&mut self, id: RunId, changes: &[RunSetting]) {
        let affects_terms = |change: &RunSetting| {
            matches!(
                change,
                RunSetting::Priority(_)
                    | RunSetting::Team(_)
                    | RunSetting::ExpectedTime(_)
                    | RunSetting::TimeLimit(_)
            )
        };
        if changes.iter().any(affects_terms) && self.settings(id).is_some_and(|own| own.partitions.is_some())
        {
            self.settings.change(id, |own| own.partitions.get_or_insert_default().alternatives.clear());
        }
    }
}

/// The reason why a job is in none of a pool's partitions, in words for its owner.
struct PartitionDenial(String);

fn read_terms(partition: &str, submit: &Submit) -> PartitionTerms {
    PartitionTerms {
        partition: partition.to_owned(),
        machines: submit.settings.machines.only.clone(),
        need: submit.need,
        priority: submit.priority,
        is_protected: submit.scheduling.protected,
        grace: submit.grace,
        expected_time: submit.scheduling.expected_time,
        time_limit: submit.settings.attempts.time_limit,
        stall_rules: submit.settings.stall_rules.clone(),
    }
}
