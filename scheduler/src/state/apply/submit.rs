//! Applies submissions of runs.

use super::client::CommandReply;
use super::gangs::resizing::check_range;
use super::machines::check_labels;
use super::serverless::ChosenPool;
use super::{ApplyContext, IndexUpdate, State};
use crate::command::{DependsOn, Outcome, Scheduling, Submit};
use crate::event::What;
use crate::ids::{PoolId, RunId, WorkspaceId};
use crate::job::{JobSettings, StatedSettings};
use crate::limits::agreed;
use crate::mutants::{self, Mutant};
use crate::refusal::{BrokenRule, Refusal, check_limit};
use crate::resources::Need;
use crate::state::elastic::ElasticRun;
use crate::state::elements::Elements;
use crate::state::migration;
use crate::state::pools::Pool;
use crate::state::runs::{Band, Run, RunExtras};
use crate::state::teams::QueueEntry;
use std::borrow::Cow;
use tidegate_types::names::check_name;

/// The role in which a run is submitted. Steps were accepted together with their parent, so the limit on open runs does
/// not refuse them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SubmittedAs {
    Run,
    Step,
    /// A step that gets its result immediately, and is never placed.
    EndedStep,
}

impl State {
    /// Settles the team and the workspace of a job, and submits it as a run.
    pub(super) fn submit(&mut self, submit: &Submit, context: &mut ApplyContext<'_>) -> CommandReply {
        check_name(BrokenRule::RunName.text(), &submit.name)?;
        check_name("workspace", &submit.workspace)?;
        // In a cluster that maps users to Unix users, a person without one would run as root.
        if let Some(owner) = &submit.settings.owner {
            self.users.check_mapped(owner, &submit.name)?;
        }

        // A job that names no team gets the default team of its owner.
        let mut submit = Cow::Borrowed(submit);
        if let Some(team) = &submit.scheduling.team {
            check_name("team", team)?;

            // Skip the check for a resubmission: the client must get its existing run, even if the team has been closed
            // since.
            if let Some(owner) = &submit.settings.owner
                && self.find_run(&submit.workspace, &submit.name).is_none()
            {
                let entry = QueueEntry { team: Some(team), ..QueueEntry::new(owner, &submit.workspace) };
                self.check_queue_access(entry).map_err(|denial| denial.into_refusal(&submit.name))?;
            }
        } else if let Some(owner) = &submit.settings.owner
            && let Some(team) = self.list_teams_of(owner, &submit.workspace).first()
        {
            submit.to_mut().scheduling.team = Some((*team).to_owned());
        }
        let submit = &*submit;

        if let Some(workspace) = self.workspace(&submit.workspace) {
            return self.submit_to(workspace, submit, SubmittedAs::Run, context);
        }
        // The workspace does not exist, so it has no pool. Only a pipeline or sweep, which needs none, and a serverless job,
        // which creates its own, can go on.
        if !submit.settings.tree.has_steps
            && (submit.pool.is_some() || submit.scheduling.serverless.is_none())
        {
            return Err(Refusal::NoPool);
        }

        // A workspace is created with its first pool, even if that pool is created implicitly for a run. A refusal undoes this.
        let unused_workspace_id = self.next_workspace;
        let workspace = self.ensure_workspace(&submit.workspace);
        let result = self.submit_to(workspace, submit, SubmittedAs::Run, context);
        if result.is_err() {
            self.workspaces.remove(&workspace);
            self.next_workspace = unused_workspace_id;
        }
        result
    }

