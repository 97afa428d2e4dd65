//! Tests of the run history, with events from the scheduler's real state.

mod checkpoints;
mod copy;
mod copy_stepwise;
mod damage;
mod index;
mod life;
mod lists;
mod locks;
mod notes;
mod random;
mod random_copy;
mod retention;
mod tracking;
mod upgrade;

use std::path::Path;

use rusqlite::types::Value;
use tempfile::TempDir;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{
    ClientCommand, Command, Entry, Observation, OnDisconnect, PlanCommand, PoolSettings, QueueOrder,
    RunSelector, Scheduling, Submit,
};
use tidegate_types::event::Event;
use tidegate_types::ids::{ContentId, Fence, NodeId, PoolId, RunId, Slot};
use tidegate_types::message::{End, Report};
use tidegate_types::resources::{Need, Resources, VmSize};
use tidegate_types::time::{Millis, WallMicros};

use super::RunHistory;
use tidegate_store::{BlobStore, Digest, StoreOptions};
use tidegate_wire::artifacts::Artifacts;

/// A history on disk, and the scheduler state whose events it records.
struct HistoryFixture {
    state: State,
    folder: TempDir,
    history: Option<RunHistory>,
    events: Vec<Event>,
}

impl HistoryFixture {
    /// Starts with one pool that has one node of 64 vCPUs.
    fn new() -> Self {
        Self::of(State::new())
    }

    fn of(state: State) -> Self {
        let folder = TempDir::new().unwrap();
        let mut fixture = Self { state, folder, history: None, events: Vec::new() };
        fixture.reopen();
        let size = VmSize {
            name: "Test_D64".into(),
            family: "testD".into(),
            capacity: Resources { vcpu: 64, memory_mib: 1 << 20, gpu_milli: 0 },
            hourly_price_micros: 0,
        };
        let pool = PoolSettings::new("cpu", size, 1).with_order(QueueOrder::Fair);
        fixture.apply(vec![client(ClientCommand::ApplyPool(Box::new(pool)))]);
        fixture.apply(vec![Command::Plan(PlanCommand::RequestNode { pool: PoolId(1) })]);
        let ready = Observation::NodeReady { node: NodeId(1), incarnation: 1 };
        fixture.apply(vec![Command::Observed(ready)]);
        assert!(fixture.state.node(NodeId(1)).is_some_and(|node| node.is_ready()));
        fixture
    }

    fn history(&self) -> &RunHistory {
        self.history.as_ref().unwrap()
    }

    /// Closes and reopens the history, like a restart.
    fn reopen(&mut self) {
        self.history = None;
        self.history = Some(open(self.folder.path()));
    }

    /// Applies the next log entry to the state only.
    fn apply_to_state(&mut self, commands: Vec<Command>) -> Vec<Event> {
        let index = self.state.applied() + 1;
        let now = Millis(index * 1000);
        let changes = self.state.apply(index, &Entry { now, wall: WallMicros(index * 1_000_000), commands });
        self.events.extend(changes.events.iter().cloned());
        changes.events
    }

    /// Applies the next log entry to the state and to the history.
    fn apply(&mut self, commands: Vec<Command>) -> Vec<Event> {
        let events = self.apply_to_state(commands);
        self.history().apply(&events).unwrap();
        events
    }

    fn submit(&mut self, submit: Submit) -> RunId {
        let name = submit.name.clone();
        self.apply(vec![client(ClientCommand::Submit(Box::new(submit)))]);
        self.state.find_run("default", &name).unwrap().0
    }

    fn start(&mut self, run: RunId, element: u32) -> Fence {
        let start =
            PlanCommand::Start { slot: Slot { run, element }, node: NodeId(1), devices: Default::default() };
        self.apply(vec![Command::Plan(start)]);
        Fence::new(self.state.applied(), 0)
    }

    fn end(&mut self, fence: Fence, end: End) {
        let report = Box::new(report(fence, end));
        self.apply(vec![Command::Observed(Observation::Ended { node: NodeId(1), report })]);
    }

    fn cancel(&mut self, name: &str, element: Option<u32>) {
        self.apply(vec![client(ClientCommand::Cancel(select(name, element)))]);
    }

    fn retry(&mut self, name: &str, element: Option<u32>) {
        self.apply(vec![client(ClientCommand::Retry(select(name, element)))]);
    }

    /// Every row of every table, as text.
    fn dump(&self) -> String {
        let tables = ["applied", "runs", "tags", "attempts", "elements", "canceled", "events", "checkpoints"];
        dump(self.folder.path(), &tables)
    }
}

/// Every row of the given tables of the history in `folder`, as text.
fn dump(folder: &Path, tables: &[&str]) -> String {
    let db = rusqlite::Connection::open(folder.join("history.db")).unwrap();
    let mut dump = String::new();
    for table in tables {
        let mut rows = db.prepare(&format!("SELECT * FROM {table} ORDER BY 1, 2")).unwrap();
        let columns = rows.column_count();
        let mut rows = rows.query([]).unwrap();
        while let Some(row) = rows.next().unwrap() {
            let values: Vec<Value> = (0..columns).map(|column| row.get(column).unwrap()).collect();
            dump.push_str(&format!("{table} {values:?}\n"));
        }
    }
    dump
}

fn open(folder: &Path) -> RunHistory {
    let options = StoreOptions { durable: false, ..StoreOptions::default() };
    let blobs = BlobStore::open(folder.join("blobs"), options).unwrap();
    RunHistory::open(&folder.join("history.db"), blobs).unwrap()
}

fn client(command: ClientCommand) -> Command {
    Command::Client { key: None, command }
}

fn select(run: &str, element: Option<u32>) -> RunSelector {
    RunSelector::new("default", run).with_element(element)
}

fn submission(name: &str, count: u32, body: &str) -> Submit {
    Submit {
        name: name.into(),
        workspace: "default".into(),
        experiment: "tests".into(),
        pool: None,
        count,
        need: Need::Part(Resources { vcpu: 1, memory_mib: 0, gpu_milli: 0 }),
        priority: 50,
        scheduling: Scheduling::default(),
        retries: 1,
        on_disconnect: OnDisconnect::Continue,
        grace: Millis::seconds(10),
        digest: ContentId::from(Digest::of(body.as_bytes())),
        body: body.into(),
        settings: Default::default(),
    }
}

fn report(fence: Fence, end: End) -> Report {
    let artifacts = Artifacts { environment: "host".into(), ..Artifacts::default() };
    Report {
        fence,
        end,
        started: WallMicros(fence.index() * 1_000_000 + 5000),
        ended: WallMicros(fence.index() * 1_000_000 + 9000),
        cpu_micros: 4000,
        max_rss_kib: 2048,
        artifacts: artifacts.encode(),
        notes: vec!["a note".into()],
    }
}
