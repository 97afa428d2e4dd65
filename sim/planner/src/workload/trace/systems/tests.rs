//! The files of each scheduler, and own tables. The samples are seeds of the fuzzer too.

use std::path::Path;

use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::WallMicros;
use tidegate_sim_base::Micros;

use super::super::drafts::{ESTIMATED, NEVER_RAN};
use super::*;
use crate::report::JobsPart;
use crate::scenario::{PlannedPool, PricedSize, Scenario};
use crate::workload::{TraceError, TraceOptions, Workload, read};

const NODE: Resources = Resources { vcpu: 8, memory_mib: 16_384, gpu_milli: 2000 };
/// 2026-05-01 10:00 UTC.
const SUBMITTED: u64 = 1_777_629_600_000_000;

fn sample(name: &str) -> String {
    let seeds = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/seeds/trace");
    std::fs::read_to_string(seeds.join(name)).expect(name)
}

fn read_with(text: &str, columns: &str) -> Result<Workload, TraceError> {
    let options = TraceOptions {
        columns: if columns.is_empty() { Default::default() } else { columns.parse().unwrap() },
        vm_sizes: [("standard_two".to_owned(), NODE)].into(),
        // The file was saved in January of the following year.
        saved: Some(WallMicros(1_800_000_000_000_000)),
        ..TraceOptions::default()
    };
    read(text.as_bytes(), &options)
}

