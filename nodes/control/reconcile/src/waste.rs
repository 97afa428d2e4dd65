//! Reports how much of what runs reserved they used, from the measurements that history keeps with each attempt.

mod tally;

use crate::error::{ReconcileResult, internal};
use crate::runs::history;
use crate::services::Services;
use std::collections::BTreeMap;
use tally::{HOUR_MILLIS, WasteTally};
use tidegate_api::{ReservedHours, WasteReport, WasteRow};
use tidegate_controller::{Controller, wall};
use tidegate_history::{AttemptRow, RunHistory};
use tidegate_scheduler::State;
use tidegate_scheduler::access::principal;
use tidegate_scheduler::allowance::Period;
use tidegate_scheduler::ids::{NodeId, RunId};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::WallMicros;
use tidegate_wire::artifacts::Artifacts;
use tidegate_wire::usage::AttemptUsage;

/// Tells from a workspace, a team and a user whether their runs count.
pub type IncludesAccount = Box<dyn Fn(&str, &str, &str) -> bool + Send>;

/// What a report covers.
pub struct WasteFilter {
    /// The start and the end of the period.
    pub period: (WallMicros, WallMicros),
    pub includes: IncludesAccount,
    /// The maximum number of runs to name.
    pub runs: usize,
}

/// The sums for each workspace, team and user.
type WasteAccounts = BTreeMap<[String; 3], WasteRow>;

struct WasteReader {
    controller: Controller,
    state: State,
    now: Now,
    filter: WasteFilter,
}

pub async fn build_report(app: &Services, filter: WasteFilter) -> ReconcileResult<WasteReport> {
    let (state, now) =
        app.read(|core| (core.state().fork(), Now { time: core.cluster_now(), wall: wall() })).await?;
    let reader = WasteReader { controller: app.controller.clone(), state, now, filter };
    history::query(app, move |history| reader.read(history)).await
}

fn add_hours(sum: &mut WasteRow, row: &WasteRow) {
    sum.gpu_hours += row.gpu_hours;
    sum.vcpu_hours += row.vcpu_hours;
    sum.memory_gib_hours += row.memory_gib_hours;
}

fn list_idle_hours(row: &WasteRow) -> [f64; 3] {
    [row.gpu_hours.idle, row.vcpu_hours.idle, row.memory_gib_hours.idle]
}

fn sort_worst_first(mut rows: Vec<WasteRow>) -> Vec<WasteRow> {
    rows.compact_sort_by(|one, other| {
        list_idle_hours(other).partial_cmp(&list_idle_hours(one)).unwrap_or(std::cmp::Ordering::Equal)
    });
    rows
}

/// Sums the accounts of each team, or else of each user.
fn sum_accounts(accounts: &WasteAccounts, is_by_team: bool) -> Vec<WasteRow> {
    let mut sums = BTreeMap::new();
    for ([workspace, team, user], row) in accounts {
        let (team, user) = ((is_by_team && !team.is_empty()).then_some(team), (!is_by_team).then_some(user));
        let create = || WasteRow {
            workspace: workspace.clone(),
            team: team.cloned(),
            user: user.cloned(),
            ..WasteRow::default()
        };
        add_hours(sums.entry((workspace, team, user)).or_insert_with(create), row);
    }
    sort_worst_first(sums.into_values().collect())
}

impl WasteReader {
    fn read(&self, history: &RunHistory) -> ReconcileResult<WasteReport> {
        let (state, mut accounts, mut runs) = (&self.state, WasteAccounts::new(), Vec::new());
        for id in history.list_attempted_runs()? {
            let Some(run) = state.run(id).filter(|run| run.submitted < self.filter.period.1) else {
                continue;
            };
            let (workspace, team, user) = (
                state.workspace_name(run.workspace),
                state.charged_team(id),
                principal::user_of(state.owner(id)),
            );
            if !(self.filter.includes)(workspace, team, user) {
                continue;
            }
            let row = self.tally_run(history, id, run)?.into_row();
            if row != WasteRow::default() {
                add_hours(accounts.entry([workspace, team, user].map(str::to_owned)).or_default(), &row);
            }
            if list_idle_hours(&row).iter().any(|idle| *idle > 0.0) {
                let (team, user) = ((!team.is_empty()).then(|| team.to_owned()), Some(user.to_owned()));
                runs.push(WasteRow {
                    workspace: workspace.to_owned(),
                    team,
                    user,
                    run: Some(run.name.to_string()),
                    ..row
                });
            }
        }
        self.add_removed_runs(&mut accounts);
        let mut runs = sort_worst_first(runs);
        runs.truncate(self.filter.runs);
        Ok(WasteReport { teams: sum_accounts(&accounts, true), users: sum_accounts(&accounts, false), runs })
    }

