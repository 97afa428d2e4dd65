//! Answers questions about a study, such as what to buy.

use crate::caution;
use crate::error::PlanError;
use crate::file::list_job_shapes;
use crate::settings::StudySettings;
use crate::sizes::Sizes;
use crate::study::{Study, StudyOrigin};
use std::collections::BTreeSet;
use tidegate_planner::cluster::sizes_of_jobs;
use tidegate_planner::question::{
    Answer, Choice, Inquiry, OfferedSize, Question, QuestionKind, SearchProgress, answer,
};
use tidegate_planner::scenario::{Scenario, Spread};
use tidegate_planner::study::{Case, StudyWorkload};
use tidegate_planner::workload::Workload;

const AS_POOLS: &str = "For this question, each serverless run keeps to a pool of one VM size.";

impl Study {
    /// Answers each question about the first case. Each answer becomes a plan of the study.
    pub fn solve_questions(
        &mut self,
        questions: &[Question],
        settings: &StudySettings<'_>,
    ) -> Result<Vec<Answer>, PlanError> {
        let is_size_open = self.trace_without_size().is_some();
        let chooses_sizes =
            is_size_open || questions.iter().any(|question| question.kind == QuestionKind::Buy);
        if !self.sizes.choices.is_empty() && !chooses_sizes {
            return Err(PlanError::UnusedSizes);
        }
        if questions.is_empty() {
            return Ok(Vec::new());
        }
        let scenario = Scenario { seeds: settings.seeds(self.seeds), ..self.cases[0].scenario.clone() };
        let (offers, servers) = (self.list_offers()?, self.sizes.list_priced_servers());
        let has_today = match &self.origin {
            StudyOrigin::Options(pool) => pool.nodes.is_some(),
            StudyOrigin::File(_) | StudyOrigin::Cluster { .. } => true,
        };
        let watch = |search: SearchProgress| {
            settings.progress.report(search.done / (search.done + search.left).max(1.0))
        };
        let inquiry = Inquiry {
            scenario: &scenario,
            jobs: &self.cases[0].jobs,
            offers: &offers,
            new_server: None,
            servers: &servers,
            is_new: !matches!(self.origin, StudyOrigin::Cluster { .. }),
            is_size_open,
            has_today,
            threads: settings.threads(),
            watch: &watch,
        };
        let mut results = Vec::new();
        for question in questions {
            results.push(self.solve_question(question, &inquiry)?);
        }
        if has_today {
            self.add_beside_today(&results, &scenario);
        } else {
            self.replace_placeholder(&results);
        }
        Ok(results)
    }

    fn solve_question(&self, question: &Question, inquiry: &Inquiry<'_>) -> Result<Answer, PlanError> {
        let new_server = self.find_new_server(question)?;
        let keeps_offers = matches!(question.kind, QuestionKind::Quota(_) | QuestionKind::Policies);
        let with_pools = (inquiry.scenario.serverless.is_some() && !keeps_offers)
            .then(|| inquiry.scenario.with_offers_as_pools(&list_job_shapes(&inquiry.jobs.source)));
        let scenario = with_pools.as_ref().unwrap_or(inquiry.scenario);
        let inquiry = &Inquiry { new_server: new_server.as_ref(), scenario, ..*inquiry };
        let mut result = answer(question, inquiry).map_err(|error| PlanError::Question {
            question: question.to_string(),
            error: Box::new(error),
        })?;
        result.caveats.extend(with_pools.is_some().then(|| AS_POOLS.to_owned()));
        if let Some(best) = &result.best {
            result.notes.extend(before_applying(best, inquiry, &self.sizes));
            if let Some(trace) = self.trace_without_size() {
                result.caveats.extend(describe_guessed_sizes(best, trace, &self.sizes));
            }
            if let StudyWorkload::Trace(trace) = &inquiry.jobs.source {
                result.caveats.extend(caution::other_hardware(&best.scenario, trace));
            }
            result.caveats.extend(self.sizes.describe_lists(&best.scenario));
        }
        result
            .caveats
            .extend(self.trace_without_size().and_then(|trace| too_few_gpus(trace, inquiry.offers)));
        Ok(result)
    }

    /// Returns the server that a question adds, if it names one.
    fn find_new_server(&self, question: &Question) -> Result<Option<OfferedSize>, PlanError> {
        let QuestionKind::MoreServers(change) = &question.kind else { return Ok(None) };
        let size = self.sizes.parse_own_server(&format!("+{}", change.count), &change.kind)?;
        Ok(Some(OfferedSize { owned: self.sizes.price_of_owning(&size), ..OfferedSize::new(size) }))
    }

    /// Returns the workload if it comes from a trace and the node size is still open.
    fn trace_without_size(&self) -> Option<&Workload> {
        match (&self.origin, &self.cases[0].jobs.source) {
            (StudyOrigin::Options(pool), StudyWorkload::Trace(trace)) if pool.is_size_open() => {
                Some(trace.as_ref())
            }
            _ => None,
        }
    }

