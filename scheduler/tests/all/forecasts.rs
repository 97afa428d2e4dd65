//! Whether explanations are true: a table of situations in which run `mine` waits. For each, the reason must be named;
//! each suggestion must start the run when its commands are typed in the same situation made anew; and the run must
//! start within the forecast range.

mod cases;
mod cloud;
mod rows;
mod typed;

use cases::{CASES, WaitCase};
use cloud::ForecastCloud;
use tidegate_scheduler::forecast::{Advice, Suggestion};
use tidegate_scheduler::time::Millis;

/// How long a situation is followed if the forecast gives no latest start.
const UNBOUNDED_WAIT_SECONDS: u64 = 900;

fn at_start(case: &WaitCase) -> ForecastCloud {
    let mut cloud = ForecastCloud::new();
    (case.make)(&mut cloud);
    assert!(!cloud.started.contains_key("mine"), "{}: the run does not wait", case.name);
    cloud
}

/// All that a user reads.
fn page(advice: &Advice) -> String {
    let reasons = advice.reasons.iter().map(|reason| format!("- {reason}\n"));
    let suggestions = advice.suggestions.iter().map(|suggestion| {
        format!("> {} ({} ms) {:?}\n", suggestion.text, suggestion.starts_in_ms, suggestion.commands)
    });
    let place = advice.position.as_ref().map(|at| format!("number {} of {}\n", at.ahead + 1, at.waiting));
    let start = advice.start().map(|start| format!("{start}\n"));
    reasons.chain(place).chain(start).chain(suggestions).collect()
}

/// How many statements were checked, and which ones were false.
#[derive(Default)]
struct Tally {
    checked: usize,
    wrong: Vec<String>,
}

impl Tally {
    fn check(&mut self, is_true: bool, what: impl FnOnce() -> String) {
        self.checked += 1;
        if !is_true {
            self.wrong.push(what());
        }
    }

    fn print(&self, of: &str) {
        println!("{of}: {} of {} right", self.checked - self.wrong.len(), self.checked);
    }
}

/// Whether the run starts within the forecast range; `None` if there is no range.
fn starts_in_range(case: &WaitCase, advice: &Advice) -> Option<Result<(), String>> {
    let range = advice.range.as_ref()?;
    let mut cloud = at_start(case);
    let requested_at = cloud.now();
    // Forecast times are rounded, so they get some slack.
    let slack = |ms: u64| ms / 8 + 1500;
    let latest = range.latest_ms.map(|latest| latest + slack(latest));
    let mut left = latest.unwrap_or(UNBOUNDED_WAIT_SECONDS * 1000) / 1000 + 1;
    while !cloud.started.contains_key("mine") && left > 0 {
        cloud.seconds(left.min(10));
        left -= left.min(10);
    }
    if latest.is_none() && !cloud.started.contains_key("mine") {
        // The forecast gave no upper bound, so a run that has not started does not contradict it.
        return Some(Ok(()));
    }
    let Some(started) = cloud.started.get("mine") else {
        return Some(Err(format!("it had not started after {} s", cloud.now().since(requested_at).0 / 1000)));
    };
    let took = started.since(requested_at).0;
    let is_in_range =
        took + slack(range.earliest_ms) >= range.earliest_ms && latest.is_none_or(|latest| took <= latest);
    Some(if is_in_range { Ok(()) } else { Err(format!("it took {took} ms")) })
}

/// Types the suggested commands; the run must start by the promised time, and only the runs that were named may be stopped.
fn follow(case: &WaitCase, suggestion: &Suggestion) -> Result<(), String> {
    let mut cloud = at_start(case);
    let running: Vec<String> = cloud.started.keys().cloned().collect();
    let events = cloud.world.events.len();
    let mut name = "mine".to_owned();
    for command in &suggestion.commands {
        name = typed::type_command(&mut cloud, command).unwrap_or(name);
    }
    let span = suggestion.starts_in_ms + suggestion.starts_in_ms / 8 + 2000;
    cloud.pass(Millis(span));
    if !cloud.started.contains_key(&name) {
        return Err(format!("{name} had not started after {span} ms"));
    }
    for run in running {
        let (id, _) = cloud.world.core.state().find_run("default", &run).expect("it was submitted");
        let is_stopped = cloud.world.events[events..].iter().any(|event| {
            matches!(&event.what, tidegate_scheduler::event::What::Preempted { slot, .. } if slot.run == id)
        });
        if is_stopped != suggestion.stops.contains(&run) {
            return Err(format!("{run} is stopped: {is_stopped}"));
        }
    }
    Ok(())
}

#[test]
fn explanations_match_the_actual_outcome_in_every_scenario() {
    let mut reasons = Tally::default();
    let mut advice = Tally::default();
    let mut times = Tally::default();
    for case in CASES {
        let explanation = at_start(case).explain("mine");
        let page = page(&explanation);
        println!("## {}\n{page}", case.name);
        let wrong = |why: String| format!("{}: {why}\n{page}", case.name);
        for part in case.expected {
            reasons.check(page.contains(part), || wrong(format!("{part:?} is missing")));
        }
        for part in case.omits {
            reasons.check(!page.contains(part), || wrong(format!("{part:?} is said")));
        }
        for suggestion in explanation.suggestions.iter().filter(|suggestion| !suggestion.commands.is_empty())
        {
            let result = follow(case, suggestion);
            advice.check(result.is_ok(), || wrong(format!("{}: {}", suggestion.text, result.unwrap_err())));
        }
        if let Some(result) = starts_in_range(case, &explanation) {
            times.check(result.is_ok(), || wrong(result.unwrap_err()));
        }
    }
    println!("{} situations", CASES.len());
    reasons.print("reasons");
    advice.print("suggestions");
    times.print("times");
    let wrong: Vec<String> = [reasons, advice, times].into_iter().flat_map(|tally| tally.wrong).collect();
    assert!(CASES.len() >= 50 && wrong.is_empty(), "{} are wrong:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn an_estimate_states_that_it_is_based_on_earlier_runs() {
    let make = |cloud: &mut ForecastCloud| {
        cases::history(cloud, &[2; 30]);
        cloud.submit(cases::whole("train"), cases::LONG);
        cloud.submit(cases::whole("mine"), cases::LONG);
    };
    let explanation = page(
        &at_start(&WaitCase { name: "after short runs", make, expected: &[], omits: &[] }).explain("mine"),
    );
    assert!(explanation.contains("if the runs before it take as long as earlier ones"), "{explanation}");
}
