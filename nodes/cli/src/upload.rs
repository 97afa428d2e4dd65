//! Uploads the code and local inputs of a job, except for content that the server already has.

mod batches;

use crate::client::Client;
use crate::error::{CliError, with_causes};
use crate::output::note;
use crate::printable::one_line;
use crate::table::size;
use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Cursor, IsTerminal, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tidegate_api::MissingBlobs;
use tidegate_spec::{
    CommandJob, DataInput, DataKind, EnvironmentRef, JobInput, LocalPath, LocalPathKind, LocalPathRole,
};
use tidegate_store::{
    Digest, DigestWriter, FolderTree, IgnoredPath, ScanOptions, TreeEntry, TreeKind, ignored_code_paths,
    scan_folder,
};

/// Size limit for one input folder, in case a path such as `/` was given by mistake.
const INPUT_MAX_BYTES: u64 = 1 << 40;
/// Files ignored by default are named up to this number.
const MAX_NAMED: usize = 5;
/// Files ignored by rules of the user are listed up to this number.
const MAX_LISTED: usize = 100;
const DIGESTS_PER_REQUEST: usize = 4096;
/// A longer lock file is uploaded, because the server limits the size of a job.
const MAX_LOCK_BYTES: usize = 32 << 10;

/// Makes a job complete: uploads its local content, replaces the paths by addresses, and puts the content of its conda file into
/// it. Also returns the job as older releases would have sent it, if that differs: they did not keep the names of input files,
/// and did not read the files of environments.
pub(crate) fn upload(
    job: &mut CommandJob,
    folder: &Path,
    client: &Client,
) -> Result<Option<CommandJob>, CliError> {
    let mut earlier = job.clone();
    include_files(job, folder)?;
    let mut upload = Upload::default();
    if let Some((digest, lock)) = move_long_lock(job) {
        upload.contents.insert(digest, (lock.len() as u64, UploadSource::Bytes(lock)));
    }
    let mut addresses = Vec::new();
    for local in job.local_paths(folder) {
        let found = match job.check_local_path(&local) {
            Err(missing) if local.role == LocalPathRole::Build => {
                note(format_args!("warning: {missing}; no image can be built from it"));
                continue;
            }
            found => found?,
        };
        let is_data = data_of(job, &local.role).is_some_and(|data| is_data_file(data.kind));
        let gathered = upload.gather(&local, found, is_data);
        addresses.push((local.role, gathered.map_err(|error| CliError::Usage(with_causes(&error)))?));
    }
    if !upload.contents.is_empty() {
        upload.send(client)?;
    }
    for (role, Address { address, content_only }) in addresses {
        job.set_uploaded(&role, &address)?;
        if role != LocalPathRole::Build {
            earlier.set_uploaded(&role, content_only.as_ref().unwrap_or(&address))?;
        }
        if let Some(data) = data_of(job, &role).filter(|_| content_only.is_some()) {
            // Without this kind the folder would be meant, not the file in it.
            data.kind = Some(DataKind::UriFile);
        }
    }
    Ok((earlier != *job).then_some(earlier))
}

/// Puts the content of the environment's files into a job that is not submitted.
pub(crate) fn preview_files(job: &mut CommandJob, folder: &Path) -> Result<(), CliError> {
    include_files(job, folder)?;
    move_long_lock(job);
    Ok(())
}

fn include_files(job: &mut CommandJob, folder: &Path) -> Result<(), CliError> {
    if let Some(missing) = job.include_conda_file(folder)? {
        note(format_args!("warning: {missing}; no environment can be made from it"));
    }
    Ok(())
}

/// Replaces the text of a long lock file by its address. Returns the digest and the text.
fn move_long_lock(job: &mut CommandJob) -> Option<(Digest, Vec<u8>)> {
    let EnvironmentRef::Inline(environment) = &mut job.environment else { return None };
    let project = environment.project.as_mut().filter(|project| project.lock.len() > MAX_LOCK_BYTES)?;
    let digest = Digest::of(project.lock.as_bytes());
    let text = std::mem::replace(&mut project.lock, format!("blob:{digest}"));
    Some((digest, text.into_bytes()))
}

