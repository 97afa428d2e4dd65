//! Checks the links of the manual, and the pages that messages, help texts and comments name.

use std::{fs, path::Path};

use crate::{
    documents::prose,
    reference, refuse,
    tree::{self, File},
};

/// The targets of a document's links, except those on the web.
fn targets(file: &File) -> Vec<&str> {
    let parts = prose(file).into_iter().flat_map(|line| line.split("](").skip(1));
    parts.filter_map(|rest| rest.split(')').next()).filter(|target| !target.contains("://")).collect()
}

/// The anchor that GitHub and mdBook give a heading.
fn anchor(heading: &str) -> String {
    let slug = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    slug.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
}

/// Whether a link in the document at `from` leads to a file, and to a heading if it names one.
fn leads_somewhere(from: &Path, target: &str) -> bool {
    let (name, wanted) = target.split_once('#').unwrap_or((target, ""));
    let path = if name.is_empty() { from.to_owned() } else { from.with_file_name(name) };
    // Only the site has a heading for each command, so `make docs` checks those.
    let is_command = path.ends_with("commands.md") && wanted.starts_with("tidegate-");
    if wanted.is_empty() || is_command {
        return path.exists();
    }
    let Ok(path) = path.canonicalize() else { return false };
    let has_heading =
        |page: &File| prose(page).iter().any(|line| line.starts_with('#') && anchor(line) == wanted);
    match reference::PAGES.iter().find(|page| path.ends_with(&page.path)) {
        Some(generated) => has_heading(generated),
        None => {
            fs::read_to_string(&path).is_ok_and(|text| has_heading(&File { path: name.to_owned(), text }))
        }
    }
}

#[test]
fn links_in_documents_lead_to_files_and_headings() {
    let mut offenders = Vec::new();
    for file in tree::files(".md").iter().chain(reference::PAGES.iter()) {
        let from = tree::root().join(&file.path);
        let broken = targets(file).into_iter().filter(|target| !leads_somewhere(&from, target));
        offenders.extend(broken.map(|target| format!("{}: {target}", file.path)));
    }
    refuse("a link leads to an existing file and heading", "Correct the link.", &offenders);
}

#[test]
fn documentation_pages_referenced_in_source_code_exist() {
    let from = tree::root().join("README.md");
    let mut offenders = Vec::new();
    for file in tree::all() {
        let tokens = file.text.split(|c: char| !c.is_alphanumeric() && !"/.#-_".contains(c));
        let paths = tokens.map(|token| token.trim_matches(['.', '/']));
        for page in paths.filter(|path| path.starts_with("docs/") && path.contains(".md")) {
            if !leads_somewhere(&from, page) {
                offenders.push(format!("{}: {page}", file.path));
            }
        }
    }
    refuse("a page that a message, help text or comment names exists", "Correct the path.", &offenders);
}

#[test]
fn the_index_lists_every_page() {
    let index = &tree::files("docs/README.md")[0];
    let listed = targets(index);
    let mut offenders = Vec::new();
    for file in tree::files(".md") {
        let Some(page) = file.path.strip_prefix("docs/") else { continue };
        if page != "README.md" && !page.starts_with("design/") && !listed.contains(&page) {
            offenders.push(file.path);
        }
    }
    refuse(
        "the index lists every page, since the site's contents follow it",
        "Add a link to docs/README.md.",
        &offenders,
    );
}
