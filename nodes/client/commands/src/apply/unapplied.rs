//! Finds the policy in files that `apply` does not take, so that `--prune` does not delete what they define.
//!
//! Such a file lacks its `type`, has another ending, or lies in a subdirectory. It may be invalid in other ways too, so
//! only the names of its items are read.

use super::files::{PathToApply, Skipped};
use super::item::BOOKING;
use super::policy::PolicyFiles;
use super::quota::QUOTA;
use serde_json::{Map, Value};
use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use tidegate_api::{PolicyItem, PolicyKind, PolicyQuota};
use tidegate_console::output::note;
use tidegate_spec::{FileKind, POLICY_TYPE, detect_file_kind, read_keys};

/// The maximum number of directory entries to look at, since a directory may also have data.
const MAX_ENTRIES: usize = 10_000;
/// The size of the largest file that can be applied.
const MAX_BYTES: u64 = 1 << 20;
/// The beginnings of lines by which a file that cannot be parsed is taken for policy.
const MARKERS: [&str; 11] = [
    "type: policy",
    "type: amlcompute",
    "type: booking",
    "users:",
    "roles:",
    "pools:",
    "teams:",
    "bookings:",
    "quotas:",
    "vm_quotas:",
    "workspaces:",
];

/// Adds the items of all unapplied files in the directories among `paths` to `policy`, and those files to `skipped`.
pub(super) fn protect(
    paths: &[&PathBuf],
    found: &[PathToApply],
    skipped: &mut Vec<Skipped>,
    policy: &mut PolicyFiles,
) {
    for file in skipped.iter() {
        policy.protect(file, read_items(Path::new(&file.file)));
    }
    let mut seen = BTreeSet::from_iter(found.iter().filter_map(|file| file.path.canonicalize().ok()));
    for folder in paths.iter().filter(|path| path.is_dir()) {
        for path in list_files(folder) {
            if !path.canonicalize().is_ok_and(|path| seen.insert(path)) {
                continue;
            }
            let items = read_items(&path);
            if !items.is_empty() {
                let file = Skipped { file: path.display().to_string(), reason: explain(&path).to_owned() };
                policy.protect(&file, items);
                skipped.push(file);
            } else if is_broken_policy(&path) {
                let reason = format!("{}, and it is not valid YAML", explain(&path));
                let file = Skipped { file: path.display().to_string(), reason };
                policy.protect_all(&file);
                skipped.push(file);
            }
        }
    }
}

/// Returns whether the file at `path` looks like a policy file or a pool file, but cannot be parsed.
fn is_broken_policy(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let is_small = path.metadata().is_ok_and(|about| about.len() <= MAX_BYTES);
    if !(name.contains(".yml") || name.contains(".yaml")) || !is_small || read_keys(path).is_ok() {
        return false;
    }
    let has_policy =
        |text: String| text.lines().any(|line| MARKERS.iter().any(|start| line.starts_with(start)));
    // An editor's swap file is not text, and so is no policy.
    std::fs::read_to_string(path).is_ok_and(has_policy)
}

fn explain(path: &Path) -> &'static str {
    if is_hidden(path) {
        "it is hidden"
    } else if path.extension().is_some_and(|ending| ending == "yml" || ending == "yaml") {
        "it is in a subdirectory, which needs `--recursive`"
    } else {
        "its name does not end in `.yml` or `.yaml`"
    }
}

fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Lists the files below `top`, the nearest first. Hidden directories, such as `.git`, are left out.
fn list_files(top: &Path) -> Vec<PathBuf> {
    let mut folders = VecDeque::from([top.to_owned()]);
    let mut files = Vec::new();
    let mut count = 0;
    while let Some(folder) = folders.pop_front() {
        let entries = match std::fs::read_dir(&folder) {
            Ok(entries) => entries.flatten().take(MAX_ENTRIES + 1 - count),
            Err(error) => {
                note(format_args!(
                    "warning: cannot look for skipped policy files in {}: {error}",
                    folder.display()
                ));
                continue;
            }
        };
        for path in BTreeSet::from_iter(entries.map(|entry| entry.path())) {
            count += 1;
            if path.is_file() {
                files.push(path);
            } else if path.is_dir() && !path.is_symlink() && !is_hidden(&path) {
                folders.push_back(path);
            }
        }
        if count > MAX_ENTRIES {
            note(format_args!(
                "warning: only the first {MAX_ENTRIES} files in {} were searched for skipped policy files",
                top.display()
            ));
            break;
        }
    }
    files
}

