//! Stores the snapshots of an attempt.
//!
//! The *saver* takes the snapshots, and a `SaverTurn` is exclusive access to it, whose `with` runs blocking work on another
//! thread. A *record* lists the stored snapshots. A *session* is an interactive run.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use tidegate_os::locked;
use tidegate_types::ids::{ContentId, Fence};
use tidegate_wire::note::Note;
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

use super::{
    CheckpointError, CheckpointNews, CopyOutcome, SaveActivity,
    limit::{fetch_limit, report_excess, withdraw_excess},
    mirror::MirrorPass,
    new_save::NewSave,
    pins::update_divergence,
    saver::CheckpointSaver,
    verdict::{PendingSnapshot, SaveProgress},
};
use crate::{prepare::Preparer, threads::spawn_blocking};

/// How often an upload checks that its linked files are unchanged.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(3);
/// How long to wait for the controllers to acknowledge a save before old files in a datastore are deleted. After a
/// timeout, the deletion is left to the next save.
const ACKNOWLEDGE_WITHIN: Duration = Duration::from_secs(10);
/// How often a run that has too many files asks whether its limit has changed.
const LIMIT_INTERVAL: Duration = Duration::from_secs(5);
/// The topic of the warning that saves are failing.
const FAILING: &str = "failing";

/// A callback that reports a checkpoint to the controllers.
pub(super) type Announce<'a> = dyn Fn(CheckpointNews) + Send + Sync + 'a;

/// Exclusive access to an attempt's saver.
pub(super) struct SaverTurn<'a> {
    pub(super) preparer: &'a Arc<Preparer>,
    fence: Fence,
    pub(super) saver: &'a mut Option<Box<CheckpointSaver>>,
    kept: watch::Receiver<Option<ContentId>>,
    pub(super) announce: &'a Announce<'a>,
}

/// Stores what the command saves, until the sender of `ended` is dropped. An upload that is in progress then is still
/// completed.
///
/// Checks once a second. `command` is the command's process id, if known, and `announce` reports to the leader.
pub(crate) fn store_while_running(
    preparer: Arc<Preparer>,
    fence: Fence,
    command: Option<u32>,
    announce: Box<Announce<'static>>,
    mut ended: oneshot::Receiver<()>,
) -> impl Future<Output = ()> {
    let attempt = preparer.checkpoints.attempt(fence);
    async move {
        let mut limit_asked = None;
        let mut is_restarting = false;
        loop {
            let mut saver = attempt.saver.lock().await;
            if has_ended(&mut ended) {
                return;
            }

            // Take a snapshot if one is due, and store it. A session's files are copied instead.
            let mut turn = SaverTurn::new(&preparer, fence, &mut saver, &*announce);
            let started = Instant::now();
            let requests = std::mem::take(&mut *locked(&attempt.copy_requests));
            let pass = if requests.is_empty() { MirrorPass::Periodic } else { MirrorPass::Requested };
            let result = match turn.with(move |saver| saver.capture_running(command)).await {
                // Discard this save if the command has exited, unless the program has declared it complete: the exit may have
                // closed a half-written file, which the final save handles better. Dropping it deletes files, which blocks.
                Ok(Some(new)) if !new.is_declared() && has_ended(&mut ended) => {
                    let _has_panicked = spawn_blocking(move || drop(new)).await;
                    return;
                }
                Ok(Some(pending)) => turn.store_pending(pending).await,
                Ok(None) if turn.saver.as_ref().is_some_and(|saver| saver.ledger.record.is_session) => {
                    turn.store(Box::new(move |saver| saver.mirror_running(pass, command))).await
                }
                // Nothing is new, but a new leader may lack files that were stored before.
                Ok(None) => turn.resend_missing().await,
                Err(error) => Err(error),
            };

            // Reply to those who have asked for a copy of a session. If the run's files exceed its size limit, warn the owner
            // and ask whether the limit has changed.
            turn.answer(requests, result.as_ref().err()).await;
            turn.watch_limit(&mut limit_asked).await;

            // A program that appends to its restored files without reading them is repeating its work. Ask, only once, to
            // restart it without them.
            if !is_restarting
                && turn.saver.as_ref().is_some_and(|saver| saver.restored.are_only_appended_to())
            {
                is_restarting = true;
                announce(CheckpointNews::NeedsCleanStart);
            }

            let pause = match result {
                Ok(()) => Duration::ZERO,
                Err(error) => turn.report_failure(&error, started),
            };
            drop(saver);
            sleep(pause).await;

            // Align checks to whole seconds, so that all instances see the same save even if there are several per
            // second.
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            sleep(Duration::from_nanos((1_000_000_000 - now.subsec_nanos()).into())).await;
        }
    }
}

/// Returns `true` if the command has ended, which `ended` shows by no longer being pending.
fn has_ended(ended: &mut oneshot::Receiver<()>) -> bool {
    ended.try_recv() != Err(oneshot::error::TryRecvError::Empty)
}

