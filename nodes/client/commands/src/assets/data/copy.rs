//! `tidegate data cp`. The files pass through a controller, which alone has the credentials.

use crate::run::download::list_blob;
use anyhow::Context as _;
use indicatif::ProgressBar;
use serde_json::json;
use std::fs;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};
use tidegate_api::{DataCopied, DataCopy, DataEntry};
use tidegate_client::{Client, SharedServerBlobs};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{count, size};
use tidegate_console::upload::{gather_files, progress, send_files};
use tidegate_os::atomic_file::{self, Durability};
use tidegate_spec::{CommandJob, DataPath};
use tidegate_store::{FolderTree, MissingEntries, TreeEntry};

/// At most this many files of a datastore are fetched at once.
const PARALLEL_DOWNLOADS: usize = 8;
/// How much of two files is compared at a time.
const COMPARED_BYTES: u64 = 1 << 20;

pub(super) fn run(from: &str, to: &str, format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let is_local = |path: &str| matches!(DataPath::parse(path), DataPath::Local(_));
    let done = match (is_local(from), is_local(to)) {
        (true, true) => {
            return Err(CliError::Usage(
                "both paths are local; write a datastore's as `azureml://datastores/NAME/paths/PATH`"
                    .to_owned(),
            ));
        }
        (false, true) if to == "-" => {
            let copied = io::copy(&mut client.data_file(from, "")?, &mut io::stdout().lock());
            return match copied {
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(interrupted(from, &error)),
                _ => Ok(()),
            };
        }
        (false, true) => download(from, to, client)?,
        (true, false) => upload(Path::new(from), to, client)?,
        (false, false) => {
            client.copy_data(&DataCopy { from: from.to_owned(), is_file: false, to: to.to_owned() })?
        }
    };
    done.warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
    note(format_args!("{}, {}", count(done.files as usize, "file"), size(done.bytes)));
    format.print(&done, |done| done.to.clone())
}

fn upload(from: &Path, to: &str, client: &Client) -> Result<DataCopied, CliError> {
    let found = from
        .metadata()
        .map_err(|error| CliError::Usage(format!("`{}` cannot be read: {error}", from.display())))?;
    let input = json!({"path": format!("file:{}", from.display())});
    let mut job = CommandJob::from_json(&json!({"command": "true", "inputs": {"data": input}}))?;
    let upload = gather_files(&mut job, Path::new(""))?;
    send_files(&upload, client)?;
    let from = json!(job)["inputs"]["data"]["path"].as_str().unwrap_or_default().to_owned();
    Ok(client.copy_data(&DataCopy { from, is_file: found.is_file(), to: to.to_owned() })?)
}

