//! Generates the manual's tables of keys, settings and variables from the source. Only the site has them.

mod job_keys;
mod keys;
mod settings;

use std::{fs, path::Path, sync::LazyLock};

use crate::tree::{self, File};

/// The pages that have generated parts, as the site shows them.
pub(crate) static PAGES: LazyLock<[File; 4]> = LazyLock::new(|| {
    [
        complete("job-files.md", job_keys::with_tables),
        complete("keys.md", keys::with_tables),
        complete("settings.md", settings::with_tables),
        complete("variables.md", with_variables),
    ]
});

fn complete(name: &str, generate: fn(&str) -> String) -> File {
    let path = format!("docs/reference/{name}");
    let written = fs::read_to_string(tree::root().join(&path)).unwrap();
    File { path, text: generate(&written) }
}

fn with_variables(written: &str) -> String {
    let source = fs::read_to_string(tree::root().join("nodes/common/os/src/env_vars.rs")).unwrap();
    let list = source.split("\nnames! {").nth(1).and_then(|rest| rest.split("\n}").next()).unwrap();
    let mut page = format!("{written}\n| Variable | Meaning |\n|---|---|\n");
    for entry in list.split("/// ").skip(1).filter(|entry| !entry.starts_with("Internal")) {
        let (meaning, names) = entry.split_once('\n').unwrap();
        let names: Vec<&str> =
            names.split_whitespace().map(|name| name.trim_end_matches([',', ';'])).collect();
        // Skips the variables of a run that the manually written part of the page already describes.
        let is_written = |name: &&str| written.contains(&format!("`{name}`"));
        if !(meaning.starts_with("Set for a") && names.iter().all(is_written)) {
            page += &format!("| `{}` | {meaning} |\n", names.join("`, `"));
        }
    }
    page
}

/// `make reference` sets `REFERENCE_DIR`, from which `make docs` takes the pages.
#[test]
fn the_reference_documents_keys_settings_and_variables() {
    let rows = ["| `retries` |", "| `resources` |", "| `workers.lost_after` | 60 |", "| `TIDEGATE_SERVER` |"];
    for (page, row) in PAGES.iter().zip(rows) {
        assert!(page.text.contains(row), "{} has no row {row}", page.path);
        if let Some(directory) = std::env::var_os("REFERENCE_DIR") {
            let name = Path::new(&page.path).file_name().unwrap();
            fs::create_dir_all(&directory).unwrap();
            fs::write(Path::new(&directory).join(name), &page.text).unwrap();
        }
    }
}