    /// Checks a job, chooses its pool and adds it as a run. A repeated submission is answered with the existing run.
    pub(super) fn submit_to(
        &mut self,
        workspace: WorkspaceId,
        submit: &Submit,
        kind: SubmittedAs,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        if let Some((run, known)) = self.runs.find(workspace, &submit.name)
            && !mutants::is(Mutant::ForgetNames)
        {
            return answer_repetition(run, known, submit);
        }

        // A pipeline or sweep is never placed on a node, nor is a step that already has its result.
        let has_pool = !submit.settings.tree.has_steps && kind != SubmittedAs::EndedStep;
        // This is a hash of what the job requires of a machine, or 0 if any will do.
        let require = submit.settings.requirement_hash();
        check_job(submit, has_pool, require)?;
        // Steps were accepted with their parent, so the limit on open runs does not refuse them.
        if kind == SubmittedAs::Run {
            self.check_open_runs(workspace)?;
        }

        // The run must be able to start some day: what it waits for must still be possible, and its pool must have labels if it
        // requires some.
        let after = self.resolve_prerequisites(workspace, &submit.scheduling.after)?;
        if let Some(unmet) = self.first_unmet(&after).and_then(|run| self.runs.get(run)) {
            return Err(Refusal::PrerequisiteNotMet {
                run: submit.name.clone(),
                after: unmet.name.to_string(),
            });
        }
        self.check_milestones(workspace, &submit.name, &submit.settings.milestones)?;
        if submit.settings.selects_machines() && has_pool {
            self.check_pool_has_labels(workspace, submit)?;
        }

        // Choose the pool, and continue with the job as the rules of that pool have changed it.
        let choice =
            if has_pool { self.choose_pool(workspace, submit, context)? } else { ChosenPool::default() };
        let pool_id = choice.pool;
        self.check_build_tools(pool_id, submit)?;
        let with_defaults = self.admit_to_pool(pool_id, submit, kind)?;
        let submit = with_defaults.as_ref().unwrap_or(submit);

        // A partition has added its machines to the requirements.
        let require =
            if submit.settings.partitions.is_some() { submit.settings.requirement_hash() } else { require };
        let extras = build_extras(submit, after, require);

        // Store the run, and enter it in everything that counts or lists runs.
        let run = self.runs.add(new_run(submit, workspace, pool_id, extras, self.now, context));
        // `stated` says which settings the job chose itself, as opposed to defaults.
        let stated = self.keep_stated(pool_id, submit.settings.stated);
        self.settings.add(run, &select_stored(&submit.settings, choice, stated));
        self.add_run_subscriber(run);
        // The revision of a pipeline or sweep lets `apply` ignore decisions that its driver made on an outdated view.
        if submit.settings.tree.has_steps {
            self.trees.revisions.insert(run, self.applied);
        }
        self.set_planning_inputs(run, &submit.settings);
        self.wait_for_prerequisites(run);
        self.count_open_run(workspace, pool_id);
        self.count_need(pool_id, submit, context);
        self.update_backfill_time(run, context);

        context.touch(IndexUpdate::Run(run));
        let pool = self.pools.get(&pool_id).map(|pool| pool.settings.name.clone()).unwrap_or_default();
        context.event(What::Submitted { run, pool, submit: Box::new(submit.clone()) });
        if submit.settings.starts_held {
            let is_held = true;
            self.hold(&submit.workspace, &submit.name, is_held, context)?;
        }
        Ok(Outcome::Submitted { run, known: false })
    }

    /// Sets a new run's earliest start, its predicted time, and whether it may cross bookings.
    fn set_planning_inputs(&mut self, id: RunId, settings: &JobSettings) {
        if let Some(begin) = settings.begin {
            self.defer_run(id, begin);
        }
        self.set_ranking_time(id);

        let predicts = self.run(id).is_some_and(|run| self.predicts_run_times(run.pool));
        let predicted_time = if predicts { self.predict_run_time(id) } else { None };
        let may_cross = settings.crosses_bookings == Some(true) && !settings.starts_once;
        if (predicted_time.is_some() || may_cross)
            && let Some(run) = self.runs.get_mut(id)
        {
            let extras = run.terms.get_or_insert_default();
            extras.predicted_time = predicted_time;
            extras.may_cross_bookings = may_cross;
        }
    }

    /// Returns the pool that a job names or defaults to, or creates pools for a serverless job.
    /// A serverless job names no pool, and lists the VM sizes that it may use instead.
    fn choose_pool(
        &mut self,
        workspace: WorkspaceId,
        submit: &Submit,
        context: &mut ApplyContext<'_>,
    ) -> Result<ChosenPool, Refusal> {
        match (&submit.pool, &submit.scheduling.serverless) {
            (None, Some(_)) if submit.settings.class.is_some() => {
                let reason =
                    "a class belongs to a pool; name that pool as `compute`, or remove `class`".to_owned();
                Err(Refusal::BadRun { run: submit.name.clone(), reason })
            }
            (None, Some(_)) if submit.settings.partitions.is_some() => {
                let reason =
                    "a partition belongs to a pool; remove the VM size or tier, or `partitions`".to_owned();
                Err(Refusal::BadRun { run: submit.name.clone(), reason })
            }
            (None, Some(serverless)) if self.has_reached(migration::OFFERS) => {
                self.choose_offers(workspace, submit, serverless, context)
            }
            // Older logs replay with a few pools that are each other's fallbacks.
            (None, Some(serverless)) => self.ensure_serverless_pools(
                workspace,
                submit,
                serverless,
                &submit.settings.other_accounts,
                context,
            ),
            _ => {
                Ok(ChosenPool { pool: self.find_permitted_pool(workspace, submit)?, ..ChosenPool::default() })
            }
        }
    }

