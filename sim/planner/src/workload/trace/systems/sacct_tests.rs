use tidegate_scheduler::resources::Resources;

use tidegate_sim_base::Micros;

use super::super::drafts::{HELD, NEVER_RAN, STILL_RAN};
use crate::workload::{RowRule, TraceOptions, read as read_trace};

const PARSABLE: &str = "\
JobID|JobName|User|Account|Partition|Submit|Eligible|Start|Elapsed|Timelimit|State|NNodes|ReqTRES
100|train|ann|vision|gpu|2026-05-01T10:00:00|2026-05-01T10:00:00|2026-05-01T10:05:00|2-03:04:05|3-00:00:00|COMPLETED|2|billing=8,cpu=16,gres/gpu=4,mem=62.50G,node=2
100.batch|batch||vision||2026-05-01T10:05:00|2026-05-01T10:05:00|2026-05-01T10:05:00|2-03:04:05||COMPLETED|1|
101_7|\"a|bob|speech|cpu|2026-05-01T11:00:00|2026-05-01T12:00:00|2026-05-01T12:00:30|01:00:18|01:00:00|TIMEOUT|1|cpu=4,mem=8G,node=1
101_[8-20%4]|a|bob|speech|cpu|2026-05-01T11:00:00|Unknown|Unknown|00:00:00|01:00:00|PENDING|1|cpu=4,mem=8G,node=1
102|x|bob|speech|cpu|2026-05-01T11:30:00|2026-05-01T11:30:00|None|00:00:00|UNLIMITED|CANCELLED by 1000|1|cpu=4,mem=8G,node=1
103|x|bob|speech|cpu|2026-05-01T11:40:00|2026-05-01T11:40:00|2026-05-01T11:40:00|00:20:00|UNLIMITED|RUNNING|1|cpu=4,mem=8G,node=1
";

#[test]
fn sacct_jobs_are_parsed_and_job_steps_are_skipped() {
    let workload = read_trace(PARSABLE.as_bytes(), &TraceOptions::default()).unwrap();
    let [train, running, element] = &workload.jobs[..] else { panic!("{:?}", workload.jobs) };
    assert_eq!((&*train.name, train.instances), ("100", 2));
    assert_eq!(train.needs, Resources { vcpu: 8, memory_mib: 32_000, gpu_milli: 2000 });
    assert_eq!((train.runs, train.requested), (Micros::seconds(183_845), Some(Micros::seconds(259_200))));
    assert_eq!((train.waited, train.submitted), (Some(Micros::seconds(300)), Micros(0)));
    assert_eq!(
        (train.user.as_deref(), train.team.as_deref(), train.pool.as_deref()),
        (Some("ann"), Some("vision"), Some("gpu"))
    );
    assert_eq!((&*running.name, running.requested), ("103", None));
    // Submitted at 11:00, but not eligible before 12:00. Slurm stopped it 18 s after its limit.
    assert_eq!(
        (&*element.name, element.submitted, element.runs),
        ("101_7", Micros::seconds(7200), Micros::seconds(3600))
    );
    let rows = &workload.rows;
    assert_eq!((rows.used, rows.total()), (1, 6));
    let lines = |of: &std::collections::BTreeMap<RowRule, crate::workload::rows::Rows>| {
        of.iter().map(|(reason, rows)| (*reason, rows.first_lines.clone())).collect::<Vec<_>>()
    };
    let mut left_out = vec![(RowRule::STEP, vec![3]), (HELD, vec![5]), (NEVER_RAN, vec![6])];
    left_out.sort();
    assert_eq!(lines(&rows.left_out), left_out);
    let held_back = RowRule("it could not start before it was eligible; it counts as submitted then");
    let mut repaired = vec![(held_back, vec![4]), (STILL_RAN, vec![7])];
    repaired.sort();
    assert_eq!(lines(&rows.repaired), repaired);
    assert!(workload.notes[0].contains("UTC"), "{:?}", workload.notes);
}

#[test]
fn sub_second_jobs_are_kept_and_not_flagged_as_doubtful() {
    let text = "\
JobID|Submit|Start|Elapsed|State|NNodes|ReqTRES
1|2026-05-01T10:00:00|2026-05-01T10:00:01|00:00:00|COMPLETED|1|cpu=1,node=1
2|2026-05-01T10:00:02|2026-05-01T10:00:03|00:00:00|FAILED|1|cpu=1,node=1
";
    let workload = read_trace(text.as_bytes(), &TraceOptions::default()).unwrap();
    assert_eq!(workload.jobs.iter().map(|job| job.runs).collect::<Vec<_>>(), [Micros::seconds(1); 2]);
    assert!(!workload.rows.are_doubtful());
}

