//! The tables in the reference of job files, from the keys that `nodes/common/spec` declares.

use tidegate_spec::{JOB_KEYS, KeyEffect, KeyMap, PIPELINE_KEYS, SWEEP_KEYS};

/// Begins a line that names the table which replaces it.
const MARKER: &str = "*The site has a generated table here: ";

/// The map at a path such as `job.resources`.
pub(super) fn find_key_map(place: &str) -> &'static KeyMap {
    let (kind, path) = place.split_once('.').unwrap_or((place, ""));
    let root = match kind {
        "job" => JOB_KEYS,
        "pipeline" => PIPELINE_KEYS,
        "sweep" => SWEEP_KEYS,
        _ => panic!("{kind} is no kind of job"),
    };
    root.below(path).unwrap_or_else(|| panic!("{place} has no keys"))
}

fn table_of_keys(map: &KeyMap) -> String {
    let mut keys: Vec<_> = map.keys().filter(|key| key.is_listed).collect();
    keys.sort_by_key(|key| (!key.is_required, key.name.trim_start_matches('$')));
    let mut table = "| Key | Type | Default | Description |\n|---|---|---|---|".to_owned();
    for key in keys {
        let default = if key.is_required { "required" } else { key.default.unwrap_or("none") };
        table += &format!("\n| `{}` | {} | {default} | {} |", key.name, key.shape, key.description);
    }
    table
}

fn table_of_effects() -> String {
    let same_run = JOB_KEYS.paths(|key| key.effect == KeyEffect::Nothing).join("`, `");
    let other_files = JOB_KEYS.paths(|key| key.effect == KeyEffect::KeptFiles).join("`, `");
    let same_result = JOB_KEYS.paths(|key| key.effect == KeyEffect::Run).join("`, `");
    format!(
        "| The jobs differ in | Same job | Result is reused |\n|---|---|---|\n\
         | `{same_run}` | yes | yes |\n\
         | `{other_files}` | yes | no |\n\
         | `{same_result}` | no | yes |\n\
         | Any other setting | no | no |"
    )
}

fn generated(paragraph: &str) -> String {
    match paragraph.strip_prefix(MARKER).and_then(|rest| rest.strip_suffix(".*")) {
        None => paragraph.to_owned(),
        Some("effects") => table_of_effects(),
        Some(place) => table_of_keys(find_key_map(place)),
    }
}

pub(super) fn with_tables(written: &str) -> String {
    let paragraphs: Vec<String> = written.split("\n\n").map(generated).collect();
    let page = paragraphs.join("\n\n");
    assert!(!page.contains(MARKER), "the line that names a table must be a paragraph of its own");
    page
}
