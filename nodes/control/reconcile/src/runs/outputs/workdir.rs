//! Builds the one view of a run's directory: what it has written and deleted, and its checkpoint, each at its path in the
//! project. Downloads, inputs, steps, models, reuse, continuations and the portal all use it.

use super::attempts::{StoredAttempts, WorkdirChanges};
use super::starting_files::{add_included_files, yield_to_edits};
use super::{DEFAULT_OUTPUT, OutputScope, RunOutputs};
use crate::error::{ReconcileError, ReconcileFault, ReconcileResult, internal, invalid};
use crate::runs::checkpoints::{self, DatastoreObjects, RunCheckpoints};
use crate::runs::credentials::{FileAudience, remove_credentials};
use crate::runs::history;
use crate::runs::live::{self, LiveRun};
use crate::services::{Services, run_blocking};
use crate::trees::sweep::resolve::find_best_trial;
use std::collections::BTreeSet;
use tidegate_admission::may_read_private;
use tidegate_api::{OutputView, PathList, ResumePoint, WorkdirView};
use tidegate_scheduler::access::Requester;
use tidegate_store::checkpoint::{CheckpointRecord, CheckpointSave};
use tidegate_store::{Digest, FileTimes, FolderTree, TreeError, TreeUnion};
use tidegate_wire::artifacts::{Artifacts, DeletedPaths};

/// The names of the view among the outputs of a run, unless its job has an output of that name. Azure ML says `artifacts`.
const NAMES: [&str; 3] = [DEFAULT_OUTPUT, "workdir", "artifacts"];

/// Selects a state of a run's directory. The default is the latest one of all instances or elements.
#[derive(Clone, Copy, Default)]
pub struct WorkdirScope {
    pub outputs: OutputScope,
    pub save: Option<u32>,
}

/// The directory of a run, as one user may read it.
pub struct RunWorkdir {
    run: String,
    workspace: String,
    reader: String,
    changes: WorkdirChanges,
    /// The tree of the last result, which needs no storing if the view has no other files.
    stored: Option<Digest>,
    checkpoint_dir: Option<String>,
    /// The saves, the first of which belongs to `changes`.
    checkpoints: RunCheckpoints,
    /// Whether that save is a part of the directory. That of a session is not, nor that of a later attempt.
    has_checkpoint: bool,
    is_session: bool,
    objects: DatastoreObjects,
}

impl RunWorkdir {
    /// Loads the directory of `run` for `reader`. A completed sweep has that of its best trial, and a whole array has one
    /// subdirectory for each element that has ended.
    pub async fn load(
        app: &Services,
        reader: &str,
        run: &LiveRun,
        scope: WorkdirScope,
    ) -> ReconcileResult<RunWorkdir> {
        let trial = match Box::pin(find_best_trial(app, run.id)).await? {
            Some((_, trial)) => Some(live::run(app, run.workspace.clone(), trial).await?),
            None => None,
        };
        let (run, scope) = match &trial {
            Some(trial) => (trial, WorkdirScope { outputs: OutputScope::default(), ..scope }),
            None => (run, scope),
        };

        let outputs = RunOutputs::of(app, run.id, scope.outputs).await?;
        let mut workdir = if outputs.is_array {
            Box::pin(Self::load_elements(app, reader, run, scope, outputs)).await?
        } else {
            Box::pin(Self::load_one(app, reader, run, scope, outputs)).await?
        };
        if !may_read_private(&app.controller.users(), reader, &run.workspace, &run.owner) {
            workdir.changes.written = remove_credentials(app, workdir.changes.written).await?;
            workdir.checkpoints.hide_credentials(app).await?;
        }
        Ok(workdir)
    }

    fn new(reader: &str, run: &LiveRun, outputs: &RunOutputs) -> RunWorkdir {
        RunWorkdir {
            run: run.name.clone(),
            workspace: run.workspace.clone(),
            reader: reader.to_owned(),
            changes: WorkdirChanges::default(),
            stored: outputs.parts.first().and_then(|part| part.artifacts.default),
            checkpoint_dir: outputs.checkpoint_dir().map(str::to_owned),
            checkpoints: RunCheckpoints::default(),
            has_checkpoint: false,
            is_session: outputs.is_session(),
            objects: DatastoreObjects::default(),
        }
    }

