//! Prepares an attempt: its job, its environment, its contents and its folder.

mod container;
mod contents;
mod disk;
mod environment;
mod folder;
mod input_paths;
mod own_packages;
mod package_version;
mod secrets;
mod submitting_shell;
mod user;
mod user_cache;

use std::sync::{Arc, Mutex, MutexGuard};

use tidegate_keeper::strict_script::{ScriptOutcome, ScriptState};
use tidegate_launch::{container::NOT_STARTED, ranks::RanksFiles};
use tidegate_store::Digest;
use tidegate_types::message::{Assignment, End};
use tidegate_wire::bulk::SecretText;
use tidegate_wire::note::{Note, NoteKind, NoteKinds};

use crate::{
    attempts::{AttemptRecord, Finish, PreparationFailure, Prepared},
    checkpoint::{FetchedCheckpoint, NodeCheckpoints},
    config::WorkerConfig,
    data::{self, TransferStatus},
    environments::{ChosenEnvironment, NodeEnvironments},
    folder::WorkerFolder,
    job::{JobCache, NodeVariables, ParsedBody, diagnose_start_failure},
    link::{Cache, LeaderClient},
    run_api::RunApi,
    tenants::Tenants,
};

use contents::FetchedContents;
pub(crate) use contents::{FolderFailure, folder_failure, write as write_tree};
pub(crate) use disk::DiskShortages;
use secrets::SecretValues;
pub(crate) use submitting_shell::RecentShell;
use submitting_shell::SubmittingShell;
pub(crate) use user::KeeperAbilities;

/// The node's state and services that the preparations of all attempts share.
#[derive(Debug)]
pub(crate) struct Preparer {
    pub(crate) node: WorkerFolder,
    pub(crate) config: WorkerConfig,
    pub(crate) base: NodeVariables,
    pub(crate) environments: NodeEnvironments,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) keeper: Mutex<KeeperAbilities>,
    pub(crate) bodies: Mutex<JobCache>,
    pub(crate) cache: Cache,
    pub(crate) shortages: DiskShortages,
    pub(crate) finish_steps: crate::finish::FinishSteps,
    pub(crate) excesses: crate::excesses::FileExcesses,
    pub(crate) recent_shell: RecentShell,
    pub(crate) checkpoints: NodeCheckpoints,
    pub(crate) remote: LeaderClient,
    pub(crate) api: Arc<RunApi>,
    /// Whether the worker is root, so that its runs can change even read-only files.
    pub(crate) is_root: bool,
}

/// Why a preparation failed, with the environment if that was known.
struct GatherFailure {
    end: End,
    chosen: Option<Box<ChosenEnvironment>>,
}

impl From<End> for GatherFailure {
    fn from(end: End) -> Self {
        Self { end, chosen: None }
    }
}

/// Everything that an attempt needs from elsewhere.
#[derive(Debug)]
pub(crate) struct AttemptInputs {
    parsed: ParsedBody,
    chosen: ChosenEnvironment,
    contents: FetchedContents,
    secrets: SecretValues,
    shell: SubmittingShell,
    gang_key: Option<SecretText>,
    data: TransferStatus,
    checkpoint: FetchedCheckpoint,
}

impl Preparer {
    /// Returns everything that an attempt needs, or `None` unless all of it is available without waiting.
    pub(crate) fn available(&self, assignment: &Assignment) -> Option<AttemptInputs> {
        let parsed = self.bodies().get(&assignment.body)?;
        let job = parsed
            .as_ref()
            .as_ref()
            .ok()
            .filter(|job| job.is_self_contained() && SecretValues::are_absent(&job.spec))?;
        if job.checkpoint(assignment).is_some()
            || assignment.checkpoint.is_some()
            || assignment.gang.is_some()
            || job.spec.tidegate.data.is_some()
            || job.spec.tidegate.checkpoint_dir.is_some()
            || job.spec.program.is_session()
            || job.spec.tidegate.keep_saves.is_some()
            || job.spec.fork.is_some()
            || job.spec.tidegate.checkpoint_shared.is_some()
        {
            return None;
        }
        let chosen = self.environments.available(&job.spec.environment)?.ok()?;
        let shell = self.recent_shell.get(assignment, &job.spec)?;
        let contents = FetchedContents::default();
        let secrets = SecretValues::default();
        Some(AttemptInputs {
            parsed,
            chosen,
            contents,
            secrets,
            shell,
            gang_key: None,
            data: TransferStatus::default(),
            checkpoint: FetchedCheckpoint::default(),
        })
    }

