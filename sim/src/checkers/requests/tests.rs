//! Correct histories, and wrong ones that must be found.

use super::Requests;
use crate::example::{self, entry, limit, run};
use tidegate_scheduler::command::{ClientCommand, Command, Entry, Observation, PlanCommand, RunSelector};
use tidegate_scheduler::ids::{ControllerId, NodeId, RequestKey, RunId, Slot};
use tidegate_scheduler::time::WallMicros;
use tidegate_scheduler::{Outcome, Refusal, State};

const KEY: RequestKey = RequestKey([7; 16]);

struct RequestHistory {
    state: State,
    requests: Requests,
    keys: u8,
}

fn client_command(key: Option<RequestKey>, command: &ClientCommand) -> Command {
    Command::Client { key, command: command.clone() }
}

fn pool(max: u32) -> ClientCommand {
    example::pool("main", max)
}

fn select(element: Option<u32>) -> RunSelector {
    example::select("a", element)
}

impl RequestHistory {
    fn new() -> RequestHistory {
        RequestHistory { state: State::founded(&[1, 2]), requests: Requests::default(), keys: 0 }
    }

    /// A history with a pool and a run of three elements.
    fn with_run() -> RequestHistory {
        let mut history = RequestHistory::new();
        assert_eq!(history.request(&pool(2)), Vec::<String>::new());
        assert_eq!(history.request(&run("a", 3)), Vec::<String>::new());
        history
    }

    fn apply(&mut self, entry: &Entry) -> State {
        let before = self.state.fork();
        self.state.apply(before.applied() + 1, entry);
        before
    }

    /// Applies an entry correctly.
    fn apply_correctly(&mut self, commands: Vec<Command>) -> Vec<String> {
        let entry = entry(commands);
        let before = self.apply(&entry);
        let mut problems = Vec::new();
        self.requests.check_entry(self.state.applied(), &entry, &before, &self.state, &mut problems);
        problems
    }

    fn request(&mut self, command: &ClientCommand) -> Vec<String> {
        self.keys += 1;
        self.apply_correctly(vec![client_command(Some(RequestKey([self.keys; 16])), command)])
    }

    /// Applies `done` in place of the request `command`.
    fn apply_instead(
        &mut self,
        key: Option<RequestKey>,
        command: &ClientCommand,
        done: &[ClientCommand],
    ) -> Vec<String> {
        let before = self.apply(&entry(done.iter().map(|command| client_command(None, command)).collect()));
        let mut broken = Vec::new();
        let index = self.state.applied();
        let after = self.state.fork();
        self.requests.request(index, key, command, &before, &after, &mut broken);
        broken
    }

    fn check_response(&self, command: &ClientCommand, response: Result<Outcome, Refusal>) -> Vec<String> {
        let mut problems = Vec::new();
        self.requests.check_response(RequestKey([self.keys; 16]), command, &response, &mut problems);
        problems
    }
}

fn nothing() -> Vec<String> {
    Vec::new()
}

#[test]
fn a_correct_history_has_no_errors() {
    let mut history = RequestHistory::with_run();
    let element = Some(1);
    let orders = [
        (run("a", 3), Ok(Outcome::Submitted { run: RunId(1), known: true })),
        (run("a", 4), Err(Refusal::NameConflict { name: "a".into(), run: RunId(1) })),
        (ClientCommand::Cancel(select(element)), Ok(Outcome::Touched { elements: 1 })),
        (ClientCommand::Retry(select(None)), Ok(Outcome::Touched { elements: 1 })),
        (limit(Some(7)), Ok(Outcome::Done)),
        (limit(None), Ok(Outcome::Done)),
        (pool(5), Ok(Outcome::Done)),
        (
            ClientCommand::AddController { voter: true, replaces: Some(ControllerId(2)) },
            Ok(Outcome::Controller { id: ControllerId(3) }),
        ),
        (ClientCommand::RemoveController { id: ControllerId(1) }, Ok(Outcome::Done)),
        (
            ClientCommand::DeletePool { workspace: "default".into(), pool: "MAIN".into(), force: true },
            Ok(Outcome::Done),
        ),
        (ClientCommand::Cancel(select(None)), Err(Refusal::AlreadyEnded("a".into()))),
    ];
    for (command, response) in orders {
        assert_eq!(history.request(&command), nothing(), "{command:?}");
        assert_eq!(history.check_response(&command, response), nothing(), "{command:?}");
    }
}

