//! What a report says of a plan in words: overload, the limit that binds, missing time limits, and each job's reason.

use std::ops::ControlFlow;
use std::sync::Arc;

use tidegate_planner::report::{JOB_COLUMNS, PlanPart, PlanVerdict, write_job_rows};
use tidegate_planner::scenario::{Evictions, PlannedPool, PlannedQuota, Scenario, Seeds};
use tidegate_planner::study::{
    Case, Jobs, MissingTimeLimits, Simulated, SimulatedBy, StudyWorkload, simulate_cases,
};
use tidegate_planner::summary::{Figure, Group};
use tidegate_planner::workload::{Workload, WorkloadJob};
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;

use super::{HOUR, MINUTE, job, pool, scenario, simulated, workload};

fn case(jobs: &Workload, scenario: Scenario) -> Case {
    let jobs = Jobs { source: StudyWorkload::Trace(Arc::new(jobs.clone())), load: 100 };
    Case { name: "plan".into(), by: SimulatedBy::Tidegate, scenario, jobs }
}

fn once(case: &Case) -> Simulated {
    let all = simulate_cases(std::slice::from_ref(case), Seeds { first: 1, count: 1 }, 1, &|_| {
        ControlFlow::Continue(())
    });
    all.expect("the plan can be simulated").remove(0)
}

fn verdict(jobs: &Workload, scenario: Scenario) -> PlanVerdict {
    let case = case(jobs, scenario);
    PlanPart::of(&case, &once(&case), None, None).verdict.expect("Tidegate's planner has simulated it")
}

#[test]
fn an_overloaded_plan_reports_the_excess_and_the_binding_limit() {
    let jobs = workload((0..144).map(|number| job(number * 10 * MINUTE, 1, HOUR)));
    let quota = |family: Option<&str>, vcpu| PlannedQuota {
        region: String::new(),
        family: family.map(str::to_owned),
        tier: Tier::Dedicated,
        team: None,
        vcpu,
        borrow: 0,
        lend: None,
    };
    let quotas = vec![quota(Some("D-family"), 5), quota(None, 2)];
    let scarce = verdict(&jobs, Scenario { quotas, ..scenario(1, pool(9, MINUTE)) });
    assert!(
        scarce.sentence.starts_with("Up to 2 x D, $") && scarce.sentence.contains("overloaded"),
        "{scarce:?}"
    );
    let overload = scarce.overload.as_deref().unwrap_or_default();
    assert!(overload.contains("67 % of the work") && overload.contains("6.0 nodes busy"), "{overload}");
    assert!(scarce.binds[0].contains("quota of 2 vCPU for all families"), "{scarce:?}");
    let small = verdict(&jobs, scenario(1, pool(5, MINUTE)));
    assert!(small.overload.is_some() && small.binds[0].contains("limit of 5 nodes"), "{small:?}");
    let enough = verdict(&jobs, scenario(1, pool(7, MINUTE)));
    assert!(enough.overload.is_none() && enough.sentence.contains("nine of ten runs start"), "{enough:?}");
}

#[test]
fn the_weekly_cost_breakdown_comes_from_the_median_seed() {
    let jobs = workload((0..50).map(|number| job(number * HOUR, 1, 30 * MINUTE)));
    let evictions = vec![Evictions::Exponential { mean: Millis(HOUR) }];
    let case = case(&jobs, scenario(1, PlannedPool { evictions, ..pool(2, MINUTE) }));
    let seeds = Seeds { first: 1, count: 6 };
    let all = simulate_cases(std::slice::from_ref(&case), seeds, 1, &|_| ControlFlow::Continue(()));
    let plan = PlanPart::of(&case, &all.expect("the plan can be simulated")[0], None, None);
    let (costs, hours) = plan.weekly_costs().zip(plan.weekly_hours()).expect("the price is known");
    let whole = plan.figure(Figure::CostPerWeek).expect("the price is known");
    assert!(whole.p5 < whole.p95 && (costs.iter().sum::<f64>() - whole.p50).abs() < 0.005, "{costs:?}");
    assert!(
        costs.iter().zip(&hours).all(|(cost, hours)| (cost - hours).abs() < 0.005),
        "$1 an hour: {hours:?}"
    );
}

