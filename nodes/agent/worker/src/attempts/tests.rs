//! Tests of the attempts. Each action is compared as a text.

use tidegate_keeper::protocol::{
    AttemptStatus, CgroupLimits, CommandOutcome, Exit, FromKeeper, KeeperPhase, StartRequest,
};
use tidegate_types::gpus::Devices;
use tidegate_types::{
    ids::{ContentId, RunId, Slot},
    message::Report,
    resources::Resources,
};

use super::*;

#[path = "held_ends_tests.rs"]
mod held_ends;
#[path = "lease_tests.rs"]
mod leases;
#[path = "stop_tests.rs"]
mod stops;
#[path = "stuck_tests.rs"]
mod stuck_attempts;

struct AttemptsBench {
    attempts: Attempts,
    now: Moment,
    /// The leader's link.
    link: LinkId,
    term: u64,
}

impl AttemptsBench {
    /// A keeper and a leader are connected.
    fn new() -> Self {
        let mut bench = Self::alone();
        bench.attempts.on_keeper_up(bench.now, vec![]);
        assert_eq!(bench.attach(), "attach []");
        bench
    }

    fn alone() -> Self {
        let settings = Settings {
            incarnation: 7,
            preparing_max: 2,
            cores: 2,
            lease: Millis::seconds(3),
            leave_after: Millis::seconds(600),
            give_up_after: Millis::NEVER,
        };
        let now = Moment { elapsed: Millis(0), wall: WallMicros(100) };
        Self { attempts: Attempts::new(settings, now), now, link: LinkId(0), term: 3 }
    }

    fn start(&mut self, fence: u64) -> String {
        self.start_with(fence, OnDisconnect::Continue)
    }

    fn start_with(&mut self, fence: u64, on_disconnect: OnDisconnect) -> String {
        let assignment = assignment(fence, on_disconnect);
        self.receive(ToWorker::Start(Box::new(assignment)))
    }

    fn receive(&mut self, message: ToWorker) -> String {
        self.receive_on(self.link, message)
    }

    fn receive_on(&mut self, link: LinkId, message: ToWorker) -> String {
        self.attempts.on_controller(self.now, link, message);
        self.take_actions()
    }

    fn stop(&mut self, fence: u64) -> String {
        self.receive(ToWorker::Stop { fence: Fence(fence), cause: StopCause::Canceled })
    }

    fn acknowledge(&mut self, fence: u64) -> String {
        self.receive(ToWorker::Acknowledge { fence: Fence(fence) })
    }

    fn mark_prepared(&mut self, fence: u64) -> String {
        self.attempts.on_prepared(self.now, Fence(fence), Ok(make_prepared(fence)));
        self.take_actions()
    }

    fn fail_preparation(&mut self, fence: u64, end: End) -> String {
        self.attempts.on_prepared(self.now, Fence(fence), Err(PreparationFailure { end, record: None }));
        self.take_actions()
    }

    fn mark_running(&mut self, fence: u64) -> String {
        self.attempts.on_keeper(self.now, FromKeeper::Started { fence, pid: 1, started_unix_us: 200 });
        self.take_actions()
    }

    fn mark_exited(&mut self, fence: u64, outcome: CommandOutcome) -> String {
        self.attempts.on_keeper(self.now, FromKeeper::Exited(exit(fence, outcome, Cause::Natural)));
        self.take_actions()
    }

    fn mark_finished(&mut self, fence: u64, end: End, blobs: usize) -> String {
        let report = Report {
            fence: Fence(fence),
            end,
            started: WallMicros(0),
            ended: WallMicros(0),
            cpu_micros: 0,
            max_rss_kib: 0,
            artifacts: vec![],
            notes: vec![],
        };
        let blobs = vec![serde_bytes::ByteBuf::from(vec![0; 3]); blobs];
        self.attempts.on_finished(self.now, Parcel { report: Box::new(report), blobs }, true);
        self.take_actions()
    }

    fn keeper_up(&mut self, list: Vec<(u64, KeeperPhase)>) -> String {
        let list = list.into_iter().map(|(fence, phase)| AttemptStatus { fence, phase }).collect();
        self.attempts.on_keeper_up(self.now, list);
        self.take_actions()
    }