fn data_of<'a>(job: &'a mut CommandJob, role: &LocalPathRole) -> Option<&'a mut DataInput> {
    let LocalPathRole::Input(name) = role else { return None };
    match job.inputs.get_mut(name) {
        Some(JobInput::Data(data)) => Some(data),
        _ => None,
    }
}

/// Whether the input is a data file. Models that are single files are handled as models.
fn is_data_file(kind: Option<DataKind>) -> bool {
    matches!(kind, None | Some(DataKind::UriFile))
}

/// The name of a file if it is UTF-8.
fn name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()
}

/// The content of a job, by digest.
#[derive(Default)]
struct Upload {
    contents: BTreeMap<Digest, (u64, UploadSource)>,
}

/// The address by which a job refers to uploaded content.
struct Address {
    address: String,
    /// For a file that is uploaded with its name: the address without the name.
    content_only: Option<String>,
}

impl From<String> for Address {
    fn from(address: String) -> Address {
        Address { address, content_only: None }
    }
}

enum UploadSource {
    File(PathBuf),
    Bytes(Vec<u8>),
}

impl Upload {
    fn gather(&mut self, local: &LocalPath, found: LocalPathKind, is_data: bool) -> anyhow::Result<Address> {
        let path = &local.path;
        Ok(match (&local.role, found) {
            (LocalPathRole::Code | LocalPathRole::Build, LocalPathKind::Folder) => {
                self.folder(path, &ScanOptions::CODE)?.into()
            }
            (LocalPathRole::Input(_), LocalPathKind::Folder) => {
                self.folder(path, &ScanOptions::input(INPUT_MAX_BYTES))?.into()
            }
            // A single code file is uploaded as a folder with that file.
            (LocalPathRole::Code | LocalPathRole::Build, LocalPathKind::File) => {
                let doing = || format!("cannot read the permissions of {}", path.display());
                let mode = std::fs::metadata(path).with_context(doing)?.permissions().mode();
                self.folder_of_file(path, mode & 0o100 != 0)?.0.into()
            }
            // Keep the file name: programs may need its extension.
            (LocalPathRole::Input(_), LocalPathKind::File) if is_data && name(path).is_some() => {
                let (address, digest) = self.folder_of_file(path, false)?;
                Address { address, content_only: Some(format!("blob:{digest}")) }
            }
            (LocalPathRole::Input(_), LocalPathKind::File) => format!("blob:{}", self.file(path)?.0).into(),
        })
    }

    fn folder(&mut self, path: &Path, options: &ScanOptions) -> anyhow::Result<String> {
        let scanned = scan_folder(path, options)?;
        note_default_ignores(&scanned.ignored);
        for (name, digest, length) in scanned.tree.files() {
            self.contents.entry(digest).or_insert_with(|| (length, UploadSource::File(path.join(name))));
        }
        Ok(self.tree(&scanned.tree))
    }

    /// Adds a folder that contains only this file. Returns its address and the digest of the file.
    fn folder_of_file(&mut self, path: &Path, executable: bool) -> anyhow::Result<(String, Digest)> {
        let name =
            name(path).with_context(|| format!("{}: the name is not UTF-8; rename it", path.display()))?;
        let (digest, size) = self.file(path)?;
        let entry = TreeEntry { path: name.to_owned(), kind: TreeKind::File { digest, size, executable } };
        Ok((self.tree(&FolderTree::new(vec![entry])?), digest))
    }

    fn tree(&mut self, tree: &FolderTree) -> String {
        let bytes = tree.encode();
        let digest = Digest::of(&bytes);
        self.contents.insert(digest, (bytes.len() as u64, UploadSource::Bytes(bytes)));
        format!("tree:{digest}")
    }

    fn file(&mut self, path: &Path) -> anyhow::Result<(Digest, u64)> {
        let doing = || format!("cannot read {}", path.display());
        let mut digest = DigestWriter::new();
        let length = io::copy(&mut File::open(path).with_context(doing)?, &mut digest).with_context(doing)?;
        let digest = digest.finish();
        self.contents.insert(digest, (length, UploadSource::File(path.to_owned())));
        Ok((digest, length))
    }

