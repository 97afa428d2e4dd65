//! Words that programs read. They stay as they are in every release.

use crate::{refuse, tree};

/// For each file, words that it must contain as string literals.
const LITERALS: &[(&str, &[&str])] = &[
    // The last part of a problem's `type`.
    (
        "nodes/gateway/src/problem.rs",
        &[
            "already-ended",
            "bad-join-token",
            "bad-name",
            "bad-pool",
            "bad-quota",
            "bad-request",
            "bad-run",
            "crowded",
            "digest-mismatch",
            "disk-full",
            "history-behind",
            "internal",
            "key-reused",
            "last-voter",
            "name-conflict",
            "never-fits",
            "no-leader",
            "no-majority",
            "no-pool",
            "no-size",
            "not-found",
            "not-leader",
            "not-upgraded",
            "nothing-to-retry",
            "pool-deleting",
            "pool-in-use",
            "prerequisite-not-met",
            "starting",
            "stopping",
            "too-large",
            "too-many-runs",
            "too-much",
            "unavailable",
            "uncertain",
            "unknown-controller",
            "unknown-element",
            "unknown-machine",
            "unknown-node",
            "unknown-pool",
            "unknown-run",
        ],
    ),
    // The values of `why` in the notice file.
    (
        "nodes/worker/src/contract/notice.rs",
        &["evicted", "preempted", "gang", "canceled", "superseded", "leaving", "disconnected"],
    ),
    // States of runs and nodes.
    (
        "nodes/api/src/run.rs",
        &[
            "Queued",
            "Preparing",
            "Starting",
            "Running",
            "Finalizing",
            "NotResponding",
            "CancelRequested",
            "Completed",
            "Failed",
            "Canceled",
        ],
    ),
    (
        "nodes/api/src/node.rs",
        &["requested", "booting", "idle", "running", "silent", "draining", "unusable", "leaving"],
    ),
];

#[test]
fn machine_readable_string_literals_stay_stable() {
    let mut missing = Vec::new();
    for (path, literals) in LITERALS {
        let file = tree::files(path).pop();
        let text = file.map(|file| file.text).unwrap_or_default();
        let lost = literals.iter().filter(|literal| !text.contains(&format!("\"{literal}\"")));
        missing.extend(lost.map(|literal| format!("{path}: {literal}")));
    }
    refuse(
        "words that programs read are in every release",
        "Restore the word. A better one can only stand beside it. If the code moved, correct the path here.",
        &missing,
    );
}