    fn attach(&mut self) -> String {
        self.link.0 += 1;
        let actions = self.receive(ToWorker::Attach { term: self.term });
        let follow = format!("follow {}; ", self.link.0);
        actions.strip_prefix(&follow).expect("the new link is followed").to_owned()
    }

    fn detach(&mut self) {
        self.attempts.on_lost(self.now, self.link, Millis(0));
        assert_eq!(self.take_actions(), "");
    }

    fn report_phases(&mut self) -> String {
        self.attempts.on_report_phases(self.now);
        self.take_actions()
    }

    fn after(&mut self, seconds: u64) -> String {
        self.now.elapsed = self.now.elapsed.after(Millis::seconds(seconds));
        self.attempts.on_tick(self.now);
        self.take_actions()
    }

    /// Takes an attempt to the point where its command runs.
    fn run(&mut self, fence: u64) {
        self.start(fence);
        self.mark_prepared(fence);
        self.mark_running(fence);
        self.report_phases();
    }

    fn take_actions(&mut self) -> String {
        self.attempts.take().iter().map(text).collect::<Vec<_>>().join("; ")
    }
}

fn assignment(fence: u64, on_disconnect: OnDisconnect) -> Assignment {
    Assignment {
        devices: Devices::default(),
        checkpoint: None,
        resume: Default::default(),
        gpu_policy: Default::default(),
        is_alone: false,
        tenant: None,
        gang: None,
        fence: Fence(fence),
        slot: Slot { run: RunId(fence), element: 0 },
        count: 1,
        run: "r".into(),
        workspace: "w".into(),
        attempt: 1,
        resources: Resources::default(),
        body: ContentId([0; 32]),
        on_disconnect,
        grace: Millis(50),
        is_leased: false,
        unix_user: None,
        settings: Default::default(),
    }
}

fn record(fence: u64) -> AttemptRecord {
    AttemptRecord {
        checkpoint_caveat: None,
        purpose: None,
        has_lent_directory: false,
        stall_ignores_output: false,
        has_default_grace: false,
        checkpoint_dir: None,
        has_code_files: false,
        stable_work: None,
        prepared_at: None,
        scratch: Vec::new(),
        assignment: assignment(fence, OnDisconnect::Continue),
        outputs: vec![],
        environment: "host".into(),
        notes: vec!["on the host".into()],
        note_kinds: tidegate_wire::note::NoteKinds::default(),
    }
}

fn make_prepared(fence: u64) -> Prepared {
    let start = StartRequest {
        fence,
        argv: vec!["true".into()],
        env: Default::default(),
        cwd: "/".into(),
        stdout: "/o".into(),
        stderr: "/e".into(),
        limits: CgroupLimits::default(),
        timeout_ms: None,
        grace_ms: 50,
        log_limit_bytes: 0,
        is_leased: false,
    };
    Prepared { start: Arc::new(ToKeeper::Start(start)), record: Arc::new(record(fence)) }
}

fn exit(fence: u64, outcome: CommandOutcome, cause: Cause) -> Exit {
    Exit {
        fence,
        outcome,
        cause,
        oom_killed: false,
        started_unix_us: 200,
        ended_unix_us: 300,
        cpu_us: 5,
        max_rss_kib: 6,
        log_truncated: false,
        frozen: None,
    }
}

fn text(action: &Action) -> String {
    match action {
        Action::Prepare(assignment) => format!("prepare {}", assignment.fence.0),
        Action::CancelPreparing(fence) => format!("cancel {}", fence.0),
        Action::Order(order) => match &**order {
            ToKeeper::Start(start) => format!("order start {}", start.fence),
            ToKeeper::Stop { fence, grace_ms, .. } => format!("order stop {fence} {grace_ms}"),
            ToKeeper::Forget { fences } => format!("order forget {fences:?}"),
            other => format!("order {other:?}"),
        },
        Action::KeepStacks(fence) => format!("keep stacks {}", fence.0),
        Action::Notify(fence, notice) => format!("notify {} {:?} {}", fence.0, notice.why, notice.left.0),
        Action::Finish(finish) => {
            let texts: Vec<&String> = finish.notes.iter().map(|note| &note.text).collect();
            let notes = if texts.is_empty() { String::new() } else { format!(" {texts:?}") };
            format!("finish {} {}{notes}", finish.assignment.fence.0, finish.ending.end)
        }
        Action::Follow(link) => format!("follow {}", link.0),
        Action::Send(FromWorker::Attach { attempts, .. }) => {
            let attempts: Vec<String> =
                attempts.iter().map(|(fence, phase, _)| format!("{} {phase:?}", fence.0)).collect();
            format!("attach [{}]", attempts.join(", "))
        }
        Action::Send(FromWorker::Phase { fence, phase, at }) => format!("say {} {phase:?} {}", fence.0, at.0),
        Action::Send(other) => format!("say {other:?}"),
        Action::Deliver(parcel) => format!("deliver {} {}", parcel.report.fence.0, parcel.blobs.len()),
        Action::DeliverFile(fence) => format!("deliver file {}", fence.0),
        Action::ReportPhasesSoon => "tell soon".to_owned(),
        Action::CheckLease { after } => format!("check lease in {}", after.0),
        Action::Remove(fence) => format!("remove {}", fence.0),
        Action::Leave { keep_results } => format!("leave keeping={keep_results}"),
    }
}

