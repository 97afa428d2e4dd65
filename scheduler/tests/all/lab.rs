//! A lab that shares its own GPU servers between teams and people.

mod bookings;
mod build_tools;
mod children;
mod device_guarantees;
mod devices;
mod elastic;
mod endless_runs;
mod exclusive_gpus;
mod explained_resources;
mod explanations;
mod gpu_failures;
mod guarantees;
mod held_limits;
mod limits;
mod lost_rights;
mod machine_choices;
mod main_reasons;
mod milestones;
mod notifications;
mod optional_gpus;
mod outdated_agents;
mod owners;
mod partitions;
mod personal_bookings;
mod pool_rules;
mod repairs;
mod reverted_policies;
mod shares;
mod stops;
mod support;
mod unconfined;
mod waits;

use crate::manual_cluster::{ManualCluster, run};
use tidegate_scheduler::access::{AccessRole, Requester, Roles, UserChange};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::{ContentId, NodeId};
use tidegate_scheduler::job::Submit;
use tidegate_scheduler::machine::{Admits, JoinToken, JoiningMachine};
use tidegate_scheduler::message::End;
use tidegate_scheduler::policy::{Gang, Preemption};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit, RunQuotaChange, RunQuotaKey};
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Outcome, Refusal};

const A100: &str = "NVIDIA A100-SXM4-80GB";
const RTX: &str = "NVIDIA GeForce RTX 4090";

/// Creates the pool `lab` from servers with 32 vCPUs and these GPUs, and the contributors ann, ben and cem.
fn create_lab(servers: &[(u32, &str)]) -> ManualCluster {
    let mut cluster = ManualCluster::new();
    let id = ContentId([7; 32]);
    let admits = Admits::Workers { workspace: "default".into(), pool: "lab".into(), node: None };
    let token = JoinToken { admits, expires: WallMicros(u64::MAX), uses: 9 };
    cluster.execute(ClientCommand::AddJoinToken { id, token }).unwrap();
    for (number, (gpus, model)) in (1..).zip(servers) {
        let machine = JoiningMachine {
            token: id,
            name: format!("m{number}"),
            key: ContentId([number; 32]),
            capacity: Resources { vcpu: 32, memory_mib: 65_536, gpu_milli: gpus * 1000 },
            labels: [("gpu".to_owned(), (*model).to_owned())].into(),
        };
        cluster.execute(ClientCommand::JoinMachine(Box::new(machine))).unwrap();
        cluster.boot(NodeId(number.into()));
        cluster.run_effects();
    }
    for (token, name) in (1..).zip(["ann", "ben", "cem"]) {
        add_user(&mut cluster, name, token);
    }
    cluster
}

fn add_user(cluster: &mut ManualCluster, name: &str, token: u8) {
    let user = UserChange::Add {
        name: name.into(),
        token: ContentId([token; 32]),
        roles: Roles { cluster: Some(AccessRole::Contributor), ..Roles::default() },
        requests_per_second: None,
        unix_user: None,
        lifetime: None,
    };
    cluster.execute(ClientCommand::ChangeUser(user)).unwrap();
}

/// Builds a job of one run. `owner` is a user, or `user@team`.
fn build_job(name: &str, owner: &str, gpus: u32) -> Submit {
    let (user, team) =
        owner.split_once('@').map_or((owner, None), |(user, team)| (user, Some(team.to_owned())));
    let mut job = run(name, 1, Need::Part(Resources { vcpu: 0, memory_mib: 0, gpu_milli: gpus * 1000 }));
    job.settings.owner = Some(user.into());
    job.scheduling.team = team;
    job
}

fn build_array(name: &str, owner: &str, count: u32) -> Submit {
    let mut job = build_job(name, owner, 1);
    job.count = count;
    job
}

fn build_gang(name: &str, owner: &str, members: u32, gpus: u32) -> Submit {
    let mut job = build_job(name, owner, gpus);
    job.count = members;
    job.scheduling.gang = Some(Gang::default());
    job
}

fn execute_as(cluster: &mut ManualCluster, user: &str, command: ClientCommand) -> Result<Outcome, Refusal> {
    let result =
        cluster.execute(command.requested_by(Some(Requester { user: user.into(), from: String::new() })));
    cluster.check();
    result
}

fn try_submit(cluster: &mut ManualCluster, job: Submit) -> Result<Outcome, Refusal> {
    let user = job.settings.owner.clone().unwrap();
    execute_as(cluster, &user, ClientCommand::Submit(Box::new(job)))
}

fn submit(cluster: &mut ManualCluster, job: Submit) {
    try_submit(cluster, job).unwrap();
}

fn set_quota(cluster: &mut ManualCluster, unit: QuotaUnit, holder: QuotaHolder, allowance: Allowance) {
    let change = RunQuotaChange::new(RunQuotaKey::new("default", unit, holder), Some(allowance));
    execute_as(cluster, "admin", ClientCommand::SetRunQuota(Box::new(change))).unwrap();
}

fn set_preemption(cluster: &mut ManualCluster, preemption: Preemption) {
    let mut settings = cluster.core.state().pools().next().unwrap().1.settings.clone();
    settings.policy.preemption = preemption;
    settings.size.capacity = Resources::default();
    cluster.execute(ClientCommand::ApplyMachinePool(Box::new(settings))).unwrap();
}

/// Lists the run of each attempt that is, or is not, stopping, sorted by name.
fn list_attempts(cluster: &ManualCluster, is_stopping: bool) -> Vec<String> {
    let state = cluster.core.state();
    let attempts = state.attempts().filter(|(_, attempt)| attempt.stopping.is_some() == is_stopping);
    let mut names: Vec<_> =
        attempts.map(|(_, attempt)| state.run(attempt.slot.run).unwrap().name.to_string()).collect();
    names.sort();
    names
}

fn count_running(cluster: &ManualCluster, name: &str) -> usize {
    list_attempts(cluster, false).iter().filter(|run| *run == name).count()
}

fn complete(cluster: &mut ManualCluster, name: &str) {
    let (node, fence) = cluster.attempt_of(name);
    cluster.end(node, fence, End::Succeeded);
    cluster.check();
}

/// Lets preemptions play out for two minutes, with victims that stop at once.
fn settle(cluster: &mut ManualCluster) {
    for _ in 0..12 {
        cluster.end_stopped();
        cluster.advance(Millis::seconds(10));
    }
    cluster.check();
}
