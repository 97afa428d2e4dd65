//! The parts of a report.

use std::collections::BTreeMap;

use serde::Serialize;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::time::WallMicros;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::verdict::PlanVerdict;
use super::window::WindowPart;
use crate::outcome::Measured;
use crate::policies::Policy;
use crate::study::{Case, PoolSupply, Simulated, SimulatedBy};
use crate::summary::{Figure, FigureChange, Group, SeedBand, bands};
use crate::workload::{RowCounts, RowRule, Workload, rows::Rows};
use tidegate_sim_base::Micros;

/// The jobs that were simulated.
#[derive(Clone, Debug, Serialize)]
pub struct JobsPart {
    /// The file or the cluster that the jobs come from.
    pub source: String,
    pub jobs: usize,
    /// The date of the first submission, or `None` if the jobs have no dates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The time from the first submission to the last, in days.
    pub days: f64,
    pub rows: u64,
    pub rows_used: u64,
    pub rows_repaired: Vec<ReasonPart>,
    pub rows_left_out: Vec<ReasonPart>,
    /// Whether so many rows were left out that the remaining ones may not be representative.
    pub is_doubtful: bool,
    /// The number of rows that were left out although they describe jobs, unlike steps and records of other events.
    pub rows_lost: u64,
    /// Details of how the trace was read, or `None` for generated jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read: Option<super::ReadingPart>,
}

/// Rows of a trace that a rule has changed or left out.
#[derive(Clone, Debug, Serialize)]
pub struct ReasonPart {
    pub reason: String,
    pub rows: u64,
    /// The line numbers of the first affected rows.
    pub lines: Vec<u64>,
}

/// Formats the workload time `at` as an RFC 3339 date, given the date at which the workload `begins`. Returns `None` if
/// the workload has no dates.
pub(super) fn date(begins: Option<WallMicros>, at: Micros) -> Option<String> {
    let seconds = i64::try_from(begins?.0.checked_add(at.0)? / 1_000_000).ok()?;
    OffsetDateTime::from_unix_timestamp(seconds).ok()?.format(&Rfc3339).ok()
}

impl JobsPart {
    pub fn of(source: String, workload: &Workload) -> JobsPart {
        let date = |at: Option<Micros>| date(workload.begins, at?);
        let submitted = |job: Option<&crate::workload::WorkloadJob>| job.map(|job| job.submitted);
        let first = submitted(workload.jobs.first());
        let last = submitted(workload.jobs.last());
        let RowCounts { used, repaired, left_out } = &workload.rows;
        let reasons = |rows: &BTreeMap<RowRule, Rows>| rows.iter().map(ReasonPart::of).collect();
        JobsPart {
            source,
            jobs: workload.jobs.len(),
            from: date(first),
            until: date(last),
            days: last.unwrap_or_default().since(first.unwrap_or_default()).0 as f64 / 86_400e6,
            rows: workload.rows.total(),
            rows_used: *used,
            rows_repaired: reasons(repaired),
            rows_left_out: reasons(left_out),
            is_doubtful: workload.rows.are_doubtful(),
            rows_lost: workload.rows.count_lost(),
            read: None,
        }
    }
}

impl ReasonPart {
    fn of((reason, rows): (&RowRule, &Rows)) -> ReasonPart {
        ReasonPart { reason: reason.to_string(), rows: rows.count, lines: rows.first_lines.clone() }
    }
}

