//! Nothing is kept idle for a run that waits for the end of a deployment.

use super::support::with_time;
use super::{A100, build_job, count_running, create_lab, set_quota, submit};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit};
use tidegate_scheduler::time::Millis;

#[test]
fn no_gpu_and_no_quota_is_reserved_behind_an_instance() {
    // The large run lacks the instance's GPU in the first lab, and its quota in the second.
    for (gpus, limit) in [(8, None), (16, Some(8))] {
        for is_service in [false, true] {
            let mut cluster = create_lab(&[(gpus, A100)]);
            if let Some(limit) = limit {
                set_quota(&mut cluster, QuotaUnit::Gpus, QuotaHolder::EachUser, Allowance::capped(limit));
            }
            let mut first = build_job("first", "ann", 1);
            first.settings.is_service = is_service;
            submit(&mut cluster, first);
            submit(&mut cluster, build_job("large", "ann", 8));
            cluster.advance(Millis::seconds(3700));

            submit(&mut cluster, with_time(build_job("short", "ann", 1), 300));
            assert_eq!(count_running(&cluster, "short") == 1, is_service, "{gpus} GPUs");
        }
    }
}