    /// Checks a job against the limits of the pool `id`, and returns a copy with the pool's defaults applied. Returns
    /// `Ok(None)` if there are no defaults to apply.
    pub(super) fn admit_to_pool(
        &self,
        id: PoolId,
        submit: &Submit,
        kind: SubmittedAs,
    ) -> Result<Option<Submit>, Refusal> {
        if let Some(class) = &submit.settings.class {
            check_name("class", class)?;
        }

        // The limits on queued runs of a job with partitions are known only once one of them has admitted it. Steps were
        // accepted with their parent, so those limits do not refuse them.
        let has_partitions = self.has_partitions(id);
        if kind == SubmittedAs::Run && !has_partitions {
            self.check_queue_limit(id, submit)?;
        }

        // A run that is never placed has no pool. A class or partition must be checked even in a pool without rules, which
        // refuses it.
        let Some(pool) = self.pool(id) else { return Ok(None) };
        if !self.has_run_rules(id) && submit.settings.class.is_none() && submit.settings.partitions.is_none()
        {
            return Ok(None);
        }

        let mut job = submit.clone();
        self.apply_run_rules(id, &mut job)?;
        if kind == SubmittedAs::Run && has_partitions {
            self.check_queue_limit(id, &job)?;
        }

        // Check again, because the per-GPU defaults may have increased the run's demand.
        self.check_fits(id, pool, &job.need)?;
        Ok(Some(job))
    }

    /// Resolves the pool of `submit`, and checks that the run's owner may use it.
    pub(super) fn find_permitted_pool(
        &self,
        workspace: WorkspaceId,
        submit: &Submit,
    ) -> Result<PoolId, Refusal> {
        let id = self.resolve_pool(workspace, submit)?;
        if let Some(owner) = &submit.settings.owner {
            let entry = QueueEntry { pool: Some(id), ..QueueEntry::new(owner, &submit.workspace) };
            self.check_queue_access(entry).map_err(|denial| denial.into_refusal(&submit.name))?;
        }
        Ok(id)
    }

    /// Refuses a run that requires labels in a pool whose nodes have none.
    pub(super) fn check_pool_has_labels(
        &self,
        workspace: WorkspaceId,
        submit: &Submit,
    ) -> Result<(), Refusal> {
        let is_serverless = submit.pool.is_none() && submit.scheduling.serverless.is_some();
        let has_labels = |pool| self.machines.has_pool(pool) || submit.settings.accepts_vms(pool);
        if !is_serverless && has_labels(self.resolve_pool(workspace, submit)?) {
            return Ok(());
        }
        let what = if submit.settings.machines.only.is_empty() { "labels" } else { "machine names" };
        let reason = format!(
            "it requires {what}, which only machines that joined have; name a pool of such machines as `compute`"
        );
        Err(Refusal::BadRun { run: submit.name.clone(), reason })
    }

    /// Refuses a run beyond the workspace's `max_open`.
    pub(super) fn check_open_runs(&self, id: WorkspaceId) -> Result<(), Refusal> {
        let Some(workspace) = self.workspaces.get(&id) else { return Ok(()) };
        let is_full = |max: &u32| workspace.open >= *max && !mutants::is(Mutant::OpenTooMany);
        match workspace.limits.max_open.filter(is_full) {
            Some(limit) => Err(Refusal::TooManyRuns {
                workspace: workspace.name.to_string(),
                open: workspace.open,
                limit,
            }),
            None => Ok(()),
        }
    }

    pub(super) fn count_open_run(&mut self, workspace: WorkspaceId, pool: PoolId) {
        if let Some(workspace) = self.workspaces.get_mut(&workspace) {
            workspace.open += 1;
        }
        if let Some(pool) = self.pools.get_mut(&pool) {
            pool.open_runs += if mutants::is(Mutant::MiscountOpenRuns) { 2 } else { 1 };
        }
    }

    /// Adds the need of `submit` to the pool's typical needs, which packing uses to avoid leaving GPUs that no run can
    /// use.
    fn count_need(&mut self, id: PoolId, submit: &Submit, context: &mut ApplyContext<'_>) {
        if let Some(pool) = self.pools.get_mut(&id)
            && pool.capacity().gpu_milli > 0
            && let need = submit.need.on(pool.capacity())
            && pool.typical.count(&need, submit.count)
        {
            context.touch(IndexUpdate::Packing(id));
        }
    }