#[test]
fn column_aligned_sacct_output_gives_the_same_trace() {
    let rows = [
        ["JobID", "User", "Account", "Partition", "Submit", "Elapsed", "AllocCPUS", "ReqMem"],
        [
            "------------",
            "---------",
            "----------",
            "----------",
            "-------------------",
            "----------",
            "----------",
            "----------",
        ],
        ["7", "ann", "vision", "gpu", "2026-05-01T10:00:00", "00:10:00", "8", "4000Mc"],
        ["7.batch", "", "vision", "", "2026-05-01T10:05:00", "00:10:00", "8", "4000Mc"],
    ];
    let aligned: String = rows
        .iter()
        .map(|[id, user, account, partition, submit, elapsed, cpus, memory]| {
            format!("{id:<12} {user:>9} {account:>10} {partition:>10} {submit:>19} {elapsed:>10} {cpus:>10} {memory:>10} \n")
        })
        .collect();
    let workload = read_trace(aligned.as_bytes(), &TraceOptions::default()).unwrap();
    let [job] = &workload.jobs[..] else { panic!("{:?}", workload.jobs) };
    assert_eq!(job.needs, Resources { vcpu: 8, memory_mib: 32_000, gpu_milli: 0 });
    assert_eq!(
        (job.runs, job.team.as_deref(), job.pool.as_deref()),
        (Micros::seconds(600), Some("vision"), Some("gpu"))
    );
}

#[test]
fn incomplete_sacct_output_is_refused_with_the_correct_command() {
    let default = "JobID|JobName|Partition|Account|AllocCPUS|State|ExitCode\n1|a|b|c|1|COMPLETED|0:0\n";
    let error = read_trace(default.as_bytes(), &TraceOptions::default()).unwrap_err().to_string();
    assert!(
        error.starts_with("line 1: the output of sacct has no column `Submit`; make it with `sacct "),
        "{error}"
    );
    let cut = "\
JobID                     Submit    Elapsed    ReqTRES
------------ ------------------- ---------- ----------
7            2026-05-01T10:00:00   00:10:00 billing=8+
";
    let error = read_trace(cut.as_bytes(), &TraceOptions::default()).unwrap_err().to_string();
    assert!(error.starts_with("line 3, column `ReqTRES`: sacct has cut off `billing=8+`"), "{error}");
}

#[test]
fn each_part_of_a_requeued_job_counts() {
    let text = "\
JobID|Submit|Start|Elapsed|State|AllocTRES
7|2026-03-01T00:00:00|2026-03-01T00:00:05|23:00:00|REQUEUED|cpu=96,gres/gpu=8
7|2026-03-01T00:00:00|2026-03-02T00:00:05|23:00:00|REQUEUED|cpu=96,gres/gpu=8
7|2026-03-03T00:00:00|2026-03-03T00:00:05|04:00:00|COMPLETED|cpu=96,gres/gpu=8
";
    let workload = read_trace(text.as_bytes(), &TraceOptions::default()).unwrap();
    assert_eq!((workload.jobs.len(), workload.reading.hours_in_file.gpu), (3, 400.0));
}

#[test]
fn the_gpu_model_is_read_from_every_slurm_field_that_has_it() {
    let model = |text: &str| {
        let workload = read_trace(text.as_bytes(), &TraceOptions::default()).unwrap();
        workload.jobs[0].gpu_model.as_deref().unwrap_or_default().to_owned()
    };
    for (columns, values, expected) in [
        (
            "ReqTRES|AllocTRES",
            "cpu=1,gres/gpu=1|cpu=1,gres/gpu:nvidia_h100_80gb_hbm3=1,gres/gpu=1",
            "H100-80GB",
        ),
        ("NCPUS|AllocGRES", "1|gpu:v100:2", "V100"),
        ("NCPUS|AllocGRES", "1|gpu:2", ""),
    ] {
        assert_eq!(
            model(&format!("JobID|Submit|Elapsed|{columns}\n1|2026-03-01T00:00:00|01:00:00|{values}\n")),
            expected
        );
    }
    let json = r#"{"jobs": [{"job_id": 1, "time": {"submission": 1772323200, "elapsed": 60},
        "tres": {"allocated": [{"type": "gres", "name": "gpu:a100", "count": 2}]}}]}"#;
    assert_eq!(model(json), "A100");
}

#[test]
fn a_job_is_tied_only_to_the_gpu_model_that_it_requested() {
    for (columns, values, expected) in [
        ("ReqTRES|AllocTRES", "cpu=1,gres/gpu=1|cpu=1,gres/gpu:a100=1,gres/gpu=1", None),
        (
            "ReqTRES|AllocTRES",
            "cpu=1,gres/gpu:a100=1,gres/gpu=1|cpu=1,gres/gpu:a100=1,gres/gpu=1",
            Some("A100"),
        ),
        ("AllocTRES", "cpu=1,gres/gpu:a100=1,gres/gpu=1", Some("A100")),
    ] {
        let text = format!("JobID|Submit|Elapsed|{columns}\n1|2026-03-01T00:00:00|01:00:00|{values}\n");
        let workload = read_trace(text.as_bytes(), &TraceOptions::default()).unwrap();
        assert_eq!(workload.jobs[0].find_requested_model(), expected, "{values}");
    }
}