pub(super) type MakeSave =
    Box<dyn FnOnce(&mut CheckpointSaver) -> Result<Option<NewSave>, CheckpointError> + Send>;

impl<'a> SaverTurn<'a> {
    pub(super) fn new(
        preparer: &'a Arc<Preparer>,
        fence: Fence,
        saver: &'a mut Option<Box<CheckpointSaver>>,
        announce: &'a Announce<'a>,
    ) -> Self {
        let kept = preparer.checkpoints.find(fence).unwrap_or_default().kept.subscribe();
        Self { preparer, fence, saver, kept, announce }
    }

    /// Tells the owner while the run has more than its limit allows, and follows changes of that limit. `asked` is when the
    /// controllers were last asked for it, or `None` if the files fit.
    async fn watch_limit(&mut self, asked: &mut Option<Instant>) {
        let Some(saver) = self.saver.as_ref() else { return };
        let assignment = saver.attempt.assignment.clone();

        if saver.excess.is_none() {
            if asked.take().is_some() {
                withdraw_excess(self.preparer, &assignment);
                saver.log("the whole working directory is stored again");
            }
            return;
        }
        if asked.is_some_and(|asked| asked.elapsed() < LIMIT_INTERVAL) {
            return;
        }

        // The limit may have been changed before the run has passed it.
        self.update_limit().await;
        let excess = self.with(|saver| Ok(saver.list()?.excess)).await;
        let (Ok(Some(excess)), Some(saver)) = (excess, self.saver.as_ref()) else { return };

        let text = excess.describe(&assignment.run);
        report_excess(self.preparer, &assignment, &text);
        let is_first_report = asked.replace(Instant::now()).is_none();
        if is_first_report {
            saver.log(&text);
        }
    }

    /// Adopts the present `keep_files` and `scratch` of the run, if a controller answers.
    pub(super) async fn update_limit(&mut self) {
        let Some(saver) = self.saver.as_mut() else { return };
        let Some(limit) = fetch_limit(self.preparer, &saver.attempt.assignment).await else { return };
        let Some(attempt) = self.preparer.checkpoints.find(self.fence) else { return };
        *locked(&attempt.limit) = Some(limit);
        if let Some(copy) = saver.ledger.working_copy.as_mut().map(Arc::make_mut) {
            let code = std::mem::take(&mut copy.rules.code);
            copy.rules = self.preparer.checkpoints.find_rules(&saver.attempt, code);
        }
    }

