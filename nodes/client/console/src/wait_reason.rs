//! Prints why a run has not started while the user waits for it, and prints again when the reason changes.

use crate::output::note;
use std::time::{Duration, Instant};
use tidegate_api::{Explanation, RunState};
use tidegate_client::Client;
use tidegate_types::action::{STANDBY, UserAction};

/// The delay before the first check. Most runs have started by then, and need no explanation.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// The time for which no explanation is printed for a run that is expected to start by itself.
const QUIET_PERIOD: Duration = Duration::from_secs(4);
/// The maximum interval between two explanations. The interval grows, because each explanation costs the server work.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Spawns a thread that prints why the run `name` waits, until the run has ended.
pub fn explain_wait(client: &Client, name: &str) {
    // Do not retry: the thread that waits for the run reports an unreachable server.
    let client = client.clone().without_retries();
    let name = name.to_owned();
    std::thread::spawn(move || {
        let submitted = Instant::now();
        std::thread::sleep(FIRST_PAUSE);
        let is_sweep = crate::follow::trials::is_sweep(&client, &name);
        let mut reported = ReportedReason::default();
        let mut state = RunState::Queued;
        let mut pause = QUIET_PERIOD;
        let mut is_pipeline = false;
        while !state.is_over() {
            let is_busy = || is_sweep && has_running_trials(&client, &name);
            if (state == RunState::Queued || is_pipeline)
                && !is_busy()
                // The estimate runs simulations, so request it only if there is something new to print.
                && client.wait_reasons(&name).is_ok_and(|reasons| reported.new_reasons(&reasons).is_some())
                && let Ok(explanation) = client.explain_run(&name)
                // Check again, since trials may have started during these requests.
                && !is_busy()
                && let Some(text) =
                    reported.next(&explanation, submitted.elapsed(), &client.workspace_option())
            {
                note(text);
            }
            let status = client.wait_for_change(&name, state, pause).ok();
            is_pipeline |= status.as_ref().is_some_and(|status| status.is_pipeline);
            match status.map(|status| status.state) {
                Some(now) if now != state => {
                    state = now;
                    pause = QUIET_PERIOD;
                }
                Some(_) => pause = (pause * 2).min(MAX_PAUSE),
                None => std::thread::sleep(pause),
            }
        }
    });
}

/// Returns `true` if `sweep` has running trials. Such a sweep is making progress, and its other trials are expected to
/// wait.
fn has_running_trials(client: &Client, sweep: &str) -> bool {
    client.run(sweep, None).is_ok_and(|run| run.summary.children.is_some_and(|trials| trials.running > 0))
}

/// The last reason that was printed, with its numbers removed, so that a shorter queue does not count as a new reason.
#[derive(Default)]
struct ReportedReason(String);

fn without_numbers(text: &str) -> String {
    text.chars().filter(|c| !c.is_ascii_digit()).collect()
}

impl ReportedReason {
    /// Returns the reasons why the run waits, or `None` if it does not wait or the same reasons were printed last.
    fn new_reasons(&self, explanation: &Explanation) -> Option<String> {
        let advice = &explanation.advice;
        if (explanation.state != RunState::Queued && explanation.held_up_by.is_none())
            || advice.reasons.is_empty()
        {
            return None;
        }
        // Compare all reasons, because a later reason can change while the first stays the same.
        let reasons: Vec<&str> = advice.reasons.iter().map(|reason| &*reason.text).collect();
        Some(reasons.join("; ")).filter(|reasons| without_numbers(reasons) != self.0)
    }

    /// Returns the text to print and remembers its reason. Returns `None` if the reason is not new or the run is about
    /// to start.
    fn next(
        &mut self,
        explanation: &Explanation,
        waited: Duration,
        workspace_option: &str,
    ) -> Option<String> {
        let reasons = self.new_reasons(explanation)?;
        let advice = &explanation.advice;
        let starts_by_itself = advice.estimate.as_ref().is_some_and(|estimate| estimate.p50_ms.is_some());
        if starts_by_itself && waited < QUIET_PERIOD {
            return None;
        }
        self.0 = without_numbers(&reasons);
        let when = advice.estimate.as_ref().map(|estimate| format!("; {}", estimate.text));
        let name = explanation.held_up_by.as_ref().unwrap_or(&explanation.name);
        Some(format!(
            "{name} waits: {reasons}{}\nfor details: `tidegate run explain {name}{workspace_option}`",
            when.unwrap_or_default()
        ))
    }
}

/// Explains why a restored cluster starts no run.
pub fn describe_standby() -> String {
    format!("{STANDBY}; `{}` ends that", UserAction::TakeOver)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn explanation(state: &str, reason: &str, starts_in: Option<u64>) -> Explanation {
        let explanation = json!({"name": "train", "state": state, "summary": "",
            "reasons": [{"text": reason, "details": {}}, {"text": "no quota", "details": {}}],
            "estimate": {"text": "it should start in about 60 seconds", "p50_ms": starts_in}});
        serde_json::from_value(explanation).expect("an explanation")
    }

    #[test]
    fn wait_reason_is_printed_again_only_when_it_changes() {
        let mut reported = ReportedReason::default();
        let mut next = |state: &str, reason: &str, starts_in, waited| {
            reported.next(
                &explanation(state, reason, starts_in),
                Duration::from_secs(waited),
                " --workspace lab",
            )
        };
        assert_eq!(next("Queued", "2 are ahead", Some(60_000), 0), None, "it may start in a moment");
        insta::assert_snapshot!(next("Queued", "2 are ahead", Some(60_000), 4).unwrap(), @r"
        train waits: 2 are ahead; no quota; it should start in about 60 seconds
        for details: `tidegate run explain train --workspace lab`
        ");
        assert_eq!(next("Queued", "1 are ahead", Some(60_000), 8), None);
        assert!(next("Queued", "the pool is too small", None, 0).is_some());
        assert_eq!(next("Running", "another", None, 9), None);
    }
}
