//! Applies commands of `tidegate` to a scenario, as the server would.

use serde_json::Value;
use tidegate_planner::scenario::{PlannedPool, PlannedQuota, Scenario};
use tidegate_scheduler::resources::Tier;

/// Applies the commands in order. What a command cannot say of a new pool, such as its evictions, is as in `assumed`.
pub(super) fn apply(before: &Scenario, commands: &[String], assumed: &Scenario) -> Scenario {
    let mut scenario = before.clone();
    for command in commands {
        let args = split_args(command);
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        match args.as_slice() {
            ["tidegate", "pool", "apply", "--name", name, settings @ ..] => {
                let pool =
                    scenario.pools.iter_mut().find(|pool| pool.name == *name).expect("the pool exists");
                change_pool(pool, settings);
            }
            ["echo", file, ">", path, "&&", "tidegate", "pool", "apply", read] if path == read => {
                scenario.pools.push(new_pool(file, assumed));
            }
            ["tidegate", "quota", "set", family, limit, options @ ..] => {
                set_quota(&mut scenario, family, limit, options);
            }
            _ => panic!("unknown command: {command}"),
        }
    }
    scenario
}

/// Splits a command at spaces, except between single quotes.
fn split_args(command: &str) -> Vec<String> {
    let parts = command.split('\'').enumerate();
    let args = parts.flat_map(|(at, part)| match at % 2 {
        0 => part.split_whitespace().map(str::to_owned).collect(),
        _ => vec![part.to_owned()],
    });
    args.collect()
}

fn change_pool(pool: &mut PlannedPool, settings: &[&str]) {
    for pair in settings.chunks(2) {
        let ["--set", setting] = pair else { panic!("unknown option: {pair:?}") };
        let (key, value) = setting.split_once('=').expect("KEY=VALUE");
        let value: Value = serde_json::from_str(value).expect("a number or a list");
        let nodes = || value.as_u64().expect("a number") as u32;
        match key {
            "max_instances" => pool.max_nodes = nodes(),
            "min_instances" => pool.min_nodes = nodes(),
            "tidegate.fallbacks" => {
                pool.policy.fallbacks = serde_json::from_value(value).expect("a list of pools");
            }
            _ => panic!("unknown key: {key}"),
        }
    }
}

fn new_pool(file: &str, assumed: &Scenario) -> PlannedPool {
    let file: Value = serde_json::from_str(file).expect("a pool file");
    let text = |key: &str| file[key].as_str().expect("a text");
    let number = |key: &str| file[key].as_u64().expect("a number") as u32;
    assert_eq!((text("type"), text("location")), ("amlcompute", "local"));
    let like = assumed.pools.iter().find(|pool| pool.name == text("name")).expect("the answer's pool");
    PlannedPool {
        size: text("size").to_owned(),
        tier: serde_json::from_value(file["tier"].clone()).expect("a tier"),
        min_nodes: number("min_instances"),
        max_nodes: number("max_instances"),
        ..like.clone()
    }
}

fn set_quota(scenario: &mut Scenario, family: &str, limit: &str, options: &[&str]) {
    assert_eq!(options, ["--tier", "dedicated", "--region", "local"]);
    let vcpu = limit.parse().expect("a number of vCPU");
    let family = Some(family.to_owned());
    match scenario.quotas.iter_mut().find(|quota| quota.family == family) {
        Some(quota) => quota.vcpu = vcpu,
        None => scenario.quotas.push(PlannedQuota {
            region: String::new(),
            family,
            tier: Tier::Dedicated,
            team: None,
            vcpu,
            borrow: 0,
            lend: None,
        }),
    }
}
