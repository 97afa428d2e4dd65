//! Whether forecasts come true: runs without an `expected_time` queue for a busy pool, the core estimates
//! when one of them will start, and time goes on.

use crate::cluster::{cluster, submit};
use std::collections::BTreeMap;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{QueueOrder, Scheduling};
use tidegate_scheduler::event::{Event, What};
use tidegate_scheduler::forecast::{DurationModel, EstimateEffort, estimate};
use tidegate_scheduler::ids::{NodeId, RunId};
use tidegate_scheduler::policy::PoolPolicy;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Attempt;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Random;

const MINUTE: u64 = 60_000;

/// Most runs take some minutes, and one in five takes about an hour.
struct Truth {
    random: Random,
    started: BTreeMap<RunId, Millis>,
}

impl DurationModel for Truth {
    fn boots_in(&mut self, _: &State, _: NodeId, _: &Pool) -> Option<Millis> {
        Some(Millis(MINUTE))
    }

    fn ends_in(&mut self, _: &State, _: &Attempt, _: Millis) -> Option<Millis> {
        let mean = if self.random.chance(200_000) { 60 * MINUTE } else { 5 * MINUTE };
        Some(Millis(mean / 2 + self.random.exponential(mean / 2)))
    }

    fn sees(&mut self, event: &Event, now: Millis) {
        if let What::Started { slot, .. } = event.what {
            self.started.entry(slot.run).or_insert(now);
        }
    }
}

/// How many forecasts were made, and how many runs had started by the forecast p50 and p90.
#[derive(Debug, Default)]
struct ForecastTally {
    runs: u32,
    by_p50: u32,
    by_p90: u32,
}

fn simulate(seed: u64, tally: &mut ForecastTally) {
    let truth = Truth { random: Random::stream(seed, "truth"), started: BTreeMap::new() };
    let mut simulation = cluster(4, 4, QueueOrder::Fair, PoolPolicy::default(), truth);
    let mut random = Random::stream(seed, "arrivals");
    let mut queries = Vec::new();
    for number in 0..600 {
        // 16 runs fit at once, and each takes 16 minutes on average. During some periods, runs arrive faster than they
        // can finish.
        let pause = if number % 200 < 100 { MINUTE / 2 } else { 3 * MINUTE / 2 };
        simulation.advance_to(simulation.now().after(Millis(random.exponential(pause))));
        let run = submit(&mut simulation, number.to_string(), 1, 50, Scheduling::default());
        // Once some runs have ended, request an estimate periodically, each time at a different queue length.
        if number >= 100 && number % 25 == 0 {
            let found = estimate(simulation.present(), run, EstimateEffort { futures: 20, steps: 20_000 });
            let p50 = found.p50_ms.expect("the run is forecast to start");
            let p90 = found.p90_ms.expect("it starts");
            queries.extend((p50 > 0).then_some((run, simulation.now(), p50, p90)));
        }
    }
    while simulation.step().is_some() {}
    for (run, at, p50, p90) in queries {
        let waited = simulation.outside().started[&run].since(at).0;
        tally.runs += 1;
        tally.by_p50 += u32::from(waited <= p50);
        tally.by_p90 += u32::from(waited <= p90);
    }
}

#[test]
fn forecast_percentiles_are_calibrated() {
    let mut tally = ForecastTally::default();
    (1..=40).for_each(|seed| simulate(seed, &mut tally));
    println!("{tally:?}");
    let part = |of: u32| f64::from(of) / f64::from(tally.runs);
    assert!(tally.runs >= 500, "{tally:?}");
    assert!((0.45..=0.65).contains(&part(tally.by_p50)), "{tally:?}");
    assert!((0.85..=0.97).contains(&part(tally.by_p90)), "{tally:?}");
}
