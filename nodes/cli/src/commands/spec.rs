//! `tidegate spec` converts job and pool files.

use crate::error::CliError;
use crate::output::{OutputFormat, note};
use clap::Args;
use std::path::PathBuf;
use tidegate_spec::{Document, FileKind, ScheduleFile, read_file, rest_body};

const EXAMPLES: &str = "\
Examples:
  tidegate spec job.yml             print the request body as JSON
  tidegate spec job.yml -o yaml     print it as YAML

Keys that Tidegate can read but does not support yet are reported on standard error; `submit`
refuses them.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct SpecArgs {
    /// Job, pipeline, component, schedule or pool file
    file: PathBuf,
}

impl SpecArgs {
    pub(crate) fn run(&self, format: OutputFormat) -> Result<(), CliError> {
        let format = if format == OutputFormat::Yaml { format } else { OutputFormat::Json };
        if tidegate_spec::file_kind(&self.file)
            .is_ok_and(|kind| kind == Some(FileKind::Other("schedule".to_owned())))
        {
            return format.print(&ScheduleFile::read(&self.file)?.rest_body(), |_| String::new());
        }
        let document = read_file(&self.file)?;
        if matches!(&document, Document::Pipeline(it) | Document::Component(it) if it.has_automl()) {
            let advice = "`tidegate submit FILE --dry-run` checks the file";
            return Err(CliError::Usage(format!(
                "AutoML is not converted to a request of Azure ML; {advice}"
            )));
        }
        let findings = document.findings();
        // The reader of a command job refuses such errors itself.
        if matches!(document, Document::Pipeline(_) | Document::Component(_))
            && findings.iter().any(|finding| !finding.is_unsupported())
        {
            return Err(CliError::Spec(findings));
        }
        for finding in findings {
            note(format_args!("warning: {finding}"));
        }
        format.print(&rest_body(&document), |_| String::new())
    }
}