#[test]
fn an_attempt_is_reported_from_start_to_acknowledgement() {
    let mut bench = AttemptsBench::new();
    assert_eq!(bench.start(1), "prepare 1; tell soon");
    assert_eq!(bench.mark_prepared(1), "order start 1");
    assert_eq!(bench.report_phases(), "say 1 Starting 100");
    assert_eq!(bench.mark_running(1), "tell soon");
    assert_eq!(bench.report_phases(), "say 1 Running 200");
    assert_eq!(
        bench.mark_exited(1, CommandOutcome::Code(0)),
        r#"finish 1 exit code 0 ["on the host"]; tell soon"#
    );
    assert_eq!(bench.attempts.is_over(Fence(1)), Some(true));
    assert_eq!(bench.mark_finished(1, End::Succeeded, 0), "deliver 1 0");
    // No phase is reported, because the final report supersedes it.
    assert_eq!(bench.report_phases(), "");
    assert_eq!(bench.acknowledge(1), "remove 1");
    assert_eq!(bench.acknowledge(1), "");
    assert_eq!(bench.attempts.is_over(Fence(1)), None);
    assert_eq!(bench.attach(), "attach []");
    bench.attempts.on_removed(bench.now, &[Fence(1)]);
    assert_eq!(bench.take_actions(), "order forget [1]");
    assert_eq!(bench.attempts.is_over(Fence(1)), None);
}

#[test]
fn an_attempt_that_is_assigned_twice_starts_once() {
    let mut bench = AttemptsBench::new();
    bench.run(1);
    assert_eq!(bench.start(1), "tell soon");
    assert_eq!(bench.report_phases(), "say 1 Running 200");
    bench.mark_exited(1, CommandOutcome::Code(0));
    bench.mark_finished(1, End::Succeeded, 0);
    assert_eq!(bench.start(1), "");
    assert_eq!(bench.report_phases(), "");
}

#[test]
fn attempts_are_prepared_in_order_with_limited_concurrency() {
    let mut bench = AttemptsBench::new();
    let actions: Vec<String> = [5, 3, 4, 1].map(|fence| bench.start(fence)).into();
    assert_eq!(actions, ["prepare 5; tell soon", "prepare 3", "", ""]);
    assert_eq!(bench.mark_prepared(3), "prepare 4; order start 3");
    assert_eq!(
        bench.fail_preparation(5, End::CannotStart { reason: "no".into() }),
        "prepare 1; finish 5 could not start: no"
    );
    assert_eq!(bench.attach(), "attach [1 Preparing, 3 Starting, 4 Preparing, 5 Finalizing]");
}