    /// Runs `work` with the saver on a blocking thread, and returns its result.
    pub(super) async fn with<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut CheckpointSaver) -> Result<T, CheckpointError> + Send + 'static,
    ) -> Result<T, CheckpointError> {
        let mut saver = self.take_saver().await?;
        let (result, saver) =
            spawn_blocking(move || (work(&mut saver), saver)).await.map_err(io::Error::from)?;
        *self.saver = Some(saver);
        self.publish(false);
        result
    }

    fn publish(&self, is_sending: bool) {
        let attempts = locked(&self.preparer.checkpoints.attempts);
        if let (Some(attempt), Some(saver)) = (attempts.get(&self.fence), self.saver.as_ref()) {
            *locked(&attempt.activity) = SaveActivity {
                last_write: saver.timer.last_write,
                is_sending,
                times: Some(saver.ledger.times),
                startup_millis: saver.ledger.record.startup_millis,
            };
        }
    }

    async fn take_saver(&mut self) -> io::Result<Box<CheckpointSaver>> {
        if let Some(saver) = self.saver.take() {
            return Ok(saver);
        }
        let preparer = self.preparer.clone();
        let fence = self.fence;
        let saver =
            spawn_blocking(move || CheckpointSaver::load(&preparer, preparer.node.attempt(fence))).await??;
        // Announce the stored checkpoint again, because a previous agent may have died before reporting it.
        if let Some(news) = saver.ledger.describe_record() {
            (self.announce)(news);
        }
        Ok(Box::new(saver))
    }

    /// Answers the `requests` for the copy that has just been made, once the controllers have recorded it.
    async fn answer(&mut self, requests: Vec<oneshot::Sender<CopyOutcome>>, error: Option<&CheckpointError>) {
        if requests.is_empty() {
            return;
        }
        let content = self.saver.as_ref().and_then(|saver| saver.ledger.content);
        let outcome = match error {
            Some(error) => CopyOutcome::Failed(error.to_string()),
            None if self.wait_until_kept(content).await => CopyOutcome::Stored,
            None => CopyOutcome::Failed("the leader has not recorded them".to_owned()),
        };
        for request in requests {
            let _has_given_up = request.send(outcome.clone());
        }
    }

    /// Returns `false` if the controllers do not acknowledge the record `content` in time.
    async fn wait_until_kept(&mut self, content: Option<ContentId>) -> bool {
        timeout(ACKNOWLEDGE_WITHIN, self.kept.wait_for(|kept| *kept == content)).await.is_ok()
    }

    /// Reports a failed save, and returns the pause before the next try.
    fn report_failure(&mut self, error: &CheckpointError, started: Instant) -> Duration {
        tracing::warn!(%error, "cannot store a checkpoint; trying again");
        match (self.saver.as_mut(), error) {
            // Retry at once, and have the next snapshot copy the overwritten file.
            (Some(saver), CheckpointError::Overwritten(path)) => {
                saver.overwritten.insert(path.clone());
                return Duration::ZERO;
            }
            (Some(saver), _) => {
                let text =
                    format!("the newest checkpoint is not stored, and would be lost with the node: {error}");
                saver.warn_once(FAILING, Note::detail(text));
            }
            (None, _) => {}
        }
        started.elapsed().clamp(RETRY_AFTER, RETRY_AFTER * 10)
    }

    /// Tells the leader of a save before it is read and uploaded, so that a run which is to yield stops at once.
    async fn store_pending(&mut self, pending: PendingSnapshot) -> Result<(), CheckpointError> {
        let is_failing = self.saver.as_ref().is_some_and(|saver| saver.notes.contains_key(FAILING));
        if let SaveProgress::StopPoint(age) = pending.progress
            && !is_failing
        {
            (self.announce)(CheckpointNews::Captured(age));
        }
        self.store(Box::new(move |saver| saver.make_save(pending, None))).await
    }

    /// Makes a save with `make`, sends it, and reports it to the leader.
    pub(super) async fn store(&mut self, make: MakeSave) -> Result<(), CheckpointError> {
        // Find out whether the run's loss has stopped being finite, since the last saves before that must be kept.
        let mut saver = self.take_saver().await?;
        if !saver.ledger.record.is_session {
            update_divergence(self.preparer, &saver.attempt.assignment, &mut saver.ledger.record.diverged_at)
                .await;
        }
        *self.saver = Some(saver);

        let Some(new) = self.with(make).await?.map(Arc::new) else { return self.resend_missing().await };
        let is_sending = true;
        self.publish(is_sending);
        let sent = self.send(&new).await;

        // Adopt the save's ledger, which says what is stored. The closure owns the save and checks `sent` itself, so that the
        // save is dropped on another thread even after a failure: deleting the last links to large files takes time.
        let commit = move |saver: &mut CheckpointSaver| {
            sent?;
            if saver.notes.remove(FAILING).is_some() {
                saver.log("checkpoints are stored again");
            }
            if let Err(error) = saver.commit(new.ledger.clone()) {
                tracing::warn!(%error, "cannot note a checkpoint for a later agent");
            }
            Ok(())
        };
        self.with(commit).await?;

        // A save counts only if the leader also has the files that earlier saves have stored.
        self.resend_missing().await?;
        let Some(saver) = self.saver.as_mut() else { return Ok(()) };
        if let Some(news) = saver.ledger.describe_record() {
            (self.announce)(news);
        }

        // Old contents leave the datastore only once the controllers have acknowledged a record that does not need them.
        // `content` is the id of the new record, and `self.kept` that of the last one acknowledged. After a timeout, the next
        // save deletes them.
        let content = saver.ledger.content;
        let Some(datastore) = &mut saver.ledger.datastore else { return Ok(()) };
        let is_kept = timeout(ACKNOWLEDGE_WITHIN, self.kept.wait_for(|kept| *kept == content)).await.is_ok();
        if is_kept
            && let Err(error) = datastore.delete_unused(self.preparer, self.fence, &saver.ledger.record).await
        {
            let text = format!("old checkpoints stay in the datastore: {error}");
            saver.warn_once("deleting", Note::detail(text));
        }
        Ok(())
    }

    /// Uploads the contents of `new`. If one of its files has been overwritten, that is the error.
    async fn send(&self, new: &Arc<NewSave>) -> Result<(), CheckpointError> {
        check(new).await?;
        if let (Some(datastore), Some(objects)) = (&new.ledger.datastore, &new.objects) {
            let sent = datastore.upload(self.preparer, self.fence, objects.clone()).await;
            // Check that the files did not change during the upload: unlike the controllers, a datastore verifies no
            // digest.
            check(new).await.and(sent)?;
        }

        // Keep checking during the upload: the controllers refuse an overwritten file, and the upload would retry it in vain.
        let mut sending = std::pin::pin!(self.preparer.remote.put(&new.contents));
        loop {
            match timeout(CHECK_INTERVAL, &mut sending).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => return check(new).await.and(Err(error.into())),
                Err(_) => check(new).await?,
            }
        }
    }
}

async fn check(new: &Arc<NewSave>) -> Result<(), CheckpointError> {
    let new = new.clone();
    spawn_blocking(move || new.check()).await.map_err(io::Error::from)?
}
