//! Adds a project's defaults to a submission, wherever both its command line and its job are silent.

mod file;
mod limits;

use self::file::{ProjectFile, ProjectSetting};
use super::SubmitArgs;
use super::code_upload::find_code_directory;
use super::pipeline::find_trial_code;
use super::source::{JobSource, STANDARD_INPUT, SourceJob};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::printable::one_line;
use tidegate_spec::{EnvironmentRef, PipelineDocument, parse_keys, read_keys};

/// A default for the first key also gives way to the second, which decides the same thing.
const RIVAL_KEYS: [(&str, &str); 15] = [
    ("compute", "resources.instance_type"),
    ("compute", "queue_settings.job_tier"),
    ("compute", "settings.default_compute"),
    ("resources.instance_type", "compute"),
    ("queue_settings.job_tier", "compute"),
    ("compute", "tidegate.max_price"),
    ("compute", "tidegate.vm_sizes"),
    ("tidegate.max_price", "compute"),
    ("tidegate.vm_sizes", "compute"),
    ("tidegate.vm_sizes", "resources.instance_type"),
    ("tidegate.partitions", "compute"),
    ("tidegate.partitions", "settings.default_compute"),
    ("tidegate.priority", "queue_settings.priority"),
    ("queue_settings.priority", "tidegate.priority"),
    ("limits.timeout", "limits.trial_timeout"),
];
/// The options that mean the same for every kind of job.
const GENERAL_OPTIONS: [&str; 9] =
    ["pool", "partitions", "class", "priority", "notify", "env", "tag", "experiment", "team"];
/// The options that describe the project's training, and so neither a session nor a parallel job.
const TRAINING_OPTIONS: [&str; 6] =
    ["checkpoint-dir", "on-resume", "save-pattern", "restart", "metric-pattern", "metric-file"];
