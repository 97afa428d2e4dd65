//! `tidegate convert` converts a file of another system to Tidegate's YAML, and prints the result.

use super::assets::kind_of_file;
use anyhow::Context;
use clap::Args;
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_console::output::{self, OutputFormat, note};
use tidegate_console::printable;
use tidegate_spec::{Converted, SlurmPolicy, SpecError, detect_file_kind, read_file, read_keys};

#[derive(Debug, Args)]
pub(crate) struct ConvertArgs {
    /// Slurm script, `slurm.conf`, Batch AI file or Azure ML file
    file: PathBuf,
    /// More files of a Slurm cluster: `gres.conf`, and the output of `sacctmgr dump`, `sacctmgr -P show qos` and `getent group`
    more: Vec<PathBuf>,
    /// Write the policy of a Slurm cluster to this new directory instead of printing it
    #[arg(long, value_name = "DIR")]
    into: Option<PathBuf>,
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

    fn convert_cluster(&self, format: OutputFormat) -> Result<(), CliError> {
        let files: Vec<PathBuf> = [&self.file].into_iter().chain(&self.more).cloned().collect();
        let converted = SlurmPolicy::from_files(&files)?;
        if !files.iter().any(|file| SlurmPolicy::recognizes(file)) {
            return Err(CliError::Usage(
                "several files and --into are only for a Slurm cluster; convert other files one by one"
                    .to_owned(),
            ));
        }
        converted.check().context("these files give no policy that can be applied")?;
        let SlurmPolicy { keys, machines, losses, .. } = converted;
        losses.iter().for_each(note);
        if keys["pools"].is_null() {
            note(
                "warning: these files have no partition, so the policy has no pool or class; add slurm.conf",
            );
        }
        let Some(directory) = &self.into else {
            if format == OutputFormat::Json {
                return format.print(&keys, |_| String::new());
            }
            let comments = [machines, losses].concat().join("\n");
            printable::lines(&comments)
                .lines()
                .try_for_each(|line| output::print_line(&format!("# {line}")))?;
            return OutputFormat::Yaml.print(&keys, |_| String::new());
        };
        let policy = serde_saphyr::to_string(&keys).map_err(anyhow::Error::from)?;
        // The directory must be new, so that no policy that was edited by hand is overwritten.
        std::fs::create_dir(directory)
            .with_context(|| format!("cannot create the new directory {}", directory.display()))?;
        for (name, text) in [
            ("policy.yml", policy),
            ("machines.txt", machines.join("\n") + "\n"),
            ("not-converted.txt", losses.join("\n") + "\n"),
        ] {
            let path = directory.join(name);
            std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
            note(format_args!("wrote {}", path.display()));
        }
        Ok(())
    }

    pub(crate) fn run(&self, format: OutputFormat) -> Result<(), CliError> {
        if !self.more.is_empty()
            || self.into.is_some()
            || (self.file.is_file() && SlurmPolicy::recognizes(&self.file))
        {
            return self.convert_cluster(format);
        }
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
pub(crate) fn check_document(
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
