use super::*;
use crate::scenario::{HazardPhase, PlannedQuota, TeamWeight, TraceStep};
use tidegate_scheduler::resources::{Resources, Tier};

fn good() -> Scenario {
    let capacity = Resources { vcpu: 8, memory_mib: 64 << 10, gpu_milli: 1000 };
    let size = PricedSize {
        name: "A".into(),
        family: "a".into(),
        capacity,
        gpu_model: None,
        dedicated: None,
        low_priority: None,
    };
    Scenario { sizes: vec![size], pools: vec![PlannedPool::new("main", "A", 10)], ..Scenario::default() }
}

fn quota(team: Option<&str>, vcpu: u64) -> PlannedQuota {
    PlannedQuota {
        region: String::new(),
        family: None,
        tier: Tier::Dedicated,
        team: team.map(str::to_owned),
        vcpu,
        borrow: 0,
        lend: None,
    }
}

type Break = fn(&mut Scenario);

/// Changes that make a good scenario wrong, with the message.
const WRONG: [(Break, &str); 16] = [
    (|all| all.pools.clear(), "pools: has 0 pools; give 1 to 1000"),
    (|all| all.pools[0].size = "B".into(), "pools[0].size: no size B in `sizes`; there are: A"),
    (|all| all.pools[0].max_nodes = 0, "pools[0].max_nodes: is 0; give 1 to 100000"),
    (|all| all.pools[0].min_nodes = 11, "pools[0].min_nodes: is 11, which is more than `max_nodes`, 10"),
    (|all| all.pools.push(all.pools[0].clone()), "pools[1].name: main is there already; choose another name"),
    (
        |all| all.pools[0].boot = Spread(vec![]),
        "pools[0].boot: gives no spread; list times from the shortest to the longest",
    ),
    (
        |all| all.pools[0].idle = Millis(1 << 50),
        "pools[0].idle: is longer than ten years; is it in milliseconds?",
    ),
    (|all| all.pools[0].policy.fallbacks.push("x".into()), "pools[0].policy.fallbacks: there is no pool x"),
    (
        |all| all.sizes[0].capacity.gpu_milli = 500,
        "sizes[0].capacity.gpu_milli: is 500; give whole GPUs in thousandths, up to 16000",
    ),
    (
        |all| all.sizes[0].dedicated = Some(u64::MAX),
        "sizes[0].dedicated: is more than a million dollars an hour; is it in millionths of a dollar?",
    ),
    (|all| all.seeds.count = 0, "seeds.count: is 0; give 1 to 10000"),
    (
        |all| (all.length, all.warm_up) = (Some(Millis(5)), Millis(5)),
        "length: ends before `warm_up`; make it longer",
    ),
    (
        |all| all.quotas = vec![quota(None, 8), quota(None, 9)],
        "quotas[1]: the same vCPU have a quota already; keep one",
    ),
    (
        |all| all.quotas = vec![quota(None, 8), quota(Some("a"), 9)],
        "quotas[0].vcpu: is 8, but the quotas of its teams are 9 together",
    ),
    (
        |all| all.teams = vec![TeamWeight { team: "a".into(), weight: 1001 }],
        "teams[0].weight: is 1001; give 0 to 1000",
    ),
    (
        |all| all.pools[0].breaks_after = Some(Millis(3)),
        "pools[0].breaks_after: is 3 ms; a mean time is at least 1.0 s",
    ),
];

#[test]
fn an_invalid_field_is_reported_with_a_fix() {
    assert_eq!(good().check(), Ok(()));
    for (change, message) in WRONG {
        let mut scenario = good();
        change(&mut scenario);
        assert_eq!(scenario.check().expect_err(message).to_string(), message);
    }
}

#[test]
fn invalid_eviction_settings_are_reported_with_a_fix() {
    let hour = Millis::seconds(3600);
    let evictions = [
        (Evictions::Exponential { mean: Millis(0) }, "mean: is 0 ms; a mean time is at least 1.0 s"),
        (
            Evictions::Piecewise { phases: vec![HazardPhase { from: hour, mean: None }] },
            "phases: must begin `from` 0 and be in the order of time",
        ),
        (Evictions::Shocks { name: "s".into(), every: hour, percent: 101 }, "percent: is 101; give 1 to 100"),
        (
            Evictions::Trace {
                steps: vec![TraceStep { from: Millis(0), available: 1 }],
                length: hour,
                times: 0,
                begins: None,
            },
            "times: is 0; give 1 or more",
        ),
    ];
    for (one, message) in evictions {
        let mut scenario = good();
        scenario.pools[0].evictions = vec![one];
        let message = format!("pools[0].evictions[0].{message}");
        assert_eq!(scenario.check().expect_err(&message).to_string(), message);
    }
}