    async fn load_one(
        app: &Services,
        reader: &str,
        run: &LiveRun,
        scope: WorkdirScope,
        outputs: RunOutputs,
    ) -> ReconcileResult<RunWorkdir> {
        let mut workdir = Self::new(reader, run, &outputs);
        workdir.has_checkpoint = !workdir.is_session && scope.outputs.attempt.is_none();
        let element = scope.outputs.element.unwrap_or(0);
        let mut checkpoints = match RunCheckpoints::read_as(app, Some(reader), run, element).await {
            Err(error) if matches!(*error.cause, ReconcileFault::PrivateFiles { .. }) => {
                RunCheckpoints::default()
            }
            found => found?,
        };
        if let Some(number) = scope.save {
            checkpoints = checkpoints.select(&run.name, number)?;
        }

        let attempts = StoredAttempts::load(app, run.id, scope.outputs, outputs, checkpoints).await?;
        workdir.changes = match scope.save {
            Some(_) => attempts.load_at_save(app).await?,
            None => attempts.load_latest(app).await?,
        };
        workdir.objects = attempts.checkpoints.list_objects();
        workdir.checkpoints = attempts.checkpoints;
        Box::pin(add_included_files(app, &attempts.outputs.job, &mut workdir.changes)).await?;
        workdir.avoid_own_checkpoint_path();
        Ok(workdir)
    }

    /// Gives the checkpoint another path if the program has used the default one for files of its own.
    fn avoid_own_checkpoint_path(&mut self) {
        let is_free = |path: &str| self.changes.written.get(path).is_none();
        if self.checkpoint_dir.is_none() && !is_free(checkpoints::NAME) {
            let mut paths = (2_u64..).map(|number| format!("{}_{number}", checkpoints::NAME));
            self.checkpoint_dir = paths.find(|path| is_free(path));
        }
    }

    async fn load_elements(
        app: &Services,
        reader: &str,
        run: &LiveRun,
        scope: WorkdirScope,
        outputs: RunOutputs,
    ) -> ReconcileResult<RunWorkdir> {
        if scope.save.is_some() {
            return Err(invalid(format!("each element of array {} has its own saves; name one", run.name)));
        }
        let mut workdir = RunWorkdir { checkpoint_dir: None, ..Self::new(reader, run, &outputs) };
        let id = run.id;
        let saved = history::query(app, move |history| Ok(history.list_checkpoints_by_element(id)?)).await?;
        let saved: BTreeSet<u32> = saved.into_iter().map(|(element, _)| element).collect();

        let mut union = TreeUnion::default();
        for part in &outputs.parts {
            let files = if saved.contains(&part.element) || part.attempt > 1 {
                let of_element = OutputScope { element: Some(part.element), ..scope.outputs };
                let outputs = RunOutputs::of(app, id, of_element).await?;
                let scope = WorkdirScope { outputs: of_element, save: None };
                let element = Self::load_one(app, reader, run, scope, outputs).await?;
                let files = element.build_tree()?;
                workdir.objects.extend(element.objects);
                files
            } else if let Some(digest) = part.artifacts.default {
                super::tree(app, digest).await?.0
            } else {
                FolderTree::default()
            };
            union.add_element(part.index, &files).map_err(|error| outputs.not_combined(None, &error))?;
        }

        let combined = run_blocking(move || ReconcileResult::Ok(union.finish())).await?;
        let (tree, _) = combined.map_err(|error| outputs.not_combined(None, &error))?;
        if tree.entries().len() > outputs.parts.len() {
            workdir.changes.written = tree;
        }
        Ok(workdir)
    }