/// Returns the items of a policy that the file at `path` seems to define. A file that is no map in YAML defines none.
fn read_items(path: &Path) -> Vec<PolicyItem> {
    let Ok(keys) = read_keys(path) else { return Vec::new() };
    let has_any = |names: &[&str]| names.iter().any(|name| keys.contains_key(*name));
    let name = keys.get("name").and_then(Value::as_str).unwrap_or_default();
    let kind = match detect_file_kind(path) {
        Ok(Some(FileKind::Pool)) => PolicyKind::Pool,
        Ok(Some(FileKind::Other(kind))) if kind == BOOKING => PolicyKind::Booking,
        Ok(Some(FileKind::Other(kind))) if kind == QUOTA => PolicyKind::VmQuota,
        Ok(Some(FileKind::Other(kind))) if kind == POLICY_TYPE => return read_sections(&keys, None),
        Ok(Some(_)) => return Vec::new(),
        _ if !name.is_empty() && has_any(&["tidegate", "size", "max_instances"]) => PolicyKind::Pool,
        _ if !name.is_empty() && has_any(&["start"]) => PolicyKind::Booking,
        _ if name.is_empty() && has_any(&["limit", "allowance"]) => PolicyKind::VmQuota,
        _ => return read_sections(&keys, None),
    };
    vec![build_item(kind, None, name, &keys)]
}

fn read_sections(sections: &Map<String, Value>, workspace: Option<&str>) -> Vec<PolicyItem> {
    let mut items = Vec::new();
    for (section, content) in sections {
        let kind = match section.as_str() {
            "users" => PolicyKind::User,
            "roles" => PolicyKind::Role,
            "pools" => PolicyKind::Pool,
            "teams" => PolicyKind::Team,
            "bookings" => PolicyKind::Booking,
            "quotas" => PolicyKind::Quota,
            "vm_quotas" => PolicyKind::VmQuota,
            "limits"
                if ["max_running", "max_open", "max_storage"]
                    .iter()
                    .any(|key| content.get(key).is_some()) =>
            {
                items.push(build_item(PolicyKind::Workspace, workspace, "", &Map::new()));
                continue;
            }
            "workspaces" if workspace.is_none() => {
                for (name, inner) in content.as_object().into_iter().flatten() {
                    items.extend(
                        inner.as_object().into_iter().flat_map(|inner| read_sections(inner, Some(name))),
                    );
                }
                continue;
            }
            // The name of the section may be misspelled too.
            _ if content[0].get("unit").is_some() => PolicyKind::Quota,
            _ => continue,
        };
        for name in content.as_object().into_iter().flat_map(Map::keys) {
            items.push(build_item(kind, workspace, name, &Map::new()));
        }
        for keys in content.as_array().into_iter().flatten().filter_map(Value::as_object) {
            items.push(build_item(kind, workspace, "", keys));
        }
    }
    items
}

/// Builds an item with only the keys that identify it, so that nothing else of an unapplied file is sent.
fn build_item(
    kind: PolicyKind,
    workspace: Option<&str>,
    name: &str,
    keys: &Map<String, Value>,
) -> PolicyItem {
    let mut keys = keys.clone();
    keys.retain(|key, _| PolicyQuota::IDENTITY.contains(&key.as_str()));
    PolicyItem { kind, workspace: workspace.map(str::to_owned), name: name.to_owned(), keys: keys.into() }
}