    pub(super) fn resolve_pool(&self, workspace: WorkspaceId, submit: &Submit) -> Result<PoolId, Refusal> {
        let (id, pool) = match &submit.pool {
            Some(name) => {
                self.find_pool(workspace, name).ok_or_else(|| Refusal::UnknownPool(name.clone()))?
            }
            None => self.default_pool(workspace).ok_or(Refusal::NoPool)?,
        };
        if pool.deleting {
            return Err(Refusal::PoolDeleting(pool.settings.name.clone()));
        }
        if pool.is_pruned {
            return Err(Refusal::UnknownPool(pool.settings.name.clone()));
        }
        self.check_fits(id, pool, &submit.need).map(|()| id)
    }

    /// Refuses a need that no empty node of a pool can hold.
    fn check_fits(&self, id: PoolId, pool: &Pool, need: &Need) -> Result<(), Refusal> {
        if pool.can_hold(need) {
            Ok(())
        } else if pool.is_unequal() {
            let need = need.to_string();
            let largest = self.largest_machines(id);
            Err(Refusal::NoMachineFits { pool: pool.settings.name.clone(), need, largest })
        } else {
            Err(Refusal::NeverFits {
                pool: pool.settings.name.clone(),
                size: pool.settings.size.name.clone(),
                need: need.to_string(),
                capacity: pool.capacity().to_string(),
            })
        }
    }
}

/// Answers a submission under the name of the run `known`, which is accepted only if it has the same job.
fn answer_repetition(run: RunId, known: &Run, submit: &Submit) -> CommandReply {
    if known.digest == submit.digest && known.submitted_count() == submit.count {
        Ok(Outcome::Submitted { run, known: true })
    } else {
        Err(Refusal::NameConflict { name: submit.name.clone(), run })
    }
}

/// Returns the `settings` in the form that the state stores, in which `choice` replaces the VM sizes.
fn select_stored(settings: &JobSettings, choice: ChosenPool, stated: StatedSettings) -> Cow<'_, JobSettings> {
    let ChosenPool { offers, suitable_pools, .. } = choice;
    let is_stored_form = settings.offers == offers
        && settings.suitable_pools == suitable_pools
        && settings.stated == stated
        && settings.other_accounts.is_empty();
    if is_stored_form {
        return Cow::Borrowed(settings);
    }

    let mut kept = settings.clone();
    kept.other_accounts = Vec::new();
    kept.offers = offers;
    kept.suitable_pools = suitable_pools;
    kept.stated = stated;
    Cow::Owned(kept)
}

fn new_run(
    submit: &Submit,
    workspace: WorkspaceId,
    pool: PoolId,
    extras: Option<Box<RunExtras>>,
    now: crate::time::Millis,
    context: &ApplyContext<'_>,
) -> Run {
    let short = submit.count > 1 && mutants::is(Mutant::ShortArray);
    Run {
        name: submit.name.as_str().into(),
        workspace,
        pool,
        need: submit.need,
        priority: submit.priority,
        band: Band::of(submit.priority),
        queued: now,
        waits_since: now,
        pending: 0,
        terms: extras,
        retries: submit.retries,
        on_disconnect: submit.on_disconnect,
        grace: submit.grace,
        digest: submit.digest,
        submitted: context.wall,
        ended: None,
        cancel_requested: false,
        elements: Elements::new(submit.count - u32::from(short)),
    }
}

/// Builds the rarely used settings of a run from `submit`. Returns `None` if the run uses none of them, as most do.
fn build_extras(submit: &Submit, after: Vec<(RunId, DependsOn)>, require: u64) -> Option<Box<RunExtras>> {
    let Scheduling {
        team,
        after: _,
        max_concurrent,
        gang,
        expected_time,
        protected,
        dedicated_after,
        deadline,
        ..
    } = &submit.scheduling;

    // A single element is not a gang, unless the run is elastic and may grow.
    let may_be_gang = submit.count > 1 || submit.settings.elasticity.is_some();
    let extras = RunExtras {
        team: team.as_deref().map(Box::from),
        after,
        max_concurrent: *max_concurrent,
        gang: if may_be_gang { *gang } else { None },
        elastic: submit.settings.elasticity.map(|range| Box::new(ElasticRun::new(submit.count, range))),
        expected_time: *expected_time,
        protected: *protected,
        dedicated_after: *dedicated_after,
        deadline: *deadline,
        require,
        ..RunExtras::default()
    };
    if extras == RunExtras::default() { None } else { Some(Box::new(extras)) }
}

