//! Generates the manual's tables in `docs/reference` from the source.

mod job_keys;
mod keys;
mod settings;

use crate::tree;

#[test]
fn the_reference_has_every_variable() {
    let source = &tree::files("nodes/os/src/env_vars.rs")[0].text;
    let list = source.split("\nnames! {").nth(1).and_then(|rest| rest.split("\n}").next()).unwrap();
    let mut page = "# Environment variables\n\nWhat Tidegate reads, and what it sets. `make reference` generates this page.\n\n\
                    | variable | meaning |\n|---|---|\n"
        .to_owned();
    for entry in list.split("/// ").skip(1).filter(|entry| !entry.starts_with("Internal")) {
        let (meaning, names) = entry.split_once('\n').unwrap();
        let names: Vec<&str> =
            names.split_whitespace().map(|name| name.trim_end_matches([',', ';'])).collect();
        page += &format!("| `{}` | {meaning} |\n", names.join("`, `"));
    }
    compare("variables.md", &page);
}

fn compare(name: &str, page: &str) {
    let path = tree::root().join("docs/reference").join(name);
    if std::env::var_os("WRITE_REFERENCE").is_some() {
        std::fs::write(&path, page).unwrap();
    }
    assert!(std::fs::read_to_string(&path).unwrap() == page, "{path:?} is outdated; run `make reference`");
}
