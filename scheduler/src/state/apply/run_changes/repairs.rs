//! Applies changes to the pool, the class, the size, the earliest start and the dependencies of a queued run.

use crate::command::Outcome;
use crate::event::What;
use crate::ids::{PoolId, RunId};
use crate::job::{After, DependsOn, RunRepair, RunSetting, Scheduling, Submit};
use crate::limits::agreed;
use crate::refusal::Refusal;
use crate::resources::{Need, Resources};
use crate::state::apply::client::CommandReply;
use crate::state::apply::submit::SubmittedAs;
use crate::state::apply::{ApplyContext, IndexUpdate, State};
use crate::state::elements::{ElementState, Tries};
use crate::state::runs::{Band, Run};
use crate::time::WallMicros;
use std::collections::BTreeSet;

/// The priority of a job that states none.
const UNSTATED_PRIORITY: u8 = 50;

fn refuse(run: &Run, reason: &str) -> Refusal {
    Refusal::BadRun { run: run.name.to_string(), reason: reason.to_owned() }
}

impl State {
    /// Applies `settings`, one of which is a repair: a change of where, when or at what size a run that is not on a node
    /// starts. Everything is checked before anything changes.
    pub(super) fn repair_run(
        &mut self,
        id: RunId,
        settings: &[RunSetting],
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let run = self.run(id).ok_or_else(|| Refusal::UnknownRun(id.to_string()))?;
        let name = run.name.to_string();
        let mut repairs = settings.iter().filter_map(|setting| match setting {
            RunSetting::Repair(repair) => Some(repair),
            _ => None,
        });
        let (Some(repair), None) = (repairs.next(), repairs.next()) else {
            return Err(refuse(run, "a change can have only one repair; combine them"));
        };

        let changes_place = repair.pool.is_some()
            || repair.class.is_some()
            || repair.partitions.is_some()
            || repair.members.is_some();
        if (run.ended.is_some() || run.cancel_requested) && (changes_place || repair.begin.is_some()) {
            return Err(Refusal::AlreadyEnded(name));
        }
        if run.elements.counts().placed > 0 {
            return Err(refuse(run, "it has started, so its pool, class, start and dependencies are fixed"));
        }
        if !run.has_pool() || self.trees.parent(id).is_some() {
            return Err(refuse(
                run,
                "a pipeline or a child run keeps its pool, class, start and dependencies; submit it again",
            ));
        }

        if let Some(members) = repair.members {
            self.check_new_members(id, run, members)?;
        }
        // `after` lists the runs that this run is to wait for.
        let after = match &repair.after {
            Some(after) => Some(self.check_new_prerequisites(id, run, after)?),
            None => None,
        };

        // A new place brings its own defaults and limits, so the job is admitted again, and takes the priority and expected
        // time that result. Otherwise the limits of the present pool apply to a user's changes.
        let mut settings = settings.to_vec();
        let mut place = None;
        if changes_place {
            let (pool, job) = self.admit_again(id, run, repair, &settings)?;
            settings.push(RunSetting::Priority(job.priority));
            settings.push(RunSetting::ExpectedTime(job.scheduling.expected_time));
            place = Some((pool, job));
        } else if let Some(user) = context.user() {
            self.check_changed_limits(id, &settings, user)?;
        }

        // All checks of the repair have passed. The other settings go first, because they can still be refused.
        self.change_run_settings(id, &name, &settings, context)?;
        if let Some((pool, job)) = place {
            if let Some(count) = repair.members
                && self.runs.get_mut(id).is_some_and(|run| run.elements.resize(count))
            {
                context.event(What::Resized { run: id, count });
            }
            self.adopt_place(id, pool, job, context);
        }
        if let Some(after) = after {
            self.replace_prerequisites(id, after);
        }
        if let Some(begin) = repair.begin {
            self.replace_begin(id, begin);
        }

        context.touch(IndexUpdate::Run(id));
        Ok(Outcome::Done)
    }

    fn check_new_members(&self, id: RunId, run: &Run, members: u32) -> Result<(), Refusal> {
        // The checkpoints of an earlier attempt, and the nodes that are being freed for the run, belong to its old size.
        let is_fresh = run.elements.state(0) == Some(ElementState::Waiting(Tries::default()));
        if run.gang().is_none() || run.elastic().is_some() {
            Err(refuse(
                run,
                "only a run with a fixed number of several nodes can get another number; submit it again",
            ))
        } else if !is_fresh || self.claim(id).is_some() {
            Err(refuse(run, "it has started before or is about to, so its number of nodes is fixed"))
        } else if !(2..=agreed::MEMBERS).contains(&members) {
            Err(refuse(
                run,
                &format!("it can have 2 to {} nodes; for one node, submit it again", agreed::MEMBERS),
            ))
        } else {
            Ok(())
        }
    }

