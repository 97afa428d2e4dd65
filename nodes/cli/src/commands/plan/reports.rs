//! Writes a plan's report to the files named with `--report`.

use anyhow::Context;
use clap::Args;
use std::fs::File;
use std::io::{BufWriter, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_planner::report::{PlanReport, page, rows};

#[derive(Debug, Args)]
pub(super) struct ReportArgs {
    /// Also write a .html, .csv or .json report; jobs.csv or NAME-jobs.csv lists each job's wait; can be repeated
    #[arg(long = "report", value_name = "FILE")]
    files: Vec<PathBuf>,
}

impl ReportArgs {
    /// Rejects report files that cannot be written or that are among the `inputs`, before hours are spent on
    /// simulations.
    pub(super) fn check(&self, inputs: &[PathBuf]) -> Result<(), CliError> {
        self.files.iter().try_for_each(|file| {
            let folder =
                file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
            match extension(file).as_str() {
                _ if inputs.iter().any(|input| is_same(input, file)) => Err(CliError::Usage(format!(
                    "--report {}: the plan reads this file, and the report would replace it; choose another name",
                    file.display()
                ))),
                "csv" if is_of_jobs(file) && has_other_data(file) => Err(CliError::Usage(format!(
                    "--report {}: the file exists and is no report, so it may be a trace; choose a name such as plan-jobs.csv",
                    file.display()
                ))),
                "html" | "csv" | "json" if folder.is_dir() => Ok(()),
                "html" | "csv" | "json" => Err(CliError::Usage(format!(
                    "--report {}: there is no directory {}",
                    file.display(),
                    folder.display()
                ))),
                _ => Err(CliError::Usage(format!(
                    "--report {}: the name must end in .html, .csv or .json, which decides the format",
                    file.display()
                ))),
            }
        })
    }

    pub(super) fn are_wanted(&self) -> bool {
        !self.files.is_empty()
    }

    /// Writes `report` to each report file, in the format that the file's name selects. `jobs` is called to write the
    /// CSV files that have one row per job.
    pub(super) fn write(
        &self,
        report: &PlanReport,
        jobs: impl Fn(&mut dyn Write) -> anyhow::Result<()>,
    ) -> Result<(), CliError> {
        for file in &self.files {
            let write = || -> anyhow::Result<()> {
                let mut to = BufWriter::new(File::create(file)?);
                match extension(file).as_str() {
                    "csv" if is_of_jobs(file) => jobs(&mut to)?,
                    "csv" => to.write_all(rows(report).as_bytes())?,
                    "json" => writeln!(to, "{}", serde_json::to_string_pretty(report)?)?,
                    _ => to.write_all(page(report).as_bytes())?,
                }
                Ok(to.flush()?)
            };
            write().with_context(|| format!("cannot write {}", file.display()))?;
            note(format_args!("the report is in {}", file.display()));
        }
        Ok(())
    }
}

/// Returns `true` if both paths refer to the same file, directly or through links.
fn is_same(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|about| (about.dev(), about.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

fn extension(file: &Path) -> String {
    file.extension().map(|extension| extension.to_string_lossy().to_lowercase()).unwrap_or_default()
}

/// Returns `true` if the file's name, such as `jobs.csv` or `plan-jobs.csv`, requests one row per job.
fn is_of_jobs(file: &Path) -> bool {
    let stem = file.file_stem().unwrap_or_default().to_string_lossy().to_lowercase();
    stem.rsplit(['-', '_', '.']).next() == Some("jobs")
}

/// Returns `true` if `file` exists and contains something other than a report. Traces are often called `jobs.csv` too.
fn has_other_data(file: &Path) -> bool {
    let mut begins = [0; 5];
    file.is_file()
        && File::open(file).and_then(|mut file| file.read_exact(&mut begins)).is_ok()
        && &begins != b"plan,"
}