    /// Returns all files, with the checkpoint at its path. Their contents may be in a datastore.
    pub fn build_tree(&self) -> ReconcileResult<FolderTree> {
        let written = &self.changes.written;
        let add_checkpoint = || {
            if !self.has_checkpoint {
                return Ok(written.clone());
            }
            let saved = self.checkpoints.saves.first().map(CheckpointSave::directory_tree).transpose()?;
            let Some((saved, _)) = saved.filter(|(saved, _)| !saved.entries().is_empty()) else {
                return Ok(written.clone());
            };
            match &self.checkpoint_dir {
                // Below `outputs/`, a result has its own version of that directory.
                Some(path) => written.without_part(path)?.overlay(path, &saved),
                None => written.overlay(checkpoints::NAME, &saved),
            }
        };
        add_checkpoint().map_err(|error| self.not_combined(&error))
    }

    /// Makes sure that the controllers have the contents of `part`, a part of [`Self::build_tree`].
    pub async fn import(&self, app: &Services, caller: &Requester, part: &FolderTree) -> ReconcileResult<()> {
        if !part.files().any(|(_, digest, _)| self.objects.paths.contains_key(&digest)) {
            return Ok(());
        }
        self.objects.import(app, caller, &self.workspace, part).await
    }

    /// Stores all files as one tree on the controllers. Returns `None` if there are none.
    pub(crate) async fn store_whole(
        &self,
        app: &Services,
        caller: &Requester,
        audience: FileAudience,
    ) -> ReconcileResult<Option<Digest>> {
        let mut tree = self.build_tree()?;
        if audience == FileAudience::Workspace {
            tree = remove_credentials(app, tree).await?;
        }
        if tree.entries().is_empty() {
            return Ok(None);
        }
        self.import(app, caller, &tree).await?;
        self.store_tree(app, &tree).await.map(Some)
    }

    /// Describes the files for a client, and stores the trees with which it fetches them. Returns the default output, the
    /// checkpoint, and how they fit together.
    pub async fn describe(self, app: &Services) -> ReconcileResult<DescribedWorkdir> {
        let WorkdirChanges { written, deleted, unlisted_deletions } = &self.changes;
        // An empty tree need not be stored, because clients fetch a tree only if it has entries.
        let is_empty = written.entries().is_empty();
        let tree = if is_empty { written.digest() } else { self.store_tree(app, written).await? };
        let default = OutputView {
            name: DEFAULT_OUTPUT.to_owned(),
            tree: tree.to_string(),
            files: written.files().count() as u64,
            bytes: written.total_bytes(),
        };

        let is_gone = |path: &&String| written.get(path.trim_end_matches('/')).is_none();
        let paths = deleted.iter().filter(is_gone).cloned().collect();
        let view = WorkdirView {
            written: OutputView { name: NAMES[1].to_owned(), ..default.clone() },
            record: self.store_record(app).await?.map(|digest| digest.to_string()),
            checkpoint_dir: self.checkpoint_dir,
            deleted: PathList { paths, unlisted: *unlisted_deletions },
            only_earlier: PathList::default(),
            rewritten: PathList::default(),
        };
        Ok(DescribedWorkdir {
            default: (!is_empty).then_some(default),
            checkpoint: self.checkpoints.store_latest(app, &self.workspace).await?,
            view: (!self.is_session).then_some(view),
        })
    }

    /// Stores a record that tells a client where the datastore has the written files, if it has any.
    async fn store_record(&self, app: &Services) -> ReconcileResult<Option<Digest>> {
        let written = &self.changes.written;
        if !written.files().any(|(_, digest, _)| self.objects.paths.contains_key(&digest)) {
            return Ok(None);
        }
        let mut snapshot = CheckpointSave::default();
        snapshot.set_working_copy(written, &FileTimes::unknown(written), &self.objects.paths);
        let (tree, mut blobs) =
            CheckpointRecord::export_whole(snapshot, self.objects.store.clone()).map_err(internal)?;
        blobs.push(tree.encode());
        self.store_blobs(app, blobs).await?;
        Ok(Some(tree.digest()))
    }