    fn send(&self, client: &Client) -> Result<(), CliError> {
        let digests: Vec<&Digest> = self.contents.keys().collect();
        let mut missing = Vec::new();
        for part in digests.chunks(DIGESTS_PER_REQUEST) {
            let asked = MissingBlobs { digests: part.iter().map(|digest| digest.to_string()).collect() };
            let answer: MissingBlobs = client.post("/blobs:missing", &[], &asked)?;
            missing.extend(answer.digests);
        }
        let known: BTreeMap<String, &Digest> =
            digests.into_iter().map(|digest| (digest.to_string(), digest)).collect();
        let missing: Vec<&Digest> = missing.iter().filter_map(|digest| known.get(digest).copied()).collect();
        let length = |digest: &&Digest| self.contents.get(*digest).map_or(0, |(length, _)| *length);
        let progress = progress("uploading", missing.iter().map(length).sum());
        for digest in batches::send_small(client, &self.contents, missing, &progress)? {
            let Some((length, source)) = self.contents.get(digest) else { continue };
            send_one(client, digest, *length, source, &progress)?;
        }
        progress.finish_and_clear();
        Ok(())
    }
}

/// Lists code files that were ignored by default rules, not by rules of the user.
fn note_default_ignores(ignored: &[IgnoredPath]) {
    let usual: Vec<&str> = ignored.iter().filter(|out| out.usual).map(|out| out.path.as_str()).collect();
    let Some(first) = usual.first() else { return };
    let named = usual.iter().take(MAX_NAMED).copied().collect::<Vec<_>>().join(", ");
    let more = usual.len().saturating_sub(MAX_NAMED);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let (named, first) = (one_line(&named), one_line(first));
    note(format_args!(
        "not uploaded: {named}{more}; to include it, add a line such as `!{first}` to .amlignore or .gitignore"
    ));
}

/// Lists the code files that would not be uploaded, with the rules that exclude them.
pub(crate) fn note_ignored_files(job: &CommandJob, folder: &Path) {
    for code in job.local_paths(folder).into_iter().filter(|local| local.role == LocalPathRole::Code) {
        if !code.path.is_dir() {
            continue;
        }
        let ignored = match ignored_code_paths(&code.path) {
            Ok(ignored) => ignored,
            Err(error) => return note(format_args!("cannot upload the code: {error}")),
        };
        for out in ignored.iter().take(MAX_LISTED) {
            note(format_args!("not uploaded: {} ({})", one_line(&out.path), out.rule));
        }
        if ignored.len() > MAX_LISTED {
            note(format_args!("not uploaded: {} more files", ignored.len() - MAX_LISTED));
        }
    }
}

fn send_one(
    client: &Client,
    digest: &Digest,
    length: u64,
    source: &UploadSource,
    progress: &ProgressBar,
) -> Result<(), CliError> {
    let path = format!("/blobs/{digest}");
    let before = progress.position();
    let open = || -> Result<Box<dyn Read + '_>, CliError> {
        // A retry sends everything again.
        progress.set_position(before);
        Ok(match source {
            UploadSource::Bytes(bytes) => Box::new(progress.wrap_read(Cursor::new(bytes))),
            UploadSource::File(path) => {
                let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
                Box::new(progress.wrap_read(file.take(length)))
            }
        })
    };
    client.put_bytes(&path, length, open).map_err(|failure| {
        match (failure, source) {
            // The server reports a wrong digest if the file was changed during the upload.
            (CliError::Refused(problem), UploadSource::File(path)) if problem.word() == "digest-mismatch" => {
                let path = path.display();
                CliError::Usage(format!(
                    "{path} changed during the upload; submit again when no program writes to it"
                ))
            }
            (failure, _) => failure,
        }
    })
}

/// A progress bar for large transfers; hidden if standard error is not a terminal.
pub(crate) fn progress(doing: &'static str, total: u64) -> ProgressBar {
    let shown = io::stderr().is_terminal() && total > (1 << 20);
    let target = if shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let bar =
        ProgressBar::with_draw_target(Some(total), target).with_message(format!("{doing} {}", size(total)));
    match ProgressStyle::with_template("{msg} {bar:30} {bytes_per_sec} {eta}") {
        Ok(style) => bar.with_style(style),
        // The template is valid; if not, the default style is used.
        Err(_) => bar,
    }
}
