use tidegate_scheduler::time::WallMicros;

use super::*;
use crate::workload::{TraceOptions, read as read_trace};

fn read_text(text: &str) -> Result<Workload, TraceError> {
    read_trace(text.as_bytes(), &TraceOptions::default())
}

const LIST: &str = r#"{
  "items": [
    {
      "name": "late", "workspace": "default", "experiment": "e", "pool": "gpu", "owner": "ann", "state": "Running",
      "count": 1, "elements": {"queued": 0, "running": 1, "completed": 0, "failed": 0, "canceled": 0},
      "submitted_at": "2030-01-31T12:01:00.250Z", "started_at": "2030-01-31T12:02:00.250Z"
    },
    {
      "name": "first", "pool": "gpu", "owner": "bob", "state": "Completed", "count": 1,
      "submitted_at": "2030-01-31T12:00:00.250Z", "started_at": "2030-01-31T12:00:02.250Z",
      "ended_at": "2030-01-31T12:05:00.250Z", "exit_code": 0
    },
    {"name": "many", "count": 40, "submitted_at": "2030-01-31T12:00:00Z", "started_at": "2030-01-31T12:00:00Z",
      "ended_at": "2030-01-31T12:04:00Z"},
    {"name": "queued", "count": 1, "submitted_at": "2030-01-31T12:00:00Z"}
  ],
  "next_cursor": "abc"
}"#;

#[test]
fn a_run_list_is_parsed_including_unfinished_runs() {
    let workload = read_text(LIST).unwrap();
    let [queued, first, late] = &workload.jobs[..] else { panic!("{:?}", workload.jobs) };
    assert_eq!(
        (&*first.name, first.submitted, first.waited),
        ("first", Micros(250_000), Some(Micros::seconds(2)))
    );
    assert_eq!((first.runs, first.whole_node, first.cpus()), (Micros::seconds(298), true, 1));
    // The last moment of the list is 12:05:00.
    assert_eq!((&*late.name, late.submitted, late.runs), ("late", Micros(60_250_000), Micros::seconds(180)));
    assert_eq!((&*queued.name, queued.runs, queued.waited), ("queued", first.runs, None));
    assert_eq!(workload.begins.unwrap().0, 1_896_091_200_000_000);
    assert_eq!((workload.rows.used, workload.rows.total()), (1, 4));
    assert_eq!(workload.rows.left_out[&ELEMENTS].first_lines, [13]);
    assert_eq!(workload.rows.repaired[&super::super::drafts::ESTIMATED].first_lines, [15]);
    assert!(workload.notes[0].contains("whole node"), "{:?}", workload.notes);
}

#[test]
fn concatenated_json_pages_and_single_runs_are_parsed() {
    let run = r#"{"name": "a", "team": "vision", "priority": 70, "count": 3, "gang": "any", "expected_seconds": 60,
        "need": {"whole_node": false, "vcpu": 4, "memory_mib": 2048, "gpus": 0.5},
        "submitted_at": "2030-01-31T12:00:00Z", "started_at": "2030-01-31T12:00:00Z", "ended_at": "2030-01-31T12:09:00Z",
        "attempts": [{"attempt": 1, "started_at": "2030-01-31T12:00:00Z", "ended_at": "2030-01-31T12:01:00Z"},
                     {"attempt": 2, "started_at": "2030-01-31T12:07:00Z", "ended_at": "2030-01-31T12:09:00Z"}]}"#;
    let array = run.replace(r#""gang": "any","#, "");
    let workload = read_text(&format!("{LIST}\n{run}\n[{array}]")).unwrap();
    let gang = workload.jobs.iter().find(|job| &*job.name == "a").unwrap();
    assert_eq!((gang.instances, gang.runs), (3, Micros::seconds(180)));
    assert_eq!(gang.needs, Resources { vcpu: 4, memory_mib: 2048, gpu_milli: 500 });
    assert_eq!((gang.requested, gang.priority), (Some(Micros::seconds(60)), Some(70)));
    let elements: Vec<&str> =
        workload.jobs.iter().map(|job| &*job.name).filter(|name| name.starts_with("a[")).collect();
    assert_eq!(elements, ["a[0]", "a[1]", "a[2]"]);
    assert_eq!(workload.rows.total(), 6);
}

#[test]
fn an_elastic_run_keeps_its_range_and_the_work_of_all_its_sizes() {
    let run = r#"{"name": "a", "count": 4, "gang": "any", "expected_seconds": 3600,
        "instance_range": {"min": 2, "max": 8, "step": 2},
        "submitted_at": "2030-01-31T12:00:00Z", "started_at": "2030-01-31T12:00:00Z", "ended_at": "2030-01-31T12:25:00Z",
        "attempts": [{"instances": 8, "started_at": "2030-01-31T12:00:00Z", "ended_at": "2030-01-31T12:10:00Z"},
                     {"instances": 4, "started_at": "2030-01-31T12:20:00Z", "ended_at": "2030-01-31T12:25:00Z"}]}"#;
    let damaged = run.replace(r#""step": 2"#, r#""step": 0"#);
    let workload = read_text(&format!("[{run}, {damaged}]")).unwrap();
    let [job] = &workload.jobs[..] else { panic!("{:?}", workload.jobs) };
    assert_eq!(job.range, Some(ElasticRange { step: 2, ..ElasticRange::new(2, 8) }));
    assert_eq!((job.instances, job.runs), (4, Micros::seconds((20 + 5) * 60)));
    assert_eq!(job.requested, Some(Micros::seconds(1800)));
    assert_eq!(workload.rows.left_out[&BAD_RANGE].count, 1);
}

