//! Finds the commit that the program is built from, and chooses how it is linked. Only this crate knows the commit, so a
//! new commit recompiles no other.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// How many digits of a commit are shown.
const DIGITS: usize = 7;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let mut version = env!("CARGO_PKG_VERSION").to_owned();
    if let Some(commit) =
        read_packaged_commit().or_else(read_git_commit).as_ref().and_then(|commit| commit.get(..DIGITS))
    {
        println!("cargo::rustc-env=BUILD_COMMIT={commit}");
        version = format!("{version} ({commit})");
    }
    if cfg!(not(feature = "server")) {
        version.push_str(" client");
    }
    println!("cargo::rustc-env=BUILD_VERSION={version}");
    link_at_fixed_address();
}

/// A position-independent program spends much of a short command on relocations. The client has only such commands, and the
/// tests start the debug program tens of thousands of times. The optimised full program runs as a network server, so it keeps
/// its random address.
fn link_at_fixed_address() {
    let has =
        |name: &str, value: &str| env::var(name).is_ok_and(|list| list.split(',').any(|item| item == value));
    if (has("PROFILE", "debug") || cfg!(not(feature = "server")))
        && has("CARGO_CFG_TARGET_OS", "linux")
        && has("CARGO_CFG_TARGET_ENV", "gnu")
        && !has("CARGO_CFG_TARGET_FEATURE", "crt-static")
    {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}

/// The commit that `cargo package` has noted.
fn read_packaged_commit() -> Option<String> {
    let note = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    note.split('"').skip_while(|token| *token != "sha1").nth(2).map(str::to_owned)
}

fn read_git_commit() -> Option<String> {
    // Check that git tracks these sources, since an unpacked source archive may lie inside an unrelated repository.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD"].into_iter().chain(branch.as_deref()) {
        let file = git(&["rev-parse", "--git-path", name])?;
        // A packed branch has no ref file until its next commit, and cargo treats a missing file as changed. Watch the
        // nearest existing ancestor instead.
        let watched = Path::new(&file).ancestors().find(|path| path.exists())?;
        println!("cargo::rerun-if-changed={}", watched.display());
    }
    git(&["rev-parse", "HEAD"])
}

/// What git prints; `None` if it is missing or fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
