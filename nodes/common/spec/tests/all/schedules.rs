//! Schedules: their files, their times, and what they do when.

use serde_json::{Value, json};
use tidegate_spec::ScheduleAction::{Skip, Submit, Wait};
use tidegate_spec::{Document, ScheduleFacts, ScheduleFile, Trigger, parse_start};

fn at(text: &str) -> i64 {
    (parse_start(text).unwrap() / 1_000_000) as i64
}

fn cron(expression: &str, zone: &str) -> Value {
    json!({"type": "cron", "expression": expression, "time_zone": zone})
}

fn every(interval: u32, frequency: &str, start: &str, pattern: Value) -> Value {
    json!({"type": "recurrence", "frequency": frequency, "interval": interval, "start_time": start, "schedule": pattern,
        "time_zone": "Europe/Berlin"})
}

#[test]
fn triggers_fire_at_documented_times_across_dst_changes() {
    let spring = "2027-03-27T23:45:00Z";
    let autumn = "2027-10-30T23:45:00Z";
    let berlin = "W. Europe Standard Time";
    let none = || json!({});
    let year = "2027-01-01";
    let nine = json!({"type": "recurrence", "frequency": "day", "interval": 1, "schedule": {"hours": 9}});
    let mut ending = cron("0 9 * * *", "utc");
    ending["end_time"] = "2027-01-02".into();
    for (trigger, after, expected) in [
        (cron("30 2 * * *", berlin), spring, "03-28T03:30+02 03-29T02:30+02 03-30T02:30+02"),
        (cron("30 2 * * *", berlin), autumn, "10-31T02:30+02 11-01T02:30+01 11-02T02:30+01"),
        (cron("30 * * * *", berlin), spring, "03-28T01:30+01 03-28T03:30+02 03-28T04:30+02"),
        (cron("30 * * * *", berlin), autumn, "10-31T02:30+02 10-31T02:30+01 10-31T03:30+01"),
        (
            every(1, "day", "2020-01-01T02:30:00", none()),
            spring,
            "03-28T03:30+02 03-29T02:30+02 03-30T02:30+02",
        ),
        (
            every(1, "day", "2027-03-28T02:30:00", none()),
            spring,
            "03-28T03:30+02 03-29T02:30+02 03-30T02:30+02",
        ),
        (
            every(1, "day", "2020-01-01 02:30:00", none()),
            autumn,
            "10-31T02:30+02 11-01T02:30+01 11-02T02:30+01",
        ),
        (
            every(1, "hour", "2020-01-01T00:30:00Z", none()),
            autumn,
            "10-31T02:30+02 10-31T02:30+01 10-31T03:30+01",
        ),
        (every(5, "hour", year, json!({"minutes": 7})), year, "01-01T05:07+01 01-01T10:07+01 01-01T15:07+01"),
        (
            every(2, "week", year, json!({"week_days": ["Monday", "friday"], "hours": 8})),
            year,
            "01-01T08:00+01 01-11T08:00+01 01-15T08:00+01",
        ),
        (every(1, "month", "2027-01-31", none()), year, "01-31T00:00+01 02-28T00:00+01 03-31T00:00+02"),
        (
            every(3, "month", year, json!({"month_days": -1})),
            year,
            "01-31T00:00+01 04-30T00:00+02 07-31T00:00+02",
        ),
        (
            cron("*/40 9 * feb sat-sun", "Asia/Kolkata"),
            year,
            "02-06T09:00+05:30 02-06T09:40+05:30 02-07T09:00+05:30",
        ),
        (cron("@monthly", "UTC"), year, "02-01T00:00Z 03-01T00:00Z 04-01T00:00Z"),
        (nine, year, "01-01T09:00Z 01-02T09:00Z 01-03T09:00Z"),
        (cron("0 0 30 2 *", "UTC"), year, ""),
        (ending, year, "01-01T09:00Z 01-02T09:00Z"),
    ] {
        let read = Trigger::from_json(&trigger).unwrap();
        let short = |time| {
            let text = read.local_text(time);
            format!("{}{}", &text[5..16], text[19..].trim_end_matches(":00"))
        };
        let times: Vec<String> = read.times_after(at(after), 600).take(3).map(short).collect();
        assert_eq!(times.join(" "), expected, "{trigger}");
    }
}

#[test]
fn schedule_catches_up_only_the_last_time_missed_since_its_change() {
    let trigger = Trigger::from_json(&every(1, "hour", "2020-01-01", json!({}))).unwrap();
    let since = at("2027-05-01T10:20:00Z");
    let decide =
        |since, now, is_blocked| trigger.decide(ScheduleFacts { created: since, since, now, is_blocked });
    let next = at("2027-05-01T11:00:00Z");
    let due = at("2027-05-02T10:00:00Z");
    assert_eq!(decide(since, next - 1, false), Wait(Some(next)));
    assert_eq!(decide(since, next, false), Submit { due: next, missed: 0 });
    assert_eq!(decide(since, next, true), Skip { due: next, missed: 0 });
    assert_eq!(decide(since, since + 86_400, false), Submit { due, missed: 23 });
    // No run is repeated if the clock is set back.
    assert_eq!(decide(due, since, false), Wait(Some(due + 3600)));
}

#[test]
fn schedule_file_overrides_its_job_and_reports_error_lines() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("job.yml"), "command: x\ninputs: {a: 1, b: 2}\n").unwrap();
    let read = |expression: &str, rest: &str| {
        let path = folder.path().join("s.yml");
        std::fs::write(&path, format!("trigger: {{type: cron, expression: {expression}}}\n{rest}\n"))
            .unwrap();
        ScheduleFile::read(&path)
    };
    let good = "0 * * * *";
    let job = "create_job: job.yml";
    let file = read(good, "create_job: {job: ./job.yml, inputs: {b: 3}}").unwrap();
    assert!(file.warnings.is_empty());
    let used =
        read(good, "create_job: {job: job.yml, command: 'x ${{ inputs.c }}', inputs: {c: 3}}").unwrap();
    assert!(used.warnings.is_empty(), "{:?}", used.warnings);
    let typo = read(good, "create_job: {job: job.yml, inputs: {c: 3}}").map(drop).unwrap_err();
    assert!(typo.to_string().contains("create_job.inputs.c: the job has no such input"), "{typo}");
    let Some((Document::Command(merged), _)) = file.job else { panic!("a job") };
    assert_eq!(json!(merged)["inputs"], json!({"a": 1, "b": 3}));
    for (expression, rest, place, expected) in [
        ("0 24 * * *", job, 1, "`24` is wrong for the hours"),
        ("0 0 1 * mon", job, 1, "write two schedules"),
        ("0 0 0 * * *", job, 1, "five fields"),
        ("0 * * * *, time_zone: Europe/Berln", job, 1, "did you mean `Europe/Berlin`"),
        (good, "create_job: none.yml", 2, "correct the path"),
        (good, "create_job:\n  job: job.yml\n  input: {}", 4, "did you mean `inputs`"),
        (good, "create_monitor: {}", 2, "schedules that monitor models"),
        (good, "import_data: {}", 2, "schedules that import data"),
    ] {
        let error = read(expression, rest).unwrap_err().to_string();
        assert!(error.contains(&format!("s.yml:{place}:")) && error.contains(expected), "{error}");
    }
}
