//! The questions of a command line, and their answers.

use super::progress::PlanProgressBar;
use super::study::{Study, StudyArgs};
use crate::error::CliError;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use tidegate_planner::question::{Answer, Question, SearchProgress, answer, list_of_forms};
use tidegate_planner::scenario::Scenario;
use tidegate_planner::study::{Case, StudyWorkload};

/// What stands on the command line beside the options.
pub(super) struct Asked {
    pub(super) scenario: Option<PathBuf>,
    pub(super) questions: Vec<Question>,
}

impl Asked {
    /// A scenario file is told from a question by the end of its name.
    pub(super) fn read(words: &[String]) -> Result<Asked, CliError> {
        let is_file = |word: &&String| {
            let lower = word.to_lowercase();
            lower.ends_with(".yml") || lower.ends_with(".yaml")
        };
        let (files, questions): (Vec<&String>, Vec<&String>) = words.iter().partition(is_file);
        if let [_, second, ..] = files.as_slice() {
            let what = format!(
                "one scenario file at a time; give {second} alone, or as a variation in the first one"
            );
            return Err(CliError::Usage(what));
        }
        let read = |text: &&String| match text.parse::<Question>() {
            Err(_) if Path::new(text).is_file() => Err(CliError::Usage(format!(
                "{text} is no scenario file (.yml); give a trace as `--trace {text}`"
            ))),
            question => question.map_err(|error| CliError::Usage(error.to_string())),
        };
        Ok(Asked {
            scenario: files.first().map(PathBuf::from),
            questions: questions.iter().map(read).collect::<Result<_, _>>()?,
        })
    }
}

/// The long help text: examples, and every form of question.
pub(super) fn help(examples: &str) -> String {
    format!("{examples}\n\nQuestions:\n{}", list_of_forms())
}

/// Answers each question about the first case.
pub(super) fn answers(
    questions: &[Question],
    study: &Study,
    options: &StudyArgs,
    progress: &PlanProgressBar,
) -> Result<Vec<Answer>, CliError> {
    let Some(case) = study.cases.first().filter(|_| !questions.is_empty()) else { return Ok(Vec::new()) };
    let seeds = options.seeds(study.seeds);
    let scenario = Scenario { seeds, ..case.scenario.clone() };
    let workload = case.jobs.of_seed(seeds.first).map_err(|error| CliError::Usage(error.to_string()))?;
    let watch = |search: SearchProgress| progress.tell(search.done / (search.done + search.left).max(1.0));
    let ask = |question: &Question| {
        let mut answer = answer(question, &scenario, &workload, options.threads(), &watch)
            .map_err(|error| CliError::Usage(format!("{question}: {error}")))?;
        if matches!(case.jobs.source, StudyWorkload::Drawn(_)) {
            answer
                .notes
                .push("The answer rests on one draw of the jobs; `--first-seed` draws others.".to_owned());
        }
        if !study.has_history && answer.best.as_ref().is_some_and(|best| !best.commands.is_empty()) {
            let note = "The pools are those of the plan: a cluster that lacks them needs them first, by `tidegate pool apply FILE`.";
            answer.notes.push(note.to_owned());
        }
        Ok(answer)
    };
    questions.iter().map(ask).collect()
}

/// The answer as a plan that is simulated beside the first one.
pub(super) fn case(answer: &Answer, cases: &[Case]) -> Option<Case> {
    let best = answer.best.as_ref().filter(|best| !best.commands.is_empty())?;
    Some(Case { name: best.what.clone(), scenario: best.scenario.clone(), ..cases.first()?.clone() })
}

/// Lets questions such as `-16 vcpu of FAMILY` pass as words: clap takes all that begins with `-` for options.
pub(crate) fn mark_questions(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.collect();
    let is_plan = arguments.iter().skip(1).find(|argument| !argument.as_encoded_bytes().starts_with(b"-"));
    if is_plan.is_some_and(|first| first == "plan") {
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
    fn a_question_about_less_quota_is_no_option() {
        let marked = |words: &[&str]| mark_questions(words.iter().map(OsString::from));
        assert_eq!(
            marked(&["tidegate", "plan", "-16 vcpu of f", "-o"]),
            ["tidegate", "plan", " -16 vcpu of f", "-o"]
        );
        assert_eq!(marked(&["tidegate", "submit", "-1 x"]), ["tidegate", "submit", "-1 x"]);
    }
}
