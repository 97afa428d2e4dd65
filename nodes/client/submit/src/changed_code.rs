//! Warns when a run is repeated with code that the user has edited since.

use serde_json::Value;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use tidegate_client::Client;
use tidegate_console::output::note;
use tidegate_console::run_files::starting::fetch_tree;
use tidegate_console::upload::first_few;
use tidegate_store::{Digest, FolderTree, hash_reader};

/// The number of files that are sampled to decide whether a directory is the origin of a run's code.
const SAMPLED_FILES: usize = 50;
const MAX_SUBDIRECTORIES: usize = 100;

/// Prints a warning that names the files of the job's code whose local copies differ. Prints nothing if the current
/// directory does not hold that code.
pub fn warn_about_changed_code(client: &Client, name: &str, job: &Value) {
    warn_about_changed_code_with(client, name, job, "submit the command or job file again");
}

/// Warns like [`warn_about_changed_code`], with another `remedy`.
pub(crate) fn warn_about_changed_code_with(client: &Client, name: &str, job: &Value, remedy: &str) {
    let address = job.get("code").unwrap_or(&job["trial"]["code"]);
    let Some(tree) = fetch_tree(&client.clone().without_retries(), address) else { return };
    let Some(directory) = find_origin(&tree) else { return };
    let changed = tree.files().map(|(path, digest, size)| (directory.join(path), digest, size));
    let changed: Vec<String> = changed
        .filter(|(path, digest, size)| has_changed(path, *digest, *size))
        .map(|(path, ..)| path.display().to_string())
        .collect();
    if !changed.is_empty() {
        note(format_args!(
            "warning: {} changed here, but the code of run {name} is used as it was submitted; to run the new code, \
             {remedy}",
            first_few(&changed.iter().map(String::as_str).collect::<Vec<_>>())
        ));
    }
}

/// Returns the current directory, or a subdirectory such as the `src` of a job file, if it contains most of a sample of
/// the files in `tree`.
fn find_origin(tree: &FolderTree) -> Option<PathBuf> {
    let sample: Vec<&str> = tree.files().map(|(path, ..)| path).take(SAMPLED_FILES).collect();
    let has_majority = |directory: &PathBuf| {
        2 * sample.iter().filter(|path| directory.join(path).is_file()).count() > sample.len()
    };
    let entries = fs::read_dir(".").into_iter().flatten().flatten();
    let subdirectories = entries.map(|entry| PathBuf::from(entry.file_name())).filter(|path| path.is_dir());
    [PathBuf::new()].into_iter().chain(subdirectories.take(MAX_SUBDIRECTORIES)).find(has_majority)
}

fn has_changed(path: &Path, digest: Digest, size: u64) -> bool {
    let has_other_content = || {
        File::open(path).and_then(|mut file| hash_reader(&mut file)).is_ok_and(|(found, _)| found != digest)
    };
    path.metadata().is_ok_and(|found| found.is_file() && (found.len() != size || has_other_content()))
}