/// One plan, simulated by one scheduler.
#[derive(Clone, Debug, Serialize)]
pub struct PlanPart {
    pub name: String,
    /// The name of the scheduler that produced the figures.
    pub played_by: String,
    /// Whether the scheduler knew the true run times, which no real scheduler does.
    pub knows_the_future: bool,
    /// The period that the plan's costs and node hours cover, or `None` for a reference policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<WindowPart>,
    /// A summary of the figures in words, or `None` for a reference policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<PlanVerdict>,
    pub groups: Vec<GroupPart>,
    /// Nodes and demand over time, with the first seed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub supply: Vec<PoolSupply>,
    /// The figures of all jobs in the seed with the median cost. One seed is used because the medians of the parts
    /// would not add up.
    #[serde(skip)]
    middle_seed: BTreeMap<Figure, Measured<f64>>,
    /// Whether all nodes exist already, and so cost nothing more.
    #[serde(skip)]
    pub(super) is_paid_for: bool,
    /// The names of the pools that are offers for serverless jobs.
    #[serde(skip)]
    offers: Vec<String>,
    #[serde(skip)]
    pub reference: Option<Policy>,
    /// The date of the first moment of `supply`, in microseconds since 1970.
    #[serde(skip)]
    pub begins: Option<WallMicros>,
}

/// Figures of all jobs, or of those of a pool, team or user.
#[derive(Clone, Debug, Serialize)]
pub struct GroupPart {
    /// `all`, `pool`, `team` or `user`.
    pub kind: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub figures: BTreeMap<Figure, SeedBand>,
    /// The difference of each figure from the first plan. Figures that only one of the two plans has are left out.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub changes: BTreeMap<Figure, FigureChange>,
    #[serde(skip)]
    pub group: Group,
}

impl PlanPart {
    /// Builds the report part for `case` from its simulations. `base` is the plan to compare with, or `None` if this is
    /// the first plan.
    pub fn of(
        case: &Case,
        simulated: &Simulated,
        base: Option<&Simulated>,
        begins: Option<WallMicros>,
    ) -> PlanPart {
        let changes = |group: &Group, figures: &BTreeMap<Figure, SeedBand>| {
            let Some(base) = base else { return BTreeMap::new() };
            let change = |figure: &Figure| {
                Some((*figure, FigureChange::of(*figure, group, &base.figures, &simulated.figures)?))
            };
            figures.keys().filter_map(change).collect()
        };
        let group = |(group, figures): (Group, BTreeMap<Figure, SeedBand>)| GroupPart {
            kind: group.kind(),
            name: group.name().to_owned(),
            changes: changes(&group, &figures),
            figures,
            group,
        };
        let bands = bands(&simulated.figures);
        let is_middle = |seed: &BTreeMap<Figure, Measured<f64>>, figure: Figure| {
            let middle = bands.get(&Group::All).and_then(|all| all.get(&figure));
            seed.get(&figure).map(|one| one.value) == middle.map(|band| band.p50)
        };
        // If several seeds have the median cost, or the cost is unknown, pick the seed with the median node hours.
        let seeds = simulated.figures.iter().filter_map(|seed| seed.get(&Group::All));
        let seeds = seeds.filter(|seed| is_middle(seed, Figure::CostPerWeek));
        let middle_seed =
            seeds.max_by_key(|seed| is_middle(seed, Figure::VmHours)).cloned().unwrap_or_default();
        let offers = Vec::from_iter(
            case.scenario.pools.iter().filter(|pool| pool.is_offer).map(|pool| pool.name.clone()),
        );
        let is_unused = |(group, figures): &(Group, BTreeMap<Figure, SeedBand>)| {
            matches!(group, Group::Pool(name) if offers.iter().any(|offer| **offer == **name))
                && !figures.contains_key(&Figure::Jobs)
                && figures.get(&Figure::VmHours).is_none_or(|hours| hours.p95 == 0.0)
        };
        PlanPart {
            middle_seed,
            is_paid_for: case.scenario.is_paid_for(),
            window: simulated.window.map(|window| WindowPart::of(window, begins)),
            verdict: simulated
                .window
                .map(|window| PlanVerdict::of(&case.scenario, &bands, window, &simulated.first_waits)),
            name: case.name.clone(),
            played_by: case.by.to_string(),
            knows_the_future: matches!(case.by, SimulatedBy::Reference(policy) if Policy::sees_run_times(policy)),
            groups: bands.into_iter().filter(|group| !is_unused(group)).map(group).collect(),
            offers,
            supply: simulated.supply.clone(),
            reference: match case.by {
                SimulatedBy::Reference(policy) => Some(policy),
                SimulatedBy::Tidegate => None,
            },
            begins,
        }
    }

