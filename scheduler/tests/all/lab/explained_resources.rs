//! What `run explain` says about single GPUs, bookings, earliest starts and yields.

use super::explanations::{assert_reason, explain, list_reasons, set_options};
use super::{A100, RTX, build_gang, build_job, complete, count_running, create_lab, execute_as, submit};
use crate::manual_cluster::ManualCluster;
use tidegate_scheduler::Input;
use tidegate_scheduler::booking::{BookedResources, Booking, BookingCommand, BookingHolder, BookingWindow};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::forecast::{self, Blocker, Fork, UnknownStart};
use tidegate_scheduler::gpu_record::{GpuHealth, GpuRecord};
use tidegate_scheduler::ids::{ContentId, NodeId};
use tidegate_scheduler::job::Submit;
use tidegate_scheduler::message::FromWorker;
use tidegate_scheduler::policy::{Backfill, PoolOptions};
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::{Millis, WallMicros};

const HOUR: u64 = 3600;

fn build_records(models: &[(&str, u64)]) -> Vec<GpuRecord> {
    let build = |(model, gibibytes): &(&str, u64)| {
        let mut record = GpuRecord::default();
        (record.model, record.memory_mib) = ((*model).to_owned(), gibibytes << 10);
        record
    };
    models.iter().map(build).collect()
}

fn report_gpus(cluster: &mut ManualCluster, records: Vec<GpuRecord>) {
    cluster.step(Input::Worker { node: NodeId(1), message: FromWorker::Gpus(records) });
}

fn create_mixed_lab() -> ManualCluster {
    let mut cluster = create_lab(&[(4, "mixed")]);
    report_gpus(&mut cluster, build_records(&[(A100, 80), (A100, 80), (RTX, 24), (RTX, 24)]));
    cluster
}

fn find_wall_time(cluster: &ManualCluster, seconds: u64) -> WallMicros {
    WallMicros(cluster.moment.wall.0 + seconds * 1_000_000)
}

/// Books from and until these numbers of seconds from now.
fn book(cluster: &mut ManualCluster, holder: BookingHolder, resources: BookedResources, seconds: [u64; 2]) {
    let [from, until] = seconds.map(|seconds| find_wall_time(cluster, seconds));
    let mut booking = Booking::new("default", "friday", "lab", holder, resources);
    booking.windows.push(BookingWindow { from, until });
    cluster.execute(ClientCommand::Booking(Box::new(BookingCommand::Put(booking)))).unwrap();
}

fn with_time(mut job: Submit, seconds: u64) -> Submit {
    job.scheduling.expected_time = Some(Millis::seconds(seconds));
    job
}

fn save_checkpoint(cluster: &mut ManualCluster, name: &str, content: u8) {
    let ((node, fence), content) = (cluster.attempt_of(name), ContentId([content; 32]));
    cluster.step(Input::Worker { node, message: FromWorker::Checkpoint { fence, content } });
}

/// Carries out the suggestion whose last command is `command`, which must start the run `mine` or its copy.
#[track_caller]
fn follow_suggestion(cluster: &mut ManualCluster, user: &str, command: &str) {
    let (suggestions, state) = (explain(cluster, "mine").suggestions, cluster.core.state().fork());
    let found = suggestions.iter().find(|found| found.commands.last().is_some_and(|last| last == command));
    for change in &found.unwrap_or_else(|| panic!("{suggestions:#?}")).changes {
        for request in change.requests(&state, state.find_run("default", "mine").unwrap().0) {
            execute_as(cluster, user, request).unwrap();
        }
    }
    assert_eq!(count_running(cluster, "mine") + count_running(cluster, "mine-2"), 1);
}