/// Downloads the files at the address `from` to the local path `to`. No local file is replaced, and a second call
/// continues where the first one ended.
fn download(from: &str, to: &str, client: &Client) -> Result<DataCopied, CliError> {
    let listing = client.data_files(from, true, usize::MAX)?;
    if listing.has_changed {
        return Err(CliError::Usage(format!(
            "the files of {from} have changed since this version was made; to copy them as they are now, give the `path` \
             that `tidegate data show` prints"
        )));
    }
    let path = Path::new(to);
    let first = listing.items.first().filter(|_| listing.is_file);
    // When a single file is copied and `to` is not a directory, `to` is the new file name.
    let (folder, name) = match (first, path.parent().zip(path.file_name())) {
        (Some(_), Some((parent, name))) if !to.ends_with('/') && !path.is_dir() => {
            (Path::new(".").join(parent), Some(name.to_string_lossy().into_owned()))
        }
        _ => (path.to_owned(), first.map(|file| file.path.clone())),
    };
    let files: Vec<&DataEntry> = listing.items.iter().filter(|entry| !entry.is_folder).collect();
    let done = DataCopied {
        to: name.as_ref().map_or(path.to_owned(), |name| folder.join(name)).display().to_string(),
        files: files.len() as u64,
        bytes: files.iter().map(|file| file.size).sum(),
        warnings: Vec::new(),
    };
    if let Some(digest) = listing.tree.as_ref().and_then(|tree| tree.parse().ok()) {
        let tree = FolderTree::decode(&list_blob(client, from, digest)?).map_err(anyhow::Error::from)?;
        let named = |entry: &TreeEntry| TreeEntry {
            path: name.clone().unwrap_or(entry.path.clone()),
            ..entry.clone()
        };
        let tree =
            FolderTree::new(tree.entries().iter().map(named).collect()).map_err(anyhow::Error::from)?;
        let missing = MissingEntries::of(&tree, &folder).map_err(anyhow::Error::from)?;
        tidegate_console::upload::warn_about_changes(&missing);
        let bar = progress("downloading", missing.bytes());
        missing
            .write(&SharedServerBlobs { client, received: &|bytes| bar.inc(bytes) })
            .map_err(anyhow::Error::from)?;
        bar.finish_and_clear();
        return Ok(done);
    }
    let (mut wanted, mut present) = (Vec::new(), Vec::new());
    for file in &files {
        if !Path::new(&file.path).components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(anyhow::anyhow!("`{}` cannot be the name of a file", file.path).into());
        }
        let target = folder.join(name.as_ref().unwrap_or(&file.path));
        let below = if listing.is_file { "" } else { file.path.as_str() };
        match target.symlink_metadata() {
            Ok(there) if there.is_file() && there.len() == file.size => present.push((below, target)),
            Ok(_) => return Err(exists_already(&target)),
            Err(_) => wanted.push((below, target)),
        }
    }

    // The missing files come first, so that a download which is interrupted again and again makes progress.
    let bar = progress("downloading", done.bytes);
    let copied = for_each_file(&wanted, &|below, target| fetch(from, below, target, &bar, client))
        .and_then(|()| for_each_file(&present, &|below, target| compare(from, below, target, &bar, client)));
    bar.finish_and_clear();
    copied.map(|()| done)
}

fn exists_already(target: &Path) -> CliError {
    anyhow::anyhow!("{} exists already; move it away, or write to another directory", target.display()).into()
}

/// Does something with a file, given its path below the source and its local path.
type FileWork<'a> = &'a (dyn Fn(&str, &Path) -> Result<(), CliError> + Sync);

fn for_each_file(files: &[(&str, PathBuf)], work: FileWork<'_>) -> Result<(), CliError> {
    std::thread::scope(|scope| {
        let start = |first| {
            let mut share = files.iter().skip(first).step_by(PARALLEL_DOWNLOADS);
            scope.spawn(move || share.try_for_each(|(below, target)| work(below, target)))
        };
        let threads: Vec<_> = (0..PARALLEL_DOWNLOADS).map(start).collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Fails unless `target` has the content of the remote file. Datastores have no common checksum, so it is read.
fn compare(
    from: &str,
    below: &str,
    target: &Path,
    bar: &ProgressBar,
    client: &Client,
) -> Result<(), CliError> {
    let name = target.display().to_string();
    let mut remote = bar.wrap_read(client.data_file(from, below)?);
    let mut local = fs::File::open(target).with_context(|| format!("cannot read {name}"))?;
    loop {
        let (mut theirs, mut ours) = (Vec::new(), Vec::new());
        (&mut remote)
            .take(COMPARED_BYTES)
            .read_to_end(&mut theirs)
            .map_err(|error| interrupted(&name, &error))?;
        (&mut local)
            .take(COMPARED_BYTES)
            .read_to_end(&mut ours)
            .with_context(|| format!("cannot read {name}"))?;
        if theirs != ours {
            return Err(exists_already(target));
        }
        if theirs.is_empty() {
            return Ok(());
        }
    }
}

/// Downloads one file atomically, so that an interruption leaves no partial file.
fn fetch(from: &str, below: &str, target: &Path, bar: &ProgressBar, client: &Client) -> Result<(), CliError> {
    let mut content = bar.wrap_read(client.data_file(from, below)?);
    let folder = target.parent().unwrap_or(target);
    fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let written =
        atomic_file::write_with(target, 0o644, Durability::Unsynced, |file| io::copy(&mut content, file));
    written.map(drop).map_err(|error| interrupted(&target.display().to_string(), &error))
}

fn interrupted(what: &str, error: &io::Error) -> CliError {
    CliError::Unreachable(format!("the download of {what} was interrupted: {error}; try again"))
}
