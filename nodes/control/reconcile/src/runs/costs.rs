//! Computes what runs have cost on rented VMs.

use crate::error::ReconcileResult;
use crate::services::{Services, run_blocking};
use tidegate_api::CostView;
use tidegate_controller::wall;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::state::costs::{CostLedger, CostParts};

/// Returns the cost so far of each of `runs`, including its descendants. An entry is `None` if none of those runs was
/// on a rented VM.
pub async fn load_for_runs(app: &Services, runs: Vec<RunId>) -> ReconcileResult<Vec<Option<CostView>>> {
    let sums = move |state: &State, ledger: &CostLedger| {
        let sum = |run| {
            let parts = state.descendants(run).into_iter().chain([run]).filter_map(|run| ledger.run(run));
            parts.reduce(|mut sum, parts| {
                sum += parts;
                sum
            })
        };
        runs.into_iter().map(|run| sum(run).map(view)).collect()
    };
    let state = app.read(|core| core.state().fork()).await?;
    if app.controller.accounts().is_empty() {
        return run_blocking(move || Ok(sums(&state, state.rentals().ledger()))).await;
    }
    run_blocking(move || Ok(sums(&state, &state.ledger_at(wall())))).await
}

pub async fn load_for_run(app: &Services, run: RunId) -> ReconcileResult<Option<CostView>> {
    Ok(load_for_runs(app, vec![run]).await?.pop().flatten())
}

pub fn view(parts: CostParts) -> CostView {
    let dollars = |nanos: u64| (nanos / 1000) as f64 / 1e6;
    let without_work = parts.lost + parts.boot + parts.idle;
    CostView {
        total: dollars(parts.work + without_work),
        work: dollars(parts.work),
        lost: dollars(parts.lost),
        boot: dollars(parts.boot),
        idle: dollars(parts.idle),
        vm_seconds: (parts.vm_micros / 1000) as f64 / 1000.0,
        without_work: dollars(without_work),
        failed_boots: dollars(parts.failed_boots),
        unstarted_gangs: dollars(parts.unstarted_gangs),
        spot_saving: (parts.spot_saving / 1000) as f64 / 1e6,
        merge_saving: dollars(parts.merge_saving),
    }
}
