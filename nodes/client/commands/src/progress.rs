//! `tidegate progress` reports the progress of a run, from within its command.

use anyhow::Context;
use clap::Args;
use std::path::{Path, PathBuf};
use tidegate_api::ProgressView;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_os::atomic_file::{self, Durability, SHARED};
use tidegate_os::env_vars::TIDEGATE_PROGRESS_FILE;
use tidegate_wire::run_text::{format_progress, parse_progress};

#[derive(Debug, Args)]
pub(crate) struct ProgressArgs {
    /// Progress so far, from 0% to 100%
    #[arg(value_name = "PERCENT")]
    done: String,
    /// Text to show with the progress, up to 200 characters
    message: Vec<String>,
}

impl ProgressArgs {
    pub(crate) fn run(&self, format: OutputFormat) -> Result<(), CliError> {
        let file = std::env::var_os(TIDEGATE_PROGRESS_FILE).map(PathBuf::from);
        let outside = || {
            CliError::Usage(format!(
                "`tidegate progress` only works inside a run: {TIDEGATE_PROGRESS_FILE} is not set"
            ))
        };
        let reported = self.report(&file.ok_or_else(outside)?)?;
        format.print(&reported, |_| String::new())
    }

    fn report(&self, file: &Path) -> Result<ProgressView, CliError> {
        let line = format!("{}% {}", self.done.trim_end_matches('%'), self.message.join(" "));
        let progress = parse_progress(&line)
            .ok_or_else(|| CliError::Usage(format!("`{}` is not a percentage from 0% to 100%", self.done)))?;
        let written = atomic_file::write(file, format_progress(&progress), SHARED, Durability::Unsynced)
            .with_context(|| format!("cannot write {}", file.display()));
        written.map_err(CliError::Local)?;
        Ok(ProgressView { done: f64::from(progress.permille) / 1000.0, message: progress.message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_command_writes_valid_values_and_rejects_invalid_ones() {
        let temp = tempfile::tempdir().unwrap();
        let file = temp.path().join("progress");
        let report = |done: &str, args: &[&str]| {
            let message = args.iter().map(|arg| (*arg).to_owned()).collect();
            ProgressArgs { done: done.to_owned(), message }.report(&file)
        };
        report("40%", &["epoch", "4"]).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "40.0% epoch 4\n");
        report("99.5", &[]).unwrap();
        assert!(std::fs::read_to_string(&file).unwrap().starts_with("99.5%"));
        assert!(matches!(report("half", &[]), Err(CliError::Usage(_))));
        assert!(matches!(report("120%", &[]), Err(CliError::Usage(_))));
    }
}