#[test]
fn an_idempotency_key_with_two_effects_is_detected() {
    let mut history = RequestHistory::with_run();
    let cancel = ClientCommand::Cancel(select(Some(1)));
    let retry = ClientCommand::Retry(select(Some(1)));
    for (command, undo) in [
        (cancel.clone(), retry.clone()),
        (retry, cancel.clone()),
        (limit(Some(3)), limit(None)),
        (pool(5), pool(2)),
    ] {
        let mut history = RequestHistory::with_run();
        assert_eq!(history.request(&cancel), nothing());
        assert_eq!(history.apply_correctly(vec![client_command(Some(KEY), &command)]), nothing());
        assert_eq!(history.request(&undo), nothing());
        let broken = history.apply_instead(Some(KEY), &command, std::slice::from_ref(&command));
        assert!(broken[0].contains("had an effect again"), "{broken:?}");
    }
    // A reused key must also have no effect if it comes with a different command.
    assert_eq!(history.apply_correctly(vec![client_command(Some(KEY), &cancel)]), nothing());
    assert_eq!(history.apply_correctly(vec![client_command(Some(KEY), &pool(1))]), nothing());
    assert!(!history.apply_instead(Some(KEY), &pool(1), &[pool(1)]).is_empty());
    // A run's name serves as its idempotency key.
    let broken = history.apply_instead(None, &run("a", 3), &[run("b", 3)]);
    assert!(broken[0].contains("had an effect again"), "{broken:?}");
}

#[test]
fn an_unrequested_effect_is_detected() {
    let cancel = |element| ClientCommand::Cancel(select(element));
    for (requested, done) in [
        (run("b", 3), vec![run("b", 2)]),
        (run("b", 1), vec![run("c", 1)]),
        (run("b", 1), vec![run("b", 1), run("c", 1)]),
        (run("b", 1), vec![run("b", 1), cancel(None)]),
        (run("b", 1), vec![]),
        (limit(Some(5)), vec![limit(Some(4))]),
        (limit(Some(5)), vec![]),
        (limit(Some(5)), vec![limit(Some(5)), pool(1)]),
        (pool(3), vec![pool(1)]),
        (cancel(None), vec![cancel(Some(0))]),
        (cancel(Some(0)), vec![cancel(None)]),
        (cancel(Some(0)), vec![]),
        (ClientCommand::RemoveController { id: ControllerId(1) }, vec![]),
        (
            ClientCommand::RemoveController { id: ControllerId(1) },
            vec![ClientCommand::RemoveController { id: ControllerId(2) }],
        ),
        (
            ClientCommand::AddController { voter: true, replaces: None },
            vec![ClientCommand::AddController { voter: false, replaces: None }],
        ),
    ] {
        let broken = RequestHistory::with_run().apply_instead(Some(KEY), &requested, &done);
        assert!(!broken.is_empty(), "{requested:?} became {done:?}");
    }
}

#[test]
fn a_change_without_a_request_is_detected() {
    for done in [limit(Some(1)), pool(1), ClientCommand::Cancel(select(Some(2))), run("b", 1)] {
        let mut history = RequestHistory::with_run();
        let before = history.apply(&entry(vec![client_command(None, &done)]));
        let mut problems = Vec::new();
        let index = history.state.applied();
        history.requests.check_entry(index, &entry(Vec::new()), &before, &history.state, &mut problems);
        assert!(!problems.is_empty(), "{done:?}");
    }
}

