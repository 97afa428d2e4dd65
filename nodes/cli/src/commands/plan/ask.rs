//! The questions of a command line, and their answers.

use super::nodes::NodeArgs;
use super::progress::PlanProgressBar;
use super::sizes::Sizes;
use super::study::{Study, StudyArgs};
use crate::error::CliError;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use tidegate_planner::question::{
    Answer, Ask, Choice, Inquiry, Question, SearchProgress, answer, list_of_forms,
};
use tidegate_planner::scenario::{Scenario, Spread};
use tidegate_planner::study::{Case, StudyWorkload};
use tidegate_planner::workload::Workload;
use tidegate_spec::read_plan;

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

/// The part of the help that lists every form of question.
pub(super) fn help() -> String {
    format!("You can ask these questions:\n{}", list_of_forms())
}

/// What the questions may choose from.
pub(super) struct Choosing<'a> {
    pub(super) nodes: &'a NodeArgs,
    pub(super) sizes: &'a Sizes,
    pub(super) file: Option<&'a Path>,
}

/// Answers each question about the first case. Each answer becomes a plan of the study, in place of nodes that nobody gave.
pub(super) fn answers(
    questions: &[Question],
    (study, choosing): (&mut Study, &Choosing<'_>),
    options: &StudyArgs,
    progress: &PlanProgressBar,
) -> Result<Vec<Answer>, CliError> {
    let Choosing { nodes, sizes, file } = choosing;
    let is_trace = file.is_none() && !study.has_history;
    let is_size_open = is_trace && nodes.is_size_open();
    if !nodes.sizes.is_empty() && !is_size_open && questions.iter().all(|question| question.ask != Ask::Buy) {
        return Err(CliError::Usage("--sizes changes nothing here; ask \"what should we buy\"".to_owned()));
    }
    let Some(first) = study.cases.first().filter(|_| !questions.is_empty()).cloned() else {
        return Ok(Vec::new());
    };
    let scenario = Scenario { seeds: options.seeds(study.seeds), ..first.scenario.clone() };
    let spec = file.map(read_plan).transpose()?.map(|file| file.scenario);
    let named =
        if is_trace && !is_size_open { vec![scenario.pools[0].size.clone()] } else { nodes.sizes.clone() };
    let watch = |search: SearchProgress| progress.tell(search.done / (search.done + search.left).max(1.0));
    let (offers, trace) = match &first.jobs.source {
        StudyWorkload::Trace(trace) if is_size_open => {
            (sizes.offers_for(trace, &named, &scenario.sizes)?, Some(trace))
        }
        _ => (sizes.offers(&named, spec.as_ref(), &scenario.sizes)?, None),
    };
    let inquiry = Inquiry {
        scenario: &scenario,
        jobs: &first.jobs,
        offers: &offers,
        is_new: !study.has_history,
        is_size_open,
        has_today: !is_trace || nodes.nodes.is_some(),
        threads: options.threads(),
        watch: &watch,
    };
    let ask = |question: &Question| {
        let mut answer =
            answer(question, &inquiry).map_err(|error| CliError::Usage(format!("{question}: {error}")))?;
        let notes = answer.best.as_ref().map(|best| before_applying(best, &inquiry, sizes));
        answer.notes.extend(notes.into_iter().flatten());
        let caveats = answer
            .best
            .as_ref()
            .zip(trace)
            .map(|(best, trace)| guessed_sizes(best, trace, choosing, &inquiry));
        answer.caveats.extend(caveats.into_iter().flatten());
        Ok(answer)
    };
    let answers = questions.iter().map(ask).collect::<Result<Vec<_>, CliError>>()?;
    let case = |choice: &Choice| Case {
        name: choice.what.clone(),
        scenario: choice.scenario.clone(),
        ..first.clone()
    };
    let best = answers.iter().filter_map(|answer| answer.best.as_ref());
    let mut cases: Vec<Case> =
        best.filter(|best| !inquiry.has_today || best.scenario != scenario).map(case).collect();
    if !inquiry.has_today {
        let others = answers.iter().flat_map(|answer| &answer.others).take(usize::from(cases.is_empty()));
        cases.extend(others.map(case));
        if let Some(instead) = (!cases.is_empty()).then(|| cases.remove(0)) {
            study.cases.iter_mut().for_each(|case| *case = Case { by: case.by, ..instead.clone() });
        }
    }
    study.cases.extend(cases);
    Ok(answers)
}

/// What the sizes of a choice rest on, where the trace does not tell them.
fn guessed_sizes(
    choice: &Choice,
    trace: &Workload,
    choosing: &Choosing<'_>,
    inquiry: &Inquiry<'_>,
) -> Vec<String> {
    let mut caveats = Vec::new();
    if let unknown @ 1.. = trace.jobs.iter().filter(|job| job.whole_node).count() {
        caveats.push(format!(
            "{unknown} of {} runs had nodes of an unknown size and get the cheapest, so the true cost may be far higher. \
             `--size` names theirs.",
            trace.jobs.len()
        ));
    }
    let is_chosen = |size: &str| choice.scenario.pools.iter().any(|pool| pool.size == size);
    let chosen = inquiry.offers.iter().filter(|offer| is_chosen(&offer.size.name));
    let models: BTreeSet<&str> = chosen.filter_map(|offer| offer.gpu_model.as_deref()).collect();
    let ran_on = choosing.sizes.gpu_models(trace).len();
    let is_told = if choosing.nodes.sizes.is_empty() { ran_on == 1 } else { models.len() == 1 };
    if !models.is_empty() && !is_told {
        let why = match ran_on {
            2.. => "The runs had several models of GPU, which the planner does not tell apart",
            _ if trace.reading.names_gpu_models => "The trace names models of GPU, which the planner ignores",
            _ => "Any GPU counts as one",
        };
        let models = models.into_iter().collect::<Vec<_>>().join(" and ");
        caveats.push(format!(
            "{why}: it chose {models} by price. `--sizes A,B` names the sizes to choose from."
        ));
    }
    caveats
}

/// What the commands of a choice cannot know.
fn before_applying(choice: &Choice, inquiry: &Inquiry<'_>, sizes: &Sizes) -> Vec<String> {
    let is_new = |name: &str| inquiry.is_new || inquiry.scenario.pools.iter().all(|pool| pool.name != name);
    let rented: Vec<_> =
        choice.scenario.pools.iter().filter(|pool| !pool.is_paid && is_new(&pool.name)).collect();
    let mut notes = Vec::new();
    if inquiry.is_new && !rented.is_empty() {
        notes.push("The commands set whole pools and quotas, for a cluster that has no others. A pool rents VMs once its file has `tidegate: {provider: ACCOUNT}`.".to_owned());
    } else if !rented.is_empty() {
        notes.push(
            "The commands give new pools no provider; the files of `--out DIR` have that of today's pools."
                .to_owned(),
        );
    }
    if inquiry.is_new && rented.iter().any(|pool| pool.boot == Spread::default()) {
        notes.push(
            "Nodes boot in exactly 1 minute, where a pool of the scenario has no other `boot`.".to_owned(),
        );
    }
    if let Some(pool) = rented.iter().find(|pool| inquiry.is_new && sizes.named(&pool.size).is_err()) {
        notes.push(format!("The server's configuration must have the size {} first.", pool.size));
    }
    notes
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
