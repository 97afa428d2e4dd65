//! Finds words that must not occur: module names and texts that say nothing, marks of unfinished work, and names
//! of particular machines.

use crate::{refuse, tree};

#[test]
fn modules_have_specific_names() {
    let banned = ["util", "utils", "common", "helper", "helpers", "misc", "stuff"];
    let parts = |path: &str| path.trim_end_matches(".rs").split('/').map(str::to_owned).collect::<Vec<_>>();
    let offenders: Vec<String> = tree::files(".rs")
        .into_iter()
        .filter(|file| parts(&file.path).iter().any(|part| banned.contains(&part.as_str())))
        .map(|file| file.path)
        .collect();
    refuse(
        &format!("no module is named {}", banned.join(", ")),
        "Name the module after the one idea that it holds. If it holds several, split it.",
        &offenders,
    );
}

#[test]
fn nothing_is_left_unfinished() {
    let markers = [
        concat!("todo", "!"),
        concat!("unimplemented", "!"),
        concat!("TO", "DO"),
        concat!("FIX", "ME"),
        concat!("XX", "X:"),
        concat!("#[ign", "ore]"),
        concat!("dbg", "!("),
    ];
    let mut offenders = Vec::new();
    for file in tree::all().iter().filter(|file| !file.path.ends_with(".lock")) {
        for (at, line) in file.text.lines().enumerate() {
            let found = markers.iter().filter(|marker| line.contains(*marker));
            offenders.extend(found.map(|marker| format!("{}:{}: {marker}", file.path, at + 1)));
        }
    }
    refuse(
        "nothing is left unfinished or switched off",
        "Finish it, or remove it and document the limit.",
        &offenders,
    );
}

#[test]
fn no_file_names_a_machine_or_a_registry() {
    let places = [
        concat!("/wo", "rk/"),
        concat!("arti", "factory"),
        concat!("index.", "crates.io"),
        concat!("static.", "crates.io"),
        concat!("pypi", ".org"),
        concat!("python", "hosted.org"),
        concat!("deb.", "debian.org"),
        concat!("registry.", "npmjs.org"),
    ];
    let mut offenders = Vec::new();
    for file in tree::all() {
        for (at, line) in file.text.lines().enumerate() {
            let found = places.iter().filter(|place| line.contains(*place));
            offenders.extend(found.map(|place| format!("{}:{}: {place}", file.path, at + 1)));
        }
    }
    refuse(
        "no file contains a path of a particular machine or the host of a registry",
        "Use an argument, an environment variable or a relative path. Hosts belong into the settings of the package client.",
        &offenders,
    );
}

#[test]
fn ignored_tests_are_started_by_other_tests() {
    let marker = concat!("#[ign", "ore = ");
    let mut offenders = Vec::new();
    for file in tree::files(".rs") {
        let left_out = file.code().filter(|(_, line)| line.trim_start().starts_with(marker));
        let others = left_out.filter(|(_, line)| !line.contains("start"));
        offenders.extend(others.map(|(line, text)| format!("{}:{line}: {}", file.path, text.trim())));
    }
    refuse(
        "a test is ignored only if another test starts it as a process",
        "Remove the attribute, or write `started by` and the name of the other test.",
        &offenders,
    );
}

/// Words for persons, which are mostly used for things here. They are split so that this file passes the check.
const PERSONAL: [&str; 8] = [
    concat!("h", "e"),
    concat!("h", "is"),
    concat!("h", "im"),
    concat!("h", "imself"),
    concat!("who", "ever"),
    concat!("who", "mever"),
    concat!("who", "m"),
    concat!("some", "body"),
];

/// The first personal word in a line. Words in capitals are skipped, since they are parts of names.
fn find_personal_word(line: &str) -> Option<&str> {
    let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.find(|word| {
        let rest_is_lower = word.chars().skip(1).all(char::is_lowercase);
        rest_is_lower && PERSONAL.contains(&word.to_lowercase().as_str())
    })
}

#[test]
fn texts_name_things_instead_of_using_personal_words() {
    // The texts of the licences are quotations, and a minifier makes up the names in the portal's built files.
    let foreign = ["LICENSE", "nodes/portal/NOTICE", "nodes/portal/dist/"];
    let quoted = |path: &str| foreign.iter().any(|start| path.starts_with(start)) || path.ends_with(".lock");
    let mut offenders = Vec::new();
    for file in tree::all().iter().filter(|file| !quoted(&file.path)) {
        for (at, line) in file.text.lines().enumerate() {
            offenders
                .extend(find_personal_word(line).map(|word| format!("{}:{}: {word}", file.path, at + 1)));
        }
    }
    refuse(
        &format!("no comment, text or name contains {}", PERSONAL.join(", ")),
        "Name the thing: the run, the node, the account, the client. Write `any client that ...` or `the node on which ...`.",
        &offenders,
    );
}

/// Line numbers and texts of doc comments with one or two words.
fn short_docs(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut doc = String::new();
    for (at, line) in text.lines().chain([""]).enumerate() {
        let line = line.trim_start();
        match line.strip_prefix("///").or_else(|| line.strip_prefix("//!")) {
            Some(part) => doc.push_str(part),
            None => {
                let doc = std::mem::take(&mut doc);
                if (1..=2).contains(&doc.split_whitespace().count()) {
                    found.push((at, doc.trim().to_owned()));
                }
            }
        }
    }
    found
}

#[test]
fn doc_comments_have_more_than_two_words() {
    let mut offenders = Vec::new();
    for file in tree::files(".rs") {
        let short = short_docs(&file.text);
        offenders.extend(short.iter().map(|(line, doc)| format!("{}:{line}: {doc}", file.path)));
    }
    refuse(
        "a doc comment has more than two words",
        "Delete it if it only repeats the name, or say what a reader must know beyond the name.",
        &offenders,
    );
}

#[test]
fn personal_words_and_short_docs_are_found() {
    assert_eq!(find_personal_word(concat!("Ask h", "im.")), Some(concat!("h", "im")));
    assert_eq!(
        find_personal_word("the size HE, or Standard_HE8"),
        None,
        "the name of a VM size is no personal word"
    );
    let text = "/// One.\nstruct A;\n/// This has\n/// four words.\nstruct B;\n    /// Two words.";
    assert_eq!(short_docs(text), [(1, "One.".to_owned()), (6, "Two words.".to_owned())]);
}
