//! Finds code that would make the core or its types impure. `scheduler/clippy.toml` forbids the same paths; this
//! check also covers macros and code that is not compiled.

use crate::{refuse, tree};

/// Text that must not occur in code, unit tests included, and the reason.
const FORBIDDEN: [(&str, &str); 22] = [
    ("Instant::now", "pass the time as an argument"),
    ("SystemTime", "pass the time as an argument"),
    ("thread_rng", "seed the generator from the log index"),
    ("rand::random", "seed the generator from the log index"),
    ("rand::rng", "seed the generator from the log index"),
    ("from_os_rng", "seed the generator from the log index"),
    ("from_entropy", "seed the generator from the log index"),
    ("std::thread", "the core runs on its driver's thread"),
    ("std::fs", "drivers read and write files"),
    ("std::net", "drivers use the network"),
    ("std::env", "pass settings as arguments"),
    ("std::process", "drivers start processes"),
    ("thread_local!", "the core has no state outside `Core`"),
    ("HashMap", "its order is random; use BTreeMap or Pages"),
    ("HashSet", "its order is random; use BTreeSet or Pages"),
    ("DashMap", "the core runs on one thread"),
    ("async fn", "the core never awaits"),
    (".await", "the core never awaits"),
    ("tokio", "the core uses no runtime"),
    ("actix", "the core uses no runtime"),
    ("println!", "emit an Effect"),
    ("unsafe ", "the core needs no unsafe code"),
];

#[test]
fn the_scheduler_core_uses_no_clock_io_threads_or_unseeded_randomness() {
    let mut offenders = Vec::new();
    let files = tree::files(".rs").into_iter().filter(|file| file.is_in_core());
    let mut seen = 0;
    for file in files {
        seen += 1;
        for (line, text) in file.code() {
            // `thread_local!` is allowed in `mutants.rs`: only builds with mutants use it, so that each thread can
            // enable its own bug.
            let allowed = |pattern: &str| pattern == "thread_local!" && file.path.ends_with("src/mutants.rs");
            let found = FORBIDDEN.iter().filter(|(pattern, _)| text.contains(pattern) && !allowed(pattern));
            offenders.extend(found.map(|(pattern, why)| format!("{}:{line}: {pattern}: {why}", file.path)));
        }
    }
    assert!(seen > 20, "only {seen} files found in scheduler/src");
    refuse(
        "scheduler/ reads no clock, does no I/O, starts no thread, awaits nothing, draws nothing unseeded",
        "Take the value as an argument of `Core::step`, or ask a driver with an `Effect` and get the result as an `Input`.",
        &offenders,
    );
}

#[test]
fn only_one_file_of_the_scheduler_core_mentions_cli_commands() {
    let mut offenders = Vec::new();
    let files = tree::files(".rs").into_iter().filter(|file| file.is_in_core());
    for file in files.filter(|file| file.path != "scheduler/types/src/action.rs") {
        let commands = file.code().filter(|(_, text)| text.contains("tidegate "));
        offenders.extend(commands.map(|(line, text)| format!("{}:{line}: {}", file.path, text.trim())));
    }
    refuse(
        "shell commands stand only in scheduler/types/src/action.rs",
        "Add a `UserAction` there, and give it in a `Hint`.",
        &offenders,
    );
}

/// Raft, QUIC, TLS, actor and SQLite types are named only in the crates listed here. `nodes/control/server` and `nodes/cli` are
/// listed for actix because they start the runtime.
#[test]
fn each_library_is_referenced_only_in_its_allowed_directories() {
    let owners: [(&[&str], &[&str]); 4] = [
        (&["raft::", "raft_proto::", "eraftpb::"], &["scheduler/src/consensus/"]),
        // The tests of the embedded scheduler check that it installs no TLS provider.
        (&["quinn::", "quinn_proto::", "rustls::"], &["transport/", "nodes/embedded/tests/"]),
        (
            &["actix::", "actix_rt::", "dashmap::"],
            &[
                "nodes/control/controller/",
                "nodes/agent/worker/",
                "nodes/control/reconcile/",
                "nodes/control/gateway/",
                "nodes/control/server/",
                "nodes/agent/machine/",
                "nodes/cli/",
            ],
        ),
        (&["rusqlite::"], &["nodes/common/store/", "nodes/control/history/"]),
    ];
    let mut offenders = Vec::new();
    for file in tree::files(".rs").iter().filter(|file| !file.path.starts_with("tests/")) {
        for (names, folders) in owners {
            if folders.iter().any(|folder| file.path.starts_with(folder)) {
                continue;
            }
            for (line, text) in file.code() {
                if names.iter().any(|name| starts_path(text, name)) {
                    offenders.push(format!(
                        "{}:{line}: {}: allowed only in {}",
                        file.path,
                        text.trim(),
                        folders.join(", ")
                    ));
                }
            }
        }
    }
    refuse(
        "a library is named only in the directories that ARCHITECTURE.md lists",
        "Move the code there (ARCHITECTURE.md, \"Where a line belongs\"), or pass a value instead.",
        &offenders,
    );
}

/// Whether the text contains the path itself, not a longer path that ends with it.
fn starts_path(text: &str, name: &str) -> bool {
    text.match_indices(name).any(|(at, _)| {
        let before = text[..at].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || c == '_' || c == ':')
    })
}

#[test]
fn a_crate_name_matches_only_at_the_start_of_a_path() {
    assert!(starts_path("use quinn::Endpoint;", "quinn::"));
    assert!(starts_path("(rustls::Error)", "rustls::"));
    assert!(!starts_path("crate::raft::x", "raft::"));
    assert!(!starts_path("my_raft::x", "raft::"));
}
