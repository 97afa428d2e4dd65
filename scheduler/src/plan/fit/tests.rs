//! Each reason for a refusal, on two idle nodes in different domains.

use super::FitRefusal;
use crate::allowance::Allowance;
use crate::command::{ClientCommand, Command, Entry, Observation, Place, PlanCommand, PoolSettings, Submit};
use crate::demand::Demand;
use crate::gpus::Devices;
use crate::ids::{ContentId, NodeId, PoolId, RunId};
use crate::index::Index;
use crate::limits::Limits;
use crate::plan::{
    DrainMode, Eligibility, PlanInput, PoolConstraints, PoolInPass, PoolScenario, PoolTimeline,
};
use crate::policy::Topology;
use crate::resources::{Need, Resources, VmSize};
use crate::run_quota::{QuotaHolder, QuotaUnit, RunQuotaChange, RunQuotaKey};
use crate::state::State;
use crate::time::WallMicros;
use std::collections::BTreeSet;

const POOL: PoolId = PoolId(1);
const RUN: RunId = RunId(1);
const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];
const GONE: NodeId = NodeId(9);
const WHOLE_NODE: Resources = Resources { vcpu: 4, memory_mib: 1024, gpu_milli: 0 };

fn apply(state: &mut State, command: Command) {
    let entry = Entry { now: state.now(), wall: WallMicros(1), commands: vec![command] };
    state.apply(state.applied() + 1, &entry);
}

fn apply_request(state: &mut State, command: ClientCommand) {
    apply(state, Command::Client { key: None, command });
}

/// Returns a pool with two ready nodes and one queued run.
fn build_state() -> State {
    let mut state = State::new();
    let size =
        VmSize { name: "small".into(), family: "small".into(), capacity: WHOLE_NODE, hourly_price_micros: 0 };
    apply_request(&mut state, ClientCommand::ApplyPool(Box::new(PoolSettings::new("pool", size, 2))));

    for node in NODES {
        apply(&mut state, Command::Plan(PlanCommand::RequestNode { pool: POOL }));
        apply(&mut state, Command::Observed(Observation::NodePlaced { node, domain: node.to_string() }));
        apply(&mut state, Command::Observed(Observation::NodeReady { node, incarnation: node.0 }));
    }

    let run = Submit::new("train", Need::Part(WHOLE_NODE), ContentId([0; 32]));
    apply_request(&mut state, ClientCommand::Submit(Box::new(run)));
    state
}

fn with_scenario<T>(state: &State, ask: impl FnOnce(&PoolScenario<'_>) -> T) -> T {
    let silent = BTreeSet::new();
    let limits = Limits::default();
    let input = PlanInput {
        state,
        now: state.now(),
        wall: state.wall(),
        silent: &silent,
        drain: DrainMode::No,
        limits: &limits,
    };
    let index = Index::of(state);
    let view = PoolInPass { input: &input, id: POOL, pool: state.pool(POOL).unwrap(), nodes: index.nodes() };
    let constraints = PoolConstraints::find(&input, POOL, state.run_quota());
    let timeline = PoolTimeline::default();
    ask(&PoolScenario::new(view, &timeline, &silent, constraints.as_ref()))
}

fn fit(state: &State, members: u32, topology: Topology, nodes: &[NodeId]) -> Result<Vec<Place>, FitRefusal> {
    let demand = Demand { members, topology, ..Demand::plain(Need::Part(WHOLE_NODE)) };
    with_scenario(state, |scenario| scenario.fit(Eligibility::new(RUN, &demand), &demand, nodes))
}

#[test]
fn a_gang_gets_one_place_for_each_member() {
    let places = NODES.map(|node| Place { node, devices: Devices::NONE });
    assert_eq!(fit(&build_state(), 2, Topology::Any, &NODES), Ok(places.to_vec()));
}

#[test]
fn a_gang_larger_than_the_pool_lacks_capacity() {
    assert_eq!(fit(&build_state(), 3, Topology::Any, &NODES), Err(FitRefusal::Capacity));
}

#[test]
fn a_gang_whose_nodes_are_too_far_apart_lacks_an_arrangement() {
    assert_eq!(fit(&build_state(), 2, Topology::Required, &NODES), Err(FitRefusal::Arrangement));
}

#[test]
fn a_node_that_is_gone_is_not_reported_as_full() {
    assert_eq!(fit(&build_state(), 1, Topology::Any, &[GONE]), Err(FitRefusal::NoSuchNode));
}

#[test]
fn a_run_at_its_limit_lacks_quota() {
    let mut state = build_state();
    let key = RunQuotaKey::new("default", QuotaUnit::Vcpus, QuotaHolder::EachUser);
    let change = RunQuotaChange::new(key, Some(Allowance::capped(4)));
    apply_request(&mut state, ClientCommand::SetRunQuota(Box::new(change)));

    assert!(fit(&state, 1, Topology::Any, &NODES).is_ok());
    assert_eq!(fit(&state, 2, Topology::Any, &NODES), Err(FitRefusal::Quota));
}

#[test]
fn two_members_cannot_share_one_place() {
    let demand = Demand { members: 2, ..Demand::plain(Need::Part(WHOLE_NODE)) };
    let places = [Place { node: NODES[0], devices: Devices::NONE }; 2];
    let result = with_scenario(&build_state(), |scenario| {
        scenario.check_places(Eligibility::new(RUN, &demand), &demand, &places)
    });
    assert_eq!(result, Err(FitRefusal::Capacity));
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "does not exist")]
fn a_run_that_does_not_exist_is_a_bug() {
    let demand = Demand::plain(Need::Part(WHOLE_NODE));
    let _ = with_scenario(&build_state(), |scenario| {
        scenario.fit(Eligibility::new(RunId(9), &demand), &demand, &NODES)
    });
}
