//! Single GPUs: their models, their health, their foreign use and their links.

use super::support::{list_places, report_gpus, with_time};
use super::{
    A100, RTX, build_array, build_gang, build_job, complete, count_running, create_lab, list_attempts,
    set_preemption, set_quota, settle, submit,
};
use tidegate_scheduler::Refusal;
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::gpu_record::{GpuHealth, GpuRecord};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::job::Submit;
use tidegate_scheduler::policy::Preemption;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit};

const H100: &str = "NVIDIA H100 PCIe";
const A4000: &str = "NVIDIA RTX A4000";

fn with_model(mut job: Submit, model: &str) -> Submit {
    job.settings.require.insert("gpu".into(), model.into());
    job
}

fn break_first(records: &mut [GpuRecord]) {
    records[0].health = GpuHealth::Unhealthy("uncorrectable memory errors".into());
}

#[test]
fn an_unhealthy_or_drained_gpu_is_skipped_and_the_others_stay_usable() {
    let mut cluster = create_lab(&[(4, A100)]);
    report_gpus(&mut cluster, 1, &[A100; 4], break_first);
    let set_drain = |device, reason: Option<&str>| ClientCommand::SetGpuDrain {
        node: NodeId(1),
        device,
        reason: reason.map(Into::into),
    };
    cluster.execute(set_drain(2, Some("fan"))).unwrap();
    let mut whole = build_job("whole", "ben", 0);
    whole.need = Need::WholeNode;
    submit(&mut cluster, whole);
    submit(&mut cluster, build_array("array", "ann", 4));
    assert_eq!(list_places(&cluster, "array"), [(1, vec![1]), (1, vec![3])]);
    cluster.execute(set_drain(2, None)).unwrap();
    report_gpus(&mut cluster, 1, &[A100; 4], |_| ());
    assert_eq!(count_running(&cluster, "array"), 4);
    assert_eq!(
        cluster.execute(set_drain(4, None)),
        Err(Refusal::UnknownGpu { node: NodeId(1), device: 4, count: 4 })
    );
}

#[test]
fn only_a_changed_gpu_report_is_written_to_the_log() {
    let mut cluster = create_lab(&[(2, A100)]);
    report_gpus(&mut cluster, 1, &[A100; 2], break_first);
    let applied = cluster.core.state().applied();
    report_gpus(&mut cluster, 1, &[A100; 2], break_first);
    assert_eq!(cluster.core.state().applied(), applied);
}

#[test]
fn a_gpu_in_foreign_use_is_chosen_last_or_never_if_that_use_is_large() {
    for (is_small, expected) in [(true, 4), (false, 3)] {
        let mut cluster = create_lab(&[(2, A100), (2, A100)]);
        report_gpus(&mut cluster, 1, &[A100; 2], |records| {
            records[0].foreign_use = Some("python".into());
            records[0].is_foreign_use_small = is_small;
        });
        submit(&mut cluster, build_array("array", "ann", 4));
        let places = list_places(&cluster, "array");
        assert_eq!(places.len(), expected);
        assert!(!places[..3].contains(&(1, vec![0])), "{places:?}");
    }
}

#[test]
fn gpus_of_a_mixed_server_can_be_selected_by_model_or_memory() {
    let mut cluster = create_lab(&[(3, "")]);
    report_gpus(&mut cluster, 1, &[A4000, H100, A4000], |_| ());
    submit(&mut cluster, with_model(build_job("a40", "ann", 1), "A40"));
    let mut large = build_job("large", "ann", 1);
    large.settings.gpus.min_memory_mib = 40 << 10;
    submit(&mut cluster, large);
    submit(&mut cluster, with_model(build_job("either", "ann", 1), "A100,H100"));
    assert_eq!(
        (list_attempts(&cluster, false), list_places(&cluster, "large")),
        (vec!["large".to_owned()], vec![(1, vec![1])])
    );
    complete(&mut cluster, "large");
    assert_eq!(list_places(&cluster, "either"), [(1, vec![1])]);
}

#[test]
fn preemption_and_backfill_keep_the_gpu_of_the_required_model() {
    let mut cluster = create_lab(&[(2, "")]);
    report_gpus(&mut cluster, 1, &[A4000, H100], |_| ());
    submit(&mut cluster, with_time(with_model(build_job("holder", "ann", 1), "H100"), 600));
    submit(&mut cluster, with_model(build_job("next", "ann", 1), "H100"));
    submit(&mut cluster, build_job("any", "ann", 1));
    assert_eq!(list_places(&cluster, "any"), [(1, vec![0])], "the reservation leaves the other model alone");
    set_preemption(&mut cluster, Preemption::Bands);
    let mut urgent = with_model(build_job("urgent", "ben", 1), "H100");
    urgent.priority = 100;
    submit(&mut cluster, urgent);
    settle(&mut cluster);
    assert_eq!(
        (list_attempts(&cluster, false), cluster.executions.len()),
        (vec!["any".to_owned(), "urgent".to_owned()], 3)
    );
}

#[test]
fn a_gang_prefers_a_single_gpu_model_and_can_require_it() {
    let mut cluster = create_lab(&[(4, RTX), (8, A100)]);
    submit(&mut cluster, build_gang("prefers", "ann", 2, 4));
    assert!(list_places(&cluster, "prefers").iter().all(|(node, _)| *node == 2));
    complete(&mut cluster, "prefers");
    let mut requires = build_gang("requires", "ann", 2, 4);
    requires.settings.gpus.is_uniform = true;
    submit(&mut cluster, requires);
    assert_eq!(count_running(&cluster, "requires"), 0, "four GPUs of each model are free");
    complete(&mut cluster, "prefers");
    assert_eq!(list_places(&cluster, "requires").iter().map(|(node, _)| *node).collect::<Vec<_>>(), [2, 2]);
}

#[test]
fn multi_gpu_runs_get_linked_gpus_and_single_gpu_runs_spare_pairs() {
    let mut cluster = create_lab(&[(4, A100)]);
    report_gpus(&mut cluster, 1, &[A100; 4], |records| {
        records
            .iter_mut()
            .enumerate()
            .for_each(|(device, record)| record.links = [device ^ 2].into_iter().collect());
    });
    submit(&mut cluster, build_array("singles", "ann", 2));
    submit(&mut cluster, build_job("pair", "ann", 2));
    assert_eq!(list_places(&cluster, "pair"), [(1, vec![1, 3])]);
}

#[test]
fn gpu_model_quota_counts_individual_gpus_of_a_mixed_server() {
    let mut cluster = create_lab(&[(4, "")]);
    report_gpus(&mut cluster, 1, &[H100, H100, A4000, A4000], |_| ());
    let limit = Allowance { borrowing_limit: Some(1), ..Allowance::default() };
    set_quota(&mut cluster, QuotaUnit::GpusOfModel("H100".into()), QuotaHolder::EachUser, limit);
    submit(&mut cluster, with_model(build_array("large", "ann", 2), "H100"));
    submit(&mut cluster, with_model(build_array("small", "ann", 2), "A4000"));
    assert_eq!(list_attempts(&cluster, false), ["large", "small", "small"]);
}
