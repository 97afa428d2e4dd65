//! Executes suggested commands as a user would type them.

use super::cloud::ForecastCloud;
use crate::manual_cluster::select;
use tidegate_scheduler::command::{ClientCommand, PoolSettings, QuotaKey, RunLimits, Submit};
use tidegate_scheduler::job::RunSetting;
use tidegate_scheduler::policy::{Gang, Topology};
use tidegate_scheduler::resources::{Need, Resources, Tier};
use tidegate_scheduler::state::quota::{Allowance, Budget, Period};

/// The value after a flag.
fn after<'a>(words: &[&'a str], flag: &str) -> Option<&'a str> {
    words.iter().position(|word| *word == flag).map(|at| words[at + 1])
}

fn number<T: std::str::FromStr>(text: &str) -> T {
    text.parse().unwrap_or_else(|_| panic!("{text} is no number"))
}

/// Types one command. Returns the name of the run that it submits, if it does.
pub(crate) fn type_command(cloud: &mut ForecastCloud, command: &str) -> Option<String> {
    let words: Vec<&str> = command.split(' ').collect();
    match words[..3] {
        ["tidegate", "run", "cancel"] => cloud.ask(ClientCommand::Cancel(select(words[3], None))),
        ["tidegate", "submit", "--like"] => return Some(submit_like(cloud, &words)),
        ["tidegate", "run", "set"] => {
            let settings = vec![RunSetting::Priority(number(words[4].trim_start_matches("priority=")))];
            cloud.ask(ClientCommand::SetRun { workspace: "default".into(), run: words[3].into(), settings });
        }
        ["tidegate", "pool", "apply"] => {
            let name = after(&words, "--name").expect("a name");
            let most = after(&words, "--set").and_then(|set| set.strip_prefix("max_instances="));
            let state = cloud.world.core.state();
            let pools = state.pools().map(|(_, pool)| pool.settings.clone());
            let settings = pools.into_iter().find(|pool| pool.name == name).expect("a known pool");
            let max_instances = number(most.expect("a setting"));
            cloud.pool(PoolSettings { max_instances, ..settings });
        }
        ["tidegate", "workspace", "set"] => {
            let most = after(&words, "--max-running").map(number);
            let limits = RunLimits { max_running: most, max_open: None };
            cloud.ask(ClientCommand::SetWorkspace { workspace: words[3].into(), limits });
        }
        ["tidegate", "quota", "set"] => set_quota(cloud, &words),
        _ => panic!("unknown command: {command}"),
    }
    None
}

fn submit_like(cloud: &mut ForecastCloud, words: &[&str]) -> String {
    let before = &cloud.submitted[words[3]];
    let name = after(words, "--name").expect("a name").to_owned();
    let mut submit = Submit { name: name.clone(), ..before.clone() };
    let need = |need: &Need| match need {
        Need::Part(part) => *part,
        Need::WholeNode => Resources::default(),
    };
    for set in words.windows(2).filter(|pair| pair[0] == "--set").map(|pair| pair[1]) {
        match set.split_once('=').expect("a key and a value") {
            ("compute", pool) => submit.pool = Some(pool.into()),
            ("resources.instance_count", count) => submit.count = number(count),
            ("tidegate.topology", "any") => submit.scheduling.gang = Some(Gang { topology: Topology::Any }),
            ("resources.cpus", vcpu) => {
                submit.need = Need::Part(Resources { vcpu: number(vcpu), ..need(&submit.need) });
            }
            ("resources.memory", memory) => {
                let memory_mib = number(memory.trim_end_matches("Mi"));
                submit.need = Need::Part(Resources { memory_mib, ..need(&submit.need) });
            }
            ("resources.gpus", gpus) => {
                let gpu_milli = (number::<f64>(gpus) * 1000.0) as u32;
                submit.need = Need::Part(Resources { gpu_milli, ..need(&submit.need) });
            }
            other => panic!("unknown setting: {other:?}"),
        }
    }
    cloud.submit(submit, 86_400);
    name
}

fn set_quota(cloud: &mut ForecastCloud, words: &[&str]) {
    let text = |flag| after(words, flag).map(str::to_owned);
    let key = QuotaKey {
        region: text("--region").expect("a region"),
        family: Some(words[3].to_owned()).filter(|family| family != "all"),
        tier: if text("--tier").as_deref() == Some("dedicated") {
            Tier::Dedicated
        } else {
            Tier::LowPriority
        },
        workspace: text("--for-workspace"),
        team: text("--for-team"),
    };
    let allowance = match words[4].parse() {
        Ok(most) if key.workspace.is_some() => Allowance::capped(most),
        Ok(most) => Allowance::limited(most),
        Err(_) => {
            let budget = after(words, "--budget").and_then(|budget| budget.split_once('/'));
            Allowance {
                nominal: after(words, "--nominal").map_or(0, number),
                borrowing_limit: after(words, "--borrowing-limit").map(number),
                lending_limit: after(words, "--lending-limit").map(number),
                budget: budget.map(|(hours, period)| Budget {
                    vcpu_hours: number(hours),
                    period: [Period::Day, Period::Week, Period::Month]
                        .into_iter()
                        .find(|known| known.to_string() == period)
                        .expect("a period"),
                }),
                ..Allowance::default()
            }
        }
    };
    cloud.ask(ClientCommand::SetQuota { key, allowance: Some(allowance) });
}