    async fn store_tree(&self, app: &Services, tree: &FolderTree) -> ReconcileResult<Digest> {
        let encoded = tree.encode();
        let digest = Digest::of(&encoded);
        if self.stored != Some(digest) {
            self.store_blobs(app, vec![encoded]).await?;
        }
        Ok(digest)
    }

    /// Stores lists of files for the reader alone, since they may name credentials.
    async fn store_blobs(&self, app: &Services, blobs: Vec<Vec<u8>>) -> ReconcileResult<()> {
        let digests = app.controller.blobs().put_many(blobs).await?;
        Ok(app.admission.note_private_access(&self.reader, &self.workspace, digests).await?)
    }

    /// Changes the `result` of a run so that a reused copy, which gets its checkpoints, has the same view.
    pub(crate) async fn add_to_result(self, app: &Services, result: &mut Artifacts) -> ReconcileResult<()> {
        let WorkdirChanges { written, deleted, unlisted_deletions } = &self.changes;
        let is_in_store = self.has_checkpoint && result.workdir.is_some_and(|workdir| workdir.is_in_store);
        if !is_in_store {
            let tree =
                if written.entries().is_empty() { None } else { Some(self.store_tree(app, written).await?) };
            if tree != result.default {
                result.workdir = None;
            }
            result.default = tree;
        }
        result.earlier = None;
        result.deleted = DeletedPaths::new(deleted.clone());
        result.deleted.unlisted += unlisted_deletions;
        Ok(())
    }

    fn not_combined(&self, error: &TreeError) -> ReconcileError {
        invalid(format!(
            "the checkpoint of run {0} cannot be combined with its other files: {error}; `tidegate download {0} --checkpoint` \
             fetches it alone",
            self.run
        ))
    }
}

/// The parts of a list of outputs that describe the directory.
pub struct DescribedWorkdir {
    pub default: Option<OutputView>,
    pub checkpoint: Option<OutputView>,
    pub view: Option<WorkdirView>,
}

/// What matters of the job that continues a run.
pub struct ContinuingJob<'a> {
    pub checkpoint_dir: Option<&'a str>,
    /// Its code, if that has changed.
    pub code: Option<FolderTree>,
}

/// Stores the state from which a new run continues `element`: its whole directory at `save`, or at its last whole save.
pub async fn store_resume_point(
    app: &Services,
    run: &LiveRun,
    element: u32,
    save: Option<u32>,
    new_job: ContinuingJob<'_>,
) -> ReconcileResult<ResumePoint> {
    let mut checkpoints = RunCheckpoints::of(app, run, element).await?;
    if let Some(number) = save {
        checkpoints = checkpoints.select(&run.name, number)?;
    }
    let scope = OutputScope { element: Some(element), attempt: None };
    let outputs = RunOutputs::of(app, run.id, scope).await?;
    let job = outputs.job.clone();
    if !outputs.is_session() {
        checkpoints = StoredAttempts::load(app, run.id, scope, outputs, checkpoints)
            .await?
            .complete_snapshot(app)
            .await?;
    }

    if let Some(snapshot) = checkpoints.saves.first_mut() {
        if let Some(code) = &new_job.code {
            yield_to_edits(app, &job, code, snapshot).await?;
        }
        if let Some(path) = new_job.checkpoint_dir {
            snapshot.adopt_checkpoint_dir(path);
        }
    }
    checkpoints.store_resume_point(app, &run.workspace).await
}

/// Splits the name of an output such as `workdir@3` into the name and the number of a save.
pub fn split_save(output: &str) -> ReconcileResult<(&str, Option<u32>)> {
    let Some((name, number)) = output.split_once('@') else { return Ok((output, None)) };
    let wrong = |_| invalid(format!("write the number of a save, as in `{name:.100}@3`"));
    Ok((name, Some(number.parse().map_err(wrong)?)))
}

/// Returns `true` if `output`, which may name a save, is one of the names of a run's directory.
pub fn is_workdir_name(output: &str) -> bool {
    NAMES.contains(&output.split('@').next().unwrap_or(output))
}