    /// Checks the changed run as if its owner submitted it now, so that a repair escapes no limit.
    /// Returns the run's new pool, and its job with the defaults of that pool.
    fn admit_again(
        &self,
        id: RunId,
        run: &Run,
        repair: &RunRepair,
        changes: &[RunSetting],
    ) -> Result<(PoolId, Submit), Refusal> {
        let mut submit = self.rebuild_job(id, run);

        // Partitions belong to their pool, and do not follow the run to another.
        let leaves_pool = repair
            .pool
            .as_ref()
            .is_some_and(|new| submit.pool.as_ref().is_none_or(|old| !old.eq_ignore_ascii_case(new)));
        let kept = if leaves_pool { Vec::new() } else { submit.settings.list_named_partitions().to_vec() };
        submit.settings.reset_partitions(repair.partitions.as_ref().unwrap_or(&kept));
        submit.pool = repair.pool.clone().or(submit.pool);
        submit.count = repair.members.unwrap_or(submit.count);

        // An empty name removes the class.
        if let Some(class) = &repair.class {
            submit.settings.class = if class.is_empty() { None } else { Some(class.clone()) };
        }

        // The other changes of the same command are checked together with the repair.
        for change in changes {
            match change {
                RunSetting::Priority(priority) => {
                    submit.priority = *priority;
                    submit.settings.stated.priority = true;
                }
                RunSetting::Team(team) => submit.scheduling.team.clone_from(team),
                RunSetting::ExpectedTime(time) => submit.scheduling.expected_time = *time,
                RunSetting::TimeLimit(limit) => submit.settings.attempts.time_limit = Some(*limit),
                RunSetting::KeepBytes(bytes) => submit.settings.attempts.keep_bytes = Some(*bytes),
                RunSetting::Scratch(paths) => submit.settings.scratch.clone_from(paths),
                _ => {}
            }
        }

        let pool = self.find_permitted_pool(run.workspace, &submit)?;
        if pool != run.pool && !self.may_choose_pool(pool) {
            return Err(refuse(run, "that pool takes no runs from other pools now; choose another"));
        }
        if submit.settings.selects_machines() {
            self.check_pool_has_labels(run.workspace, &submit)?;
        }
        if pool != run.pool {
            self.check_build_tools(pool, &submit)?;
        }

        // The run must not count against the limits on queued runs twice, so admit it in a copy of the state without its
        // charge.
        let mut state_without_run = self.fork();
        state_without_run.refund_queued_run(id);
        let with_defaults = state_without_run.admit_to_pool(pool, &submit, SubmittedAs::Run)?;
        Ok((pool, with_defaults.unwrap_or(submit)))
    }

    /// Rebuilds the job of a run, so that it can be admitted again. Values that the run has from its pool or class are left
    /// out, so that a new pool or class can supply its own.
    fn rebuild_job(&self, id: RunId, run: &Run) -> Submit {
        let mut settings = self.settings(id).cloned().unwrap_or_default();
        let rules = self.find_rules_of(id);
        let mut expected_time = run.terms.as_ref().and_then(|extras| extras.expected_time);
        // A value that equals the default is taken to be that default. A default time limit may also have set the expected
        // time.
        let default_time = rules.defaults.time.or(rules.limits.time);
        if settings.stated.time_limit.is_none() && settings.attempts.time_limit == default_time {
            settings.attempts.time_limit = None;
            expected_time = expected_time.filter(|time| Some(*time) != default_time);
        }

        // Also leave out an optional GPU and an inherited team, which the job did not state either.
        let need = match run.need {
            Need::Part(part) if settings.has_optional_gpu => Need::Part(Resources { gpu_milli: 0, ..part }),
            need => need,
        };
        let priority =
            if rules.defaults.priority == Some(run.priority) { UNSTATED_PRIORITY } else { run.priority };
        let states_team = !run.team().is_empty() && !self.has_inherited_team(id);
        let team = if states_team { Some(run.team().to_owned()) } else { None };

        Submit {
            name: run.name.to_string(),
            workspace: self.workspace_name(run.workspace).to_owned(),
            // The experiment and the body are not in the state, and admission does not need them.
            experiment: String::new(),
            pool: self.pool(self.home_pool(id).unwrap_or(run.pool)).map(|pool| pool.settings.name.clone()),
            count: run.elements.counts().waiting,
            need,
            priority,
            scheduling: Scheduling::default()
                .with_team(team)
                .with_gang(run.gang())
                .with_expected_time(expected_time)
                .with_protected(run.is_protected() && rules.defaults.preemptible != Some(false)),
            retries: run.retries,
            on_disconnect: run.on_disconnect,
            grace: run.grace,
            digest: run.digest,
            body: Vec::new(),
            settings,
        }
    }

