//! Checks that the machine has what a fault needs.

use std::{
    env,
    io::Write,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail};
use tidegate_skip::report_skipped;

/// Whether this process is root and these programs exist; if not, reports the test as skipped.
pub fn has(test: &str, programs: &[&str], packages: &str) -> Result<bool> {
    let absent: Vec<&str> = programs.iter().filter(|program| !is_there(program)).copied().collect();
    let root = rustix::process::geteuid().is_root();
    if root && absent.is_empty() {
        return Ok(true);
    }
    let problem = if root {
        format!("missing: {}", absent.join(", "))
    } else {
        "the tests do not run as root".to_owned()
    };
    report_skipped(test, &format!("needs root, {packages}; {problem}"));
    Ok(false)
}

/// Whether a program is on the path.
fn is_there(program: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|folder| Path::new(&folder).join(program).is_file())
}

/// Runs a program with `input` on its standard input. The program must succeed; if not, the error shows
/// its error output.
pub(crate) fn run_checked(command: &mut Command, input: &str) -> Result<String> {
    let describe = |what: &str, command: &Command| format!("{what} {command:?}");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| describe("cannot start", command))?;
    // The pipe is closed after writing, so the program sees the end of its input. A program that ends without reading
    // reports the reason on standard error.
    let written = child.stdin.take().context("standard input is not a pipe")?.write_all(input.as_bytes());
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("{}: {}: {}\n{input}", describe("ran", command), output.status, stderr.trim_end());
    }
    written.with_context(|| describe("cannot write to", command))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
