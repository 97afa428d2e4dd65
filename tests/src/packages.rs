//! Small conda packages and wheels, made on the spot.

use std::{path::Path, process::Command};

use anyhow::Result;

use crate::faults::requirements;

/// Makes the conda channel `channel` with `greeter`, and the folder `wheels` with `greeting`, in this folder.
pub fn make_packages(place: &Path) -> Result<()> {
    let script = include_str!("packages/make_packages.py");
    requirements::run_checked(Command::new("python3").arg("-").arg(place), script).map(drop)
}
