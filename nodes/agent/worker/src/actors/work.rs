//! Runs the work on attempts that must not block the agent's actor: file operations on threads, and network operations
//! in tasks.

use std::{
    any::Any,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use actix::Addr;
use futures_util::FutureExt;
use tidegate_keeper::protocol::ToKeeper;
use tidegate_launch::ranks::RanksFiles;
use tidegate_types::{
    ids::Fence,
    message::{Assignment, End},
};
use tidegate_wire::note::Note;
use tidegate_wire::usage::{AttemptUsage, FinishStep};
use tokio::sync::{Semaphore, oneshot};
use tracing::Instrument;

use super::{
    agent::{AgentActor, AgentEvent},
    health::check_before,
    watch::watch,
};
use crate::{
    attempts::{Finish, PreparationFailure, Prepared},
    checkpoint,
    contract::Notice,
    data,
    finish::{self, CollectedResults, Effort, FinishedReport},
    folder::{StoredReport, read_report},
    health::{CheckOccasion, OperatorCheck},
    prepare::Preparer,
    run_api::ReadingStage,
    threads::{FileThreads, spawn_blocking},
    watchdog::FileWork,
};

/// The maximum number of times that contents are fetched, in case the cache evicts them before they are used.
const FETCHES: usize = 3;
/// The semaphore that limits how many attempts upload large contents at the same time.
static UPLOADS: Semaphore = Semaphore::const_new(4);

impl AgentActor {
    pub(super) fn prepare(&mut self, assignment: Arc<Assignment>, agent: Addr<AgentActor>) {
        let fence = assignment.fence;
        let preparer = self.preparer.clone();
        let _span = self.attempts.span(fence).entered();
        let setup = self.await_setup();
        let turn = self.await_turn(&assignment, &agent);
        if self.operator_check.is_none()
            && setup.is_none()
            && turn.is_none()
            && let Some(gathered) = preparer.available(&assignment)
        {
            return self.threads.run(move || {
                let made = catch_panic(|| preparer.make_folder(&assignment, &gathered));
                let result = match made {
                    Ok(made) => made.unwrap_or_else(|| Err(cache_too_small())),
                    Err(panic) => Err(panicked(&panic)),
                };
                agent.do_send(AgentEvent::Prepared { fence, result });
            });
        }
        let (cancel, canceled) = oneshot::channel();
        self.preparing.insert(fence, cancel);
        let check =
            self.operator_check.clone().map(|check| check_before(check, assignment.clone(), agent.clone()));
        let check = async move {
            if let Some(setup) = setup {
                tracing::debug!("waiting for the pool's setup command");
                setup.await?;
            }
            if let Some(turn) = turn {
                turn.await?;
            }
            if let Some(check) = check { check.await } else { Ok(()) }
        };
        let preparing =
            Box::pin(prepare_unless_canceled(canceled, check, preparer, assignment)).in_current_span();
        actix::spawn(async move {
            let result = fail_on_panic(preparing).await;
            agent.do_send(AgentEvent::Prepared { fence, result });
        });
    }

    pub(super) fn cancel_preparing(&mut self, fence: Fence) {
        if let Some(cancel) = self.preparing.remove(&fence)
            && cancel.send(()).is_err()
        {
            tracing::debug!(%fence, "too late to cancel a preparation: it has ended");
        }
    }

    /// Starts a watcher task for each running attempt that has none yet. This is called once per tick, so most short
    /// runs are never watched.
    pub(super) fn watch_running(&mut self, agent: &Addr<AgentActor>) {
        self.preparer.checkpoints.remove_idle_directories();
        for (assignment, ..) in self.attempts.commands() {
            if !self.watched.contains_key(&assignment.fence) {
                // Wait for the link, or it could be created after the attempt has ended.
                let (preparer, assignment) = (self.preparer.clone(), assignment.clone());
                self.write_in_order(move || {
                    preparer
                        .checkpoint_paths()
                        .link_back(&assignment, &preparer.node.attempt(assignment.fence));
                });
            }
        }
        for fence in self.attempts.running() {
            if self.watched.contains_key(&fence) {
                continue;
            }
            let running = self.attempts.commands().find(|(assignment, ..)| assignment.fence == fence);
            let gpu_review = running.and_then(|(assignment, ..)| self.prepare_gpu_review(assignment, agent));
            let (keep, over) = oneshot::channel();
            let command = self.attempts.command_pid(fence).ok();
            actix::spawn(
                watch(fence, command, self.preparer.clone(), agent.clone(), over, gpu_review)
                    .instrument(self.attempts.span(fence)),
            );
            self.watched.insert(fence, keep);
        }
    }

    /// Writes the notice file that requests a command to stop. This blocks, because the file must exist before the
    /// signal is sent.
    pub(super) fn notify(&self, fence: Fence, notice: Notice) {
        let _span = self.attempts.span(fence).entered();
        let folder = self.preparer.node.attempt(fence);
        self.write_in_order(move || {
            let written = folder.act_as_owner().and_then(|_acting| notice.write(&folder.notice()));
            if let Err(error) = written {
                tracing::warn!(%error, "cannot write the notice file of an attempt");
            }
        });
    }

    /// Writes the new time limit to a file for the attempt's launcher, if `order` changes the limit. The launcher
    /// signals a batch script before that limit is reached.
    pub(super) fn send_time_limit(&self, order: &ToKeeper) {
        let ToKeeper::Timeout { fence, timeout_ms } = *order else { return };
        let folder = self.preparer.node.attempt(Fence(fence));
        self.write_in_order(move || {
            let files = RanksFiles::new(folder.files());
            if let Err(error) =
                folder.act_as_owner().and_then(|_acting| files.write_time_limit(timeout_ms.unwrap_or(0)))
            {
                tracing::warn!(fence, %error, "cannot tell an attempt its new time limit");
            }
        });
    }

    pub(super) fn finish(&mut self, mut finish: Box<Finish>, agent: Addr<AgentActor>) {
        let _span = self.attempts.span(finish.assignment.fence).entered();
        self.watched.remove(&finish.assignment.fence);
        let check = self.operator_check.clone().filter(|_| finish.ending.has_started());
        let review = self.begin_review(&finish, &agent);
        let usage = self.final_usage(&finish);
        let gpus = self.preparer.base.gpus();
        finish
            .notes
            .extend(usage.as_ref().and_then(|usage| gpus.describe_trespass(&finish.assignment, usage)));
        let fence = finish.assignment.fence;
        finish.notes.extend(self.sample.iter().flat_map(|sample| sample.borrow().list_notes(fence.0)));
        let has_failed = finish.ending.has_started() && finish.ending.end.may_be_caused_by_gpu();
        let gpu_review = if has_failed { self.prepare_gpu_review(&finish.assignment, &agent) } else { None };
        let finisher = AttemptFinisher {
            check: check.map(|check| (check, tokio::runtime::Handle::current())),
            preparer: self.preparer.clone(),
            confinement: self.confinement.clone(),
            usage,
            threads: self.threads.clone(),
            file_work: self.file_work.clone(),
            agent,
        };
        if review.is_none() && gpu_review.is_none() {
            return finisher.begin(finish);
        }
        let finishing = async move {
            if let Some(review) = review {
                review.run(&mut finish).await;
            }
            if let Some(review) = gpu_review {
                finisher.preparer.finish_steps.begin(fence, FinishStep::CheckingGpus);
                review.run().await;
            }
            finisher.begin(finish);
        };
        actix::spawn(finishing.in_current_span());
    }

    /// Deletes the files of ended attempts before their reports are acknowledged. A controller on the same disk may
    /// need the space to accept the reports.
    pub(super) fn purge_ended(&mut self) {
        for (assignment, parcel) in self.attempts.list_ended() {
            if !self.purged.insert(assignment.fence) {
                continue;
            }
            let folder = self.preparer.node.attempt(assignment.fence);
            let report =
                parcel.map(|parcel| StoredReport { assignment: assignment.clone(), parcel: parcel.clone() });
            self.threads.run(move || {
                // Ignore a missing folder: the attempt may have been acknowledged and deleted meanwhile.
                if let Err(error) = crate::folder::ignore_absent(folder.purge(report.as_ref())) {
                    tracing::warn!(%error, directory = %folder.root().display(), "cannot free the space of an ended attempt");
                }
            });
        }
    }

    /// Reads an attempt's report from disk and sends it to the leader. Used for reports that are not kept in memory.
    pub(super) fn deliver_file(&self, fence: Fence) {
        // Without a leader there is nothing to do, because the next leader requests the report.
        let Some(leader) = self.attempts.leaders_link() else { return };
        let _span = self.attempts.span(fence).entered();
        let folder = self.preparer.node.attempt(fence);
        let link = self.link.clone();
        self.threads.run(move || match read_report(&folder) {
            Ok(reported) => link.do_send(super::link::SendToLeader::parcel(leader, reported.parcel)),
            // Only log the error: the report was already sent once, and is sent again to the next leader.
            Err(error) => {
                tracing::error!(%error, "cannot read the report of an attempt back from disk")
            }
        });
    }

    pub(super) fn remove(&mut self, fences: Vec<Fence>, agent: Addr<AgentActor>) {
        let purged: Vec<Fence> = fences.iter().copied().filter(|fence| self.purged.remove(fence)).collect();
        let preparer = self.preparer.clone();
        let spans: Vec<_> = fences.iter().map(|fence| self.attempts.span(*fence)).collect();
        let bodies: Vec<_> = fences.iter().map(|fence| self.attempts.body(*fence)).collect();
        let runtime = tokio::runtime::Handle::current();
        self.threads.run(move || {
            let Preparer { node, api, .. } = &*preparer;
            for ((fence, span), body) in fences.iter().zip(spans).zip(bodies) {
                let _span = span.entered();
                if body.is_none_or(|body| data::may_have_data(&preparer, &body)) {
                    data::release(&preparer, *fence);
                }
                let folder = node.attempt(*fence);
                // Do not keep the folder as a spare if a purge may still be running in it.
                let removed = if purged.contains(fence) { folder.remove() } else { node.release(&folder) };
                if let Err(error) = removed {
                    tracing::warn!(%error, "cannot delete the whole directory of an attempt");
                }
                api.forget(*fence);
                preparer.checkpoints.forget(*fence);
                preparer.shortages.forget(*fence);
                preparer.finish_steps.forget(*fence);
                preparer.excesses.remove(*fence);
            }
            agent.do_send(AgentEvent::Removed(fences));
            // Only now can the cache that these attempts have used be deleted.
            if preparer.environments.take_growth() {
                drop(runtime.spawn(preparer.shrink()));
            }
        });
    }
}

async fn prepare_unless_canceled(
    mut canceled: oneshot::Receiver<()>,
    check: impl Future<Output = Result<(), PreparationFailure>>,
    preparer: Arc<Preparer>,
    assignment: Arc<Assignment>,
) -> Result<Prepared, PreparationFailure> {
    tokio::select! {
        checked = check => checked?,
        Ok(()) = &mut canceled => return Err(PreparationFailure { end: End::Stopped, record: None }),
    }
    for _ in 0..FETCHES {
        // Only the gathering is cancelable. Creating the folder runs to completion, so that nothing touches it after
        // this function returns.
        let gathered = tokio::select! {
            gathered = preparer.gather(&assignment) => gathered?,
            Ok(()) = &mut canceled => return Err(PreparationFailure { end: End::Stopped, record: None }),
        };
        let make_folder = {
            let preparer = preparer.clone();
            let assignment = assignment.clone();
            move || preparer.make_folder(&assignment, &gathered)
        };
        let made = spawn_blocking(make_folder).await;
        match made {
            Ok(Some(result)) => {
                preparer.shrink().await;
                return result;
            }
            Ok(None) => {
                tracing::debug!("the cache has dropped something that was fetched: fetching it again")
            }
            Err(panic) => return Err(panicked(&panic)),
        }
    }
    Err(cache_too_small())
}

/// Awaits `preparing`, and converts a panic into a `PreparationFailure`.
///
/// Every preparation must report a result. Otherwise its attempt could not even be cancelled, and would hold a slot
/// forever.
async fn fail_on_panic(
    preparing: impl Future<Output = Result<Prepared, PreparationFailure>>,
) -> Result<Prepared, PreparationFailure> {
    let result = AssertUnwindSafe(preparing).catch_unwind().await;
    result.unwrap_or_else(|payload| Err(panicked(&CaughtPanic(payload))))
}

fn panicked(panic: &dyn fmt::Display) -> PreparationFailure {
    system(format!("the worker failed while it prepared the run: {panic}"))
}

fn cache_too_small() -> PreparationFailure {
    let what =
        "the run's inputs do not fit the node's cache: raise `store_limit_mib` in the worker's configuration";
    system(what.to_owned())
}

fn system(reason: String) -> PreparationFailure {
    PreparationFailure { end: End::System { reason }, record: None }
}

/// The state needed to store the results of one attempt and make its report.
struct AttemptFinisher {
    /// The operator's check, if the attempt's command has started.
    check: Option<(Arc<OperatorCheck>, tokio::runtime::Handle)>,
    preparer: Arc<Preparer>,
    confinement: String,
    usage: Option<AttemptUsage>,
    threads: FileThreads,
    file_work: FileWork,
    agent: Addr<AgentActor>,
}

impl AttemptFinisher {
    fn begin(self, mut finish: Box<Finish>) {
        let runtime = tokio::runtime::Handle::current();
        self.threads.clone().run(move || {
            let reasons = self.preparer.diagnose_start_failure(&finish);
            finish.notes.extend(reasons.into_iter().map(Note::detail));
            self.preparer.explain_timeout(&mut finish);
            self.preparer.add_launchers_reports(&mut finish);
            let has_checkpoint = checkpoint::take_back(&self.preparer, &mut finish);
            let has_logged = self.preparer.api.has_logged(finish.assignment.fence);
            let has_data = data::is_staged(&self.preparer, &finish);
            let collected = if has_logged || has_data || has_checkpoint {
                Err(finish)
            } else {
                self.collect(finish, Effort::Light)
            };
            match collected {
                Ok(found) => self.make_report(found),
                // The results are large or need a controller. Store them in a task, to keep the file threads free for short
                // runs.
                Err(mut finish) => {
                    let has_checkpoint = finish::release_space(&self.preparer, &mut finish, has_checkpoint);
                    drop(runtime.spawn(self.store(finish, has_checkpoint).in_current_span()));
                }
            }
        });
    }

    fn collect(&self, finish: Box<Finish>, effort: Effort) -> Result<CollectedResults, Box<Finish>> {
        let limit = self.preparer.environments.live().log_limit_bytes;
        let for_failure = finish.clone();
        let collect = || finish::collect(&self.preparer, finish, &self.confinement, limit, effort);
        self.file_work
            .track(for_failure.assignment.fence, || catch_panic(collect))
            .unwrap_or_else(|fault| Ok(finish::without_results(for_failure, &fault.to_string())))
    }

    async fn store(self, mut finish: Box<Finish>, has_checkpoint: bool) {
        let fence = finish.assignment.fence;
        if data::is_staged(&self.preparer, &finish) {
            self.preparer.finish_steps.begin(fence, FinishStep::WritingDatastores);
            data::finish(&self.preparer, &mut finish).await;
        }
        // Store the checkpoint before the other results, because the node may have little time left.
        if has_checkpoint {
            self.preparer.finish_steps.begin(fence, FinishStep::StoringCheckpoint);
            let announce = |news| self.agent.do_send(AgentEvent::Saved { fence, news });
            checkpoint::store_last(&self.preparer, &mut finish, &announce).await;
        }
        self.preparer.finish_steps.begin(fence, FinishStep::ReadingResults);
        // Collecting the results deletes scratch files, which may have metrics.
        let stage = if finish.ending.end == End::Succeeded {
            ReadingStage::Succeeded
        } else {
            ReadingStage::Interrupted
        };
        self.preparer.api.read_last_texts(fence, stage).await;
        let collect = move || {
            let collected = self.collect(finish, Effort::Full);
            (collected.unwrap_or_else(|finish| finish::without_results(finish, "there is too much")), self)
        };
        // The join cannot fail with a panic, because `collect` catches panics.
        let Ok((mut found, finisher)) = spawn_blocking(collect).await else { return };
        // Flush the run's API calls before the report, because controllers accept nothing from an attempt that has
        // ended.
        found.notes.extend(finisher.preparer.api.finish(fence).await);
        if !found.is_small() {
            tracing::debug!(bytes = found.contents.bytes(), "uploading the results before the report");
            finisher.preparer.finish_steps.begin_upload(
                fence,
                found.contents.bytes(),
                found.contents.progress(),
            );
            // The semaphore is never closed, so acquiring cannot fail.
            let _permit = UPLOADS.acquire().await;
            found = finish::store(found, &finisher.preparer).await;
        }
        if has_checkpoint {
            let announce = |news| finisher.agent.do_send(AgentEvent::Saved { fence, news });
            if let Some(loss) = checkpoint::confirm_last(&finisher.preparer, fence, &announce).await {
                found.lose_files(loss);
            }
        }
        let threads = finisher.threads.clone();
        threads.run(move || finisher.make_report(found));
    }

    fn make_report(&self, mut found: CollectedResults) {
        found.artifacts.usage.clone_from(&self.usage);
        let assignment = found.assignment();
        let FinishedReport { parcel, on_disk } = finish::make_report(&self.preparer.node, found);
        let agent = self.agent.clone();
        let finished = AgentEvent::Finished { parcel, on_disk };
        let Some((check, runtime)) = self.check.clone() else { return agent.do_send(finished) };
        self.preparer.finish_steps.begin(assignment.fence, FinishStep::CheckingNode);
        // The attempt keeps its resources during the health check, so the leader learns of a failure before it can
        // place another run here.
        runtime.spawn(async move {
            if check.run(CheckOccasion::After(assignment)).await.is_some() {
                agent.do_send(AgentEvent::OperatorChecked);
            }
            agent.do_send(finished);
        });
    }
}

/// Runs `work`, and returns a panic as an error, so that a bug triggered by one attempt ends only that attempt.
fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, CaughtPanic> {
    catch_unwind(AssertUnwindSafe(work)).map_err(CaughtPanic)
}

struct CaughtPanic(Box<dyn Any + Send>);

impl fmt::Display for CaughtPanic {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.0.downcast_ref::<String>().map(String::as_str);
        out.write_str(text.or(self.0.downcast_ref::<&str>().copied()).unwrap_or("the worker panicked"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_preparation_that_panics_fails_its_attempt() {
        let failure = fail_on_panic(async { panic!("on purpose") }).await.unwrap_err();
        let reason = "the worker failed while it prepared the run: on purpose".to_owned();
        assert_eq!(failure.end, End::System { reason });
    }
}
