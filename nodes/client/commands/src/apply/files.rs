//! Finds the files to apply, and reads each as its kind demands.

use super::item::{ApplyItem, BOOKING, Content};
use super::policy::PolicyFiles;
use super::quota;
use crate::assets::kind_of_file;
use crate::capacity::{booking, pool};
use anyhow::Context as _;
use serde::Serialize;
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_spec::{FileKind, POLICY_TYPE, detect_file_kind, read_keys, suggest_kind_key};
use tidegate_submit::JobFile;
use tidegate_types::sorting::CompactSort;

pub(super) struct PathToApply {
    pub(super) path: PathBuf,
    /// Whether the user named the file itself, and not its folder.
    is_named: bool,
    /// Whether the file lies in a folder that another file names as its `code`, and so belongs to the job's program.
    is_code: bool,
    /// Whether a schedule names the file as its job.
    is_scheduled: bool,
}

/// A file that was found in a folder and is not applied.
#[derive(Clone, Serialize)]
pub(super) struct Skipped {
    pub(super) file: String,
    pub(super) reason: String,
}

/// Returns the files to apply from `paths`, each once. The files of a folder are in the order of their names.
pub(super) fn find<'a>(
    paths: impl Iterator<Item = &'a PathBuf>,
    recursive: bool,
) -> Result<Vec<PathToApply>, CliError> {
    let mut found = Vec::new();
    for path in paths {
        if path.is_dir() {
            add_folder(path, recursive, &mut found)?;
        } else {
            found.push(PathToApply {
                path: path.clone(),
                is_named: true,
                is_code: false,
                is_scheduled: false,
            });
        }
    }
    let mut seen = HashSet::new();
    // Keep a path that cannot be canonicalized. A missing file is reported later, when it is read.
    found.retain(|file| seen.insert(file.path.canonicalize().unwrap_or_else(|_| file.path.clone())));
    let code: Vec<PathBuf> = found.iter().filter_map(|file| code_folder(&file.path)).collect();
    let scheduled: Vec<PathBuf> = found.iter().filter_map(|file| find_scheduled_job(&file.path)).collect();
    for file in found.iter_mut().filter(|file| !file.is_named) {
        file.is_scheduled = file.path.canonicalize().is_ok_and(|path| scheduled.contains(&path));
        file.is_code =
            file.path.canonicalize().is_ok_and(|path| code.iter().any(|code| path.starts_with(code)));
    }
    Ok(found)
}

/// Returns the folder that `file` names as its `code`, unless the file itself lies in it. An invalid file gives `None`,
/// since its errors are reported when it is read.
fn code_folder(file: &Path) -> Option<PathBuf> {
    let keys = read_keys(file).ok()?;
    let file = file.canonicalize().ok()?;
    let code = keys.get("code")?.as_str()?;
    let folder = file.parent()?.join(code.strip_prefix("file:").unwrap_or(code)).canonicalize().ok()?;
    (!file.starts_with(&folder)).then_some(folder)
}

/// Returns the job file that the schedule in `file` names, if any.
fn find_scheduled_job(file: &Path) -> Option<PathBuf> {
    let job = read_keys(file).ok()?.shift_remove("create_job")?;
    let job = job.get("job").unwrap_or(&job).as_str()?;
    file.parent()?.join(job.strip_prefix("file:").unwrap_or(job)).canonicalize().ok()
}

fn add_folder(folder: &Path, recursive: bool, found: &mut Vec<PathToApply>) -> anyhow::Result<()> {
    let entries = std::fs::read_dir(folder).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.with_context(|| format!("cannot read the directory {}", folder.display()))?;
    entries.compact_sort_by_key(std::fs::DirEntry::file_name);
    for entry in entries.iter().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b".")) {
        let path = entry.path();
        let ending = path.extension().unwrap_or_default();
        // Most JSON files are data, so take only those in another system's format. An error at a specific key means
        // that the format was recognized.
        let is_foreign = || {
            tidegate_spec::Converted::from_file(&path)
                .map_or_else(|error| error.place().key.is_some(), |converted| converted.is_some())
        };
        if !path.is_dir() && (ending == "yml" || ending == "yaml" || (ending == "json" && is_foreign())) {
            found.push(PathToApply { path, is_named: false, is_code: false, is_scheduled: false });
        } else if recursive && path.is_dir() && !path.is_symlink() {
            add_folder(&path, recursive, found)?;
        }
    }
    Ok(())
}

