//! A higher band gets its GPUs back, on the pool's terms, whatever the history of the run that has them.

use super::support::{set_options, with_time};
use super::{
    A100, build_gang, build_job, complete, create_lab, list_attempts, set_preemption, settle, submit,
};
use crate::manual_cluster::ManualCluster;
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::job::{DEFAULT_GRACE, Submit};
use tidegate_scheduler::partition::{PartitionChoice, PoolPartition};
use tidegate_scheduler::policy::Preemption;
use tidegate_scheduler::run_rules::PreemptionAction;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

const DAY_AND_AN_HOUR: Millis = Millis::seconds(25 * 3600);

fn create_server() -> ManualCluster {
    let mut cluster = create_lab(&[(2, A100)]);
    set_preemption(&mut cluster, Preemption::Bands);
    cluster
}

fn build_urgent(name: &str) -> Submit {
    Submit { priority: 75, ..build_job(name, "ben", 2) }
}

fn find_run<'a>(cluster: &'a ManualCluster, name: &str) -> &'a Run {
    cluster.core.state().find_run("default", name).unwrap().1
}

#[test]
fn a_run_that_waited_for_a_day_is_still_preempted() {
    let mut cluster = create_server();
    submit(&mut cluster, build_urgent("first"));
    submit(&mut cluster, build_job("guest", "ann", 2));
    cluster.advance(DAY_AND_AN_HOUR);
    complete(&mut cluster, "first");
    assert_eq!(list_attempts(&cluster, false), ["guest"]);

    submit(&mut cluster, build_urgent("owner"));
    settle(&mut cluster);
    assert_eq!(list_attempts(&cluster, false), ["owner"]);
}

#[test]
fn waiting_takes_no_run_past_one_that_would_preempt_it() {
    for (preemption, next) in [(Preemption::Bands, "owner"), (Preemption::None, "guest")] {
        let mut cluster = create_server();
        submit(&mut cluster, build_urgent("first"));
        submit(&mut cluster, build_job("guest", "ann", 2));
        cluster.advance(DAY_AND_AN_HOUR);
        submit(&mut cluster, build_urgent("owner"));
        set_preemption(&mut cluster, preemption);

        complete(&mut cluster, "first");
        settle(&mut cluster);
        assert_eq!(list_attempts(&cluster, false), [next]);
        assert_eq!(cluster.executions.len(), 2, "no run starts only to be stopped");
    }
}

#[test]
fn waiting_takes_a_run_past_the_lower_shares_of_its_own_band() {
    let mut cluster = create_server();
    submit(&mut cluster, build_job("first", "ann", 1));
    submit(&mut cluster, build_job("other", "ann", 1));
    submit(&mut cluster, build_job("patient", "ann", 1));
    cluster.advance(DAY_AND_AN_HOUR);
    submit(&mut cluster, build_job("newcomer", "cem", 1));
    complete(&mut cluster, "first");
    assert_eq!(list_attempts(&cluster, false), ["other", "patient"]);
}

#[test]
fn a_run_is_preempted_by_a_higher_band_any_number_of_times() {
    let mut cluster = create_server();
    submit(&mut cluster, build_job("guest", "ann", 2));
    for round in 0..12 {
        let name = format!("owner{round}");
        submit(&mut cluster, build_urgent(&name));
        settle(&mut cluster);
        assert_eq!(list_attempts(&cluster, false), [name.as_str()]);
        complete(&mut cluster, &name);
    }
}

#[test]
fn a_newcomer_does_not_take_the_first_reservation() {
    let mut cluster = create_lab(&[(8, A100)]);
    submit(&mut cluster, with_time(build_job("running", "ann", 7), 7200));
    cluster.advance(Millis::seconds(3600));
    submit(&mut cluster, with_time(build_job("large", "ann", 8), 3600));
    submit(&mut cluster, with_time(build_job("newcomer", "cem", 1), 3 * 24 * 3600));
    assert_eq!(list_attempts(&cluster, false), ["running"]);

    complete(&mut cluster, "running");
    assert_eq!(list_attempts(&cluster, false), ["large"]);
}

/// Returns a server whose default partition gives preempted runs an hour, and does not start them again.
fn create_site() -> ManualCluster {
    let mut cluster = create_server();
    set_options(&mut cluster, |options| {
        let mut guests = PoolPartition::default();
        guests.rules.defaults.grace = Some(Millis::seconds(3600));
        guests.rules.defaults.on_preemption = Some(PreemptionAction::Fail);
        guests.rules.limits.time = Some(Millis::seconds(24 * 3600));
        options.partitions = [("guests".into(), guests), ("other".into(), PoolPartition::default())].into();
        options.default_partition = Some("guests".into());
    });
    cluster
}

#[test]
fn a_job_gets_the_grace_period_of_its_partition_unless_it_states_one() {
    let mut cluster = create_site();
    for (name, is_stated, expected) in
        [("plain", false, Millis::seconds(3600)), ("stated", true, DEFAULT_GRACE)]
    {
        let mut job = Submit { grace: DEFAULT_GRACE, ..build_job(name, "ann", 1) };
        job.settings.stated.grace = is_stated;
        submit(&mut cluster, job);
        assert_eq!(find_run(&cluster, name).grace, expected);
    }
}

#[test]
fn a_preempted_run_fails_only_in_a_partition_that_says_so() {
    for (partition, ending) in [("guests", Some(Ending::Failed)), ("other", None)] {
        for mut guest in [build_job("guest", "ann", 2), build_gang("guest", "ann", 2, 1)] {
            let mut cluster = create_site();
            guest.settings.partitions = PartitionChoice::from_names(&[partition.to_owned()]);
            submit(&mut cluster, guest);
            submit(&mut cluster, build_urgent("owner"));
            settle(&mut cluster);
            assert_eq!(list_attempts(&cluster, false), ["owner"]);
            assert_eq!(find_run(&cluster, "guest").ending(), ending);
        }
    }
}
