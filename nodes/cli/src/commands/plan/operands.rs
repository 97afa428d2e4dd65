//! Parses the questions and the scenario file on the command line of `tidegate plan`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_planner::question::{Question, list_of_forms};

/// The positional arguments of `tidegate plan`.
pub(super) struct PlanOperands {
    pub(super) scenario: Option<PathBuf>,
    pub(super) questions: Vec<Question>,
}

impl PlanOperands {
    /// Splits `args` into questions and at most one scenario file, which is recognised by the extension `.yml` or
    /// `.yaml`.
    pub(super) fn read(args: &[String]) -> Result<PlanOperands, CliError> {
        let is_file = |arg: &&String| {
            let lower = arg.to_lowercase();
            lower.ends_with(".yml") || lower.ends_with(".yaml")
        };
        let (files, questions): (Vec<&String>, Vec<&String>) = args.iter().partition(is_file);
        if let [_, second, ..] = files.as_slice() {
            let what = format!(
                "one scenario file at a time; give {second} alone, or as a variation in the first one"
            );
            return Err(CliError::Usage(what));
        }
        let read = |text: &&String| match text.parse::<Question>() {
            Err(_) if Path::new(text).is_file() => Err(CliError::Usage(format!(
                "{text} is no scenario file (.yml); give a trace as `--trace {}`",
                tidegate_types::action::quoted(text)
            ))),
            question => question.map_err(|error| CliError::Usage(error.to_string())),
        };
        Ok(PlanOperands {
            scenario: files.first().map(PathBuf::from),
            questions: questions.iter().map(read).collect::<Result<_, _>>()?,
        })
    }
}

/// Returns the section of the help that lists every form of question.
pub(super) fn help() -> String {
    format!("You can ask these questions:\n{}", list_of_forms())
}

/// Prefixes questions such as `-16 vcpu of FAMILY` with a space, so that they are parsed as positional arguments.
/// Otherwise clap would treat everything that begins with `-` as an option.
pub(crate) fn escape_questions(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.collect();
    let command = arguments.get(tidegate_console::global_options::command_position(&arguments));
    if command.is_some_and(|command| command == "plan") {
        for argument in &mut arguments {
            let text = argument.to_str().and_then(|text| text.strip_prefix('-'));
            if text.is_some_and(|text| {
                text.starts_with(|first: char| first.is_ascii_digit()) && text.contains(' ')
            }) {
                let mut marked = OsString::from(" ");
                marked.push(&*argument);
                *argument = marked;
            }
        }
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_question_starting_with_a_minus_is_not_parsed_as_a_flag() {
        let marked = |args: &[&str]| escape_questions(args.iter().map(OsString::from));
        assert_eq!(
            marked(&["tidegate", "plan", "-16 vcpu of f", "-o"]),
            ["tidegate", "plan", " -16 vcpu of f", "-o"]
        );
        assert_eq!(marked(&["tidegate", "submit", "-1 x"]), ["tidegate", "submit", "-1 x"]);
    }

    #[test]
    fn plan_question_starting_with_a_minus_may_follow_global_options() {
        let args = ["tidegate", "-o", "json", "plan", "-16 vcpu of f"];
        assert_eq!(escape_questions(args.iter().map(OsString::from))[4], " -16 vcpu of f");
    }
}
