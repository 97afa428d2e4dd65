//! An answer shows what was asked for, advises only what helps, and names what it cannot know.

use tidegate_planner::question::Answer;
use tidegate_planner::scenario::{PlannedPool, PlannedQuota, Scenario};
use tidegate_scheduler::resources::Tier;

use super::{cluster, jobs, query};

fn query_with(question: &str, change: impl FnOnce(&mut Scenario)) -> Answer {
    let mut scenario = cluster();
    scenario.seeds.count = 2;
    change(&mut scenario);
    query(question, &scenario, &jobs()).expect("the question can be asked")
}

#[test]
fn the_table_and_the_summary_show_the_requested_metric() {
    let answer = query_with("average wait < 10 minutes for team vision", |_| {});
    assert_eq!(answer.table()[0][1], "mean wait for team vision");
    assert!(
        answer.sentence.contains("runs of team vision start within")
            && answer.sentence.ends_with("on average.")
    );
    assert!(answer.best.expect("nodes").figures.asked[0].seconds.p95 < 600.0);
}

#[test]
fn the_low_priority_search_adds_nodes_if_the_pool_is_too_small() {
    let answer = query_with("how much low-priority, p90 delay < 2h", |scenario| {
        scenario.pools[0].min_nodes = 0;
        scenario.pools[0].max_nodes = 2;
    });
    let nodes: u32 =
        answer.best.expect("more nodes keep it").scenario.pools.iter().map(|pool| pool.max_nodes).sum();
    assert!(nodes > 5, "{nodes}");
}

#[test]
fn a_non_binding_quota_gets_no_increase_request() {
    let roomy = query_with("+8 vcpu of standardDSv3Family", |scenario| scenario.quotas[0].vcpu = 200);
    assert!(roomy.to_string().contains("This quota is not the bottleneck"));
    let best = roomy.best.expect("one more node helps");
    assert_eq!((best.quota_requests.len(), best.commands.len()), (0, 1), "{:?}", best.commands);
    let narrow = query_with("+8 vcpu of standardDSv3Family", |scenario| {
        scenario.pools[0].min_nodes = 0;
        scenario.quotas.push(PlannedQuota { family: None, ..scenario.quotas[0].clone() });
    });
    assert!(narrow.best.is_none() && narrow.sentence.contains("not advised: this shortens no wait"));
    assert!(narrow.to_string().contains("Another quota is the bottleneck: 48 vCPU of all families."));
}

#[test]
fn dedicated_quota_that_does_not_help_points_to_the_other_tier() {
    let answer = query_with("+1 vcpu of standardDSv3Family", |scenario| {
        scenario.quotas.push(PlannedQuota { tier: Tier::LowPriority, ..scenario.quotas[0].clone() });
    });
    assert!(answer.to_string().contains("+1 low-priority vcpu of standardDSv3Family"), "{answer}");
}

#[test]
fn a_reduction_that_overloads_the_pool_is_reported_as_overloaded() {
    for question in ["-16 vcpu of standardDSv3Family", "-2 nodes"] {
        let answer = query_with(question, |_| {});
        assert!(
            answer.sentence.ends_with("the queue grows for as long as runs come."),
            "{}",
            answer.sentence
        );
        assert!(answer.table()[1][0].starts_with("with it: 4 nodes"));
    }
}

#[test]
fn only_existing_machines_count_as_already_paid() {
    let answer = query_with("p90 wait < 10min", |scenario| scenario.pools[0].is_paid = true);
    let best = answer.best.expect("machines");
    let added = f64::from(best.scenario.pools[0].max_nodes - 6);
    let cost = best.figures.cost.expect("a VM's price stands in").p50;
    assert!(added > 0.0 && (cost - added * 0.384 * 168.0).abs() < 0.01, "{added} machines cost {cost}");
    assert!(answer.notes.iter().any(|note| note.contains("$0.384 an hour, the price of such a VM")));
    assert!(
        best.commands.iter().all(|command| !command.contains("max_instances")),
        "a pool of machines has no such key"
    );
}

#[test]
fn a_missing_low_priority_price_is_reported_with_the_option_to_set_it() {
    for (question, tier) in [
        ("cost < 200/week", Tier::Dedicated),
        ("cost < 200/week", Tier::LowPriority),
        ("how much low-priority, p90 delay < 9h", Tier::Dedicated),
    ] {
        let answer = query_with(question, |scenario| {
            scenario.sizes[0].low_priority = None;
            scenario.pools[0].tier = tier;
        });
        assert!(
            (answer.headline() + &answer.to_string())
                .contains("`--prices FILE` gives it, with a line `Standard_D8s_v3: {low_priority: ")
        );
    }
}

#[test]
fn a_change_of_one_pool_is_judged_by_its_own_runs() {
    let mut scenario = cluster();
    let mut workload = jobs();
    scenario.seeds.count = 1;
    scenario.shake.0 = 0;
    scenario.quotas = Vec::new();
    scenario.pools.push(PlannedPool::new("small", "Standard_D8s_v3", 1));
    workload.jobs.iter_mut().step_by(2).for_each(|job| job.pool = Some("small".into()));
    let sentence = query("+3 nodes for pool small", &scenario, &workload).expect("an answer").sentence;
    assert!(sentence.contains("runs of pool small start within") && !sentence.contains("only"), "{sentence}");
}

#[test]
fn more_nodes_raise_only_the_quota_that_they_need() {
    let answer = query_with("+1 nodes for pool main", |scenario| {
        let spot = PlannedPool::new("spot", "Standard_D8s_v3", 4);
        scenario.pools.push(PlannedPool { tier: Tier::LowPriority, min_nodes: 0, ..spot });
        let all = PlannedQuota { family: None, ..scenario.quotas[0].clone() };
        scenario.quotas.extend([PlannedQuota { tier: Tier::LowPriority, vcpu: 8, ..all.clone() }, all]);
    });
    assert!(answer.sentence.contains("ask for 56 vCPU"), "{}", answer.sentence);
    assert_eq!(answer.table()[0][1], "p90 wait, slowest pool");
    let quotas: Vec<u64> =
        answer.best.expect("it helps").scenario.quotas.iter().map(|quota| quota.vcpu).collect();
    assert_eq!(quotas, [56, 8, 56]);
}

/// What `quota set all 16 --for-team vision` makes.
fn team_limit(scenario: &mut Scenario) {
    let team = Some("vision".to_owned());
    scenario
        .pools
        .push(PlannedPool { team: team.clone(), ..PlannedPool::new("vision", "Standard_D8s_v3", 4) });
    scenario.pools[0].max_nodes = 40;
    scenario.quotas[0] =
        PlannedQuota { family: None, team, vcpu: 0, borrow: 16, ..scenario.quotas[0].clone() };
}

#[test]
fn a_teams_limit_is_reported_and_can_be_queried() {
    for question in ["+8 vcpu of standardDSv3Family", "+8 vcpu of standardDSv3Family for team vision"] {
        let sentence = query_with(question, team_limit).sentence;
        let end = "16 vCPU of all families for team vision; ask \"+8 vcpu of all for team vision\".";
        assert!(sentence.ends_with(end), "{sentence}");
    }
    let more = query_with("+8 vcpu of all for team vision", team_limit).best.expect("it helps").what;
    assert!(more.ends_with("24 vCPU of all families for team vision (8 nominal + 16 to borrow)"), "{more}");
    let less = query_with("-8 vcpu of all for team vision", team_limit).best.expect("there are 16").what;
    assert!(less.ends_with(", 8 vCPU of all families for team vision"), "{less}");
}