    /// Makes `pool` the home of a run, as if it had been submitted there. `submit` is its job with the defaults of that pool.
    fn adopt_place(&mut self, id: RunId, pool: PoolId, submit: Submit, context: &mut ApplyContext<'_>) {
        let mut settings = submit.settings;
        if self.home_pool(id).or(self.run(id).map(|run| run.pool)) != Some(pool) {
            // The run now names its pool, so it no longer chooses among the VM sizes of serverless runs.
            settings.offers.clear();
        }

        // The charge against quotas of queued runs depends on the new settings. It is made again after the command.
        self.refund_queued_run(id);
        let require = settings.requirement_hash();
        if settings.partitions.is_some() || self.settings(id).is_some_and(|own| own.partitions.is_some()) {
            // The move must judge the new pool by the machines of the new partition, and not of the old one.
            self.settings.change(id, |own| own.machines.clone_from(&settings.machines));
            self.change_extras(id, &|extras| extras.require = require, context);
        }

        // A move records the run as a guest, one that is away from its home pool. Here the new pool becomes its home.
        self.move_run(id, pool, context);
        self.guests.remove(&id);
        self.settings.change(id, |own| *own = settings);

        let Some(run) = self.runs.get_mut(id) else { return };
        context.touch(IndexUpdate::Settings(id, run.demand()));
        run.need = submit.need;
        run.grace = submit.grace;

        // The move has treated the run as a guest, whose settings can differ from those of `submit`.
        if run.priority != submit.priority {
            run.priority = submit.priority;
            run.band = Band::of(submit.priority);
        }

        // The run has no earlier or cheaper pool to return to.
        let extras = run.terms.get_or_insert_default();
        extras.moved_from = None;
        extras.cheaper = None;
        extras.team = submit.scheduling.team.map(Box::from);
        extras.protected = submit.scheduling.protected;
        extras.expected_time = submit.scheduling.expected_time;
        self.update_backfill_time(id, context);
    }

    /// Looks up the runs in `after` that the run `id` is to wait for. Refuses them if the run could then never start.
    fn check_new_prerequisites(
        &self,
        id: RunId,
        run: &Run,
        after: &[After],
    ) -> Result<Vec<(RunId, DependsOn)>, Refusal> {
        let after = self.resolve_prerequisites(run.workspace, after)?;
        if let Some(unmet) = self.first_unmet(&after).and_then(|unmet| self.run(unmet)) {
            return Err(Refusal::PrerequisiteNotMet {
                run: run.name.to_string(),
                after: unmet.name.to_string(),
            });
        }

        // Search everything that the new prerequisites wait for, to detect a cycle. Ended runs count too, because a retry
        // makes them wait again.
        let mut unvisited: Vec<RunId> = after.iter().map(|(prerequisite, _)| *prerequisite).collect();
        let mut seen = BTreeSet::new();
        while let Some(next) = unvisited.pop() {
            if let Some(prerequisite) = self.run(next)
                && seen.insert(next)
            {
                // A run waits for its prerequisites, for the runs that must reach its milestones, and for its children.
                unvisited
                    .extend(prerequisite.terms.iter().flat_map(|extras| &extras.after).map(|(run, _)| *run));
                unvisited.extend(self.list_milestones(next).map(|(run, ..)| run));
                unvisited.extend(self.trees.children(next));
            }
        }

        if seen.contains(&id) {
            Err(refuse(run, "it would wait for itself; name runs that do not depend on it"))
        } else {
            Ok(after)
        }
    }

    fn replace_prerequisites(&mut self, id: RunId, after: Vec<(RunId, DependsOn)>) {
        // As for a dependency that is met, the time spent waiting for it earns no place in the queue.
        if let Some(run) = self.runs.get_mut(id).filter(|run| run.pending > 0) {
            run.queued = self.now;
            run.waits_since = self.now;
        }
        self.drop_dependencies(id);
        self.settings.change(id, |settings| settings.milestones.clear());
        self.runs.set_prerequisites(id, after);
        if self.run(id).is_some_and(|run| run.ended.is_none()) {
            self.wait_for_prerequisites(id);
        }
    }

    fn replace_begin(&mut self, id: RunId, begin: WallMicros) {
        if let Some(run) = self.runs.get_mut(id)
            && let Some(earlier) = run.terms.as_mut().and_then(|extras| extras.begin.take())
        {
            run.queued = self.now;
            run.waits_since = self.now;
            self.deferred.remove(&(earlier, id));
        }
        self.settings.change(id, |settings| settings.begin = Some(begin));
        self.defer_run(id, begin);
    }
}
