//! Selects the outputs of a run to download.

use super::local_files::is_backup;
use crate::error::CliError;
use crate::output::note;
use crate::printable::one_line;
use crate::run_files::DEFAULT_CHECKPOINT_PATH;
use crate::table::cut;
use anyhow::{Context as _, anyhow};
use serde::Serialize;
use std::collections::HashSet;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use tidegate_api::{OutputList, OutputView, PathList, TrackedRun};
use tidegate_client::{BlobDownload, Client, SharedServerBlobs};
use tidegate_store::checkpoint::{CheckpointRecord, OTHER_RUN};
use tidegate_store::{
    Digest, FileTimes, FolderTree, LocalPaths, MAX_TREE_BYTES, ResumableSource, StoreError, is_placeholder,
};

/// What a download is to write and remove.
#[derive(Default)]
pub(super) struct DownloadPlan {
    pub(super) outputs: Vec<DownloadOutput>,
    /// The paths that the run has deleted, with the folder that stands for its working directory.
    pub(super) deletions: Vec<(PathBuf, PathList)>,
    /// The topics of the notes that were printed, each of which is given once for all elements of a run.
    pub(super) noted: BTreeSet<(String, &'static str)>,
}

impl DownloadPlan {
    pub(super) fn note_once(&mut self, run: &str, topic: &'static str, text: Option<String>) {
        if let Some(text) = text
            && self.noted.insert((run.to_owned(), topic))
        {
            note(text);
        }
    }
}

/// An output and its target folder.
#[derive(Serialize)]
pub(super) struct DownloadOutput {
    #[serde(flatten)]
    pub(super) output: OutputView,
    /// The number of the element, or `None` if the run is not an array.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) element: Option<u32>,
    #[serde(rename = "folder")]
    pub(super) place: PathBuf,
    /// Whether this is the run's checkpoint. The name is not enough to tell, because a job may also have an output
    /// called `checkpoint`.
    #[serde(skip)]
    pub(super) is_checkpoint: bool,
    /// The local files that `--update` replaces.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) replaced: Vec<PathBuf>,
    /// The local files that `--workdir` removes. Only the first output lists them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) removed: Vec<PathBuf>,
    /// The backups of those replaced and removed files of which Tidegate has no copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) kept: Vec<PathBuf>,
    /// A directory of the output that is left out, because the checkpoint takes its place.
    #[serde(skip)]
    pub(super) superseded: Option<String>,
}

impl DownloadOutput {
    pub(super) fn new(output: OutputView, element: Option<u32>, place: PathBuf) -> DownloadOutput {
        DownloadOutput {
            output,
            element,
            place,
            is_checkpoint: false,
            replaced: Vec::new(),
            removed: Vec::new(),
            kept: Vec::new(),
            superseded: None,
        }
    }

    /// Lists the artifacts and logged models of a tracked run, with target folders below `folder`.
    pub(super) fn list_logged(
        client: &Client,
        run: &TrackedRun,
        folder: &Path,
    ) -> Result<Vec<DownloadOutput>, CliError> {
        let placed = |output: OutputView| {
            let place = folder.join(&output.name);
            DownloadOutput::new(output, run.element, place)
        };
        Ok(client.artifact_folders(&run.id, true)?.into_iter().map(placed).collect())
    }
}

#[derive(Clone, Copy)]
pub(super) enum OutputSelection<'a> {
    All,
    Nothing,
    /// The folders `outputs` and `logs`, or all other outputs if the run has neither.
    Default,
    Named(&'a str),
}

impl OutputSelection<'_> {
    /// Returns the selected outputs and the checkpoint of one element, with target folders below `folder`. Adds the
    /// names of all of the element's outputs to `names`.
    pub(super) fn select_for_element(
        self,
        list: OutputList,
        element: Option<u32>,
        folder: &Path,
        names: &mut BTreeSet<String>,
    ) -> Vec<DownloadOutput> {
        names.extend(list.items.iter().map(|output| output.name.clone()));
        let has_default = list.items.iter().any(|output| output.name == "default");
        let is_wanted = |output: &OutputView| match self {
            OutputSelection::All => true,
            OutputSelection::Nothing => false,
            OutputSelection::Default => !has_default || output.name == "default",
            OutputSelection::Named(name) => output.name == name,
        };
        let found = list.items.into_iter().filter(is_wanted).map(|output| {
            // As in the Azure ML client: `default` goes to the folder itself, the others to `named/NAME`.
            let place = match output.name.as_str() {
                "default" => folder.to_owned(),
                name => folder.join("named").join(name),
            };
            DownloadOutput::new(output, element, place)
        });
        let checkpoint = |output| DownloadOutput {
            is_checkpoint: true,
            ..DownloadOutput::new(output, element, folder.join(DEFAULT_CHECKPOINT_PATH))
        };
        found.chain(list.checkpoint.map(checkpoint)).collect()
    }
}

