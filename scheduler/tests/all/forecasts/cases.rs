//! The situations of the table. Each ends with a run `mine` that waits.

use super::cloud::{FAST, ForecastCloud, ProviderBehaviour, fast};
use crate::manual_cluster::{limit, pool, quota, run, vcpu};
use tidegate_scheduler::command::{
    After, ClientCommand, DependsOn, PoolSettings, QueueOrder, QuotaKey, RunLimits, Scheduling, Submit,
};
use tidegate_scheduler::policy::{Backfill, Gang, PoolPolicy, Preemption, Topology};
use tidegate_scheduler::resources::{Need, Resources, VmSize};
use tidegate_scheduler::state::quota::{Allowance, Budget, Period};
use tidegate_scheduler::time::Millis;

pub(super) struct WaitCase {
    pub(super) name: &'static str,
    pub(super) make: fn(&mut ForecastCloud),
    /// What the explanation must say.
    pub(super) expected: &'static [&'static str],
    /// What it must not say.
    pub(super) omits: &'static [&'static str],
}

const fn case(
    name: &'static str,
    expected: &'static [&'static str],
    omits: &'static [&'static str],
    make: fn(&mut ForecastCloud),
) -> WaitCase {
    WaitCase { name, make, expected, omits }
}

pub(super) const LONG: u64 = 86_400;

pub(super) fn whole(name: &str) -> Submit {
    run(name, 1, Need::WholeNode)
}

fn on(pool: &str, submit: Submit) -> Submit {
    Submit { pool: Some(pool.into()), ..submit }
}

fn of_team(team: &str, submit: Submit) -> Submit {
    let scheduling = submit.scheduling.with_team(Some(team.into()));
    Submit { scheduling, ..submit }
}

fn expecting(seconds: u64, submit: Submit) -> Submit {
    let scheduling = submit.scheduling.with_expected_time(Some(Millis::seconds(seconds)));
    Submit { scheduling, ..submit }
}

fn gang(members: u32, topology: Topology, name: &str) -> Submit {
    let scheduling = Scheduling::default().with_gang(Some(Gang::new(topology)));
    Submit { scheduling, ..run(name, members, Need::WholeNode) }
}

fn after(name: &str, on: DependsOn, submit: Submit) -> Submit {
    let after = vec![After::new(name, on)];
    Submit { scheduling: submit.scheduling.with_after(after), ..submit }
}

fn with_policy(policy: PoolPolicy, settings: PoolSettings) -> PoolSettings {
    settings.with_policy(policy)
}

fn gpu_pool(name: &str, max: u32) -> PoolSettings {
    let capacity = Resources { vcpu: 8, memory_mib: 65_536, gpu_milli: 2000 };
    let size =
        VmSize { name: "Test_NC8".into(), family: "testNC".into(), capacity, hourly_price_micros: 3_060_000 };
    FAST.of(pool(name, 8, 0, max).with_size(size))
}

fn racks(max: u32, idle: u64) -> PoolSettings {
    let idle_time_before_scale_down = Millis::seconds(idle);
    let provider = ProviderBehaviour { domains: 2, ..FAST };
    provider.of(pool("main", 4, 0, max).with_idle_time_before_scale_down(idle_time_before_scale_down))
}

fn max_running(cloud: &mut ForecastCloud, max: u32) {
    let limits = RunLimits::default().with_max_running(Some(max));
    cloud.execute(ClientCommand::SetWorkspace { workspace: "default".into(), limits });
}

fn set_quota(cloud: &mut ForecastCloud, key: QuotaKey, allowance: Allowance) {
    cloud.execute(ClientCommand::SetQuota { key, allowance: Some(allowance) });
}

/// Runs of these lengths end one after another on a pool of one node.
pub(super) fn history(cloud: &mut ForecastCloud, lengths: &[u64]) {
    cloud.pool(fast("main", 1));
    for (at, length) in lengths.iter().enumerate() {
        cloud.submit(whole(&format!("before-{at}")), *length);
        cloud.seconds(length + 1);
    }
}

/// A pool of one node on which `busy` runs, which takes `length` seconds and says so.
fn one_busy(cloud: &mut ForecastCloud, length: u64) {
    cloud.pool(fast("main", 1));
    cloud.submit(expecting(length, whole("busy")), length);
    cloud.seconds(1);
}

