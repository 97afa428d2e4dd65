//! Keeps the local files at the path of a job's `checkpoint_dir` out of its code, so that a new run resumes from none.

use std::collections::BTreeSet;
use std::path::Path;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::printable::one_line;
use tidegate_console::upload::first_few;
use tidegate_spec::CommandJob;
use tidegate_store::{DOWNLOAD_MARKER, is_backup_name, is_placeholder};
use tidegate_types::action::quoted;

/// Fails if the job's `checkpoint_dir` is a file in the directory `code`.
pub(crate) fn check(job: &CommandJob, code: &Path) -> Result<(), CliError> {
    match &job.tidegate.checkpoint_dir {
        Some(path) if code.join(path).is_file() => Err(CliError::Usage(format!(
            "--checkpoint-dir: {} is a file; name the directory in which the program saves",
            one_line(path)
        ))),
        _ => Ok(()),
    }
}

/// Returns the names in `directory`, without those that only make git keep it and those that a download has added.
pub(crate) fn list_local_files(directory: &Path) -> BTreeSet<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| !is_placeholder(name) && !is_backup_name(name) && name != DOWNLOAD_MARKER).collect()
}

/// Says that the run starts without the files that the directory `code` has at the job's `checkpoint_dir`, if it has any.
pub(crate) fn note_local_files(job: &CommandJob, code: &Path) {
    let Some(path) = &job.tidegate.checkpoint_dir else { return };
    let is_supplied = |placed: &String| {
        placed == "." || Path::new(placed).starts_with(path) || Path::new(path).starts_with(placed)
    };
    let names = list_local_files(&code.join(path));
    if names.is_empty() || job.tidegate.input_paths.values().any(is_supplied) {
        return;
    }

    let shown = one_line(path);
    if !job.tidegate.checkpoints.is_empty() || job.fork.is_some() {
        note(format_args!(
            "the run's {shown}/ starts with the other run's checkpoint; your own stays as it is"
        ));
    } else {
        note(format_args!(
            "the run's {shown}/ starts without your {} (`--include {}` resumes from there); your own stays as it is",
            first_few(&Vec::from_iter(names.iter().map(String::as_str))),
            one_line(&quoted(path))
        ));
    }
}
