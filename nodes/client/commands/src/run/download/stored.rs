//! Puts a run's code and all that it has stored into one tree, from which single files are read without a download.

use super::RunDownloadArgs;
use super::outputs::{DownloadPlan, OutputContents, OutputFiles, fetch_files, list_blob};
use anyhow::{Context as _, anyhow};
use std::collections::HashSet;
use std::io::{self, ErrorKind, Read, Write};
use std::path::{MAIN_SEPARATOR, Path, PathBuf};
use tidegate_api::RunDetails;
use tidegate_client::{Client, SharedServerBlobs};
use tidegate_console::error::CliError;
use tidegate_store::{ContentAddress, Digest, FolderTree, ResumableSource, hash_reader};

/// A run's directory as the server has it.
pub(in crate::run) struct StoredFiles {
    pub(in crate::run) tree: FolderTree,
    outputs: Vec<OutputFiles>,
}

impl StoredFiles {
    /// Lists the files at the paths that `download --all` gives them, or as of the run's save `save`.
    pub(in crate::run) fn fetch(
        client: &Client,
        run: &RunDetails,
        element: Option<u32>,
        save: Option<u32>,
    ) -> Result<StoredFiles, CliError> {
        let request = RunDownloadArgs {
            name: run.summary.name.clone(),
            element,
            save,
            all: save.is_none(),
            workdir: save.is_some(),
            checkpoint: true,
            // Only the plan of an update has the run's deletions.
            update: true,
            ..RunDownloadArgs::default()
        };
        let mut plan = DownloadPlan::default();
        request.find(client, run, Path::new(""), &mut plan)?;

        let mut tree = fetch_remaining_code(client, run, &plan)?;
        let mut outputs = Vec::new();
        for output in &mut plan.outputs {
            let files = fetch_files(client, output, None)?;
            let is_home = output.is_checkpoint && tidegate_console::checkpoint::is_session(run);
            let place = output.place.to_string_lossy().replace(MAIN_SEPARATOR, "/");
            tree =
                tree.overlay(if is_home { "" } else { &place }, &files.tree).map_err(anyhow::Error::from)?;
            outputs.push(files);
        }
        Ok(StoredFiles { tree, outputs })
    }

    /// Writes the content `digest` of the file `path` to standard output.
    pub(in crate::run) fn print(&self, client: &Client, path: &str, digest: Digest) -> Result<(), CliError> {
        let of_code = OutputFiles::default();
        let files =
            self.outputs.iter().find(|files| files.tree.path_of(digest).is_some()).unwrap_or(&of_code);
        let blobs = SharedServerBlobs { client, received: &|_| {} };
        let contents = OutputContents { files, blobs: &blobs };
        let content = contents.read_from(&digest, 0).with_context(|| format!("cannot read {path}"))?;
        let content = content.with_context(|| format!("the server has lost the content of {path}"))?;

        match hash_reader(&mut Printing(content)) {
            Ok((received, _)) if received == digest => Ok(()),
            Ok(_) => Err(anyhow!("{path} has arrived damaged; try again, or use `tidegate download`").into()),
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(CliError::OutputClosed),
            Err(error) => {
                Err(anyhow::Error::from(error).context(format!("cannot print all of {path}")).into())
            }
        }
    }
}

/// Returns the run's code without the files that the run has deleted.
fn fetch_remaining_code(
    client: &Client,
    run: &RunDetails,
    plan: &DownloadPlan,
) -> Result<FolderTree, CliError> {
    let Some(digest) = run.job["code"].as_str().and_then(ContentAddress::parse_tree) else {
        return Ok(FolderTree::default());
    };
    let code = FolderTree::decode(&list_blob(client, "the code", digest)?).map_err(anyhow::Error::from)?;
    let deleted: HashSet<PathBuf> = plan
        .deletions
        .iter()
        .flat_map(|(place, list)| list.paths.iter().map(|path| place.join(path)))
        .collect();
    let mut entries = Vec::from(code);
    entries.retain(|entry| !Path::new(&entry.path).ancestors().any(|path| deleted.contains(path)));
    Ok(FolderTree::new(entries).map_err(anyhow::Error::from)?)
}

/// Copies all that is read through it to standard output.
struct Printing<R>(R);

impl<R: Read> Read for Printing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        let mut stdout = io::stdout().lock();
        stdout.write_all(&buffer[..count])?;
        stdout.flush()?;
        Ok(count)
    }
}
