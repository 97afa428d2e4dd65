//! Schedules, on controllers whose wall clocks the tests set.

use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::faults::{FakeClock, FakedClocks};
use tidegate_tests::{CommandResult, Replicas, TestCluster, TestHome, wait};

const HOUR: f64 = 3600.0;

/// A trigger that first fires in 59 to 60 minutes.
const HOURLY: &str = "trigger: {type: recurrence, frequency: hour, interval: 1}\n";

const JOB: &str = "code: src\ncommand: cat code.txt ${{inputs.m}} && echo ${{inputs.run}}\ntidegate: {hold: true}\n\
    inputs: {run: x, m: {type: custom_model, path: 'azureml:m@latest'}}\n";

pub(crate) fn up_with(clock: &FakeClock) -> Result<TestCluster> {
    let variables = clock.variables().into_iter();
    variables.fold(TestCluster::options(), |all, (name, value)| all.variable(name, value)).up()
}

/// Waits until the schedule has fired `count` times, and returns its `last_times`.
fn times(count: usize, status: impl Fn() -> Result<Value>) -> Result<Value> {
    wait::until("the schedule to act", || {
        let times = status()?["last_times"].take();
        Ok(times.get(count - 1).is_some().then_some(times))
    })
}

#[test]
fn a_schedule_resolves_latest_skips_overlaps_and_stops_when_its_owner_is_deleted() -> Result<()> {
    let home = TestHome::new()?;
    let Some(clock) = FakeClock::new("a_schedule_follows_latest", home.path(), FakedClocks::Wall)? else {
        return Ok(());
    };
    let cluster = up_with(&clock)?;
    let run_ok = |line: &str| cluster.tidegate(line.split(' '))?.succeeded();
    let by = |token: &str, line: &str| {
        CommandResult::run(cluster.command().env("TIDEGATE_TOKEN", token.trim()).args(line.split(' ')))
    };
    let register =
        |text| run_ok(&format!("model register m {}", cluster.home().write("w.txt", text)?.display()));
    let last = |count| times(count, || cluster.json(["schedule", "show", "s"]));
    let ann = run_ok("user create ann")?.stdout;
    let bob = run_ok("user create bob")?.stdout;
    register("one\n")?;
    cluster.home().write("p/src/code.txt", "code\n")?;
    cluster.home().write("p/job.yml", JOB)?;
    let file = cluster.home().write(
        "p/s.yml",
        format!("name: s\n{HOURLY}create_job:\n  job: job.yml\n  inputs:\n    run: ${{{{name}}}}\n"),
    )?;
    let apply = format!("schedule apply {}", file.display());
    by(&ann, &format!("apply {}", cluster.home().path().join("p").display()))?.succeeded()?;
    for line in [apply.as_str(), "schedule pause s", "schedule delete s"] {
        assert!(by(&bob, line)?.ended_with(3)?.stderr.contains("belongs to ann"));
    }
    register("two\n")?;

    clock.set(HOUR)?;
    let run = last(1)?[0]["run"].as_str().unwrap_or_default().to_owned();
    clock.set(2.0 * HOUR)?;
    assert_eq!(last(2)?[0]["reason"], format!("skipped, since run {run} had not ended"));
    by(&ann, &format!("run release {run}"))?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of(&run)?, "Completed");
    assert_eq!(run_ok(&format!("run logs {run}"))?.stdout, format!("code\ntwo\n{run}\n"));

    // Trigger times that pass while the schedule is paused neither submit a run nor count as missed.
    by(&ann, "schedule pause s")?.succeeded()?;
    clock.set(5.0 * HOUR)?;
    by(&ann, "schedule resume s")?.succeeded()?;
    assert!(run_ok("user delete ann")?.stderr.contains("schedule s in workspace default"));
    run_ok("user create ann")?;
    clock.set(6.0 * HOUR)?;
    let refused = last(3)?;
    assert_eq!((&refused[0]["missed"], &refused[2]["run"]), (&json!(0), &json!(run)));
    assert!(run_ok("schedule list")?.stdout.contains("its owner ann was deleted"));

    assert!(run_ok(&apply)?.stderr.contains("belonged to ann"));
    assert_eq!(
        cluster.caller()?.get("/schedules")?.json::<Value>()?["items"].as_array().map(Vec::len),
        Some(1)
    );
    clock.set(7.0 * HOUR)?;
    assert!(last(4)?[0]["run"].is_string());
    run_ok("schedule delete s")?;
    assert_eq!(cluster.caller()?.list("/runs")?.len(), 2);
    let audit = run_ok("audit")?.stdout;
    assert!(
        ["schedule.apply", "schedule.pause", "schedule.resume", "schedule.delete"]
            .iter()
            .all(|action| audit.contains(action)),
        "{audit}"
    );
    Ok(())
}