#[test]
fn explain_reports_out_of_service_gpus_and_does_not_count_them_as_free() {
    let mut cluster = create_lab(&[(4, A100)]);
    let mut records = build_records(&[(A100, 80); 4]);
    records[0].health = GpuHealth::Unhealthy("it fell off the bus".into());
    records[1].foreign_use = Some("python, process 41".into());
    report_gpus(&mut cluster, records);
    cluster
        .execute(ClientCommand::SetGpuDrain { node: NodeId(1), device: 2, reason: Some("fan".into()) })
        .unwrap();
    submit(&mut cluster, build_job("mine", "ann", 2));
    insta::assert_snapshot!(list_reasons(&cluster, "mine", "ann").join("\n"), @r"
    it needs 2 GPU; the only ready node of pool lab has 32 vCPU, 65536 MiB, 1 GPU free
    it lacks GPUs: node n1 on machine m1 comes closest (whole GPUs: 2 needed, 1 free)
    GPU 0 of node n1 on machine m1 is unhealthy (it fell off the bus); `tidegate gpu list` shows all GPUs
    GPU 1 of node n1 on machine m1 is used outside Tidegate (python, process 41); `tidegate gpu list` shows all GPUs
    GPU 2 of node n1 on machine m1 is drained (fan); an operator can let runs start there again
    ");
    follow_suggestion(&mut cluster, "admin", "tidegate node resume n1 --gpu 2");
}

#[test]
fn explain_reports_a_missing_gpu_model_or_memory_and_what_is_available() {
    let mut cluster = create_mixed_lab();
    let stock = "the pool has 2 of NVIDIA A100-SXM4-80GB (80 GiB), 2 of NVIDIA GeForce RTX 4090 (24 GiB)";
    for (name, gpus, model, gibibytes, wanted, reasons) in [
        ("model", 1, "A10", 0, "a GPU of model A10", 2),
        ("count", 3, "A100", 0, "3 GPUs of model A100", 1),
        ("memory", 1, "RTX4090", 40, "a GPU of model RTX4090 with at least 40 GiB of memory", 1),
    ] {
        let mut job = build_job(name, "ann", gpus);
        job.settings.require.insert("gpu".into(), model.into());
        job.settings.gpus.min_memory_mib = gibibytes << 10;
        let advice = forecast::dry_run(Fork::of(&cluster.core), &job).unwrap().advice;
        assert_eq!(advice.reasons.len(), reasons, "{advice:#?}");
        assert_eq!(advice.estimate.unwrap().unsure, Some(UnknownStart::Never));
        submit(&mut cluster, job);
        assert_reason(&cluster, name, &format!("no node of pool lab has {wanted}; {stock}"));
        execute_as(&mut cluster, "ann", ClientCommand::Cancel(crate::manual_cluster::select(name, None)))
            .unwrap();
    }
}

#[test]
fn explain_does_not_count_free_gpus_of_another_model() {
    let mut cluster = create_mixed_lab();
    for name in ["first", "mine"] {
        let mut job = build_job(name, "ann", 2);
        job.settings.require.insert("gpu".into(), "A100".into());
        submit(&mut cluster, job);
    }
    assert_reason(
        &cluster,
        "mine",
        "it lacks GPUs: node n1 on machine m1 comes closest (whole GPUs: 2 needed, 0 free)",
    );
}

#[test]
fn explain_reports_same_gpu_model_when_mixed_gpus_would_fit() {
    let mut cluster = create_lab(&[(1, A100), (1, RTX)]);
    let mut job = build_gang("mine", "ann", 2, 1);
    job.settings.gpus.is_uniform = true;
    submit(&mut cluster, job);
    assert_reason(
        &cluster,
        "mine",
        "its GPUs must be of one model (`same_gpu_model`), and pool lab has too few",
    );

    let mut cluster = create_mixed_lab();
    let mut job = build_job("mine", "ann", 3);
    job.settings.gpus.is_uniform = true;
    submit(&mut cluster, job);
    assert_reason(&cluster, "mine", "no node of pool lab has 3 GPUs of one model");
    let command = "tidegate submit --like mine --name mine-2 --set tidegate.same_gpu_model=false";
    follow_suggestion(&mut cluster, "ann", command);
}

#[test]
fn explain_reports_upcoming_maintenance_with_both_workarounds() {
    let create = || {
        let mut cluster = create_lab(&[(2, A100)]);
        book(&mut cluster, BookingHolder::Nobody, BookedResources::WholePool, [6 * HOUR, 10 * HOUR]);
        submit(&mut cluster, build_job("mine", "ann", 1));
        cluster
    };
    let cluster = create();
    insta::assert_snapshot!(list_reasons(&cluster, "mine", "ann").join("\n"), @"maintenance friday closes 1 node of pool lab in 6 hours, for 4 hours; the run states no time, so it is assumed to take 24 hours; with a `--time` that ends before then it may start, and with `--cross-bookings` it runs until then");
    let advice = explain(&cluster, "mine");
    let until = find_wall_time(&cluster, 10 * HOUR);
    assert!(matches!(advice.reasons[0], Blocker::Booked { period, .. } if period.until == until));
    assert_eq!(advice.range.unwrap().latest_ms, Some(10 * HOUR * 1000));
    follow_suggestion(&mut create(), "ann", "tidegate run set mine expected_time=5h");
    let command = "tidegate submit --like mine --name mine-2 --set tidegate.cross_bookings=true";
    follow_suggestion(&mut create(), "ann", command);
}

#[test]
fn explain_reports_an_active_booking_to_its_holder_and_to_others() {
    let mut cluster = create_lab(&[(2, A100)]);
    let gpus = BookedResources::Gpus { count: 1, model: None };
    book(&mut cluster, BookingHolder::Team("class".into()), gpus, [0, 2 * HOUR]);
    submit(&mut cluster, with_time(build_job("first", "ben", 1), 9 * HOUR));
    submit(&mut cluster, build_job("mine", "ann", 1));
    assert_reason(
        &cluster,
        "mine",
        "booking friday holds 1 GPU of pool lab for team class, and ends in 2 hours",
    );
    // The holder may start a run that outlasts the window, so there is no latest start.
    let advice = explain(&cluster, "mine");
    assert_eq!(advice.start().unwrap(), "it should start in about 2 hours, unless other runs go first");
    assert_eq!(advice.range.unwrap().latest_ms, None);

    let command = "tidegate submit --like mine --name mine-2 --set tidegate.cross_bookings=true";
    follow_suggestion(&mut cluster, "ann", command);
    submit(&mut cluster, build_job("lesson", "cem@class", 1));
    assert_reason(&cluster, "lesson", "it waits for run mine-2 to leave its booking friday");
}

#[test]
fn explain_reports_a_deferred_start_however_far_away() {
    let mut cluster = create_lab(&[(2, A100)]);
    for (name, hours, span) in [("soon", 3, "3 hours"), ("far", 60 * 24, "60 days")] {
        let mut job = build_job(name, "ann", 1);
        job.settings.begin = Some(find_wall_time(&cluster, hours * HOUR));
        submit(&mut cluster, job);
        let reason = format!("it waits for its earliest start, in {span} (`begin`)");
        assert_eq!(list_reasons(&cluster, name, "ann"), [reason]);
        let advice = explain(&cluster, name);
        assert!(advice.position.is_none() && advice.start().unwrap().contains(span), "{advice:#?}");
    }
}

#[test]
fn explain_reports_a_yield_before_and_after_it_happens() {
    let mut cluster = create_lab(&[(1, A100)]);
    let mut options = PoolOptions::default();
    options.yield_after = Some(Millis::seconds(300));
    set_options(&mut cluster, "lab", options);
    submit(&mut cluster, with_time(build_job("long", "ann", 1), 9 * HOUR));
    submit(&mut cluster, with_time(build_job("mine", "ann", 1), 60));
    assert!(!list_reasons(&cluster, "mine", "ann").concat().contains("yield"), "it has never saved");
    cluster.advance(Millis::seconds(60));
    save_checkpoint(&mut cluster, "long", 1);
    assert_reason(&cluster, "mine", "run long may yield to it at a checkpoint, in 4 minutes at the earliest");
    assert_eq!(explain(&cluster, "mine").range.unwrap().earliest_ms, 240_000);
    cluster.advance(Millis::seconds(240));
    assert_reason(&cluster, "mine", "run long may yield to it at the next checkpoint");
    save_checkpoint(&mut cluster, "long", 2);
    cluster.end_stopped();
    cluster.advance(Millis::seconds(5));
    assert_eq!(count_running(&cluster, "mine"), 1);
    assert_reason(&cluster, "long", "it yielded at a checkpoint 5 seconds ago");
}

#[test]
fn predicted_run_times_do_not_guarantee_a_latest_start() {
    let mut cluster = create_lab(&[(2, A100)]);
    let mut settings = cluster.core.state().pools().next().unwrap().1.settings.clone();
    (settings.policy.backfill, settings.size.capacity) = (Backfill::Predicted, Resources::default());
    cluster.execute(ClientCommand::ApplyMachinePool(Box::new(settings))).unwrap();
    submit(&mut cluster, with_time(build_job("earlier", "ben", 2), HOUR));
    cluster.advance(Millis::seconds(10));
    complete(&mut cluster, "earlier");
    submit(&mut cluster, with_time(build_job("predicted", "ben", 2), HOUR));
    submit(&mut cluster, build_job("mine", "ann", 2));
    assert_eq!(explain(&cluster, "mine").range.unwrap().latest_ms, Some(HOUR * 1000));
    // A later run may be backfilled by a prediction that turns out to be wrong.
    submit(&mut cluster, build_job("later", "ben", 1));
    assert_eq!(explain(&cluster, "mine").range.unwrap().latest_ms, None);
}
