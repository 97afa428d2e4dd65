//! Selects the outputs of a run to download.

use anyhow::{Context as _, anyhow};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use tidegate_api::{OutputList, OutputView, PathList, TrackedRun};
use tidegate_client::{BlobDownload, Client, SharedServerBlobs};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::printable::one_line;
use tidegate_console::run_files::DEFAULT_CHECKPOINT_PATH;
use tidegate_console::run_files::starting::fetch_tree;
use tidegate_console::table::cut;
use tidegate_store::checkpoint::{CheckpointRecord, CheckpointSave, OTHER_RUN};
use tidegate_store::{
    BlobVisitor, DOWNLOAD_MARKER, Digest, FileTimes, FolderTree, LocalPaths, MAX_TREE_BYTES,
    MaterializeError, ResumableSource, StoreError, is_backup_name, is_placeholder,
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
    /// The local files that `--update` removes or moves aside. Only the first output lists them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) removed: Vec<PathBuf>,
    /// The backups of those replaced and removed files of which Tidegate has no copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) kept: Vec<PathBuf>,
    /// A directory of the output that is left out, because the checkpoint takes its place.
    #[serde(skip)]
    pub(super) superseded: Option<String>,
    /// The digest of the record that says where a datastore has the output's files, if it has any.
    #[serde(skip)]
    pub(super) record: Option<String>,
    /// Whether this is a checkpoint at a path that the job or the user has named.
    #[serde(skip)]
    pub(super) is_in_project: bool,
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
            record: None,
            is_in_project: false,
        }
    }

    /// Returns `true` for the files that a run has written in its working directory, outside its checkpoint.
    pub(super) fn is_written(&self) -> bool {
        !self.is_checkpoint && self.output.name == "default"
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
    /// The working directory, with the named outputs if it has no file in `outputs` or `logs`.
    Default,
    Named(&'a str),
}

impl OutputSelection<'_> {
    /// Returns the selected outputs and the checkpoint of one element, with target folders below `folder`. Adds the
    /// names of all of the element's outputs to `names`.
    pub(super) fn select_for_element(
        self,
        client: &Client,
        list: OutputList,
        element: Option<u32>,
        folder: &Path,
        names: &mut BTreeSet<String>,
    ) -> Vec<DownloadOutput> {
        names.extend(list.items.iter().map(|output| output.name.clone()));
        let has_default = match &list.items[..] {
            [default, _, ..] if default.name == "default" && matches!(self, OutputSelection::Default) => {
                has_output_directory(client, default)
            }
            _ => false,
        };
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

fn has_output_directory(client: &Client, default: &OutputView) -> bool {
    let is_output = |path: &str| path.rsplit('/').skip(1).any(|name| ["outputs", "logs"].contains(&name));
    let tree = fetch_tree(client, &format!("tree:{}", default.tree).into());
    tree.is_none_or(|tree| tree.files().any(|(path, ..)| is_output(path)))
}

/// The files of an output.
#[derive(Default)]
pub(super) struct OutputFiles {
    pub(super) tree: FolderTree,
    pub(super) times: Option<FileTimes>,
    /// The name of the datastore that holds some of the contents, or empty if there is none. `objects` maps each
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

    fn read_batch(&self, digests: &[Digest], visit: &mut BlobVisitor<'_>) -> Result<(), MaterializeError> {
        let mut stored = digests.to_vec();
        stored.retain(|digest| !self.files.objects.contains_key(digest));
        if stored.is_empty() { Ok(()) } else { self.blobs.read_batch(&stored, visit) }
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
    let what = format!("output {}", found.output.name);
    let mut files =
        OutputFiles { tree: fetch_listed_tree(client, &what, &found.output.tree)?, ..OutputFiles::default() };
    if found.is_checkpoint {
        let (mut save, store) = fetch_save(client, &what, &files.tree)?;
        if let Some(only) = only {
            select_part(&mut save, only.trim_start_matches("./").trim_end_matches('/'))?;
        }
        let (tree, times) = save.directory_tree().context(what)?;
        files = OutputFiles { tree, times: Some(times), store, objects: save.objects() };
    } else {
        if let Some(record) = &found.record {
            let (save, store) = fetch_save(client, &what, &fetch_listed_tree(client, &what, record)?)?;
            files = OutputFiles { store, objects: save.objects(), ..files };
        }
        if let Some(path) = &found.superseded {
            files.tree = files.tree.without_part(path).context(what)?;
        }
    }

    found.output.files = files.tree.files().count() as u64;
    found.output.bytes = files.tree.total_bytes();
    Ok(files)
}

fn fetch_listed_tree(client: &Client, what: &str, digest: &str) -> Result<FolderTree, CliError> {
    let bytes = list_blob(client, what, digest.parse().map_err(anyhow::Error::from)?)?;
    Ok(FolderTree::decode(&bytes).with_context(|| what.to_owned())?)
}

/// Downloads the save that `tree` stands for, with the address of its datastore or an empty string.
fn fetch_save(client: &Client, what: &str, tree: &FolderTree) -> Result<(CheckpointSave, String), CliError> {
    let description = CheckpointRecord::find_description(tree).with_context(|| what.to_owned())?;
    let description = description.map(|digest| list_blob(client, what, digest)).transpose()?;
    let record =
        CheckpointRecord::decode(tree, description.as_deref(), OTHER_RUN).with_context(|| what.to_owned())?;
    Ok((record.saves.into_iter().next().unwrap_or_default(), record.store.unwrap_or_default()))
}

/// Leaves only the file or directory `path` in `save`. A link becomes what it leads to.
fn select_part(save: &mut CheckpointSave, path: &str) -> Result<(), CliError> {
    let (tree, _) = save.directory_tree().map_err(anyhow::Error::from)?;
    let real = tree.resolve(path).unwrap_or_else(|| path.to_owned());
    save.entries.retain(|entry| Path::new(&entry.path).starts_with(&real));
    if save.entries.iter().all(|entry| entry.content().is_none()) {
        let paths = tree.entries().iter().map(|entry| entry.path.clone());
        let names = format_names(&Vec::from_iter(paths.filter(|path| !path.contains('/'))));
        return Err(CliError::Usage(format!(
            "the checkpoint has no regular file at `{path}`; it has {names}"
        )));
    }

    if !real.is_empty() {
        for entry in &mut save.entries {
            entry.path.replace_range(..real.len(), path);
        }
    }
    Ok(())
}

/// Names the entries of `place` that the checkpoint `tree` lacks, since a program may take them for a later save.
pub(super) fn note_leftovers(tree: &FolderTree, place: &Path) {
    let entries = std::fs::read_dir(place).into_iter().flatten().flatten();
    let mut names: Vec<String> =
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    let local = LocalPaths::of(tree);
    let own: HashSet<&str> = tree.entries().iter().map(|entry| local.get(&entry.path)).collect();
    names.retain(|name| !own.contains(name.as_str()) && !is_backup_name(name) && !is_placeholder(name));
    names.retain(|name| name != DOWNLOAD_MARKER);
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
