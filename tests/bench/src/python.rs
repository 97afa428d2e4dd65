//! Installs Python programs that benchmarks compare with.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::report::target_folder;

/// Installs packages into a virtual environment in cargo's target folder, or reuses it, and returns its interpreter.
/// `module` is what the first one is imported as.
pub(crate) fn install(packages: &[&str], module: &str) -> Result<PathBuf> {
    let folder = target_folder()?.join(module);
    let python = folder.join("bin/python");
    let is_installed = || {
        let import = Command::new(&python).args(["-c", &format!("import {module}")]).output();
        import.is_ok_and(|output| output.status.success())
    };
    if is_installed() {
        return Ok(python);
    }
    let package = &packages.join(" and ");
    run_checked(Command::new("python3").args(["-m", "venv"]).arg(&folder), package)?;
    let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];
    run_checked(Command::new(&python).args(install).args(packages), package)?;
    ensure!(is_installed(), "{package} was installed but cannot be imported");
    Ok(python)
}

fn run_checked(command: &mut Command, package: &str) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot start {:?}", command.get_program()))?;
    ensure!(
        output.status.success(),
        "cannot install {package}: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}

/// Runs a script, and returns the numbers that it writes as its last line.
pub(crate) fn run(python: &Path, script: &str, arguments: &[&Path]) -> Result<Vec<f64>> {
    let output = Command::new(python)
        .args(["-c", script])
        .args(arguments)
        .output()
        .with_context(|| format!("cannot start {}", python.display()))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "the script failed: {error}");
    let text = String::from_utf8_lossy(&output.stdout);
    let last = text.lines().last().unwrap_or_default();
    let numbers = last.split(' ').map(str::parse).collect::<Result<Vec<f64>, _>>();
    numbers.with_context(|| format!("unexpected last line {last:?}: {error}"))
}
