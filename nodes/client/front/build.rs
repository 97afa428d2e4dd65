//! Finds the commit that the programs are built from, and chooses how the client is linked. Only this crate knows the commit,
//! so a new commit recompiles only the two programs.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// How many digits of a commit are shown.
const DIGITS: usize = 7;
/// The variable in which cargo names the linker, if one is configured.
const LINKER: &str = "RUSTC_LINKER";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let mut version = env!("CARGO_PKG_VERSION").to_owned();
    if let Some(commit) =
        read_packaged_commit().or_else(read_git_commit).as_ref().and_then(|commit| commit.get(..DIGITS))
    {
        println!("cargo::rustc-env=BUILD_COMMIT={commit}");
        version = format!("{version} ({commit})");
    }
    println!("cargo::rustc-env=BUILD_VERSION={version}");
    link_for_quick_start();
}

/// Spares the loader the work that a short command would mostly consist of.
fn link_for_quick_start() {
    let has =
        |name: &str, value: &str| env::var(name).is_ok_and(|list| list.split(',').any(|item| item == value));
    if !has("CARGO_CFG_TARGET_OS", "linux")
        || !has("CARGO_CFG_TARGET_ENV", "gnu")
        || has("CARGO_CFG_TARGET_FEATURE", "crt-static")
    {
        return;
    }
    // At a fixed address, no pointer needs a relocation. The client is no server that strangers could reach.
    println!("cargo::rustc-link-arg-bins=-no-pie");
    // With its own copy of the unwinder, the client needs no libgcc_s. zig, which builds the portable programs, does that anyway.
    if !env::var(LINKER).is_ok_and(|linker| linker.contains("zig")) {
        println!("cargo::rustc-link-arg-bins=-Wl,--push-state,--whole-archive,-lgcc_eh,--pop-state");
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
