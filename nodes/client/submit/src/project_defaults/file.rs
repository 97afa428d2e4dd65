//! Finds a project's `tidegate.toml`, or `[tool.tidegate]` in its `pyproject.toml`, and parses its keys as options of
//! `tidegate submit`.

use crate::SubmitArgs;
use crate::options::JobKeyOptions;
use anyhow::Context as _;
use clap::{Arg, ArgAction, Args, Command, FromArgMatches, ValueHint};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_console::printable::one_line;
use tidegate_spec::shell_record::GIT_DIRECTORY;
use tidegate_spec::{FILE_LIMIT, nearest};
use tidegate_store::is_home_or_root;
use toml::{Table, Value};

const OWN_FILE: &str = "tidegate.toml";
const PYTHON_FILE: &str = "pyproject.toml";
/// The options that a project may set besides those of [`JobKeyOptions`].
const OTHER_OPTIONS: [&str; 7] = ["environment", "include", "env", "require", "experiment", "team", "set"];
/// The options of [`JobKeyOptions`] that describe one submission, or send its output to another person.
const PERSONAL_OPTIONS: [&str; 5] = ["array", "each", "hold", "begin", "notify-email"];
/// The options whose values are independent of each other, so that each is overridden on its own.
const ADDITIVE_OPTIONS: [&str; 5] = ["include", "env", "require", "tag", "set"];
const MAX_SETTINGS: usize = 200;

pub(super) struct ProjectFile {
    /// The file's path for messages.
    pub(super) name: String,
    /// The real path of the file's directory, at which its relative paths start.
    pub(super) directory: PathBuf,
    /// The real path of the project, outside of which the file may name nothing.
    pub(super) root: PathBuf,
    pub(super) settings: Vec<ProjectSetting>,
}

/// An option with its value, which applies or is overridden as a whole.
pub(super) struct ProjectSetting {
    pub(super) option: String,
    /// The value for messages.
    pub(super) text: String,
    /// A command line with this option alone.
    pub(super) args: SubmitArgs,
}

impl ProjectFile {
    /// Reads the nearest file in or above `folder`. The search ends at the top of the git repository, and without one at the
    /// current directory.
    pub(super) fn find(folder: &Path) -> Result<Option<ProjectFile>, CliError> {
        let here = Path::new(".").canonicalize().context("cannot resolve the current directory")?;
        let folder = folder.canonicalize().with_context(|| format!("cannot resolve {}", folder.display()))?;
        let mut candidates = folder.ancestors().take_while(|directory| !is_home_or_root(directory));
        let repository = candidates.find(|directory| directory.join(GIT_DIRECTORY).exists());
        let top = repository.unwrap_or(if folder.starts_with(&here) { &here } else { &folder });

        for directory in folder.ancestors().take_while(|directory| directory.starts_with(top)) {
            let Some((path, table)) = read_table(directory)? else { continue };
            let mut file = ProjectFile {
                name: path.strip_prefix(&here).unwrap_or(&path).display().to_string(),
                directory: directory.to_owned(),
                root: repository.unwrap_or(directory).to_owned(),
                settings: Vec::new(),
            };
            file.settings = file.parse(&table)?;
            return Ok(Some(file));
        }
        Ok(None)
    }

    pub(super) fn refuse(&self, option: &str, why: &str) -> CliError {
        CliError::Usage(one_line(&format!("{}: `{option}`: {why}", self.name)).into_owned())
    }

    fn parse(&self, table: &Table) -> Result<Vec<ProjectSetting>, CliError> {
        let mut parser = SubmitArgs::augment_args(Command::new("submit")).no_binary_name(true);
        let known = list_options(&parser);
        let mut settings = Vec::new();
        let mut all_words = Vec::new();
        for (key, value) in table {
            // Job files and Python spell the same names with underscores.
            let option = &key.replace('_', "-");
            let Some(arg) = known.iter().find(|arg| arg.get_long() == Some(option)) else {
                return Err(self.refuse(key, &explain_unknown(&parser, &known, option)));
            };
            let mut values = Vec::new();
            flatten("", value, &mut values);
            if settings.len() + values.len() > MAX_SETTINGS {
                return Err(self.refuse(option, &format!("a project can have at most {MAX_SETTINGS} values")));
            }

            if values.len() > 1 && !matches!(arg.get_action(), ArgAction::Append) {
                return Err(self.refuse(
                    key,
                    "this takes one value; write it in one pair of quotes, as you would type it",
                ));
            }

            let is_flag = !arg.get_action().takes_values();
            let together = if ADDITIVE_OPTIONS.contains(&option.as_str()) { 1 } else { MAX_SETTINGS };
            for values in values.chunks(together) {
                let words: Vec<String> = match value {
                    Value::Boolean(false) if is_flag => continue,
                    Value::Boolean(true) if is_flag => vec![format!("--{option}")],
                    _ => values.iter().map(|value| format!("--{option}={value}")).collect(),
                };
                let args = parse_words(&mut parser, &words)
                    .map_err(|error| self.refuse(option, &summarize(&error)))?;
                settings.push(ProjectSetting { option: option.clone(), text: values.join(", "), args });
                all_words.extend(words);
            }
            // This finds an option that conflicts with an earlier one.
            parse_words(&mut parser, &all_words).map_err(|error| self.refuse(option, &summarize(&error)))?;
        }
        Ok(settings)
    }
}