    /// Adds as unknown what the monthly accounts have beyond history, so that deleting a run does not hide its hours.
    fn add_removed_runs(&self, accounts: &mut WasteAccounts) {
        let mut charged: BTreeMap<[String; 3], (f64, f64)> = BTreeMap::new();
        for (key, used) in self.state.usage_at(self.now) {
            let (workspace, (from, until)) =
                (self.state.workspace_name(key.workspace), Period::Month.around(key.month));
            let is_within = self.filter.period.0 <= from && until <= self.filter.period.1;
            if is_within
                && (used.gpu > 0 || used.vcpu > 0)
                && (self.filter.includes)(workspace, &key.team, &key.user)
            {
                let (gpu, vcpu) =
                    charged.entry([workspace, &*key.team, &*key.user].map(str::to_owned)).or_default();
                *gpu += used.gpu as f64 / 1000.0 / HOUR_MILLIS;
                *vcpu += used.vcpu as f64 / HOUR_MILLIS;
            }
        }
        for (key, (gpu, vcpu)) in charged {
            let row = accounts.entry(key).or_default();
            for (hours, total) in [(&mut row.gpu_hours, gpu), (&mut row.vcpu_hours, vcpu)] {
                let missing = (total - hours.reserved).max(0.0);
                *hours += ReservedHours { reserved: missing, unknown: missing, ..ReservedHours::default() };
            }
        }
    }

    fn tally_run(&self, history: &RunHistory, id: RunId, run: &Run) -> ReconcileResult<WasteTally> {
        let (mut tally, mut outcome) = (WasteTally::default(), Ok(()));
        history.scan_attempts(id, &mut |row| {
            let ended = row.ended.unwrap_or(self.now.wall);
            let within =
                ended.min(self.filter.period.1).0.saturating_sub(row.placed.max(self.filter.period.0).0);
            if within == 0 || row.node == NodeId::NONE {
                return;
            }
            match self.load_usage(&row) {
                Ok(usage) => {
                    let reserved = self.find_reserved(run, &row, &usage);
                    tally.add(
                        &reserved,
                        &usage,
                        (ended.0 - row.placed.0) as f64 / 1000.0,
                        within as f64 / 1000.0,
                    );
                }
                Err(error) => outcome = Err(error),
            }
        })?;
        outcome.map(|()| tally)
    }

    /// Returns the measurements of an attempt, which cover no time if there are none.
    fn load_usage(&self, row: &AttemptRow) -> ReconcileResult<AttemptUsage> {
        let usage = match &row.report {
            Some(report) => Artifacts::decode(&report.artifacts).map_err(internal)?.usage,
            None => self
                .controller
                .node_sample(row.node)
                .and_then(|sample| sample.attempts.get(&row.fence.0).cloned()),
        };
        Ok(usage.unwrap_or_default())
    }

    fn find_reserved(&self, run: &Run, row: &AttemptRow, usage: &AttemptUsage) -> Resources {
        if let Need::Part(resources) = run.need {
            return resources;
        }
        let node = self.state.node(row.node);
        let pool = self.state.pool(node.map_or(run.pool, |node| node.pool));
        let mut size =
            pool.map(|pool| *node.map_or(pool.capacity(), |node| node.capacity(pool))).unwrap_or_default();
        // The node may be gone, but the measurements still list its GPUs.
        let held = usage.gpus.iter().filter(|gpu| gpu.is_held).count() as u32;
        if held > 0 {
            size.gpu_milli = held * 1000;
        }
        size
    }
}
