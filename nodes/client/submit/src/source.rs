//! Reads the job to submit from a file, from standard input, or from the arguments of a typed command.

use super::command_line::command_line;
use super::command_warnings::directives;
use serde_json::{Map, Value, json};
use std::io::Read;
use std::path::Path;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::warnings::report_notes;
use tidegate_os::env_vars::TIDEGATE_TOKEN;
use tidegate_spec::{CommandJob, Converted, Document, FILE_LIMIT, PipelineDocument, read_file, read_str};
use tidegate_types::action::quoted;

/// The name of a piped job in messages.
pub(crate) const STANDARD_INPUT: &str = "standard input";

/// Where a job comes from.
#[derive(Debug, Clone, Copy)]
pub(crate) enum JobSource<'a> {
    File(&'a Path),
    /// The text of a job file that was read from standard input.
    StandardInput(&'a str),
    /// A batch script of Slurm, which runs in a copy of the current folder.
    Script(&'a Converted),
    /// The arguments of a command, which runs in a copy of the current folder.
    Args(&'a [String]),
    /// A command that does nothing, so that its nodes only build its environment.
    Build,
}

/// The job that was read from a `JobSource`.
pub(crate) enum SourceJob {
    Command(Box<CommandJob>),
    Pipeline(Box<PipelineDocument>),
}

impl<'a> JobSource<'a> {
    /// Returns the source for `file`, or else for the arguments that were typed after `--`. Returns `None` if there is
    /// neither.
    pub(crate) fn of(file: Option<&'a Path>, args: &'a [String]) -> Option<JobSource<'a>> {
        match (file, args) {
            (Some(file), _) => Some(JobSource::File(file)),
            (None, []) => None,
            (None, args) => Some(JobSource::Args(args)),
        }
    }

    /// Returns the arguments of a typed command, or an empty slice for other sources.
    pub(crate) fn args(self) -> &'a [String] {
        if let JobSource::Args(args) = self { args } else { &[] }
    }

    /// Returns the folder against which relative paths in the job are resolved.
    pub(crate) fn folder(self) -> &'a Path {
        let JobSource::File(file) = self else { return Path::new(".") };
        file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    pub(crate) fn read(self) -> Result<SourceJob, CliError> {
        self.read_with(Map::new())
    }

    /// Reads the job. A typed command also gets the keys in `declared`, which declare the inputs and outputs that its
    /// expressions may refer to.
    pub(crate) fn read_with(self, declared: Map<String, Value>) -> Result<SourceJob, CliError> {
        let (document, name) = match self {
            JobSource::File(file) => {
                let name = file.display().to_string();
                report_notes(Converted::from_file(file)?)?;
                let warn = |_: &_| directives(file, &name).into_iter().for_each(note);
                (read_file(file).inspect_err(warn)?, name)
            }
            JobSource::StandardInput(text) => {
                report_notes(Converted::from_text(text, STANDARD_INPUT)?)?;
                (read_str(text, STANDARD_INPUT, ".")?, STANDARD_INPUT.to_owned())
            }
            JobSource::Args([file])
                if [".yml", ".yaml"].iter().any(|end| file.ends_with(end)) && Path::new(file).is_file() =>
            {
                let advice = format!("leave out the `--`: `tidegate submit {}`", quoted(file));
                return Err(CliError::Usage(format!(
                    "{file} is no command; to submit it as a job file, {advice}"
                )));
            }
            JobSource::Args(args) => {
                let mut job = build_typed_job(args);
                declared.into_iter().for_each(|(key, value)| job[key] = value);
                let name = "the command";
                (read_str(&job.to_string(), name, ".")?, name.to_owned())
            }
            JobSource::Script(script) => {
                report_notes(Some(script.clone()))?;
                let mut script = script.clone();
                drop_private_code(&mut script.keys);
                drop_own_token(&mut script.keys);
                declared.into_iter().for_each(|(key, value)| script.keys[key] = value);
                (script.document("the script", Path::new("."))?, String::new())
            }
            JobSource::Build => {
                let job = json!({ "command": "true", "experiment_name": "environments" });
                (read_str(&job.to_string(), "the build", ".")?, String::new())
            }
        };
        match document {
            Document::Command(job) => Ok(SourceJob::Command(job)),
            Document::Pipeline(document) => Ok(SourceJob::Pipeline(document)),
            Document::Component(_) => Err(CliError::Usage(format!(
                "{name} is a component, not a job; name it as the `component` of a step of a pipeline, or register it with \
                 `tidegate component apply {}`",
                quoted(&name)
            ))),
            Document::Pool(_) => Err(CliError::Usage(format!(
                "{name} is a pool, not a job; create it with `tidegate pool apply {}`",
                quoted(&name)
            ))),
        }
    }
}

/// Builds the JSON job for the typed command `args`, with the current directory as its code.
pub(crate) fn build_typed_job(args: &[String]) -> Value {
    let mut job = json!({ "command": command_line(args), "code": "." });
    drop_private_code(&mut job);
    job
}

/// Removes the default `code` from `job`, and prints a note, if the current directory is the home directory or `/`,
/// which hold all of the user's files.
fn drop_private_code(job: &mut Value) {
    if tidegate_store::is_home_or_root(Path::new("."))
        && job.as_object_mut().and_then(|keys| keys.remove("code")).is_some()
    {
        note(
            "the run gets no code, because your home directory and / are never uploaded\n  If it needs files, put them into a \
             directory of their own and submit from there",
        );
    }
}

/// Removes the user's own `TIDEGATE_TOKEN` from the job's variables. A script's `--export` can name any variable of
/// this shell, and every reader of the job would see its value.
fn drop_own_token(job: &mut Value) {
    if let Some(Value::Object(variables)) = job.get_mut("environment_variables")
        && let Ok(own) = std::env::var(TIDEGATE_TOKEN)
        && variables.get(TIDEGATE_TOKEN).and_then(Value::as_str) == Some(&own)
    {
        variables.shift_remove(TIDEGATE_TOKEN);
        note(format_args!("warning: a script never gets your ${TIDEGATE_TOKEN}"));
    }
}

fn refuse_stdin(what: &str) -> CliError {
    CliError::Usage(format!("cannot read the job from standard input: {what}"))
}

/// Returns the text on standard input, if `file` is the dash that stands for it.
pub(crate) fn read_piped(file: Option<&Path>) -> Result<Option<String>, CliError> {
    if file != Some(Path::new("-")) {
        return Ok(None);
    }
    let bytes = read_stdin_bytes()?;
    if bytes.len() as u64 > FILE_LIMIT {
        return Err(refuse_stdin(&format!("it is too large: the limit is {FILE_LIMIT} bytes")));
    }
    tidegate_os::text::decode(&bytes).map(Some).map_err(|error| refuse_stdin(&error.to_string()))
}

pub(crate) fn read_stdin_bytes() -> Result<Vec<u8>, CliError> {
    let mut bytes = Vec::new();
    // Read one byte beyond the limit, so that the caller can detect and reject oversized input.
    let read = std::io::stdin().lock().take(FILE_LIMIT + 1).read_to_end(&mut bytes);
    read.map_err(|error| refuse_stdin(&error.to_string()))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_args(typed: &[&str]) -> Vec<String> {
        typed.iter().map(|arg| (*arg).to_owned()).collect()
    }

    #[test]
    fn a_job_file_in_place_of_a_command_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("job.yml").display().to_string();
        std::fs::write(&file, "command: x\n").unwrap();
        let is_refused = |typed: &[&str]| {
            let args = to_args(typed);
            matches!(JobSource::Args(&args).read(), Err(CliError::Usage(_)))
        };
        assert!(is_refused(&[&file]));
        assert!(!is_refused(&["cat", &file]) && !is_refused(&["python train.py --config a.yml"]));
    }

    #[test]
    fn inline_command_runs_in_a_copy_of_the_current_directory() {
        let args = to_args(&["python", "train.py", "--lr", "0.1"]);
        let source = JobSource::of(None, &args).unwrap();
        let Ok(SourceJob::Command(job)) = source.read() else { panic!("a command") };
        assert_eq!((job.command.as_str(), source.folder()), ("python train.py --lr 0.1", Path::new(".")));
        assert_eq!(serde_json::to_value(&job).unwrap()["code"], ".");
        assert!(job.experiment_name.is_some());
    }
}