fn after_short_run(cloud: &mut ForecastCloud, waited: u64) {
    history(cloud, &[1]);
    cloud.submit(whole("train"), 30);
    cloud.seconds(waited);
    cloud.submit(whole("mine"), LONG);
}

fn submit_known_and_unknown(cloud: &mut ForecastCloud, known: u64, unknown: u64) {
    cloud.pool(fast("main", 2));
    cloud.submit(expecting(known, whole("known")), known);
    cloud.submit(whole("unknown"), unknown);
    cloud.seconds(1);
    cloud.submit(whole("mine"), LONG);
}

fn one_budget(cloud: &mut ForecastCloud, vcpu_hours: u64) {
    let budget = Some(Budget::new(vcpu_hours, Period::Day));
    set_quota(cloud, quota(Some("default")), Allowance { budget, ..Allowance::default() });
}

pub(super) const CASES: &[WaitCase] = &[
    case(
        "a long run after a short one",
        &["longer than every run before it", "(train is there)"],
        &["about"],
        |cloud| {
            after_short_run(cloud, 5);
        },
    ),
    case("a long run that has just started", &["run train", "take much longer"], &[], |cloud| {
        after_short_run(cloud, 0)
    }),
    case("a long run that is nearly over", &["longer than every run before it"], &["about"], |cloud| {
        after_short_run(cloud, 25);
    }),
    case("two runs have outlived all before them", &["runs busy-a and busy-b"], &["about"], |cloud| {
        history(cloud, &[1, 2]);
        cloud.pool(fast("main", 2));
        cloud.submit(whole("busy-a"), 40);
        cloud.submit(whole("busy-b"), 60);
        cloud.seconds(10);
        cloud.submit(whole("mine"), LONG);
    }),
    case("a run that is later than it said", &["longer than its `tidegate.expected_time`"], &[], |cloud| {
        cloud.pool(fast("main", 1));
        cloud.submit(expecting(10, whole("late")), 60);
        cloud.seconds(20);
        cloud.submit(whole("mine"), LONG);
    }),
    case(
        "instances whose racks differ",
        &["must run in one domain", "in different domains"],
        &["day", "grow to"],
        |cloud| {
            cloud.pool(racks(2, 3));
            cloud.submit(gang(2, Topology::Required, "mine"), LONG);
            cloud.seconds(1);
        },
    ),
    case(
        "instances whose racks differ, and nodes that stay long",
        &["must run in one domain"],
        &["day", "grow to"],
        |cloud| {
            cloud.pool(racks(2, 120));
            cloud.submit(gang(2, Topology::Required, "mine"), LONG);
            cloud.seconds(2);
        },
    ),
    case(
        "a third node would not be near either",
        &["must run in one domain"],
        &["day", "grow to"],
        |cloud| {
            cloud.pool(ProviderBehaviour { domains: 3, ..FAST }.of(racks(3, 3)));
            cloud.submit(gang(2, Topology::Required, "mine"), LONG);
            cloud.seconds(1);
        },
    ),
    case(
        "one run is known, another may end at any moment",
        &["in 60 minutes at the latest, sooner if run unknown ends"],
        &["about"],
        |cloud| {
            submit_known_and_unknown(cloud, 3600, 10);
        },
    ),
    case(
        "the known run ends first",
        &["20 seconds at the latest, sooner if run unknown ends"],
        &["about"],
        |cloud| {
            submit_known_and_unknown(cloud, 21, 300);
        },
    ),
    case(
        "the end of an unknown run lets a gang go first",
        &["take much longer"],
        &["at the latest"],
        |cloud| {
            cloud.pool(fast("main", 4));
            cloud.submit(expecting(600, whole("known")), 600);
            for (name, seconds) in [("short", 100), ("long", LONG), ("other", LONG)] {
                cloud.submit(whole(name), seconds);
            }
            cloud.seconds(1);
            cloud.submit(gang(2, Topology::Any, "pair"), LONG);
            cloud.submit(whole("mine"), LONG);
        },
    ),
    case(
        "nothing is known",
        &["at any moment, or take much longer: it waits for run unknown"],
        &["about"],
        |cloud| {
            cloud.pool(fast("main", 1));
            cloud.submit(whole("unknown"), 45);
            cloud.seconds(1);
            cloud.submit(whole("mine"), LONG);
        },
    ),
    case(
        "another team has the lower share",
        &["one is ahead of it", "team b has 0%; team a has 100%", "number 2 of 2"],
        &[],
        |cloud| {
            cloud.pool(fast("main", 1));
            cloud.submit(of_team("a", expecting(8, whole("first"))), 8);
            cloud.seconds(1);
            cloud.submit(of_team("a", whole("mine")), LONG);
            cloud.submit(of_team("b", expecting(8, whole("theirs"))), 8);
        },
    ),
    case("the own team has the lower share", &["number 1 of 2"], &["ahead of it", "share"], |cloud| {
        cloud.pool(fast("main", 1));
        cloud.submit(of_team("b", expecting(8, whole("first"))), 8);
        cloud.seconds(1);
        cloud.submit(of_team("b", expecting(8, whole("theirs"))), 8);
        cloud.submit(of_team("a", whole("mine")), LONG);
    }),
    case(
        "two teams have lower shares",
        &["2 are ahead of it", "team b has 0%, team c has 0%; team a has 100%"],
        &[],
        |cloud| {
            cloud.pool(fast("main", 1));
            cloud.submit(of_team("a", expecting(8, whole("first"))), 8);
            cloud.seconds(1);
            cloud.submit(of_team("a", whole("mine")), LONG);
            cloud.submit(of_team("b", expecting(8, whole("theirs"))), 8);
            cloud.submit(of_team("c", expecting(9, whole("others"))), 9);
        },
    ),
    case("an idle pool that has never booted a node", &["run it on pool other"], &["60 seconds"], |cloud| {
        one_busy(cloud, 40);
        cloud.pool(fast("other", 1));
        cloud.submit(on("main", whole("mine")), LONG);
    }),
    case("the first node of a slow provider", &["30 seconds"], &["60 seconds"], |cloud| {
        cloud.pool(ProviderBehaviour { boot_ms: 30_000, ..FAST }.of(pool("main", 4, 0, 1)));
        cloud.submit(whole("mine"), LONG);
    }),
    case(
        "a node has been booting for a while",
        &["has been booting for 10 seconds", "20 seconds"],
        &[],
        |cloud| {
            cloud.pool(ProviderBehaviour { boot_ms: 30_000, ..FAST }.of(pool("main", 4, 0, 1)));
            cloud.submit(whole("mine"), LONG);
            cloud.seconds(10);
        },
    ),
    case(
        "a higher priority stops a run",
        &["give it high priority; this stops run theirs, which is queued again"],
        &[],
        |cloud| {
            let policy = PoolPolicy::default().with_preemption(Preemption::Bands);
            cloud.pool(with_policy(policy, fast("main", 1)));
            cloud.submit(whole("theirs"), 300);
            cloud.seconds(1);
            cloud.submit(whole("mine"), LONG);
        },
    ),
    case(
        "a higher priority takes the node that is kept for a gang",
        &["high priority; run gang starts later then"],
        &[],
        |cloud| {
            cloud.pool(fast("main", 2));
            cloud.submit(expecting(60, whole("long")), 60);
            cloud.submit(expecting(5, whole("short")), 5);
            cloud.submit(expecting(60, gang(2, Topology::Any, "gang")), 60);
            cloud.seconds(10);
            cloud.submit(expecting(3600, whole("mine")), 3600);
        },
    ),
    case(
        "a pool out of stock whose runs move on",
        &["pool cheap could get no node", "pool main"],
        &[],
        |cloud| {
            let policy = PoolPolicy::default().with_fallbacks(vec!["main".into()]);
            cloud.pool(ProviderBehaviour { boot_ms: 20_000, ..FAST }.of(pool("main", 4, 0, 1)));
            cloud
                .pool(with_policy(policy, ProviderBehaviour { stock: 0, ..FAST }.of(pool("cheap", 4, 0, 4))));
            cloud.submit(on("cheap", whole("mine")), LONG);
            cloud.seconds(2);
        },
    ),
    case(
        "a dependency while the pool may grow",
        &["once run clean has completed"],
        &["nothing free", "no node", "longer than"],
        |cloud| {
            cloud.pool(fast("main", 2));
            cloud.submit(expecting(20, whole("clean")), 20);
            cloud.seconds(1);
            cloud.submit(after("clean", DependsOn::Completed, whole("mine")), LONG);
        },
    ),
    case(
        "a dependency on a full pool",
        &["once run clean has completed", "max_instances = 1"],
        &[],
        |cloud| {
            cloud.pool(fast("main", 1));
            cloud.submit(expecting(20, whole("clean")), 20);
            cloud.seconds(1);
            cloud.submit(after("clean", DependsOn::Completed, whole("mine")), LONG);
        },
    ),
    case(
        "a gang in a workspace with room for one",
        &[
            "1 element runs in workspace default, and 2 may run at once; the 2 instances of this run start together",
        ],
        &["nothing free"],
        |cloud| {
            cloud.pool(fast("main", 9));
            max_running(cloud, 2);
            cloud.submit(expecting(30, whole("one")), 30);
            cloud.seconds(1);
            cloud.submit(gang(2, Topology::Any, "mine"), LONG);
        },
    ),
    case(
        "a workspace that runs as much as it may",
        &["2 elements run in workspace default, and 2 may run at once"],
        &["nothing free", "start together"],
        |cloud| {
            cloud.pool(fast("main", 9));
            max_running(cloud, 2);
            cloud.submit(expecting(30, run("two", 2, vcpu(1))), 30);
            cloud.seconds(1);
            cloud.submit(run("mine", 1, vcpu(1)), LONG);
        },
    ),
    case("a budget for a run of a minute", &["raise the budget", "to 2 vCPU-hours"], &["to 5 "], |cloud| {
        cloud.pool(fast("main", 9));
        one_budget(cloud, 1);
        cloud.submit(expecting(1800, whole("spent")), 1800);
        cloud.seconds(1200);
        cloud.submit(expecting(60, whole("mine")), 60);
    }),
    case("GPU nodes for a run that needs none", &["grow to 2 nodes"], &["pool gpus"], |cloud| {
        one_busy(cloud, 300);
        cloud.pool(gpu_pool("gpus", 1));
        cloud.submit(on("main", whole("mine")), LONG);
    }),
    case("GPU nodes for a run that needs one", &["run it on pool gpus-2"], &[], |cloud| {
        cloud.pool(gpu_pool("gpus", 1));
        cloud.pool(gpu_pool("gpus-2", 1));
        let gpu = Need::Part(Resources { vcpu: 1, memory_mib: 0, gpu_milli: 2000 });
        cloud.submit(on("gpus", expecting(300, run("busy", 1, gpu))), 300);
        cloud.seconds(1);
        cloud.submit(on("gpus", run("mine", 1, gpu)), LONG);
    }),
    case(
        "a full pool",
        &["(busy is there)", "grow to 2 nodes", "in about 59 seconds"],
        &["60 seconds"],
        |cloud| {
            one_busy(cloud, 60);
            cloud.submit(whole("mine"), LONG);
        },
    ),
    case("a full pool of two nodes", &["2 ready nodes", "grow to 3 nodes"], &[], |cloud| {
        cloud.pool(fast("main", 2));
        cloud.submit(expecting(90, run("busy", 2, Need::WholeNode)), 90);
        cloud.seconds(5);
        cloud.submit(whole("mine"), LONG);
    }),
    case("one run is ahead", &["one is ahead of it", "number 2 of 2"], &["share"], |cloud| {
        one_busy(cloud, 30);
        cloud.submit(expecting(30, whole("next")), 30);
        cloud.submit(whole("mine"), LONG);
    }),
    case("an array is ahead", &["3 are ahead of it"], &[], |cloud| {
        one_busy(cloud, 10);
        cloud.submit(expecting(10, run("array", 3, Need::WholeNode)), 10);
        cloud.submit(whole("mine"), LONG);
    }),
    case(
        "quota of the region is used",
        &["4 of 4 are used", "raise the quota"],
        &["max_instances"],
        |cloud| {
            cloud.pool(fast("main", 9));
            cloud.execute(limit(Some(4)));
            cloud.submit(expecting(60, whole("busy")), 60);
            cloud.seconds(1);
            cloud.submit(whole("mine"), LONG);
        },
    ),
    case(
        "quota of the workspace is used",
        &["workspace default", "raise the quota"],
        &["max_instances"],
        |cloud| {
            cloud.pool(fast("main", 9));
            set_quota(cloud, quota(Some("default")), Allowance::capped(4));
            cloud.submit(expecting(60, whole("busy")), 60);
            cloud.seconds(1);
            cloud.submit(whole("mine"), LONG);
        },
    ),
    case(
        "two quotas and the pool are full",
        &["grow to 2 nodes, and raise the quota", "max_instances = 1"],
        &[],
        |cloud| {
            one_busy(cloud, 60);
            cloud.execute(limit(Some(4)));
            set_quota(cloud, quota(Some("default")), Allowance::capped(4));
            cloud.submit(whole("mine"), LONG);
        },
    ),
    case("a team that keeps its quota for itself", &["borrow from team vision"], &[], |cloud| {
        for team in ["nlp", "vision"] {
            cloud.pool(fast(team, 9).with_team(Some(team.into())));
        }
        cloud.execute(limit(Some(16)));
        for (team, lending_limit) in [("nlp", None), ("vision", Some(0))] {
            let key = quota(Some("default")).with_team(Some(team.into()));
            set_quota(cloud, key, Allowance { nominal: 8, lending_limit, ..Allowance::default() });
        }
        cloud.submit(on("nlp", run("busy", 2, Need::WholeNode)), 100);
        cloud.seconds(1);
        cloud.submit(on("nlp", whole("mine")), LONG);
    }),
    case(
        "a gang lacks one node",
        &["its 3 instances must start together", "so one is missing", "with 2 instances"],
        &[],
        |cloud| {
            cloud.pool(fast("main", 3).with_min_instances(3));
            cloud.submit(expecting(60, whole("busy")), 60);
            cloud.submit(gang(3, Topology::Any, "mine"), LONG);
            cloud.seconds(5);
        },
    ),
    case(
        "a gang waits for two runs of unknown length",
        &["runs one and two", "at any moment"],
        &[],
        |cloud| {
            cloud.pool(fast("main", 2));
            cloud.submit(whole("one"), 20);
            cloud.submit(whole("two"), 30);
            cloud.seconds(1);
            cloud.submit(gang(2, Topology::Any, "mine"), LONG);
        },
    ),
    case("part of a node is free", &["it needs 3 vCPU", "ask for 2 vCPU"], &[], |cloud| {
        cloud.pool(fast("main", 1));
        cloud.submit(expecting(60, run("half", 1, vcpu(2))), 60);
        cloud.seconds(1);
        cloud.submit(run("mine", 1, vcpu(3)), LONG);
    }),
    case("a part of a GPU is free", &["it needs 1 vCPU, 2 GPU"], &["ask for"], |cloud| {
        cloud.pool(gpu_pool("gpus", 1));
        let gpus = |gpu_milli| Need::Part(Resources { vcpu: 1, memory_mib: 0, gpu_milli });
        cloud.submit(expecting(60, run("half", 1, gpus(500))), 60);
        cloud.seconds(1);
        cloud.submit(run("mine", 1, gpus(2000)), LONG);
    }),
    case(
        "a run that was preempted is ahead",
        &["2 are ahead of it", "take much longer: it waits for run patient"],
        &[],
        |cloud| {
            let policy = PoolPolicy::default().with_preemption(Preemption::Bands);
            cloud.pool(with_policy(policy, fast("main", 1)));
            cloud.submit(Submit { priority: 25, ..whole("patient") }, 5);
            cloud.seconds(1);
            cloud.submit(Submit { priority: 25, ..whole("mine") }, LONG);
            cloud.submit(expecting(60, Submit { priority: 75, ..whole("urgent") }), 60);
            cloud.submit(expecting(60, Submit { priority: 75, ..whole("urgent-2") }), 60);
            cloud.seconds(5);
        },
    ),
    case(
        "a pool out of stock without a fallback",
        &["could not get a node", "the pool gets no VM now"],
        &["1 times", "two times"],
        |cloud| {
            cloud.pool(ProviderBehaviour { stock: 0, ..FAST }.of(pool("main", 4, 0, 4)));
            cloud.submit(whole("mine"), LONG);
            cloud.seconds(1);
        },
    ),
    case("a pool out of stock, and another pool", &["run it on pool other"], &["1 times"], |cloud| {
        cloud.pool(ProviderBehaviour { stock: 0, ..FAST }.of(pool("main", 4, 0, 4)));
        cloud.pool(fast("other", 4));
        cloud.submit(on("main", whole("mine")), LONG);
        cloud.seconds(8);
    }),
    case("a node is kept for a gang", &["is reserved for run gang"], &[], |cloud| {
        cloud.pool(fast("main", 2));
        cloud.submit(expecting(100, whole("long")), 100);
        cloud.submit(expecting(5, whole("short")), 5);
        cloud.submit(expecting(50, gang(2, Topology::Any, "gang")), 50);
        cloud.seconds(10);
        cloud.submit(expecting(200, whole("mine")), 200);
    }),
    case("a pool in strict order", &["one is ahead of it"], &["share"], |cloud| {
        cloud.pool(fast("main", 1).with_order(QueueOrder::Strict));
        cloud.submit(of_team("a", expecting(20, whole("busy"))), 20);
        cloud.seconds(1);
        cloud.submit(of_team("a", expecting(20, Submit { priority: 60, ..whole("next") })), 20);
        cloud.submit(of_team("b", whole("mine")), LONG);
    }),
    case("conservative backfill", &["2 are ahead of it"], &[], |cloud| {
        let policy = PoolPolicy::default().with_backfill(Backfill::Conservative);
        cloud.pool(with_policy(policy, fast("main", 1)));
        for name in ["busy", "next", "after-next"] {
            cloud.submit(expecting(15, whole(name)), 15);
        }
        cloud.seconds(1);
        cloud.submit(whole("mine"), LONG);
    }),
    case("no backfill", &["one is ahead of it"], &[], |cloud| {
        let policy = PoolPolicy::default().with_backfill(Backfill::None);
        cloud.pool(with_policy(policy, fast("main", 1)));
        cloud.submit(expecting(20, whole("busy")), 20);
        cloud.submit(expecting(25, whole("next")), 25);
        cloud.seconds(1);
        cloud.submit(whole("mine"), LONG);
    }),
    case("a low priority behind a high one", &["one is ahead of it"], &[], |cloud| {
        one_busy(cloud, 20);
        cloud.submit(Submit { priority: 25, ..whole("mine") }, LONG);
        cloud.submit(expecting(20, Submit { priority: 75, ..whole("urgent") }), 20);
    }),
    case("a silent node", &["1 node of pool main is silent"], &["1 nodes"], |cloud| {
        one_busy(cloud, 5);
        let (node, _) = cloud.world.attempt_of("busy");
        cloud.seconds(6);
        cloud.silent.push(node);
        cloud.seconds(5);
        cloud.submit(whole("mine"), LONG);
    }),
    case("a chain of two runs", &["once run second has ended in any way"], &[], |cloud| {
        cloud.pool(fast("main", 4));
        cloud.submit(expecting(20, whole("first")), 20);
        cloud.submit(after("first", DependsOn::Completed, expecting(20, whole("second"))), 20);
        cloud.seconds(1);
        cloud.submit(after("second", DependsOn::Ended, whole("mine")), LONG);
    }),
    case("a dependency on any end", &["once run first has ended in any way"], &["nothing free"], |cloud| {
        cloud.pool(fast("main", 4));
        cloud.submit(expecting(20, whole("first")), 20);
        cloud.seconds(1);
        cloud.submit(after("first", DependsOn::Ended, whole("mine")), LONG);
    }),
    case("twelve runs of ten seconds have ended", &["about"], &["longer"], |cloud| {
        history(cloud, &[10; 12]);
        cloud.submit(whole("busy"), 10);
        cloud.seconds(2);
        cloud.submit(whole("mine"), LONG);
    }),
    case("three runs of ten seconds have ended", &["but it may take much longer"], &[], |cloud| {
        history(cloud, &[10; 3]);
        cloud.submit(whole("busy"), 10);
        cloud.seconds(2);
        cloud.submit(whole("mine"), LONG);
    }),
    case("a budget that is used up", &["the budget of", "is used up"], &[], |cloud| {
        cloud.pool(fast("main", 9));
        one_budget(cloud, 1);
        cloud.submit(expecting(1500, whole("spent")), 1500);
        cloud.seconds(1000);
        cloud.submit(expecting(3600, whole("mine")), 3600);
    }),
];