#[test]
fn an_attempt_that_is_stopped_before_it_runs_never_runs() {
    let mut bench = AttemptsBench::new();
    for fence in [1, 2, 3] {
        bench.start(fence);
    }
    assert_eq!(bench.stop(3), "finish 3 stopped");
    assert_eq!(bench.stop(1), "cancel 1");
    assert_eq!(bench.stop(1), "");
    assert_eq!(bench.mark_prepared(1), r#"finish 1 stopped ["on the host"]"#);
    assert_eq!(bench.stop(2), "cancel 2");
    assert_eq!(bench.fail_preparation(2, End::System { reason: "broken off".into() }), "finish 2 stopped");
    assert_eq!(bench.stop(99), "");
}

#[test]
fn the_keeper_stops_a_running_attempt() {
    let mut bench = AttemptsBench::new();
    bench.run(1);
    assert_eq!(bench.stop(1), "notify 1 Canceled 50; order stop 1 50");
    assert_eq!(bench.stop(1), "");
    let exit = exit(1, CommandOutcome::Signal(15), Cause::Stopped);
    bench.attempts.on_keeper(bench.now, FromKeeper::Exited(exit));
    assert_eq!(bench.take_actions(), r#"finish 1 stopped ["on the host"]; tell soon"#);
    assert_eq!(bench.stop(1), "");
}

#[test]
fn result_is_resent_on_every_connection_until_acknowledged() {
    let mut bench = AttemptsBench::new();
    for fence in [1, 2] {
        bench.run(fence);
        bench.mark_exited(fence, CommandOutcome::Code(3));
    }
    bench.detach();
    assert_eq!(bench.mark_finished(1, End::Exited { code: 3 }, 0), "");
    assert_eq!(bench.mark_finished(2, End::Exited { code: 3 }, 2), "");
    assert_eq!(bench.attempts.count_undelivered(), 2);
    for _ in 0..2 {
        assert_eq!(bench.attach(), "attach [1 Finalizing, 2 Finalizing]; deliver 1 0; deliver file 2");
        bench.detach();
    }
    bench.attach();
    assert_eq!(bench.acknowledge(2), "remove 2");
    assert_eq!(bench.attach(), "attach [1 Finalizing]; deliver 1 0");
}

#[test]
fn agent_and_keeper_reconcile_their_state_after_reconnecting() {
    let mut bench = AttemptsBench::new();
    for fence in [1, 2, 3, 4, 5] {
        bench.run(fence);
    }
    bench.start(6);
    bench.mark_prepared(6);
    bench.start(7);
    bench.attempts.on_keeper_down(bench.now);
    assert_eq!(bench.mark_prepared(7), "");
    assert_eq!(bench.stop(2), "notify 2 Canceled 50");
    bench.start(8);
    bench.mark_prepared(8);
    assert_eq!(bench.stop(8), "notify 8 Canceled 50");
    let running = || KeeperPhase::Running { pid: 1, started_unix_us: 200 };
    let list = vec![
        (1, running()),
        (2, running()),
        (3, KeeperPhase::Exited(exit(3, CommandOutcome::Code(0), Cause::Natural))),
        (4, KeeperPhase::Exited(exit(4, CommandOutcome::Lost { reason: "it died".into() }, Cause::Natural))),
        (90, KeeperPhase::Exited(exit(90, CommandOutcome::Code(0), Cause::Natural))),
        (91, running()),
    ];
    bench.report_phases();
    assert_eq!(
        bench.keeper_up(list).replace(r#" ["on the host"]"#, ""),
        "order stop 2 50; finish 3 exit code 0; tell soon; finish 4 system failure: it died; \
         finish 5 system failure: the keeper does not know this attempt any more: its journal is gone; \
         order start 6; order start 7; finish 8 stopped; order stop 91 0; order forget [90]"
    );
    // Attempt 91 ends, as ordered, and is forgotten.
    assert_eq!(bench.mark_exited(91, CommandOutcome::Signal(9)), "order forget [91]");
}

#[test]
fn a_restarted_agent_takes_over_the_attempts_on_disk() {
    let mut bench = AttemptsBench::alone();
    let found = vec![
        (Fence(1), RecoveredAttempt::Prepared(Box::new(record(1)))),
        (Fence(2), RecoveredAttempt::Prepared(Box::new(record(2)))),
        (Fence(3), RecoveredAttempt::Prepared(Box::new(record(3)))),
        (Fence(4), RecoveredAttempt::Prepared(Box::new(record(4)))),
        (Fence(5), RecoveredAttempt::Reported(Box::new(assignment(5, OnDisconnect::Continue)))),
    ];
    bench.attempts.on_recovered(bench.now, found);
    let actions = bench.keeper_up(vec![
        (1, KeeperPhase::Running { pid: 1, started_unix_us: 200 }),
        (2, KeeperPhase::Exited(exit(2, CommandOutcome::Code(0), Cause::Natural))),
        (3, KeeperPhase::Starting),
    ]);
    // Attempt 4 never started: the controller sends it again if it is still wanted.
    assert_eq!(actions, r#"finish 2 exit code 0 ["on the host"]; remove 4"#);
    assert_eq!(bench.attach(), "attach [1 Running, 2 Finalizing, 3 Running, 5 Finalizing]; deliver file 5");
    assert_eq!(bench.mark_finished(2, End::Succeeded, 0), "deliver 2 0");
    assert_eq!(
        bench.mark_exited(1, CommandOutcome::Code(0)),
        r#"finish 1 exit code 0 ["on the host"]; tell soon"#
    );
    assert_eq!(bench.mark_exited(3, CommandOutcome::Code(1)), r#"finish 3 exit code 1 ["on the host"]"#);
}

#[test]
fn recovered_unstarted_attempt_starts_from_scratch_when_reassigned() {
    let mut bench = AttemptsBench::alone();
    let found = [1, 2, 3].map(|fence| (Fence(fence), RecoveredAttempt::Prepared(Box::new(record(fence)))));
    bench.attempts.on_recovered(bench.now, found.into());
    assert_eq!(bench.keeper_up(vec![]), "remove 1; remove 2; remove 3");
    assert_eq!(bench.attach(), "attach []");
    // Attempts 1 and 3 are assigned again before their old folders are deleted.
    assert_eq!(bench.start(1), "");
    assert_eq!(bench.start(3), "");
    assert_eq!(bench.stop(3), "");
    assert_eq!(bench.attach(), "attach [1 Preparing, 3 Preparing]");
    bench.attempts.on_removed(bench.now, &[Fence(1), Fence(2), Fence(3)]);
    assert_eq!(bench.take_actions(), "order forget [1, 2, 3]; prepare 1; tell soon; prepare 3; cancel 3");
    // Attempt 2 is assigned again after its old folder is deleted.
    assert_eq!(bench.start(2), "");
    assert_eq!(bench.mark_prepared(1), "prepare 2; order start 1");
}

#[test]
fn leader_timeout_stops_only_attempts_with_on_disconnect_stop() {
    let mut bench = AttemptsBench::new();
    bench.run(1);
    bench.start_with(2, OnDisconnect::Stop);
    bench.mark_prepared(2);
    bench.mark_running(2);
    bench.detach();
    assert_eq!(bench.after(2), "");
    assert_eq!(bench.after(1), "notify 2 Disconnected 50; order stop 2 50");
    assert_eq!(bench.after(1), "");
    let exit = exit(2, CommandOutcome::Signal(15), Cause::Stopped);
    bench.attempts.on_keeper(bench.now, FromKeeper::Exited(exit));
    assert!(bench.take_actions().contains("no controller was heard"));
}

#[test]
fn time_until_a_link_times_out_counts_toward_the_leader_timeout() {
    let mut bench = AttemptsBench::new();
    bench.start_with(1, OnDisconnect::Stop);
    bench.mark_prepared(1);
    bench.after(10);
    bench.attempts.on_lost(bench.now, bench.link, Millis::seconds(3));
    assert_eq!(bench.after(0), "notify 1 Disconnected 50; order stop 1 50");
}

#[test]
fn a_node_without_a_leader_leaves_once_nothing_runs() {
    let mut bench = AttemptsBench::new();
    bench.run(1);
    bench.detach();
    assert_eq!(bench.after(700), "");
    bench.mark_exited(1, CommandOutcome::Code(0));
    assert_eq!(bench.after(1), "leave keeping=true");
    assert_eq!(bench.after(1), "");
    let mut connected = AttemptsBench::new();
    assert_eq!(connected.after(700), "");
    assert_eq!(connected.start(1), "prepare 1; tell soon");
    assert_eq!(connected.receive(ToWorker::Leave), "cancel 1; leave keeping=false");
    assert_eq!(connected.start(2), "");
}

#[test]
fn attempts_that_ran_while_the_disk_was_full_get_a_note() {
    let mut bench = AttemptsBench::new();
    bench.run(1);
    bench.attempts.on_disk_full();
    bench.run(2);
    assert!(bench.mark_exited(1, CommandOutcome::Code(0)).contains("disk was full"));
    assert!(!bench.mark_exited(2, CommandOutcome::Code(0)).contains("disk was full"));
}

#[test]
fn command_exits_are_classified_correctly() {
    let oom = |outcome| Exit { oom_killed: true, ..exit(1, outcome, Cause::Natural) };
    let cases = [
        (exit(1, CommandOutcome::Code(0), Cause::Natural), "exit code 0"),
        (exit(1, CommandOutcome::Code(3), Cause::Natural), "exit code 3"),
        (exit(1, CommandOutcome::Signal(11), Cause::Natural), "killed by signal 11"),
        (exit(1, CommandOutcome::Code(0), Cause::TimedOut), "ran longer than limits.timeout"),
        (exit(1, CommandOutcome::Signal(15), Cause::Stopped), "stopped"),
        (exit(1, CommandOutcome::Lost { reason: "x".into() }, Cause::Natural), "system failure: x"),
        (oom(CommandOutcome::Code(0)), "out of memory"),
        (oom(CommandOutcome::Code(137)), "out of memory"),
        (oom(CommandOutcome::Signal(9)), "out of memory"),
    ];
    for (exit, expected) in cases {
        let mut bench = AttemptsBench::new();
        bench.run(1);
        bench.attempts.on_keeper(bench.now, FromKeeper::Exited(exit));
        assert_eq!(bench.take_actions(), format!(r#"finish 1 {expected} ["on the host"]; tell soon"#));
    }
}

#[test]
fn a_new_leader_is_notified_of_all_attempts_and_the_previous_one_is_ignored() {
    let mut bench = AttemptsBench::new();
    for fence in [1, 2] {
        bench.run(fence);
    }
    bench.mark_exited(1, CommandOutcome::Code(0));
    assert_eq!(bench.mark_finished(1, End::Succeeded, 0), "deliver 1 0");
    let previous = bench.link;
    bench.term = 4;
    assert_eq!(bench.attach(), "attach [1 Finalizing, 2 Running]; deliver 1 0");
    let start = ToWorker::Start(Box::new(assignment(3, OnDisconnect::Continue)));
    let stop = ToWorker::Stop { fence: Fence(2), cause: StopCause::Canceled };
    let acknowledge = ToWorker::Acknowledge { fence: Fence(1) };
    for order in [start, stop, acknowledge, ToWorker::Leave, ToWorker::Attach { term: 3 }] {
        assert_eq!(bench.receive_on(previous, order), "");
    }
    assert_eq!(bench.receive(ToWorker::Attach { term: 4 }), "attach [1 Finalizing, 2 Running]; deliver 1 0");
    assert_eq!(bench.acknowledge(1), "remove 1");
    assert_eq!(bench.stop(2), "notify 2 Canceled 50; order stop 2 50");
}

#[test]
fn a_phase_that_changed_between_two_leaders_is_reported_once() {
    let mut bench = AttemptsBench::new();
    bench.start(1);
    bench.report_phases();
    assert_eq!(bench.mark_prepared(1), "order start 1; tell soon");
    bench.term = 4;
    assert_eq!(bench.attach(), "attach [1 Starting]");
    assert_eq!(bench.report_phases(), "");
    assert_eq!(bench.mark_running(1), "tell soon");
    assert_eq!(bench.report_phases(), "say 1 Running 200");
}

#[test]
fn only_the_leaders_link_affects_the_leader_timeout() {
    let mut bench = AttemptsBench::new();
    bench.start_with(1, OnDisconnect::Stop);
    bench.mark_prepared(1);
    bench.mark_running(1);
    bench.report_phases();
    let others = LinkId(90);
    // Losing the link to a follower does not count as losing the leader.
    bench.attempts.on_lost(bench.now, others, Millis::seconds(3));
    assert_eq!(bench.after(10), "");
    // The leader is lost, and the next one attaches before the lease ends.
    bench.detach();
    assert_eq!(bench.after(2), "");
    assert_eq!(bench.attach(), "attach [1 Running]");
    assert_eq!(bench.after(10), "");
    // Messages from a previous leader do not reset the disconnect timeout.
    bench.detach();
    assert_eq!(bench.receive_on(others, ToWorker::Attach { term: 2 }), "");
    assert_eq!(bench.after(3), "notify 1 Disconnected 50; order stop 1 50");
}
