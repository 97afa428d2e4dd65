use serde_json::json;

use super::*;
use crate::faults::{SubmitAttempt, SubmitResponse};

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A submission whose requests lasted from `from` until `until`.
fn submission(from: u64, until: u64, acknowledged: bool) -> ClientSubmission {
    let nothing = SubmitAttempt {
        server: 0,
        at: at(from),
        until: at(from),
        response: SubmitResponse::Nothing("cut".to_owned()),
    };
    let response =
        if acknowledged { SubmitResponse::Acknowledged { known: false } } else { SubmitResponse::Later(503) };
    let last = SubmitAttempt { server: 1, at: at(until), until: at(until), response };
    ClientSubmission { name: "it-0".to_owned(), elements: 1, tries: vec![nothing, last] }
}

#[test]
fn unavailability_counts_only_while_a_client_is_waiting() {
    assert_eq!(longest_silence(&[]), at(0));
    // No client waits from 2 to 10.
    assert_eq!(longest_silence(&[submission(0, 2, true), submission(10, 11, true)]), at(2));
    // The second client has waited since 1; the first was acknowledged at 2.
    assert_eq!(longest_silence(&[submission(0, 2, true), submission(1, 7, true)]), at(5));
    // An abandoned submission does not end a period without acknowledgements.
    assert_eq!(longest_silence(&[submission(0, 9, false), submission(8, 12, true)]), at(12));
    // A client that starts later does not shorten the period without acknowledgements.
    assert_eq!(longest_silence(&[submission(0, 9, true), submission(8, 10, true)]), at(9));
}

#[test]
fn the_wait_time_of_a_submission_ends_at_its_acknowledgement() {
    assert_eq!(submission(3, 8, true).waited(), at(5));
    assert_eq!(submission(3, 8, true).acknowledged(), Some(at(8)));
    assert_eq!(submission(3, 9, false).waited(), at(6));
    assert_eq!(submission(3, 9, false).acknowledged(), None);
}

#[test]
fn acknowledged_runs_must_exist_and_be_completed() {
    let acknowledged = submission(0, 1, true);
    let unknown = submission(0, 1, false);
    assert_eq!(wrong_state(&acknowledged, Some("Completed")), None);
    for state in [None, Some("Failed"), Some("Running")] {
        assert!(wrong_state(&acknowledged, state).is_some(), "{state:?}");
    }
    assert_eq!(wrong_state(&unknown, None), None);
    assert_eq!(wrong_state(&unknown, Some("Queued")), None);
    assert!(wrong_state(&unknown, Some("Failed")).is_some());
}

#[test]
fn duplicate_and_unrecorded_executions_are_detected() {
    let attempt = |number: u64, state: &str| json!({"attempt": number, "state": state});
    let executed =
        |started: &[u32], ended: &[u32]| Executions { started: started.into(), ended: ended.into() };
    let judge = |executed: &Executions, recorded: &[Value], demand| {
        wrong_element(executed, recorded, Some("Completed"), demand).len()
    };
    let one = [attempt(1, "Completed")];
    let two = [attempt(1, "Failed"), attempt(2, "Completed")];
    let both = [attempt(1, "Completed"), attempt(2, "Completed")];
    assert_eq!(judge(&executed(&[1], &[1]), &one, ExpectedExecutions::Once), 0);
    assert_eq!(judge(&executed(&[1, 2], &[2]), &two, ExpectedExecutions::OneResult), 0);
    assert_eq!(
        judge(&executed(&[1, 2], &[2, 1]), &two, ExpectedExecutions::OneResult),
        0,
        "the first attempt ended without being recorded as completed"
    );
    assert_eq!(judge(&executed(&[1, 2], &[2]), &two, ExpectedExecutions::Once), 1);
    assert_eq!(
        judge(&executed(&[1, 1], &[1]), &one, ExpectedExecutions::OneResult),
        1,
        "an attempt was executed twice"
    );
    assert_eq!(
        judge(&executed(&[1, 2], &[1]), &one, ExpectedExecutions::OneResult),
        1,
        "an attempt is not recorded"
    );
    assert_eq!(
        judge(&executed(&[1], &[]), &one, ExpectedExecutions::OneResult),
        1,
        "a result whose attempt has not ended"
    );
    assert_eq!(judge(&executed(&[1, 2], &[1, 2]), &both, ExpectedExecutions::OneResult), 1, "two results");
    assert_eq!(judge(&executed(&[], &[]), &[], ExpectedExecutions::OneResult), 1, "no result");
}