    /// Lists the offers of which serverless jobs had VMs, the most expensive first.
    pub fn list_offers(&self) -> Vec<&GroupPart> {
        let read = |part: &GroupPart, figure| part.figures.get(&figure).map_or(0.0, |band| band.p50);
        let mut offers = Vec::from_iter(
            self.groups.iter().filter(|part| part.kind == "pool" && self.offers.contains(&part.name)),
        );
        offers.compact_sort_by(|one, other| read(other, Figure::Cost).total_cmp(&read(one, Figure::Cost)));
        offers
    }

    /// Returns the plan's name for headings, followed by the name of the reference policy if one produced the figures.
    pub fn title(&self) -> String {
        match &self.reference {
            Some(policy) => format!("{}, by {policy}", self.name),
            None => self.name.clone(),
        }
    }

    /// Returns the weekly cost by reason, or `None` if it is unknown. The parts add up to the median cost over the
    /// seeds.
    pub fn weekly_costs(&self) -> Option<Vec<f64>> {
        self.weekly(&Figure::COSTS_BY_REASON)
    }

    /// Returns the weekly node hours by reason, in the order of `weekly_costs`, or `None` if they are unknown.
    pub fn weekly_hours(&self) -> Option<Vec<f64>> {
        self.weekly(&Figure::HOURS_BY_REASON)
    }

    fn weekly(&self, figures: &[Figure]) -> Option<Vec<f64>> {
        let of = |figure: &Figure| Some(self.middle_seed.get(figure)?.value);
        // With a scaled load, each seed draws different jobs, so this seed's window may differ from the first seed's.
        let cost = of(&Figure::Cost).zip(of(&Figure::CostPerWeek)).filter(|(cost, _)| *cost > 0.0);
        let weeks = cost.map_or(self.window.as_ref()?.weeks, |(cost, weekly)| cost / weekly);
        figures.iter().map(|figure| Some(of(figure)? / weeks)).collect()
    }

    /// Returns the median of each of `figures` for all jobs, or `None` if the plan does not have one of them.
    pub fn middles(&self, figures: &[Figure]) -> Option<Vec<f64>> {
        figures.iter().map(|figure| Some(self.figure(*figure)?.p50)).collect()
    }

    /// Returns the band of `figure` for all jobs, or `None` if the plan does not have that figure.
    pub fn figure(&self, figure: Figure) -> Option<&SeedBand> {
        self.groups.iter().find(|part| part.group == Group::All)?.figures.get(&figure)
    }
}

/// The effect of raising or lowering a quota or pool by one step, compared with the first plan.
#[derive(Clone, Debug, Serialize)]
pub struct StepPart {
    /// A description of the step, such as `+8 vCPU of standardDSv2Family`.
    pub step: String,
    /// The figures after the step.
    pub figures: BTreeMap<Figure, SeedBand>,
    pub changes: BTreeMap<Figure, FigureChange>,
}

impl StepPart {
    pub fn of(step: String, simulated: &Simulated, base: &Simulated) -> StepPart {
        let change = |figure: Figure| {
            Some((figure, FigureChange::of(figure, &Group::All, &base.figures, &simulated.figures)?))
        };
        let figures = [Figure::WaitMean, Figure::WaitP50, Figure::WaitP90, Figure::CostPerWeek];
        let mut after = bands(&simulated.figures).remove(&Group::All).unwrap_or_default();
        after.retain(|figure, _| figures.contains(figure));
        StepPart { step, figures: after, changes: figures.into_iter().filter_map(change).collect() }
    }
}
