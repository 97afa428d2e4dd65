//! Rejects identifiers that contain a word which the glossary has retired.

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use crate::{refuse, tree};

/// The retired words that have no legitimate technical meaning here, each with its replacement.
const RETIRED: [(&str, &str); 13] = [
    ("patience", "timeout"),
    ("piece", "chunk"),
    ("pieces", "chunks"),
    ("letter", "char"),
    ("letters", "chars"),
    ("usual", "default"),
    ("begun", "started"),
    ("began", "started"),
    ("former", "previous"),
    ("survey", "scan"),
    ("situation", "input"),
    ("processors", "cpus"),
    ("said", "message"),
];

/// Released or serialized names. Any file may use them, but only the listed file may declare them.
const RELEASED: [(&str, &str); 18] = [
    ("patience", "scheduler/src/limits.rs"),
    ("Piece", "nodes/wire/src/peer.rs"),
    ("pieces", "nodes/wire/src/log_copy.rs"),
    ("usual_boot_time", "scheduler/src/state/pools.rs"),
    ("Begun", "nodes/client/src/upload.rs"),
    ("begun", "nodes/controller/src/membership.rs"),
    ("begun", "scheduler/src/command/webhook.rs"),
    ("begun", "scheduler/src/state/authority.rs"),
    ("former", "nodes/api/src/status.rs"),
    ("former", "nodes/embedded/src/message.rs"),
    ("FORMER_UNIX_USERS", "scheduler/types/src/version.rs"),
    ("FileSurvey", "scheduler/src/controllers.rs"),
    ("survey", "scheduler/src/input.rs"),
    ("survey", "scheduler/src/leader_view.rs"),
    ("survey", "scheduler/src/plan/cluster/membership.rs"),
    ("Situation", "scheduler/src/plan.rs"),
    ("PeerSaid", "scheduler/src/input.rs"),
    ("LeaderSaid", "scheduler/src/input.rs"),
];

/// An occurrence of an identifier in a source file.
#[derive(Debug, PartialEq)]
struct Identifier {
    name: String,
    is_declaration: bool,
}

/// Splits an identifier in any case convention into lowercase words.
fn split_identifier(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut previous = '_';
    for c in name.chars() {
        if c.is_uppercase() && previous.is_lowercase() {
            spaced.push('_');
        }
        spaced.push(c.to_ascii_lowercase());
        previous = c;
    }
    spaced.split('_').map(str::to_owned).collect()
}

/// Collects the identifiers of Rust code. `declares_names` is true in a list of parameters or fields.
fn collect_rust(tokens: TokenStream, declares_names: bool, found: &mut Vec<Identifier>) {
    const KEYWORDS: [&str; 11] =
        ["let", "mut", "fn", "const", "static", "struct", "enum", "mod", "type", "for", "|"];
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let text_at = |index: usize| match tokens.get(index) {
        Some(TokenTree::Group(_)) | None => String::new(),
        Some(token) => token.to_string(),
    };
    let mut in_struct = false;
    for (index, token) in tokens.iter().enumerate() {
        match token {
            TokenTree::Ident(name) => {
                let follows_keyword = KEYWORDS.contains(&text_at(index.wrapping_sub(1)).as_str())
                    && text_at(index.wrapping_sub(2)) != "&";
                let has_type = declares_names && text_at(index + 1) == ":" && text_at(index + 2) != ":";
                in_struct |= name == "struct";
                found
                    .push(Identifier { name: name.to_string(), is_declaration: follows_keyword || has_type });
            }
            TokenTree::Group(group) => {
                let is_list = std::mem::take(&mut in_struct) || group.delimiter() == Delimiter::Parenthesis;
                collect_rust(group.stream(), is_list, found);
            }
            TokenTree::Punct(punct) => in_struct &= punct.as_char() != ';',
            TokenTree::Literal(_) => {}
        }
    }
}

/// Returns the names that Python or TypeScript code defines or assigns to.
fn find_script_declarations(text: &str) -> Vec<Identifier> {
    const KEYWORDS: [&str; 8] = ["def", "class", "for", "const", "let", "function", "type", "interface"];
    let prefixes = ["async ", "export "];
    let declared = text.lines().filter_map(|line| {
        let line = prefixes.iter().fold(line.trim_start(), |line, prefix| line.trim_start_matches(prefix));
        let (first, rest) = line.split_once(' ')?;
        let name = match (KEYWORDS.contains(&first), rest.starts_with("= ")) {
            (true, _) => rest.split(|c: char| !c.is_alphanumeric() && c != '_').next()?,
            (false, true) => first.rsplit('.').next()?,
            (false, false) => return None,
        };
        Some(Identifier { name: name.to_owned(), is_declaration: true })
    });
    declared.collect()
}

fn find_identifiers(path: &str, text: &str) -> Vec<Identifier> {
    let mut found = Vec::new();
    match path.rsplit('.').next() {
        Some("rs") => collect_rust(text.parse().expect("a Rust file consists of tokens"), false, &mut found),
        Some("py" | "ts" | "tsx") => found = find_script_declarations(text),
        _ => {}
    }
    found
}

fn find_offenders(path: &str, text: &str) -> Vec<String> {
    let is_released = |identifier: &Identifier| {
        RELEASED
            .iter()
            .any(|(name, file)| *name == identifier.name && (!identifier.is_declaration || *file == path))
    };
    let mut offenders = Vec::new();
    for identifier in find_identifiers(path, text) {
        let words = split_identifier(&identifier.name);
        if let Some((retired, term)) =
            RETIRED.iter().find(|(retired, _)| words.iter().any(|word| word == retired))
            && !is_released(&identifier)
        {
            offenders.push(format!("{path}: `{}` should have `{term}` for `{retired}`", identifier.name));
        }
    }
    offenders.sort();
    offenders.dedup();
    offenders
}

#[test]
fn identifiers_contain_no_retired_word() {
    let offenders: Vec<String> =
        tree::all().iter().flat_map(|file| find_offenders(&file.path, &file.text)).collect();
    refuse(
        "no new identifier contains a retired word",
        "Use the standard term. docs/design/glossary.md lists the alternatives.",
        &offenders,
    );
}

#[test]
fn retired_words_are_found_in_identifiers_only() {
    let count = |path: &str, text: &str| find_offenders(path, text).len();
    assert_eq!(count("a.rs", "const MAX_LETTERS: usize = 1; struct LogPiece;"), 2);
    assert_eq!(count("a.rs", "/// The usual piece.\nfn f() { g(\"patience\", '\"'); } // former"), 0);
    assert_eq!(count("a.py", "# the usual piece\nself.patience = 3\nasync def read_piece(): ..."), 2);
    assert_eq!(count("a.tsx", "export const usualWidth = <p>the former one</p>;"), 1);
}

#[test]
fn released_names_can_be_used_but_not_declared_again() {
    let count = |text: &str| find_offenders("a.rs", text).len();
    assert_eq!(count("fn f() { Limits { patience: limits.patience }; }"), 0);
    assert_eq!(count("fn f(scan: &mut FileSurvey) {}"), 0);
    assert_eq!(count("fn f() { let patience = 1; }"), 1);
    assert_eq!(count("fn f(patience: Duration) {}"), 1);
    assert_eq!(count("struct Client { patience: Duration }"), 1);
}
