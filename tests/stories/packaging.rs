//! `make install` and the Debian package put the program and its files in place.

mod hand_over;
mod soak;

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{TestHome, tidegate_binary};

fn repository() -> Result<&'static Path> {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("the tests are in the repository")
}

/// Runs a command until it ends, and returns its standard output.
fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn files_below(folder: &Path) -> Result<BTreeSet<String>> {
    let found = output(Command::new("find").arg(folder).args(["!", "-type", "d", "-printf", "%P\n"]))?;
    Ok(found.lines().map(str::to_owned).collect())
}

#[test]
fn a_release_accepts_only_the_tag_of_its_version() -> Result<()> {
    let script = repository()?.join("packaging/check-tag.sh");
    let tag = concat!("v", env!("CARGO_PKG_VERSION"));
    output(Command::new(&script).arg(tag))?;

    for wrong in ["v0.0.1", env!("CARGO_PKG_VERSION"), concat!("v", env!("CARGO_PKG_VERSION"), "-rc1")] {
        let refused = Command::new(&script).arg(wrong).output()?;
        let message = String::from_utf8(refused.stderr)?;
        assert!(!refused.status.success(), "{wrong} is accepted");
        assert!(message.contains(&format!("tag this commit as {tag},")), "{message}");
    }
    Ok(())
}

#[test]
fn make_install_fills_an_empty_folder_and_uninstall_empties_it() -> Result<()> {
    let home = TestHome::new()?;
    let folder = home.path().join("installed");
    let make = |target: &str| {
        let mut make = home.command("make".as_ref());
        // `MAKEFLAGS` is removed, because `make test` passes its own options to this test through it.
        make.current_dir(repository()?).env_remove("MAKEFLAGS").args([target, "PREFIX=/opt/tidegate"]);
        make.arg(format!("DESTDIR={}", folder.display()));
        output(make.arg(format!("PROGRAM={}", tidegate_binary()?.display())))
    };
    make("install")?;
    let installed = folder.join("opt/tidegate");
    let files = files_below(&installed)?;
    for file in [
        "bin/tidegate",
        "libexec/tidegate/tidegate",
        "lib/systemd/system/tidegate.service",
        "share/man/man1/tidegate.1",
        "share/man/man1/tidegate-up.1",
        "share/man/man1/tidegate-run-logs.1",
    ] {
        assert!(files.contains(file), "{file} is missing: {files:?}");
    }
    let read = |file: &str| fs::read_to_string(installed.join(file)).with_context(|| file.to_owned());
    assert!(
        read("lib/systemd/system/tidegate.service")?.contains("\nExecStart=/opt/tidegate/bin/tidegate up ")
    );
    for (file, part) in [
        ("share/bash-completion/completions/tidegate", "complete -F _tidegate"),
        ("share/fish/vendor_completions.d/tidegate.fish", "complete -c tidegate"),
        ("share/zsh/site-functions/_tidegate", "#compdef tidegate"),
    ] {
        assert!(read(file)?.contains(part), "{file} has no `{part}`");
    }

    // Each command that a man page lists must have its own man page.
    for page in files.iter().filter(|file| file.starts_with("share/man/")) {
        let text = read(page)?.replace("\\-", "-");
        for listed in text.lines().filter_map(|line| line.strip_suffix("(1)")) {
            assert!(files.contains(&format!("share/man/man1/{listed}.1")), "{page} lists {listed}");
        }
    }
    let logs = read("share/man/man1/tidegate-run-logs.1")?;
    for part in [
        ".SH SYNOPSIS\n\\fBtidegate run logs\\fR [OPTIONS] <NAME>\n",
        ".SH EXAMPLES\n.TP\ntidegate logs train\nprint the output so far\n",
    ] {
        assert!(logs.contains(part), "no {part:?} in {logs}");
    }

    make("uninstall")?;
    assert_eq!(files_below(&folder)?, BTreeSet::new());
    Ok(())
}