#[test]
fn the_summary_gives_a_weekly_cost_only_for_a_sustainable_workload() {
    let hourly = |jobs: u64, runs| workload((0..jobs).map(|number| job(number * HOUR, 1, runs)));
    let sentence = |jobs: &Workload| verdict(jobs, scenario(1, pool(48, MINUTE))).sentence;
    let has = |jobs: Workload, text: &str| assert!(sentence(&jobs).contains(text), "{}", sentence(&jobs));
    has(hourly(48, HOUR), " a week; ");
    has(hourly(5, HOUR), " for these runs, which came in less than a day; ");
    has(Workload { is_history: true, ..hourly(48, HOUR) }, " for these runs, which came in 2d");
    has(hourly(48, 100 * HOUR), "$4,80");
    has(hourly(48, 100 * HOUR), "(if runs keep coming like this, they need about 100 nodes); ");
}

#[test]
fn the_demand_series_starts_at_the_first_job() {
    let supply =
        once(&case(&workload([job(999 * HOUR, 1, HOUR)]), scenario(1, pool(1, MINUTE)))).supply.remove(0);
    assert!(supply.from_seconds == 999.0 * 3600.0 && supply.running[5] == 1.0, "{supply:?}");
}

#[test]
fn a_batch_does_not_count_as_overload() {
    let jobs = workload((0..20).map(|number| job(number * MINUTE, 1, HOUR)));
    assert_eq!(verdict(&jobs, scenario(1, pool(4, MINUTE))).overload, None);
}

#[test]
fn a_peak_at_the_end_does_not_count_as_overload() {
    let jobs = workload((0..110).map(|number: u64| job(number.min(100) * HOUR, 1, 30 * MINUTE)));
    assert_eq!(verdict(&jobs, scenario(1, pool(1, MINUTE))).overload, None);
}

#[test]
fn a_missing_price_is_reported() {
    let mut scenario = scenario(1, pool(1, MINUTE));
    scenario.sizes[0].dedicated = None;
    let sentence = verdict(&workload([job(0, 1, HOUR)]), scenario).sentence;
    assert!(sentence.contains("cost unknown (`--prices` can give that of D)"), "{sentence}");
}

#[test]
fn missing_time_limits_are_reported_with_the_possible_savings() {
    // With time limits, the short jobs could backfill the node that is reserved for the two-node job.
    let jobs = [job(0, 1, 10 * HOUR), job(HOUR, 2, HOUR)]
        .into_iter()
        .chain((2..8).map(|hour| job(hour * HOUR, 1, MINUTE)));
    let limited = workload(jobs);
    let jobs = workload(limited.jobs.iter().map(|job| WorkloadJob { requested: None, ..job.clone() }));
    let case = case(&jobs, scenario(1, pool(2, MINUTE)));
    assert!(MissingTimeLimits::of(&case, &limited).is_none());
    let missing = MissingTimeLimits::of(&case, &jobs).expect("no job has a limit");
    let without = once(&case);
    let with = once(&missing.case(&without).expect("jobs wait"));
    let mean = |simulated: &Simulated| simulated.figures[0][&Group::All][&Figure::WaitMean].value;
    assert!(mean(&with) < mean(&without) / 2.0, "{} and {}", mean(&with), mean(&without));
    let text = missing.describe_saving(&without, &with).expect("both were simulated");
    assert!(text.starts_with("8 of 8 jobs have no time limit") && text.contains(" instead of "), "{text}");
}

#[test]
fn each_job_has_a_row_with_its_wait_and_the_reason() {
    let named = WorkloadJob { name: "=a,b".into(), ..job(0, 1, HOUR) };
    let jobs = workload([named, job(31 * MINUTE, 1, HOUR), job(HOUR, 2, HOUR)]);
    let case = case(&jobs, scenario(1, pool(1, MINUTE)));
    let mut text = format!("{JOB_COLUMNS}\n").into_bytes();
    write_job_rows(&mut text, &case, &jobs, &simulated(&jobs, &case.scenario, 1))
        .expect("memory can be written");
    let mut reader = csv::Reader::from_reader(text.as_slice());
    let names = reader.headers().expect("a first line").clone();
    let rows: Vec<csv::StringRecord> =
        reader.records().collect::<Result<_, _>>().expect("rows of equal length");
    let column = |name: &str| {
        let at = names.iter().position(|known| known == name).expect("the column is there");
        rows.iter().map(|row| &row[at]).collect::<Vec<_>>()
    };
    assert_eq!(column("job")[0], "'=a,b");
    let minutes = |seconds: &&str| (seconds.parse::<f64>().expect("a number") / 60.0).round();
    assert_eq!(column("wait_seconds").iter().map(minutes).collect::<Vec<_>>(), [1.0, 30.0, 0.0]);
    let never = "it needs more VMs at once than its pool may have";
    assert_eq!(column("reason"), ["a VM booted", "the pool was full", never]);
}