/// Returns the options of `submit` that a project may set. One that takes a path would read any file of the user.
fn list_options(submit: &Command) -> Vec<Arg> {
    let keys = JobKeyOptions::augment_args(Command::new("keys"));
    let others = submit.get_arguments().filter(|arg| is_among(arg, &OTHER_OPTIONS));
    let is_allowed =
        |arg: &&Arg| !is_among(arg, &PERSONAL_OPTIONS) && arg.get_value_hint() != ValueHint::AnyPath;
    others.chain(keys.get_arguments()).filter(is_allowed).cloned().collect()
}

fn is_among(arg: &Arg, options: &[&str]) -> bool {
    arg.get_long().is_some_and(|long| options.contains(&long))
}

fn explain_unknown(submit: &Command, known: &[Arg], option: &str) -> String {
    if submit.get_arguments().any(|arg| arg.get_long() == Some(option)) {
        return format!("a project cannot set this option; give `--{option}` on the command line");
    }
    if option == "tool" {
        return format!("only a {PYTHON_FILE} needs the heading [tool.tidegate]; remove that line");
    }
    match nearest(option, known.iter().filter_map(Arg::get_long)) {
        Some(similar) => format!("there is no such key; did you mean `{similar}`?"),
        None => "there is no such key; the keys are the long options of `tidegate submit`".to_owned(),
    }
}

/// Adds `value` to `values` as it would be typed: once for each element of a list, and as `NAME=VALUE` for each entry of
/// a table. `name` is the dotted path of the tables around it.
fn flatten(name: &str, value: &Value, values: &mut Vec<String>) {
    let text = match value {
        Value::Table(table) => {
            for (key, inner) in table {
                flatten(&if name.is_empty() { key.clone() } else { format!("{name}.{key}") }, inner, values);
            }
            return;
        }
        Value::Array(elements) if name.is_empty() => {
            for element in elements {
                flatten("", element, values);
            }
            return;
        }
        Value::String(text) => text.clone(),
        Value::Datetime(time) => time.to_string(),
        other => serde_json::json!(other).to_string(),
    };
    values.push(if name.is_empty() { text } else { format!("{name}={text}") });
}

fn parse_words(parser: &mut Command, words: &[String]) -> Result<SubmitArgs, clap::Error> {
    let line = words.iter().map(String::as_str).chain(["--", "true"]);
    SubmitArgs::from_arg_matches(&parser.try_get_matches_from_mut(line)?)
}

/// Returns the reason alone, since the usage that follows it describes a command line.
fn summarize(error: &clap::Error) -> String {
    error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
}

/// Returns the defaults that `directory` has, with the path of their file.
fn read_table(directory: &Path) -> Result<Option<(PathBuf, Table)>, CliError> {
    let own = directory.join(OWN_FILE);
    let python = directory.join(PYTHON_FILE);
    match (read_bytes(&own)?, read_python_table(&python)?) {
        (Some(_), Some(_)) => Err(CliError::Usage(format!(
            "{} has both a {OWN_FILE} and [tool.tidegate] in its {PYTHON_FILE}; keep one of them",
            directory.display()
        ))),
        (Some(bytes), None) => Ok(Some((own.clone(), parse_table(&own, &bytes)?))),
        (None, shared) => Ok(shared.map(|table| (python, table))),
    }
}

/// Returns `[tool.tidegate]`. A file that is meant only for other tools must not stop a submission, whatever is wrong with it.
fn read_python_table(path: &Path) -> Result<Option<Table>, CliError> {
    let Ok(Some(bytes)) = read_bytes(path) else { return Ok(None) };
    match parse_table(path, &bytes) {
        Ok(table) => Ok(table.get("tool").and_then(|tools| tools.get("tidegate")?.as_table()).cloned()),
        // UTF-16 without a byte order mark is refused, and has a zero byte beside each letter.
        Err(error) if String::from_utf8_lossy(&bytes).replace('\0', "").contains("tool.tidegate") => {
            Err(error)
        }
        Err(_) => Ok(None),
    }
}

fn parse_table(path: &Path, bytes: &[u8]) -> Result<Table, CliError> {
    let refuse = |why: &str| CliError::Usage(format!("{}: {why}", path.display()));
    let text = tidegate_os::text::decode(bytes).map_err(|error| refuse(&error.to_string()))?;
    text.parse::<Table>().map_err(|error| refuse(error.to_string().trim_end()))
}

fn read_bytes(path: &Path) -> Result<Option<Vec<u8>>, CliError> {
    if !path.is_file() {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_LIMIT + 1).read_to_end(&mut bytes));
    read.with_context(|| format!("cannot read {}", path.display()))?;
    if bytes.len() as u64 > FILE_LIMIT {
        return Err(CliError::Usage(format!("{} has more than {FILE_LIMIT} bytes", path.display())));
    }
    Ok(Some(bytes))
}