/// Those of them that fit only the training's own command. The other steps of a pipeline would fail on its arguments.
const RESUME_OPTIONS: [&str; 2] = ["on-resume", "save-pattern"];
/// The other options that a pipeline gives to each of its steps.
const STEP_OPTIONS: [&str; 3] = ["retries", "scratch", "cross-bookings"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum SubmittedKind {
    Command,
    Session,
    Sweep,
    Pipeline,
    Parallel,
}

/// The keys that a job has got from its project.
#[derive(Default)]
pub(crate) struct AdoptedDefaults {
    file: String,
    /// Each key with the option that has set it.
    keys: Vec<(String, String)>,
}

impl AdoptedDefaults {
    /// Names the default for which a job is refused, since the user has typed nothing like it.
    pub(crate) fn note_blame(&self, error: &CliError) {
        let CliError::Spec(errors) = error else { return };
        let is_refused = |key: &str| {
            errors.iter().any(|error| error.place().key.as_ref().is_some_and(|wrong| wrong.ends_with(key)))
        };
        if let Some((_, option)) = self.keys.iter().find(|(key, _)| is_refused(key)) {
            note(one_line(&format!(
                "`{option}` of {} does not suit this job; override it with `--{option}`, or add `--no-defaults`",
                self.file
            )));
        }
    }
}

/// What a submission says without the project's defaults.
struct ExplicitSettings {
    kind: SubmittedKind,
    /// The keys that the command line sets, with their values.
    typed: Vec<(String, String)>,
    /// The job as it was read, and the keys of its file, which also has those that state a default value.
    documents: [Value; 2],
    /// The name of the job for messages.
    name: String,
    code: Option<PathBuf>,
}

impl SubmitArgs {
    pub(crate) fn add_project_defaults(
        &mut self,
        job: &SourceJob,
        source: JobSource<'_>,
    ) -> Result<AdoptedDefaults, CliError> {
        // A Slurm script has Slurm's defaults, and AutoML runs none of the project's programs.
        let has_own_rules = match job {
            SourceJob::Command(job) => job.tidegate.slurm.is_some(),
            SourceJob::Pipeline(job) => PipelineDocument::is_automl(&job.json),
        };
        let file = if self.no_defaults || has_own_rules { None } else { ProjectFile::find(source.folder())? };
        let Some(mut file) = file else { return Ok(AdoptedDefaults::default()) };
        let stated = ExplicitSettings::describe(self.list_keys()?, job, source)?;

        let mut adopted = Vec::new();
        let mut applied = Vec::new();
        let mut unused = Vec::new();
        for mut setting in std::mem::take(&mut file.settings) {
            let keys =
                setting.args.list_keys().map_err(|error| file.refuse(&setting.option, &error.to_string()))?;
            let ProjectSetting { option, text, args } = setting;
            let origin = if let Some((value, origin)) = stated.find_override(&keys) {
                format!("{value}, from {origin} ({} has {text})", file.name)
            } else if stated.accepts(&option) && self.adopt(args, &file, stated.code.as_deref())? {
                // The user must see what a project sends along, but a variable's value can be long or private.
                applied.push(if option == "include" { format!("include {text}") } else { option.clone() });
                adopted.extend(keys.into_iter().map(|(key, _)| (key, option.clone())));
                format!("{text}, from {}", file.name)
            } else {
                unused.push(option.clone());
                format!("{text} in {} does not apply to this job", file.name)
            };
            if self.dry_run {
                note(one_line(&format!("{option}: {origin}")));
            }
        }

        for (mut options, what) in [(applied, "defaults from"), (unused, "not for this job, in")] {
            options.dedup();
            if !self.dry_run && !options.is_empty() {
                note(one_line(&format!("{what} {}: {}", file.name, options.join(", "))));
            }
        }
        Ok(AdoptedDefaults { file: file.name, keys: adopted })
    }

    /// Returns the keys of a job that the options set, with their values as text.
    fn list_keys(&mut self) -> Result<Vec<(String, String)>, CliError> {
        let mut keys = self.keys.list_keys()?;
        let single = [
            ("environment", &self.environment),
            ("experiment_name", &self.experiment),
            ("tidegate.team", &self.team),
        ];
        keys.extend(single.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value.clone()?))));

        let name = |entry: &str| entry.split('=').next().unwrap_or_default().to_owned();
        for (map, entries) in
            [("environment_variables.", &self.env), ("tidegate.require.", &self.require), ("", &self.set)]
        {
            keys.extend(entries.iter().map(|entry| (format!("{map}{}", name(entry)), entry.clone())));
        }
        // No job has such a key, but it lets a typed `data=OTHER` take the place of the project's `data`.
        for entry in &self.include {
            let path = name(entry).trim_start_matches("./").trim_end_matches('/').replace('.', "*");
            keys.push((format!("include {path}"), entry.clone()));
        }
        Ok(keys)
    }

    /// Takes over the one option that `default` has. Returns `false` if it includes a path for which the job has no place.
    fn adopt(
        &mut self,
        default: SubmitArgs,
        file: &ProjectFile,
        code: Option<&Path>,
    ) -> Result<bool, CliError> {
        for written in &default.include {
            let Some(typed) = file.resolve_include(written, code)? else { return Ok(false) };
            // Later includes replace the files of earlier ones, so those of the command line stay last.
            self.include.insert(self.default_includes, typed);
            self.default_includes += 1;
        }
        if let Some(written) = &default.environment {
            self.environment = Some(file.resolve_environment(written)?);
        }
        default.env.iter().try_for_each(|entry| file.check_variable(entry))?;
        default.set.iter().try_for_each(|change| file.check_change(change))?;

        self.env.extend(default.env);
        self.set.extend(default.set);
        self.require.extend(default.require);
        self.experiment = self.experiment.take().or(default.experiment);
        self.team = self.team.take().or(default.team);
        self.keys.add_defaults(default.keys)?;
        Ok(true)
    }
}

