//! The published traces are read with the number of jobs that their sources give.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;

use tidegate_planner::workload::{SwfRules, TraceOptions, Workload, read, read_spot};
use tidegate_sim_base::Micros;

/// A trace of the shared data, if it is there.
fn open(name: &str) -> Option<BufReader<File>> {
    let path = tidegate_skip::find_shared_folder("traces", &format!("data/{name}"))?;
    Some(BufReader::new(File::open(path).expect("the trace can be opened")))
}

fn trace(name: &str, options: &TraceOptions) -> Option<Workload> {
    Some(read(open(name)?, options).expect(name))
}

/// Rows that were repaired and left out, by reason.
fn changes(workload: &Workload) -> BTreeMap<&'static str, u64> {
    let rows = &workload.rows;
    rows.repaired.iter().chain(&rows.left_out).map(|(reason, rows)| (reason.0, rows.count)).collect()
}

/// Processor hours of all jobs.
fn hours(workload: &Workload) -> u128 {
    workload.jobs.iter().map(|job| job.work()).sum::<u128>() / 3_600_000_000
}

#[test]
fn kth_sp2_has_its_28481_jobs() {
    let Some(log) = trace("swf/kth_sp2_raw.swf.gz", &TraceOptions::default()) else { return };
    assert_eq!((log.rows.total(), log.jobs.len(), log.cpus), (28_489, 28_481, Some(100)));
    assert_eq!(log.begins.expect("the log has dates").0, 843_480_031_000_000);
    assert_eq!(
        changes(&log),
        BTreeMap::from([
            ("it ran longer than its limit; the run time was cut to the limit", 475),
            ("its run time is 0 or unknown", 8)
        ])
    );
    assert!(log.jobs.iter().all(|job| job.requested.is_some_and(|limit| job.runs <= limit)));
    assert!(!log.rows.are_doubtful());
}

#[test]
fn lublin_256_has_its_10000_jobs_under_both_rules() {
    let zhang = TraceOptions { swf: SwfRules::Zhang, ..TraceOptions::default() };
    let Some(log) = trace("swf/lublin_256.swf.gz", &zhang) else { return };
    assert_eq!((log.rows.total(), log.jobs.len(), log.cpus), (10_000, 10_000, Some(256)));
    assert!(log.jobs.iter().all(|job| job.requested == Some(job.runs)));
    let Some(log) = trace("swf/lublin_256.swf.gz", &TraceOptions::default()) else { return };
    assert_eq!(log.jobs.len(), 10_000);
    assert!(log.jobs.iter().all(|job| job.requested.is_none()));
}

#[test]
fn batsim_has_its_801_jobs() {
    let Some(jobs) = trace("batsim/medium_late_jobs.csv", &TraceOptions::default()) else { return };
    assert_eq!((jobs.rows.used, jobs.rows.total(), jobs.jobs.len()), (801, 801, 801));
    assert_eq!((jobs.jobs[1].submitted, jobs.jobs[1].cpus()), (Micros(4_709_164), 2));
    assert!(jobs.jobs.iter().any(|job| &*job.name == "424242" && job.submitted == Micros::seconds(16_000)));
}

#[test]
fn philly_has_its_82247_jobs() {
    let Some(jobs) = trace("philly/philly.csv.gz", &TraceOptions::default()) else { return };
    assert_eq!((jobs.rows.used, jobs.rows.total()), (82_247, 82_247));
    let team = |name: &str| jobs.jobs.iter().filter(|job| job.team.as_deref() == Some(name)).count();
    assert_eq!((team("6214e9"), team("103959")), (41_226, 1_934));
    let gpus: u64 =
        jobs.jobs.iter().map(|job| u64::from(job.instances) * u64::from(job.needs.gpu_milli)).sum();
    let expected =
        76_627 + 2 * 1_818 + 4 * 1_870 + 8 * 1_643 + 12 * 7 + 16 * 199 + 24 * 7 + 32 * 67 + 64 * 6 + 128 * 3;
    assert_eq!(gpus, 1000 * expected);
    assert!(jobs.jobs.iter().all(|job| job.needs.gpu_milli <= 8000));
}

#[test]
fn openb_has_its_8152_pods_and_those_that_never_started_are_left_out() {
    for name in ["openb/openb_pod_list_default.csv.gz", "openb/openb_pod_list_gpushare40.csv.gz"] {
        let Some(pods) = trace(name, &TraceOptions::default()) else { return };
        assert_eq!(pods.rows.total(), 8_152, "{name}");
        println!("{name}: {:?}, {} hours", changes(&pods), hours(&pods));
    }
    let Some(pods) = trace("openb/openb_pod_list_default.csv.gz", &TraceOptions::default()) else { return };
    let rounded = ("it asks for a part of a processor, which counts as a whole one", 4983);
    assert_eq!(changes(&pods), BTreeMap::from([rounded, ("it never ran", 897)]));
    assert!(pods.rows.are_doubtful(), "more than 5 % of the pods are missing");
    let Some(list) = open("openb/openb_pod_list_multigpu20.csv.gz") else { return };
    let error = read(list, &TraceOptions::default()).expect_err("this list has no times").to_string();
    assert!(error.starts_with("line 1: no column says how long the jobs ran"), "{error}");
}

#[test]
fn tiresias_has_its_60_jobs() {
    let Some(jobs) = trace("tiresias_60.csv", &TraceOptions::default()) else { return };
    assert_eq!((jobs.rows.used, jobs.rows.total()), (60, 60));
    assert_eq!((jobs.jobs[1].needs.gpu_milli, jobs.jobs[1].runs), (8000, Micros::seconds(147)));
}

#[test]
fn the_spot_traces_have_their_34_series() {
    let Some(file) = open("spot/spot_availability.csv.gz") else { return };
    let available = read_spot(file, None).expect("availability");
    assert_eq!((available.rows.used, available.rows.total(), available.available.len()), (9_273, 9_273, 34));
    let one = &available.available["availability/1-node/aws-02-15-2023/us-east-1a_v100_1"];
    // The index of the traces lists 253 periods of availability, which cover 0.1667 of the time.
    let up: Vec<u64> =
        one.steps().iter().filter(|step| step.value > 0).map(|step| step.until.0 - step.from.0).collect();
    assert_eq!(up.len(), 253);
    let part = up.iter().sum::<u64>() as f64 / one.end().0 as f64;
    assert!((part - 0.1667).abs() < 0.000_1, "{part}");
    let Some(file) = open("spot/spot_price.csv.gz") else { return };
    let prices = read_spot(file, None).expect("prices");
    assert_eq!((prices.rows.used, prices.rows.total(), prices.prices.len()), (73, 73, 6));
}