#[test]
fn an_attempt_of_a_cancelled_element_is_detected() {
    let mut history = RequestHistory::with_run();
    let (pool, _) = history.state.pools().next().expect("the pool");
    history.apply_correctly(vec![Command::Plan(PlanCommand::RequestNode { pool })]);
    let node = NodeId(1);
    let ready = Observation::NodeReady { node, incarnation: 1 };
    history.apply_correctly(vec![Command::Observed(ready)]);
    assert_eq!(history.request(&ClientCommand::Cancel(select(Some(1)))), nothing());
    // The element is requeued and started although no client requested a retry.
    let slot = Slot { run: RunId(1), element: 1 };
    let start = Command::Plan(PlanCommand::Start { slot, node, devices: Default::default() });
    let before = history.state.fork();
    let done = vec![client_command(None, &ClientCommand::Retry(select(Some(1)))), start.clone()];
    history.apply(&entry(done));
    let mut broken = Vec::new();
    let reported = entry(vec![start]);
    history.requests.check_entry(history.state.applied(), &reported, &before, &history.state, &mut broken);
    assert!(broken.iter().any(|what| what.contains("which was cancelled")), "{broken:?}");
}

#[test]
fn a_response_that_matches_no_committed_request_is_detected() {
    let mut history = RequestHistory::with_run();
    let cancel = ClientCommand::Cancel(select(None));
    history.request(&cancel);
    assert!(!history.check_response(&cancel, Ok(Outcome::Touched { elements: 2 })).is_empty());
    assert!(!history.check_response(&cancel, Ok(Outcome::Done)).is_empty());
    assert!(!history.check_response(&cancel, Err(Refusal::KeyReused)).is_empty());
    history.request(&run("b", 2));
    let submitted = |run, known| Ok(Outcome::Submitted { run: RunId(run), known });
    assert_eq!(history.check_response(&run("b", 2), submitted(2, false)), nothing());
    assert!(
        !history.check_response(&run("b", 2), submitted(1, false)).is_empty(),
        "the answer names another run"
    );
    assert!(
        !history.check_response(&run("b", 3), submitted(2, false)).is_empty(),
        "the run has two elements"
    );
    assert!(
        !history.check_response(&limit(None), Ok(Outcome::Done)).is_empty(),
        "the key belongs to another request"
    );
    history.keys += 1;
    assert!(
        !history.check_response(&run("b", 2), submitted(2, true)).is_empty(),
        "no entry has this request"
    );
}

#[test]
fn a_read_that_misses_a_change_is_detected() {
    let mut history = RequestHistory::with_run();
    history.request(&limit(Some(9)));
    let read = |history: &RequestHistory, state: &State| {
        let mut problems = Vec::new();
        history.requests.read(1, state, &mut problems);
        problems
    };
    assert_eq!(read(&history, &history.state), nothing());
    // An earlier state is valid for its own log index. A separate check detects stale reads by comparing with the
    // newest committed entry.
    let earlier = history.state.fork();
    history.request(&limit(Some(3)));
    assert_eq!(read(&history, &earlier), nothing());
    let mut other = RequestHistory::with_run();
    other.request(&limit(Some(8)));
    assert!(!read(&history, &other.state).is_empty());
    let mut fewer = RequestHistory::new();
    fewer.request(&pool(2));
    fewer.request(&limit(Some(9)));
    fewer.request(&limit(Some(9)));
    assert!(!read(&history, &fewer.state).is_empty());
}

#[test]
fn keeping_a_run_changes_no_other_run() {
    let mut history = RequestHistory::with_run();
    assert_eq!(history.request(&run("b", 1)), nothing());
    let keep = |name: &str, until: Option<u64>| ClientCommand::Keep {
        workspace: "default".into(),
        run: name.into(),
        until: until.map(WallMicros),
    };
    assert_eq!(history.request(&keep("a", Some(9))), nothing());
    assert_eq!(history.check_response(&keep("a", Some(9)), Ok(Outcome::Done)), nothing());
    assert_ne!(history.apply_instead(None, &keep("a", Some(10)), &[keep("b", Some(10))]), nothing());
    assert_eq!(history.request(&keep("a", None)), nothing());
    assert_eq!(history.request(&keep("unknown", None)), nothing());
}
