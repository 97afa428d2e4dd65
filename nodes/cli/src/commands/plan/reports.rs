//! The files that a report is written to.

use crate::error::CliError;
use crate::output::note;
use anyhow::Context;
use clap::Args;
use std::path::{Path, PathBuf};
use tidegate_planner::report::{PlanReport, page, rows};

#[derive(Debug, Args)]
pub(super) struct ReportArgs {
    /// Also write the report to this file, whose name ends in .html, .csv or .json; can be repeated
    #[arg(long = "report", value_name = "FILE")]
    files: Vec<PathBuf>,
}

impl ReportArgs {
    /// Refuses files that could not be written, before hours are spent on simulations.
    pub(super) fn check(&self) -> Result<(), CliError> {
        self.files.iter().try_for_each(|file| {
            let folder =
                file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
            match extension(file).as_str() {
                "html" | "csv" | "json" if folder.is_dir() => Ok(()),
                "html" | "csv" | "json" => Err(CliError::Usage(format!(
                    "--report {}: there is no folder {}",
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

    pub(super) fn write(&self, report: &PlanReport) -> Result<(), CliError> {
        for file in &self.files {
            let text = match extension(file).as_str() {
                "csv" => rows(report),
                "json" => serde_json::to_string_pretty(report).map_err(anyhow::Error::from)? + "\n",
                _ => page(report),
            };
            std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
            note(format_args!("the report is in {}", file.display()));
        }
        Ok(())
    }
}

fn extension(file: &Path) -> String {
    file.extension().map(|extension| extension.to_string_lossy().to_lowercase()).unwrap_or_default()
}