/// Reads a file without a server. Only a file that was found in a folder is ever skipped. A policy file is added to
/// `policy`, and gives no item.
pub(super) fn read(
    PathToApply { path, is_named, is_code, is_scheduled }: &PathToApply,
    policy: &mut PolicyFiles,
) -> Result<Result<Option<ApplyItem>, Skipped>, CliError> {
    let file = path.display().to_string();
    let skip = |reason: &str, advice: &str| {
        if *is_named {
            return Err(CliError::Usage(format!("{file}: {reason}; {advice}")));
        }
        Ok(Err(Skipped { file: file.clone(), reason: reason.to_owned() }))
    };
    if *is_code {
        return skip("it is in the `code` directory of a job", "");
    }
    if *is_scheduled {
        return skip("a schedule submits it", "");
    }
    let kind = detect_file_kind(path)?;
    let content = match (kind.as_ref().and_then(kind_of_file), &kind) {
        (_, None) => {
            return skip(
                &format!("no `$schema`, `type` or key tells its kind{}", typo_hint(path).unwrap_or_default()),
                "add `type: command` for a job or `type: amlcompute` for a pool, or register a conda file with \
                 `tidegate environment apply FILE`",
            );
        }
        (_, Some(FileKind::Job)) => Content::Job(Box::new(JobFile::read(path)?)),
        (_, Some(FileKind::Other(kind))) if kind == POLICY_TYPE => {
            return policy.read(path).map(|()| Ok(None));
        }
        (_, Some(FileKind::Other(kind))) if kind == quota::QUOTA => quota::read(path)?,
        (_, Some(FileKind::Other(kind))) if kind == BOOKING => {
            let (name, keys) = booking::read_file(path)?;
            Content::Booking(name, Box::new(keys))
        }
        (Some(kind), _) => {
            let mut asset = kind.read(path)?;
            // A file without a name is skipped, because it may be an environment file that a job refers to.
            let Some(name) = asset.name.clone() else { return skip("it has no `name`", "add one") };
            asset.protect_credentials(&name);
            Content::Asset(name, asset)
        }
        // Unknown kinds go to the pool reader too, which rejects them and suggests an alternative.
        (None, Some(FileKind::Pool | FileKind::Other(_))) => {
            let mut pool = pool::from_file(path)?;
            pool::check(&mut pool)?;
            Content::Pool(pool.name.clone(), serde_json::to_value(&pool).map_err(anyhow::Error::from)?)
        }
    };
    Ok(Ok(Some(ApplyItem { path: path.clone(), content })))
}

fn typo_hint(path: &Path) -> Option<String> {
    let hint =
        |key: &String| Some(format!(" (did you mean `{}` instead of `{key}`?)", suggest_kind_key(key)?));
    read_keys(path).ok()?.keys().find_map(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason_to_skip(text: &str) -> String {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("file.yml"), text).unwrap();
        let found = find([folder.path().to_owned()].iter(), false).unwrap();
        let Ok(Err(skipped)) = read(&found[0], &mut PolicyFiles::new(false)) else {
            panic!("{text} was not skipped")
        };
        skipped.reason
    }

    #[test]
    fn typo_that_prevents_file_kind_detection_is_reported() {
        assert!(
            reason_to_skip("{name: x, comand: echo}")
                .ends_with("(did you mean `command` instead of `comand`?)")
        );
        assert!(reason_to_skip("{name: x, tpye: amlcompute}").contains("`type` instead of `tpye`"));
        assert!(reason_to_skip("{mode: fast, train: true, dependencies: []}").ends_with("tells its kind"));
    }
}