    /// Returns the sizes that answers can buy, with their prices.
    fn list_offers(&self) -> Result<Vec<OfferedSize>, PlanError> {
        let in_use = &self.cases[0].scenario.sizes;
        let spec = if let StudyOrigin::File(spec) = &self.origin { Some(spec.as_ref()) } else { None };
        let choices = match (self.trace_without_size(), &self.origin) {
            (Some(trace), _) => self.sizes.for_trace(trace)?,
            (None, StudyOrigin::Options(_)) => in_use.clone(),
            (None, StudyOrigin::File(_) | StudyOrigin::Cluster { .. }) => {
                self.sizes.for_pools(spec, in_use)?
            }
        };
        Ok(self.sizes.offers(&choices, spec, in_use))
    }

    fn add_beside_today(&mut self, results: &[Answer], today: &Scenario) {
        for best in results.iter().filter_map(|result| result.best.as_ref()) {
            if best.scenario != *today {
                self.cases.push(self.case_of(best));
            }
        }
        for purchase in results.iter().filter_map(Answer::find_advised_server) {
            let scenario = purchase.scenario.clone();
            let name = format!("with {}", purchase.what);
            self.cases.push(Case { name, scenario, ..self.cases[0].clone() });
        }
    }

    /// Replaces the placeholder pool, which is used when no node count was given, with the first choice in `results`.
    /// Adds the other choices as cases.
    fn replace_placeholder(&mut self, results: &[Answer]) {
        let mut choices: Vec<&Choice> = results.iter().filter_map(|result| result.best.as_ref()).collect();
        if choices.is_empty() {
            choices.extend(results.iter().find_map(|result| result.others.first()));
        }
        let Some((first, others)) = choices.split_first() else { return };
        let replacement = self.case_of(first);
        for case in &mut self.cases {
            *case = Case { by: case.by, ..replacement.clone() };
        }
        for choice in others {
            self.cases.push(self.case_of(choice));
        }
    }

    fn case_of(&self, choice: &Choice) -> Case {
        Case { name: choice.what.clone(), scenario: choice.scenario.clone(), ..self.cases[0].clone() }
    }
}

/// Returns caveats about the sizes in `choice` that were guessed because `trace` does not record them.
fn describe_guessed_sizes(choice: &Choice, trace: &Workload, sizes: &Sizes) -> Vec<String> {
    let mut caveats = Vec::new();
    let unknown = trace.jobs.iter().filter(|job| job.whole_node).count();
    if unknown > 0 {
        caveats.push(format!(
            "{unknown} of {} runs had nodes of an unknown size and get the cheapest, so the true cost may be far higher. \
             `--size` names theirs.",
            trace.jobs.len()
        ));
    }
    let placed = sizes_of_jobs(&choice.scenario, &trace.jobs);
    let unnamed = placed.filter(|(job, _)| job.needs.gpu_milli > 0 && job.gpu_model.is_none());
    let chosen: Vec<&str> = unnamed.filter_map(|(_, size)| size.gpu_model.as_deref()).collect();
    let models: BTreeSet<&str> = chosen.iter().copied().collect();
    if models.len() > 1 || (models.len() == 1 && sizes.choices.is_empty()) {
        caveats.push(format!(
            "The trace names no model of GPU for {}, so {} was chosen by price. `--sizes MODEL` names one.",
            caution::runs(chosen.len()),
            Vec::from_iter(models).join(" or ")
        ));
        let pools: BTreeSet<&str> = trace.jobs.iter().filter_map(|job| job.pool.as_deref()).collect();
        if let Some(pool) = pools.into_iter().find(|pool| sizes.has_gpu_model(pool)) {
            let column = trace.reading.columns_used.iter().find(|used| used.field == "pool");
            let column = column.map_or("COLUMN", |used| used.column.as_str());
            let column = tidegate_scheduler::action::quoted(column);
            caveats.push(format!("If {pool} is the model of its runs, say `--columns gpu_model={column}`."));
        }
    }
    caveats
}

/// Returns a note if no size that may be chosen has as many GPUs as some jobs had on one node.
fn too_few_gpus(trace: &Workload, offers: &[OfferedSize]) -> Option<String> {
    let needed = trace.jobs.iter().map(|job| job.needs.gpu_milli.div_ceil(1000)).max()?;
    let chosen = offers.iter().filter(|offer| offer.can_be_chosen);
    let max = chosen.map(|offer| offer.size.capacity.gpu_milli / 1000).max()?;
    (needed > max).then(|| format!("Runs have up to {needed} GPUs on a node, and these sizes at most {max}."))
}

/// Returns notes on what the commands that apply `choice` leave out or assume.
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
    if let Some(pool) = rented.iter().find(|pool| inquiry.is_new && sizes.find_by_name(&pool.size).is_err()) {
        notes.push(format!("The server's configuration must have the size {} first.", pool.size));
    }
    notes
}