#[test]
fn a_schedule_fires_once_per_trigger_time_across_failovers_and_an_outage() -> Result<()> {
    let mut replicas = Replicas::create(3)?;
    for at in 0..3 {
        if !replicas.give_clock(at, "a_schedule_fires_once_per_time", FakedClocks::Wall)? {
            return replicas.finish();
        }
    }
    replicas.start_all()?;
    let json = |replicas: &Replicas, line: &str| -> Result<Value> {
        replicas.tidegate(0, &line.split(' ').chain(["-o", "json"]).collect::<Vec<_>>())?.succeeded()?.json()
    };
    let set =
        |replicas: &Replicas, hours: f64| (0..3).try_for_each(|at| replicas.clock(at)?.set(hours * HOUR));
    replicas.caller(0).apply_pool("p", &json!({"type": "amlcompute", "max_instances": 1}))?;
    let job =
        replicas.home().write("p.yml", "name: p\ntidegate: {hold: true}\njobs: {a: {command: 'true'}}\n")?;
    json(&replicas, &format!("submit {}", job.display()))?;
    let schedule = format!(
        "name: s\n{HOURLY}tidegate: {{overlap: true}}\ncreate_job: {{job: 'azureml:p', tidegate: {{hold: true}}}}\n"
    );
    json(&replicas, &format!("schedule apply {}", replicas.home().write("s.yml", schedule)?.display()))?;
    // The leader is killed once before it has handled the first trigger time, and once after it has handled the second.
    for hour in 1..=2 {
        let leader = replicas.leader()?.at;
        set(&replicas, hour as f64)?;
        if hour == 2 {
            times(2, || json(&replicas, "schedule show s"))?;
        }
        replicas.kill(leader)?;
        times(hour, || json(&replicas, "schedule show s"))?;
        replicas.start_all()?;
    }
    (0..3).try_for_each(|at| replicas.kill(at))?;
    set(&replicas, 26.0)?;
    replicas.start_all()?;
    let last = times(3, || json(&replicas, "schedule show s"))?;
    assert_eq!([&last[0]["missed"], &last[1]["missed"], &last[2]["missed"]], [23, 0, 0]);
    let runs = json(&replicas, "run list --tag tidegate.schedule=s")?["items"].take();
    assert_eq!(runs.as_array().map(Vec::len), Some(3), "{runs}");
    // Index 3 is null in both lists, which checks that neither has a fourth entry.
    for at in 0..4 {
        assert_eq!(runs[at]["name"], last[at]["run"], "{runs} {last}");
    }
    replicas.finish()
}

#[test]
fn a_trigger_that_never_fires_is_refused_and_a_scheduled_step_runs_each_time() -> Result<()> {
    let cluster = TestCluster::up()?;
    let apply = |trigger: &str| {
        let text = format!("name: s\n{trigger}create_job: {{jobs: {{a: {{command: 'true'}}}}}}\n");
        cluster.tidegate(["schedule", "apply", &cluster.job(&text)?])
    };
    let never = apply("trigger: {type: cron, expression: 0 0 30 2 *}\n")?.ended_with(3)?;
    assert!(never.stderr.contains("no time of this trigger is to come"), "{never}");
    apply(HOURLY)?.succeeded()?;
    for _ in 0..2 {
        let run = cluster.json(["schedule", "run", "s"])?["name"].take();
        let run = run.as_str().unwrap_or_default();
        cluster.wait_for_end_of(run)?;
        assert_eq!(cluster.run(run)?["result"], "all steps completed");
    }
    assert_eq!(cluster.json(["schedule", "show", "s"])?["last_times"], json!([]));
    Ok(())
}