    /// Waits for everything that an attempt needs from elsewhere. Safe to cancel.
    pub(crate) async fn gather(&self, assignment: &Assignment) -> Result<AttemptInputs, PreparationFailure> {
        let gathered = self.try_gather(assignment).await;
        gathered.map_err(|failed| refusal(assignment, failed))
    }

    async fn try_gather(&self, assignment: &Assignment) -> Result<AttemptInputs, GatherFailure> {
        let parsed = self.load_body(assignment).await?;
        let job =
            parsed.as_ref().as_ref().map_err(|reason| End::CannotStart { reason: reason.to_string() })?;
        tracing::debug!("finding or building the environment");
        let chosen = self.choose_environment(assignment, &job.spec).await?;
        let failed = |end: End| GatherFailure { end, chosen: Some(Box::new(chosen.clone())) };
        tracing::debug!("fetching code and inputs");
        let contents = contents::fetch(self, job, assignment).await.map_err(failed)?;
        let checkpoint = FetchedCheckpoint::fetch(self, job, assignment).await.map_err(failed)?;
        let data = data::stage(self, assignment, &job.spec).await.map_err(failed)?;
        let secrets = SecretValues::fetch(&self.remote, assignment, &job.spec).await.map_err(failed)?;
        let shell =
            self.recent_shell.get_or_fetch(&self.remote, assignment, &job.spec).await.map_err(failed)?;
        let gang_key = secrets::fetch_gang_key(&self.remote, assignment).await.map_err(failed)?;
        Ok(AttemptInputs { parsed, chosen, contents, secrets, shell, gang_key, data, checkpoint })
    }

    /// Creates the folder of an attempt from what was `gathered`. Returns `None` if the cache has evicted some of it
    /// since. This function blocks.
    pub(crate) fn make_folder(
        &self,
        assignment: &Assignment,
        gathered: &AttemptInputs,
    ) -> Option<Result<Prepared, PreparationFailure>> {
        let made = match gathered.parsed.as_ref() {
            Ok(job) => self.make(assignment, job, gathered),
            Err(reason) => Err(End::CannotStart { reason: reason.to_string() }.into()),
        };
        match made {
            Ok(prepared) => Some(Ok(prepared)),
            Err(FolderFailure::Dropped) => None,
            Err(FolderFailure::End(end)) => {
                self.note_if_disk_is_full(assignment.fence, gathered.contents.total_bytes());
                let failed = GatherFailure { end, chosen: Some(Box::new(gathered.chosen.clone())) };
                Some(Err(refusal(assignment, failed)))
            }
        }
    }

    async fn load_body(&self, assignment: &Assignment) -> Result<ParsedBody, End> {
        if let Some(parsed) = self.bodies().get(&assignment.body) {
            return Ok(parsed);
        }
        let bytes = self.remote.get(Digest::from(assignment.body), tidegate_spec::FILE_LIMIT).await;
        let bytes = bytes.map_err(|error| error.end_of_fetch("the run's specification"))?;
        let mut bodies = self.bodies();
        bodies.put(assignment.body, &bytes);
        let missing =
            || End::System { reason: "the run's specification does not match its digest".to_owned() };
        bodies.get(&assignment.body).ok_or_else(missing)
    }

    /// Returns notes that explain a failed `tidegate.prepare`, or an exit code by which shells report that a program
    /// could not be started. The list is empty if the reason is unknown.
    pub(crate) fn diagnose_start_failure(&self, finish: &Finish) -> Vec<String> {
        if matches!(finish.ending.end, End::Exited { .. })
            && let Some(note) = self.describe_failed_preparation(finish)
        {
            return vec![note];
        }
        if !matches!(finish.ending.end, End::Exited { code: 126 | 127 }) {
            return Vec::new();
        }
        let Some(parsed) = self.bodies().get(&finish.assignment.body) else { return Vec::new() };
        let folder = self.node.attempt(finish.assignment.fence);
        let (Ok(job), Ok(_acting)) = (parsed.as_ref(), folder.act_as_owner()) else { return Vec::new() };
        diagnose_start_failure(&job.spec.command, &folder.work())
    }