#[test]
fn unfinished_runs_count_up_to_the_end_of_the_observed_period() {
    let text = r#"[
        {"name": "old", "state": "Running", "submitted_at": "2030-01-31T08:00:00Z", "started_at": "2030-01-31T08:00:00Z",
         "attempts": [{"started_at": "2030-01-31T08:00:00Z"}]},
        {"name": "again", "state": "Running", "submitted_at": "2030-01-31T12:10:00Z", "started_at": "2030-01-31T12:10:00Z",
         "attempts": [{"started_at": "2030-01-31T12:10:00Z", "ended_at": "2030-01-31T12:15:00Z"},
                      {"started_at": "2030-01-31T12:50:00Z"}]},
        {"name": "expected", "state": "Queued", "submitted_at": "2030-01-31T12:20:00Z", "expected_seconds": 7200},
        {"name": "held", "state": "Queued", "held": true, "submitted_at": "2030-01-31T12:20:00Z"},
        {"name": "cancelled", "state": "Canceled", "submitted_at": "2030-01-31T12:20:00Z"}]"#;
    let noon = 1_896_091_200_000_000;
    let watched = Some((WallMicros(noon), WallMicros(noon + 3_600_000_000)));
    let workload = read_trace(text.as_bytes(), &TraceOptions { watched, ..TraceOptions::default() }).unwrap();
    let minutes = |time: Micros| time.0 / 60_000_000;
    let jobs: Vec<_> =
        workload.jobs.iter().map(|job| (&*job.name, minutes(job.submitted), minutes(job.runs))).collect();
    assert_eq!(jobs, [("old", 0, 60), ("again", 10, 15), ("expected", 20, 120)]);
    let backlog = workload.reading.backlog;
    assert_eq!((backlog.waiting, backlog.running, backlog.longest_wait_seconds), (1, 2, 2400.0));
    assert_eq!([HELD, NEVER_RAN].map(|rule| workload.rows.left_out[&rule].count), [1, 1]);
}

#[test]
fn the_philly_job_log_is_parsed() {
    let text = r#"[{"status": "Pass", "vc": "ee9e8c", "jobid": "application_1", "user": "ce2f4c",
        "attempts": [
            {"start_time": "2017-10-07 01:12:09", "end_time": "2017-10-07 01:13:23", "detail": [{"ip": "m47", "gpus": ["gpu0", "gpu1"]}]},
            {"start_time": "2017-10-07 01:13:30", "end_time": "2017-10-07 01:14:30", "detail": [
                {"ip": "m47", "gpus": ["gpu0", "gpu1"]}, {"ip": "m412", "gpus": ["gpu0", "gpu1"]}]}],
        "submitted_time": "2017-10-07 01:11:39"},
        {"status": "Killed", "vc": "ee9e8c", "jobid": "application_2", "user": "u", "attempts": [],
         "submitted_time": "2017-10-07 01:11:39"},
        {"status": "Killed", "vc": "ee9e8c", "jobid": "application_3", "user": "u",
         "attempts": [{"start_time": "2017-10-07 01:14:00", "end_time": null, "detail": [{"ip": "m1", "gpus": ["gpu0"]}]}],
         "submitted_time": "2017-10-07 01:11:40"}]"#;
    let workload = read_text(text).unwrap();
    let [first, open] = &workload.jobs[..] else { panic!("{:?}", workload.jobs) };
    assert_eq!(
        (first.instances, first.runs, first.waited),
        (2, Micros::seconds(134), Some(Micros::seconds(30)))
    );
    assert_eq!(first.needs, Resources { vcpu: 2, memory_mib: 0, gpu_milli: 2000 });
    assert_eq!((first.team.as_deref(), first.user.as_deref()), (Some("ee9e8c"), Some("ce2f4c")));
    assert_eq!(open.runs, Micros::seconds(30));
    assert_eq!((workload.rows.total(), workload.rows.left_out[&NEVER_RAN].count), (3, 1));
}

#[test]
fn invalid_json_is_refused_with_its_position() {
    for (text, message) in [
        (
            "{\"items\": [\n{\"name\": 5, \"attempts\": []}]}",
            "line 2: the run cannot be read: invalid type: integer `5`, expected a string",
        ),
        (
            "{\"items\": [\n",
            "line 2: the JSON cannot be read at character 0: EOF while parsing a list; is the file complete?",
        ),
        ("[]", "the trace has no rows"),
        (
            "{\"metadata\": {\"gap_seconds\": 300}, \"data\": [0]}",
            "line 1: this is a spot trace: when VMs were available, not which jobs ran",
        ),
    ] {
        assert_eq!(read_text(text).unwrap_err().to_string(), message);
    }
}
