//! `tidegate convert` converts a file of another system to Tidegate's YAML, and prints the result.

use super::assets::kind_of_file;
use crate::error::CliError;
use crate::output::{self, OutputFormat, note};
use crate::printable;
use clap::Args;
use std::path::{Path, PathBuf};
use tidegate_spec::{Converted, SpecError, detect_file_kind, read_file, read_keys};

#[derive(Debug, Args)]
pub(crate) struct ConvertArgs {
    /// Slurm script, Batch AI file or Azure ML file
    file: PathBuf,
}

impl ConvertArgs {
    /// Returns the settings in the file that would be rejected or have no effect, as far as that can be determined
    /// without a server.
    fn collect_findings(&self, converted: Option<&Converted>) -> Result<Vec<SpecError>, SpecError> {
        match detect_file_kind(&self.file)?.as_ref().and_then(kind_of_file) {
            Some(kind) => kind.collect_findings(&self.file, converted),
            None => check_document(&self.file, converted),
        }
    }

    pub(crate) fn run(&self, format: OutputFormat) -> Result<(), CliError> {
        let name = self.file.display().to_string();
        let converted = Converted::from_file(&self.file)?;
        let found = self.collect_findings(converted.as_ref())?;
        let Converted { keys, mut notes } = match converted {
            Some(converted) => converted,
            None => {
                note(format_args!("{name} needs no conversion: Azure ML's YAML is Tidegate's own"));
                Converted { keys: read_keys(&self.file)?.into(), notes: Vec::new() }
            }
        };
        notes.extend(found);
        for finding in &notes {
            note(format_args!(
                "{}: {finding}",
                if finding.is_unsupported() { "will be refused" } else { "warning" }
            ));
        }
        if format == OutputFormat::Json {
            return format.print(&keys, |_| String::new());
        }
        for text in notes.iter().map(ToString::to_string) {
            printable::lines(&text).lines().try_for_each(|line| output::print_line(&format!("# {line}")))?;
        }
        OutputFormat::Yaml.print(&keys, |_| String::new())
    }
}

/// Checks the file of a job, a component or a pool, and returns the findings and warnings.
pub(super) fn check_document(
    file: &Path,
    converted: Option<&Converted>,
) -> Result<Vec<SpecError>, SpecError> {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let document = match converted {
        Some(converted) => converted.document(&file.display().to_string(), folder)?,
        None => read_file(file)?,
    };
    Ok([document.findings(), document.warnings()].concat())
}

/// Prints the warnings from converting a file of another system. If the file uses unsupported features, returns an
/// error that lists all of them.
pub(super) fn report_notes(converted: Option<Converted>) -> Result<(), CliError> {
    let notes = converted.into_iter().flat_map(|converted| converted.notes);
    let (refused, warnings): (Vec<_>, Vec<_>) = notes.partition(SpecError::is_unsupported);
    warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
    if refused.is_empty() { Ok(()) } else { Err(CliError::Spec(refused)) }
}
