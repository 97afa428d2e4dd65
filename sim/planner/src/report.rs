//! The results of a plan as one value. Programs get the report as JSON or CSV, and people as an HTML page.

mod chart;
mod job_rows;
mod page;
mod part;
mod reading;
mod rows;
mod verdict;
mod window;

pub use job_rows::{JOB_COLUMNS, write_job_rows};
pub use page::page;
pub use part::{GroupPart, JobsPart, PlanPart, ReasonPart, StepPart};
pub use reading::ReadingPart;
pub use rows::{cell as csv_cell, rows};
pub use verdict::PlanVerdict;
pub use window::WindowPart;

pub use super::summary::text;

use serde::Serialize;

use super::back_test::BackTest;
use super::question::Answer;
use super::summary::Figure;
use super::summary::rate::OUTGROWN;

/// All results of a plan. The same input and seeds give the same report.
#[derive(Clone, Debug, Serialize)]
pub struct PlanReport {
    pub title: String,
    /// Whether the simulations ran to their end without being stopped.
    pub is_complete: bool,
    pub seeds: Vec<u64>,
    pub jobs: JobsPart,
    /// The comparison of predictions with what really happened, or `None` if the jobs have no history on these pools.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub back_test: Option<BackTest>,
    /// The answers to the questions that were asked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub answers: Vec<Answer>,
    /// The simulated plans. The first one is the base with which the others are compared.
    pub plans: Vec<PlanPart>,
    /// The effect of slightly raising or lowering each quota and pool.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<StepPart>,
    /// The assumptions behind the report, as sentences.
    pub assumptions: Vec<String>,
}

impl PlanReport {
    /// Returns the plans that were simulated by Tidegate's scheduler if any plan stops jobs, and otherwise an empty
    /// list.
    pub fn list_plans_with_interruptions(&self) -> Vec<&PlanPart> {
        let has_stops =
            self.plans.iter().any(|plan| plan.figure(Figure::Stops).is_some_and(|stops| stops.p95 > 0.0));
        self.plans.iter().filter(|plan| has_stops && plan.reference.is_none()).collect()
    }

    /// Lists the plans of Tidegate's scheduler if any of them has elastic jobs, and otherwise none.
    pub fn list_plans_with_elastic_jobs(&self) -> Vec<&PlanPart> {
        let has_ranges = self.plans.iter().any(|plan| plan.figure(Figure::Resizes).is_some());
        self.plans.iter().filter(|plan| has_ranges && plan.reference.is_none()).collect()
    }

    /// Returns sentences that explain the weekly costs. Each cost window is described separately, since variations may
    /// have different jobs.
    pub fn windows(&self) -> Vec<String> {
        let windows = || self.plans.iter().filter_map(|plan| Some((plan, plan.window.as_ref()?)));
        let Some((_, first)) = windows().next() else { return Vec::new() };
        let others = windows().filter(|(_, window)| *window != first);
        let others = others.map(|(plan, window)| format!("{}: {}", plan.name, window.describe()));
        let is_outgrown =
            |plan: &&PlanPart| plan.verdict.as_ref().is_some_and(|of| of.nodes_needed.is_some());
        let outgrown = self.plans.iter().filter(is_outgrown).map(|plan| format!("{}: {OUTGROWN}", plan.name));
        std::iter::once(first.describe()).chain(others).chain(outgrown).collect()
    }
}
