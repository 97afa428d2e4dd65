//! `tidegate spec` converts job and pool files.

use super::assets::kind_of_file;
use clap::Args;
use std::path::PathBuf;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_spec::{
    Converted, Document, PipelineDocument, SpecError, SpecProblem, detect_file_kind, read_file, rest_body,
};

#[derive(Debug, Args)]
pub(crate) struct SpecArgs {
    /// Job, pipeline, component, schedule or pool file
    file: PathBuf,
}

impl SpecArgs {
    pub(crate) fn run(&self, format: OutputFormat) -> Result<(), CliError> {
        let format = if format == OutputFormat::Yaml { format } else { OutputFormat::Json };
        // Ignore a detection error: the readers below explain what is wrong with a file of unknown kind.
        if let Ok(Some(detected)) = detect_file_kind(&self.file)
            && let Some(kind) = kind_of_file(&detected)
            && let Some(body) = kind.rest_body(&self.file)?
        {
            return format.print(&body, |_| String::new());
        }
        tidegate_console::warnings::report_notes(Converted::from_file(&self.file)?)?;
        let document = read_file(&self.file).map_err(not_printed)?;
        // For AutoML, unsupported keys are errors too, because its image and text settings are not known here.
        let is_automl =
            matches!(&document, Document::Pipeline(pipeline) if PipelineDocument::is_automl(&pipeline.json));
        let findings = document.findings();
        // Only pipelines and components need this check, because the reader of a command job already rejects such
        // errors.
        if matches!(document, Document::Pipeline(_) | Document::Component(_))
            && findings.iter().any(|finding| is_automl || !finding.is_unsupported())
        {
            return Err(CliError::Spec(findings));
        }
        for finding in findings {
            note(format_args!("warning: {finding}"));
        }
        format.print(&rest_body(&document), |_| String::new())
    }
}

/// Converts a `SpecError` to a `CliError`. If the file is of a kind that `apply` accepts but `spec` does not print, the
/// error says so, so that the kind does not appear to be unsupported by Tidegate.
fn not_printed(error: SpecError) -> CliError {
    let Some(kind) = error.kind_to_apply() else { return error.into() };
    let what =
        format!("the file is of kind `{kind}`, which `spec` does not print; `tidegate apply` takes it");
    error.with_problem(SpecProblem::Contradiction { what }).into()
}
