//! The client model works with unreliable servers, and its verdict finds every kind of bug.

use std::time::Duration;

use anyhow::Result;
use tidegate_tests::{
    ExecutionTally, TestHome,
    faults::{ClientModel, ClientVerdict, ExpectedExecutions, SubmitResponse},
};

use crate::fault_injection::fake_servers::{Bug, FakeServers};

const LONG: Duration = Duration::from_secs(60);

/// The verdict after three clients have submitted `runs` runs to three servers with this bug.
fn verdict(bug: Bug, runs: usize, demand: ExpectedExecutions) -> Result<(ClientModel, ClientVerdict)> {
    let home = TestHome::new()?;
    let tally = ExecutionTally::new(&home.path().join("tally"))?;
    let servers = FakeServers::start(3, bug, &tally)?;
    let give_up = if bug == Bug::NeverAccepts { Duration::from_millis(100) } else { LONG };
    let model = ClientModel::new(servers.callers(), tally, "it").give_up(give_up);
    model.submit(runs, 3)?;
    if !matches!(bug, Bug::Forgets | Bug::RefusesAgain) {
        model.wait_for_all(&servers.callers()[0], LONG)?;
    }
    let verdict = model.verdict(&servers.callers()[0], demand)?;
    Ok((model, verdict))
}

#[test]
fn the_verdict_accepts_an_unreliable_but_correct_cluster() -> Result<()> {
    for bug in [Bug::None, Bug::HardToReach] {
        let (model, verdict) = verdict(bug, 60, ExpectedExecutions::Once)?;
        verdict.holds(LONG)?;
        assert_eq!((verdict.submitted, verdict.acknowledged, verdict.executions), (60, 60, 60));
        assert!(verdict.longest_wait >= verdict.longest_silence / 2, "{verdict:?}");
        let tries: Vec<SubmitResponse> =
            model.submissions().iter().flat_map(|one| one.tries.clone()).map(|one| one.response).collect();
        let again = tries.iter().filter(|response| matches!(response, SubmitResponse::Nothing(_))).count();
        let later = tries.iter().filter(|response| **response == SubmitResponse::Later(503)).count();
        let known = tries
            .iter()
            .filter(|response| **response == SubmitResponse::Acknowledged { known: true })
            .count();
        assert_eq!(again > 0 && later > 0 && known > 0, bug == Bug::HardToReach, "{again} {later} {known}");
    }
    Ok(())
}

#[test]
fn the_verdict_detects_every_injected_server_bug() -> Result<()> {
    let bugs = [
        (Bug::Forgets, "it-5 was acknowledged but is lost"),
        (Bug::RunsTwice, "it-5 element 0 executed attempt 1 more than once"),
        (Bug::TwoResults, "it-5 element 0 has 2 results"),
        (Bug::Fails, "it-5 was acknowledged but is Failed"),
        (Bug::DoesNothing, "it-5 element 0 has the result of attempt 1, which did not end exactly once"),
        (Bug::RunsUnknown, "it-5 element 0 executed attempt 2, which is not recorded"),
        (Bug::MakesUp, "it-1000000 exists, but no client has submitted it"),
        (Bug::Stale, "it-5 was acknowledged, but server 0 does not know it"),
        (Bug::RefusesAgain, "was refused: 409"),
        (Bug::NeverAccepts, "it-5 was neither acknowledged nor refused"),
    ];
    for (bug, expected) in bugs {
        let (_, verdict) = verdict(bug, 12, ExpectedExecutions::OneResult)?;
        let error = verdict.holds(LONG).expect_err("the verdict must find the bug").to_string();
        assert!(error.contains(expected), "{bug:?}: {error}");
    }
    Ok(())
}

#[test]
fn the_verdict_detects_a_repeated_execution() -> Result<()> {
    let (_, found) = verdict(Bug::TwoResults, 12, ExpectedExecutions::Once)?;
    assert!(found.wrong.iter().any(|what| what.contains("was not executed exactly once")), "{found:?}");
    Ok(())
}

#[test]
fn the_verdict_detects_excessive_wait_times() -> Result<()> {
    let (_, found) = verdict(Bug::HardToReach, 12, ExpectedExecutions::Once)?;
    let error = found.holds(Duration::ZERO).expect_err("every submission takes longer than 0 s").to_string();
    assert!(error.contains("a submission waited"), "{error}");
    let home = TestHome::new()?;
    let model = ClientModel::new(Vec::new(), ExecutionTally::new(&home.path().join("tally"))?, "it");
    let none = model.submit(1, 1).expect_err("there are no servers");
    assert!(none.to_string().contains("no servers"), "{none}");
    Ok(())
}

#[test]
fn clients_submit_until_they_are_stopped() -> Result<()> {
    let home = TestHome::new()?;
    let tally = ExecutionTally::new(&home.path().join("tally"))?;
    let servers = FakeServers::start(2, Bug::None, &tally)?;
    let model = ClientModel::new(servers.callers(), tally, "it").pause(Duration::from_millis(1));
    model.submit_during(2, || model.wait_for_more(20))?;
    let verdict = model.verdict(&servers.callers()[1], ExpectedExecutions::Once)?;
    verdict.holds(LONG)?;
    assert!(verdict.submitted >= 20 && verdict.submitted == verdict.acknowledged, "{verdict:?}");
    Ok(())
}