/// Refuses a job that is invalid in any cluster. `require` is the hash of its requirements.
fn check_job(submit: &Submit, has_pool: bool, require: u64) -> Result<(), Refusal> {
    check_amounts(submit)?;
    if !has_pool {
        check_limit("the number of elements of a run that is never placed", submit.count.into(), 1)?;
    }
    check_job_settings(submit)?;
    if let Some(extras) = build_extras(submit, Vec::new(), require) {
        check_extras(&submit.name, submit.count, &extras)?;
    }
    Ok(())
}

/// Refuses settings that are too large, or that contradict each other.
fn check_job_settings(submit: &Submit) -> Result<(), Refusal> {
    check_labels(&submit.settings.require)?;
    if submit.settings.starts_once
        && (submit.settings.elasticity.is_some() || submit.scheduling.deadline.is_some())
    {
        let reason = "a deadline and a range of instances both restart the run; remove them, or --no-requeue";
        return Err(Refusal::BadRun { run: submit.name.clone(), reason: reason.into() });
    }
    check_machine_choice(&submit.name, &submit.settings)
}

/// Refuses a choice of machines that is too large or that no pool could meet.
fn check_machine_choice(run: &str, settings: &JobSettings) -> Result<(), Refusal> {
    let choice = &settings.machines;
    let count = choice.only.len() + choice.except.len();
    check_limit("the number of named machines", count as u64, agreed::NAMED_MACHINES as u64)?;
    let longest = choice.only.iter().chain(&choice.except).map(String::len).max().unwrap_or(0);
    check_limit("the length of a machine's name in bytes", longest as u64, agreed::LABEL_BYTES as u64)?;

    let reason = if !choice.only.is_empty() && choice.only.is_subset(&choice.except) {
        "it excludes every machine that it names; change `machines` or `exclude_machines`"
    } else if choice.is_distinct && settings.elasticity.is_some() {
        "a run with a range of instances cannot have `distinct_machines`; ask for whole nodes instead"
    } else {
        return Ok(());
    };
    Err(Refusal::BadRun { run: run.to_owned(), reason: reason.into() })
}

/// Refuses submissions that are too large or could never start.
fn check_amounts(submit: &Submit) -> Result<(), Refusal> {
    check_limit(BrokenRule::TooManyElements.text(), u64::from(submit.count), u64::from(agreed::ELEMENTS))?;
    let body = "the size of the specification in bytes";
    check_limit(body, submit.body.len() as u64, agreed::BODY_BYTES as u64)?;

    let bad = |reason: &str| Err(Refusal::BadRun { run: submit.name.clone(), reason: reason.into() });
    if submit.scheduling.gang.is_some() {
        let members = BrokenRule::TooManyMembers.text();
        check_limit(members, u64::from(submit.count), u64::from(agreed::MEMBERS))?;
    }
    if submit.count == 0 {
        return bad(BrokenRule::NoElements.text());
    }
    if let Need::Part(part) = &submit.need
        && part.gpus().is_none()
    {
        return bad(
            "a run can use part of one GPU, or whole GPUs; ask for 0.001 to 0.999, or for a whole number",
        );
    }
    Ok(())
}

/// Refuses limits and times with which a run could never start.
/// `run` is its name, `count` its number of elements, and `extras` its rarely used settings.
pub(super) fn check_extras(run: &str, count: u32, extras: &RunExtras) -> Result<(), Refusal> {
    let bad = |reason: &str| Err(Refusal::BadRun { run: run.to_owned(), reason: reason.into() });
    if let Some(elastic) = &extras.elastic {
        if extras.gang.is_none() {
            return bad("only a distributed run can have a range of instances");
        }
        check_range(run, elastic.min, &elastic.settings)?;
    }

    // All members of a gang run at once, and an elastic gang may grow to its maximum.
    let members = extras.elastic.as_ref().map_or(count, |elastic| elastic.settings.max);
    if extras.gang.is_some() && extras.max_concurrent.is_some_and(|max| max < members) {
        return bad(BrokenRule::GangAboveConcurrency.text());
    }

    if let Some(deadline) = extras.deadline {
        if count > 1 && extras.gang.is_none() {
            return bad(BrokenRule::ArrayWithDeadline.text());
        }
        match extras.expected_time {
            None => {
                return bad(
                    "a `deadline` needs an `expected_time`, which says how long the run takes; give both",
                );
            }
            Some(takes) if takes > deadline => {
                return bad("its `expected_time` is longer than its `deadline`; allow it more time");
            }
            Some(_) => {}
        }
    }

    if extras.max_concurrent == Some(0) {
        return bad(BrokenRule::NoConcurrency.text());
    }
    Ok(())
}