fn jobs(text: &str) -> Workload {
    read_with(text, "").unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn seconds(workload: &Workload) -> Vec<u64> {
    workload.jobs.iter().map(|job| job.runs.0 / 1_000_000).collect()
}

#[test]
fn every_schedulers_formats_parse_to_the_same_single_job() {
    let names = "sacct-noheader sacct-json pbs-log pbs-json pbs-qstat lsf-acct lsf-json lsf-bjobs sge-accounting \
                 sge-qacct sge-json azure-ml kubernetes table-with-units";
    for (name, times) in names.split(' ').flat_map(|name| [(name, 1), (name, 2)]) {
        let workload = jobs(&sample(name).repeat(times));
        let [job] = &workload.jobs[..] else { panic!("{name}: {workload:?}") };
        assert_eq!(workload.begins, Some(WallMicros(SUBMITTED)), "{name}");
        assert_eq!((job.waited, job.runs), (Some(Micros::seconds(300)), Micros::seconds(3600)), "{name}");
        assert_eq!(job.requested, (name != "lsf-acct").then_some(Micros::seconds(7200)), "{name}");
        let one_node = (1, Resources { vcpu: 16, memory_mib: 32_768, gpu_milli: 4000 });
        assert_eq!(
            (job.instances, job.needs),
            if name.starts_with("sge") { one_node } else { (2, NODE) },
            "{name}"
        );
        assert_eq!((&job.name[..1], job.pool.as_deref()), ("7", Some("gpu")), "{name}");
        assert_eq!(job.user.as_deref(), (name != "kubernetes").then_some("ann"), "{name}");
        assert_eq!(workload.reading.hours_in_file.gpu, 4.0 * times as f64, "{name}");
        assert_eq!(workload.rows.are_doubtful(), name == "azure-ml", "only its pipeline is lost: {name}");
    }
}

#[test]
fn column_tables_use_known_units_and_name_every_field() {
    assert!(SYSTEMS.iter().all(|system| system.names().count() > 10));
    for (field, _) in TABLE.columns {
        let found = TABLE.names().find(|(name, ..)| *name == plain(field.label()));
        assert_eq!(found.map(|(_, field, _)| field), Some(*field));
    }
    assert_eq!(Kind.label(), "kind");
}

#[test]
fn common_sacct_output_formats_are_parsed() {
    let size = |columns: &str, values: &str| {
        let text = format!(
            "JobID|Submit|Start|End|{columns}\n1|2026-05-01T10:00:00|2026-05-01T10:00:05|2026-05-01T10:01:05|{values}\n"
        );
        let workload = jobs(&text);
        assert_eq!((workload.reading.format, seconds(&workload)), (SLURM.name, vec![60]));
        let job = &workload.jobs[0];
        let needs = workload.jobs[0].needs;
        (job.instances, needs.vcpu, needs.gpu_milli / 1000, needs.memory_mib)
    };
    assert_eq!(
        size("ReqTRES|AllocTRES", "cpu=1,mem=5G|cpu=96,gres/gpu:a=4,gres/gpu=4,mem=62.50G"),
        (1, 96, 4, 64_000)
    );
    assert_eq!(size("ReqCPUS|AllocCPUS", "1|96"), (1, 96, 0, 0));
    assert_eq!(size("NNodes|NCPUS|ReqMem", "1K|2K|4000Mc"), (1024, 2, 0, 8000));
    assert_eq!(size("NNodes|NCPUS|ReqMem|ReqGRES", "2|8|16Gn|craynetwork:1,gpu:a100:4"), (2, 4, 4, 16_384));
    let bare = "1|2026-05-01T10:00:00|00:01:00|4|\n";
    assert!(read_with(bare, "").unwrap_err().problem.contains("`--columns JobID,"));
    for text in [bare.to_owned(), bare.replace('|', "   ")] {
        assert_eq!(read_with(&text, "JobID%20,Submit,Elapsed,NCPUS").unwrap().jobs[0].needs.vcpu, 4);
    }
    assert!(read_with(bare, "JobID,Submit").unwrap_err().problem.contains("names 2 columns"));
}

#[test]
fn waiting_jobs_in_a_trace_are_simulated_and_reported() {
    let workload = jobs(
        "JobID|Submit|Start|Elapsed|State|AllocCPUS|ReqCPUS
1|2026-05-01T10:00:00|2026-05-01T10:00:00|00:10:00|RUNNING|4|4
2_[1-5:2,9%2]|2026-05-01T10:30:00|Unknown|00:00:00|PENDING|0|2
3|2026-05-01T10:40:00|2026-05-01T10:40:00|00:20:00|RUNNING|4|4
1|2026-05-01T10:00:00|2026-05-01T10:00:00|00:30:00|COMPLETED|4|4
",
    );
    assert_eq!(seconds(&workload), [1800, 1800, 1800, 1800, 1800, 1200]);
    assert_eq!((workload.jobs[1].needs.vcpu, workload.rows.repaired[&ESTIMATED].count), (2, 1));
    let reported = JobsPart::of(String::new(), &workload).simulated_in(None, &workload).backlog();
    assert_eq!(
        reported.unwrap(),
        "Backlog: when the jobs were listed, 4 still waited, for up to 30m00s so far, and 1 still ran."
    );
}

#[test]
fn azure_jobs_take_whole_nodes_of_a_known_or_unknown_size() {
    let list = sample("azure-ml");
    let list = list.lines().nth(1).unwrap();
    let unknown = jobs(list);
    assert!(unknown.jobs[0].whole_node && unknown.notes[0].contains("az ml compute list"), "{unknown:?}");
    let serverless =
        jobs(&list.replace("\"instance_count\"", "\"instance_type\": \"Standard_TWO\", \"instance_count\""));
    assert_eq!(serverless.jobs[0].needs, NODE);
}

#[test]
fn custom_tables_are_not_mistaken_for_sacct_and_guesses_are_reported() {
    for column in ["exit_code", "time_limit", "elapsed", "ncpus"] {
        let workload = jobs(&format!("job_id,submit_time,duration,cpus,{column}\na.1,0,3600,4,3600\n"));
        assert_eq!((workload.reading.format, seconds(&workload)), (TABLE.name, vec![3600]), "{column}");
    }
    let workload =
        jobs("submit,duration,cpus,memory,walltime\n0,1h30m,4,16,120\n9,,4,16,120\n99999,1:30,4,2G,\n");
    assert_eq!((seconds(&workload), workload.rows.total()), (vec![120, 90], 3));
    assert_eq!((workload.jobs[0].needs.memory_mib, workload.jobs[1].needs.memory_mib), (0, 2048));
    assert!(workload.notes[0].contains("`--columns memory=memory:GiB`"), "{:?}", workload.notes);
    let days = "submit,duration,cpus\n46155.4,60,1\n46156,60,1\n";
    assert!(read_with(days, "").unwrap_err().problem.contains("spreadsheet"));
    assert_eq!(seconds(&read_with(days, "submit=submit:s").unwrap()), [60, 60]);
    let ends = jobs(
        "submit,start,end,cpus\n1777629600,1777629600,0,1\n1777629600,0,0,1\n1777629600,1777629600,1777629660,1\n",
    );
    assert_eq!((seconds(&ends), ends.rows.left_out[&NEVER_RAN].count), (vec![60], 1));
}

#[test]
fn identical_rows_without_ids_are_kept_unless_the_whole_table_repeats() {
    let table = "submit,duration,cpus\n0,60,1\n0,60,1\n5,70,1\n";
    assert_eq!(seconds(&jobs(table)), [60, 60, 70]);
    assert_eq!(seconds(&jobs(&table.repeat(3))), [60, 60, 70]);
    assert_eq!(seconds(&jobs(&format!("{table}0,60,1\n"))), [60, 60, 60, 70]);
}

#[test]
fn custom_tables_are_parsed_by_column_and_the_mapping_is_reported() {
    let text = "when;took_min;cards;ram;limit_s;note\n0;90;2;4;3600;a\n60;30;16;4;3600;b\n";
    assert!(read_with(text, "").unwrap_err().problem.contains("--columns submit=COLUMN"));
    assert!(
        read_with(text, "submit=wen,gpus=cards").unwrap_err().problem.starts_with("there is no column `wen`")
    );
    let columns = "submit=when,duration=took_min,gpus=cards,memory=ram:GiB/cpu";
    assert_eq!(seconds(&read_with(text, &format!("{columns},time_limit=")).unwrap()), [5400, 1800]);
    let workload = read_with(text, columns).unwrap();
    let capacity = Resources { vcpu: 8, memory_mib: 65_536, gpu_milli: 8000 };
    let size = PricedSize {
        name: "s".into(),
        family: "f".into(),
        capacity,
        gpu_model: None,
        dedicated: None,
        low_priority: None,
    };
    let one_node = Scenario {
        sizes: vec![size],
        pools: vec![PlannedPool::new("main", "s".to_owned(), 1)],
        ..Scenario::default()
    };
    let part = JobsPart::of(String::new(), &workload).simulated_in(Some(&one_node), &workload);
    assert_eq!(
        [part.describe_reading(), part.rules()].concat(),
        [
            "2 rows of a table",
            "columns used: submit=when (seconds), duration=took_min (minutes), time_limit=limit_s (seconds), gpus=cards, \
             memory=ram (GiB, per CPU)",
            "columns ignored: note; `--columns FIELD=COLUMN` uses one",
            "GPU hours: 11 recorded, 2 simulated",
            "1 repaired: it ran longer than its limit; the run time was cut to the limit (line 2)",
        ]
    );
}

#[test]
fn a_json_job_record_has_a_size_limit() {
    let error = read_with(&format!("[{{\"a\": [{}0]}}]", " ".repeat(9 << 20)), "").unwrap_err();
    assert!(error.problem.contains("a job is longer than"), "{error}");
}

#[test]
fn gpus_of_pbs_chunks_are_added_and_rounded_cpus_are_reported() {
    let record = "11/02/2026 12:01:00;E;1.s;user=a ctime=1793613600 start=1793613660 Resource_List.ncpus=24 \
                  Resource_List.nodect=3 Resource_List.select=2:ncpus=8:ngpus=2+ncpus=8:ngpus=2 end=1793620860\n";
    let job = &read_with(record, "").unwrap().jobs[0];
    assert_eq!((job.instances, job.needs.gpu_milli), (3, 2000));
    let small = read_with("submit,duration,cpus\n0,60,0.1\n", "").unwrap();
    assert!(JobsPart::of(String::new(), &small).rules().concat().contains("a part of a processor"));
}