impl ExplicitSettings {
    fn describe(
        typed: Vec<(String, String)>,
        job: &SourceJob,
        source: JobSource<'_>,
    ) -> Result<ExplicitSettings, CliError> {
        let folder = source.folder();
        let (kind, mut read, code) = match job {
            SourceJob::Command(job) => {
                let kind =
                    if job.program.is_session() { SubmittedKind::Session } else { SubmittedKind::Command };
                (kind, json!(job), find_code_directory(job, folder))
            }
            SourceJob::Pipeline(sweep) if PipelineDocument::is_sweep(&sweep.json) => {
                (SubmittedKind::Sweep, sweep.json.clone(), find_trial_code(sweep, folder))
            }
            SourceJob::Pipeline(job) if PipelineDocument::is_parallel(&job.json) => {
                (SubmittedKind::Parallel, job.json.clone(), None)
            }
            SourceJob::Pipeline(pipeline) => (SubmittedKind::Pipeline, pipeline.json.clone(), None),
        };
        // The reader has filled in the name of the directory.
        read["experiment_name"] = Value::Null;
        // A registered component has an environment of its own.
        if read["trial"].is_string() {
            read["environment"] = read["trial"].clone();
        }
        let (name, written) = match source {
            JobSource::File(file) => (file.display().to_string(), read_keys(file)?.into()),
            JobSource::StandardInput(text) => {
                (STANDARD_INPUT.to_owned(), parse_keys(text, STANDARD_INPUT)?.into())
            }
            _ => ("the command".to_owned(), Value::Null),
        };
        let has_other_code = typed.iter().any(|(key, _)| key == "code" || key == "trial.code");
        let code = if has_other_code { None } else { code };
        Ok(ExplicitSettings { kind, typed, documents: [read, written], name, code })
    }

    fn accepts(&self, option: &str) -> bool {
        match self.kind {
            SubmittedKind::Command | SubmittedKind::Sweep => true,
            SubmittedKind::Session => !TRAINING_OPTIONS.contains(&option),
            SubmittedKind::Pipeline => {
                [&GENERAL_OPTIONS[..], &TRAINING_OPTIONS, &STEP_OPTIONS].concat().contains(&option)
                    && !RESUME_OPTIONS.contains(&option)
            }
            SubmittedKind::Parallel => GENERAL_OPTIONS.contains(&option),
        }
    }

    /// Returns the value that the submission has for one of `keys`, and where that comes from.
    fn find_override(&self, keys: &[(String, String)]) -> Option<(String, &str)> {
        let mut all: Vec<&str> = keys.iter().map(|(key, _)| key.as_str()).collect();
        let rivals = RIVAL_KEYS.iter().filter(|(key, _)| keys.iter().any(|(own, _)| own == key));
        all.extend(rivals.map(|(_, rival)| *rival));
        // The `timeout` of a sweep limits all of it, and a default is for one trial.
        let is_of_sweep = |key: &str| self.kind == SubmittedKind::Sweep && key == "limits.timeout";

        let is_below = |key: &str, map: &str| {
            key.strip_prefix(map).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        for (typed, value) in &self.typed {
            let typed = typed.trim_start_matches("trial.").trim_start_matches("settings.default_step.");
            if all.iter().any(|key| is_below(key, typed) || is_below(typed, key)) {
                return Some((value.clone(), "the command line"));
            }
        }

        let host = json!(EnvironmentRef::host());
        let maps =
            self.documents.iter().flat_map(|job| [job, &job["trial"], &job["settings"]["default_step"]]);
        let mut values = maps
            .flat_map(|map| all.iter().filter(|key| !is_of_sweep(key)).filter_map(|key| look_up(map, key)));
        let value = values.find(|value| !value.is_null() && **value != host)?;
        Some((format!("{:.80}", value.as_str().map_or_else(|| value.to_string(), str::to_owned)), &self.name))
    }
}

/// Returns the value at the dotted path `key`, whose last name may have dots itself.
fn look_up<'a>(map: &'a Value, key: &str) -> Option<&'a Value> {
    map.get(key).or_else(|| {
        let (first, rest) = key.split_once('.')?;
        look_up(map.get(first)?, rest)
    })
}