/// The files of an output.
#[derive(Default)]
pub(super) struct OutputFiles {
    pub(super) tree: FolderTree,
    pub(super) times: Option<FileTimes>,
    /// The name of the datastore that holds a checkpoint's contents, or empty if there is none. `objects` maps each
    /// digest to its path in this datastore.
    store: String,
    objects: BTreeMap<Digest, String>,
}

/// Reads the file contents of an output, either from the server's blobs or from a checkpoint's datastore.
pub(super) struct OutputContents<'a> {
    pub(super) files: &'a OutputFiles,
    pub(super) blobs: &'a SharedServerBlobs<'a>,
}

impl ResumableSource for OutputContents<'_> {
    fn read_from(&self, digest: &Digest, offset: u64) -> Result<Option<Box<dyn Read + '_>>, StoreError> {
        let Some(object) = self.files.objects.get(digest) else {
            return self.blobs.read_from(digest, offset);
        };
        self.blobs.read_data_file(&self.files.store, object, offset).map(Some)
    }

    fn report_damage(&self, digest: &Digest) -> Result<(), StoreError> {
        if self.files.objects.contains_key(digest) { Ok(()) } else { self.blobs.report_damage(digest) }
    }
}

/// Downloads the list of files in an output. Of a checkpoint, it selects `only` this file or directory.
pub(super) fn fetch_files(
    client: &Client,
    found: &mut DownloadOutput,
    only: Option<&str>,
) -> Result<OutputFiles, CliError> {
    let output = &found.output;
    let of_output = || format!("output {}", output.name);
    let bytes = list_blob(client, &of_output(), output.tree.parse().map_err(anyhow::Error::from)?)?;
    let tree = FolderTree::decode(&bytes).with_context(of_output)?;
    if let Some(path) = &found.superseded {
        let tree = tree.without_part(path).with_context(of_output)?;
        found.output.files = tree.files().count() as u64;
        found.output.bytes = tree.total_bytes();
        return Ok(OutputFiles { tree, ..OutputFiles::default() });
    }
    if !found.is_checkpoint {
        return Ok(OutputFiles { tree, ..OutputFiles::default() });
    }
    let description = CheckpointRecord::find_description(&tree).with_context(of_output)?;
    let description = description.map(|digest| list_blob(client, &of_output(), digest)).transpose()?;
    let record =
        CheckpointRecord::decode(&tree, description.as_deref(), OTHER_RUN).with_context(of_output)?;
    let mut save = record.saves.into_iter().next().unwrap_or_default();
    if let Some(only) = only.map(|path| path.trim_start_matches("./")) {
        let names: Vec<String> =
            save.entries.iter().map(|entry| entry.path.clone()).filter(|path| !path.contains('/')).collect();
        save.entries.retain(|entry| Path::new(&entry.path).starts_with(only));
        if save.entries.iter().all(|entry| entry.content().is_none()) {
            let names = format_names(&names);
            return Err(CliError::Usage(format!(
                "the checkpoint has no regular file at `{only}`; it has {names}"
            )));
        }
    }
    let (tree, times) = save.directory_tree().with_context(of_output)?;
    (found.output.files, found.output.bytes) = (tree.files().count() as u64, tree.total_bytes());
    Ok(OutputFiles {
        tree,
        times: Some(times),
        store: record.store.unwrap_or_default(),
        objects: save.objects(),
    })
}

/// Names the entries of `place` that the checkpoint `tree` lacks, since a program may take them for a later save.
pub(super) fn note_leftovers(tree: &FolderTree, place: &Path) {
    let entries = std::fs::read_dir(place).into_iter().flatten().flatten();
    let mut names: Vec<String> =
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    let local = LocalPaths::of(tree);
    let own: HashSet<&str> = tree.entries().iter().map(|entry| local.get(&entry.path)).collect();
    names.retain(|name| !own.contains(name.as_str()) && !is_backup(name) && !is_placeholder(name));
    names.sort();
    if !names.is_empty() {
        note(format_args!(
            "{} also has {}, which this checkpoint lacks",
            place.display(),
            format_names(&names)
        ));
    }
}

fn format_names(names: &[String]) -> String {
    cut(&one_line(&names.join(", ")), 200)
}

/// Downloads a blob that contains a file list, and verifies it against `digest`. `what` names the owner of the files in
/// error messages.
pub(crate) fn list_blob(client: &Client, what: &str, digest: Digest) -> Result<Vec<u8>, CliError> {
    let mut bytes = Vec::new();
    BlobDownload::open(client, &digest, 0)?.take(MAX_TREE_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(
        |error| CliError::Unreachable(format!("the download of {what} was interrupted: {error}; try again")),
    )?;
    if Digest::of(&bytes) != digest {
        return Err(anyhow!("the received file list of {what} does not match its digest").into());
    }
    Ok(bytes)
}
