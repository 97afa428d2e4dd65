//! Reads any bytes as a trace of jobs, and as one of spot VMs.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tidegate_planner::workload::{DateOrder, TraceOptions, read, read_spot};

fuzz_target!(|bytes: &[u8]| {
    for dates in [None, Some(DateOrder::DayFirst)] {
        match read(bytes, &TraceOptions { dates, ..TraceOptions::default() }) {
            Ok(workload) => {
                assert!(workload.jobs.is_sorted_by_key(|job| job.submitted));
                assert!(workload.jobs.iter().all(|job| job.instances > 0 && job.runs.0 > 0));
                assert!(workload.rows.total() > 0);
            }
            Err(error) => assert!(error.to_string().len() < 2000, "an error must not quote long text"),
        }
    }
    if let Ok(traces) = read_spot(bytes, None) {
        for series in traces.available.values().chain(traces.prices.values()) {
            assert!(series.steps().iter().all(|step| step.from < step.until));
            assert!(series.steps().is_sorted_by_key(|step| step.from));
        }
    }
});
