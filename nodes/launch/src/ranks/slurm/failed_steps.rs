//! Records the steps that have failed or were killed, as notes of the attempt. `sacct` lists them.

use std::{
    fmt,
    fs::File,
    io::{self, BufRead, BufReader, Read, Write},
};

use super::{FOLDER, SlurmAllocation};
use crate::ranks::{RanksFiles, RanksReport};

const FILE: &str = "failed-steps";
/// The number of failed steps that an attempt reports.
const MAX_STEPS: usize = 20;

/// A call of `srun` that did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedStep {
    pub number: u64,
    pub program: String,
    /// The exit code of `srun`, which is 128 plus the signal's number if a task was killed.
    pub code: i32,
}

impl fmt::Display for FailedStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let program: String = self.program.chars().filter(|c| !c.is_control()).take(40).collect();
        write!(f, "srun step {} ({program}) ended with code {}", self.number, self.code)
    }
}

impl FailedStep {
    /// Reads a step back from its note. Returns `None` for any other note.
    pub fn parse(line: &str) -> Option<FailedStep> {
        let (number, rest) = line.strip_prefix("srun step ")?.split_once(" (")?;
        let (program, code) = rest.rsplit_once(") ended with code ")?;
        Some(FailedStep {
            number: number.parse().ok()?,
            program: program.to_owned(),
            code: code.parse().ok()?,
        })
    }

    pub(super) fn record(&self, job: &SlurmAllocation) -> io::Result<()> {
        let line = format!("{self}\n");
        File::options().create(true).append(true).open(job.folder.join(FILE))?.write_all(line.as_bytes())
    }
}

/// Adds the recorded steps to the launcher's report.
pub(in crate::ranks) fn report_failed_steps(files: &RanksFiles) {
    let Ok(file) = File::open(files.folder().join(FOLDER).join(FILE)) else { return };
    let failed_steps =
        BufReader::new(file.take(4096)).lines().map_while(Result::ok).take(MAX_STEPS).collect();
    if let Err(error) = files.write_report(&RanksReport { failed_steps, ..files.read_report() }) {
        eprintln!("tidegate: cannot report the steps that have failed: {error}");
    }
}