    /// Returns a note if the run ended before its command because the job's `tidegate.prepare` failed, and otherwise
    /// `None`.
    fn describe_failed_preparation(&self, finish: &Finish) -> Option<String> {
        let folder = self.node.attempt(finish.assignment.fence);
        let _acting = folder.act_as_owner().ok()?;
        match ScriptOutcome::of_preparation(&folder.work()).state() {
            ScriptState::Incomplete { failed } => {
                let place = failed.map(|line| format!(" at `{line}`")).unwrap_or_default();
                Some(format!(
                    "the preparation (`tidegate.prepare`) failed{place}, so the command was not started"
                ))
            }
            ScriptState::None | ScriptState::Done(_) => None,
        }
    }

    /// Corrects the end of an attempt that timed out in `tidegate.prepare`, before its command.
    pub(crate) fn explain_timeout(&self, finish: &mut Finish) {
        if finish.ending.end == End::TimedOut && self.describe_failed_preparation(finish).is_some() {
            // Use exit code 124, like the `timeout` command.
            finish.ending.end = End::Exited { code: 124 };
            let note = "the preparation (`tidegate.prepare`) was stopped incomplete at its time limit, so the command was not \
                        started; `tidegate.prepare_timeout` allows it more time, up to the pool's `limits.time`";
            finish.notes.push(Note::new(NoteKind::PreparationTimeout, note));
        }
    }

    /// Adds to `finish` what the launchers of containers and of distributed runs have reported.
    pub(crate) fn add_launchers_reports(&self, finish: &mut Finish) {
        let may_have_ranks = || {
            let parsed = self.bodies().get(&finish.assignment.body);
            parsed.is_none_or(|job| {
                // A batch script that succeeds can still have failed steps to report.
                job.as_ref()
                    .as_ref()
                    .is_ok_and(|job| job.spec.distribution.is_some() || job.spec.tidegate.slurm.is_some())
            })
        };
        let may_have_report = finish.ending.end != End::Succeeded || may_have_ranks();
        if finish.assignment.gang.is_none() && (finish.record.is_none() || !may_have_report) {
            return;
        }
        let folder = self.node.attempt(finish.assignment.fence);
        // Switching to the folder's owner fails only if the folder is gone.
        let Ok(_acting) = folder.act_as_owner() else { return };
        if finish.ending.end == (End::Exited { code: NOT_STARTED })
            && let Some(reason) = container::container_files(&folder).failure()
        {
            finish.ending.end = End::CannotStart { reason };
            return;
        }
        let report = RanksFiles::new(folder.files()).read_report();
        finish.notes.extend(
            report
                .note
                .map(|text| Note { kind: report.note_kind.unwrap_or_else(|| NoteKind::infer(&text)), text }),
        );
        finish
            .notes
            .extend(report.failed_steps.into_iter().map(|text| Note { kind: NoteKind::Detail, text }));
        if report.is_requeued {
            finish.ending.end = End::GivenBack { reason: "the script called `scontrol requeue`".to_owned() };
        }
        if let (Some(reason), End::Exited { .. }) = (report.system, &finish.ending.end) {
            finish.ending.end = End::System { reason };
        }
    }

    pub(crate) fn bodies(&self) -> MutexGuard<'_, JobCache> {
        tidegate_os::locked(&self.bodies)
    }
}

fn refusal(assignment: &Assignment, failed: GatherFailure) -> PreparationFailure {
    let record = failed.chosen.map(|chosen| Arc::new(record(assignment, &[], &chosen)));
    PreparationFailure { end: failed.end, record }
}

/// Builds the record that a later agent needs to finish the attempt.
fn record(
    assignment: &Assignment,
    outputs: &[crate::job::OutputPlan],
    chosen: &ChosenEnvironment,
) -> AttemptRecord {
    AttemptRecord {
        assignment: assignment.clone(),
        outputs: outputs
            .iter()
            .filter(|output| !output.is_remote)
            .map(|output| output.name.clone())
            .collect(),
        environment: chosen.name.clone(),
        notes: Vec::new(),
        note_kinds: NoteKinds::default(),
        checkpoint_caveat: None,
        purpose: None,
        has_lent_directory: false,
        stall_ignores_output: false,
        has_default_grace: false,
        checkpoint_dir: None,
        has_code_files: false,
        stable_work: None,
        prepared_at: None,
        scratch: Vec::new(),
    }
}
