use super::scenario::read_plan_str;
use super::*;

const FILE: &str = "\
workload: {trace: jobs.csv}
pools:
  - {name: cpu, size: s, max_instances: 8, boot: 90s}
  - {name: gpu, size: t, max_instances: 2}
quotas:
  - {family: f, vcpu: 32}
  - {family: f, team: nlp, vcpu: 16}
variations:
  - name: more
    workload: {load: 150%}
    pools: [{name: gpu, max_instances: 4, evictions: [5%/h, {shock: zone, every: 3d, percent: 40}]}]
    quotas: [{family: f, team: nlp, borrow: 8}]
";

#[test]
fn variation_overrides_only_the_keys_it_sets() {
    let file = read_plan_str(FILE, "plan.yml").unwrap();
    let (name, more) = &file.variations[0];
    assert_eq!((name.as_str(), more.pools.len(), more.quotas.len()), ("more", 2, 2));
    assert_eq!(more.pools[0], file.scenario.pools[0]);
    assert_eq!((more.pools[1].max_instances, more.pools[1].size.as_str()), (4, "t"));
    let shock = PlanEvictions::Shock { name: "zone".into(), every: 259_200_000, percent: 40 };
    assert_eq!(more.pools[1].market.evictions, [PlanEvictions::Rate { mean: 72_000_000 }, shock]);
    assert_eq!((more.quotas[1].vcpu, more.quotas[1].borrow), (16, 8));
    assert_eq!(more.quotas[0], file.scenario.quotas[0]);
    assert!(matches!(&more.workload, PlanWorkload::Trace { path, load: 150, .. } if path == "jobs.csv"));
}

#[test]
fn late_validation_errors_point_at_the_variations_line() {
    let file = read_plan_str(FILE, "plan.yml").unwrap();
    let error = file.variations[0].1.error("pools[1].max_instances", "is too many").to_string();
    assert_eq!(error, "plan.yml:11:25: pools[1].max_instances: is too many");
    let error = file.scenario.error("pools[1].max_instances", "is too many").to_string();
    assert!(error.starts_with("plan.yml:4:"), "{error}");
}

#[test]
fn quotas_and_prices_merge_across_alternative_spellings() {
    let file = "\
workload: {trace: jobs.csv}
pools: [{name: cpu, size: s, max_instances: 8}]
quotas: [{family: f, vcpu: 100}, {vcpu: 64}, {tier: low_priority, vcpu: 8}]
prices: {s: {dedicated: 2, low_priority: 1}}
variations:
  - {name: region, quotas: [{vcpu: 128}], prices: {s: 3}}
  - name: spelled out
    quotas: [{family: F, tier: dedicated, vcpu: 1}, {family: all, vcpu: 2}, {tier: low-priority, vcpu: 3}]
";
    let file = read_plan_str(file, "plan.yml").unwrap();
    let vcpu = |at: usize| file.variations[at].1.quotas.iter().map(|quota| quota.vcpu).collect::<Vec<_>>();
    assert_eq!((vcpu(0), vcpu(1)), (vec![100, 128, 8], vec![1, 2, 3]));
    let price = &file.variations[0].1.prices[0].1;
    assert!(price.dedicated > file.scenario.prices[0].1.dedicated);
    assert_eq!(price.low_priority, file.scenario.prices[0].1.low_priority);
}

#[test]
fn shorthand_price_override_keeps_the_low_priority_price() {
    let prices = "    prices: {s: $3}\nprices: {s: {dedicated: 2, low_priority: 1}}\n";
    let file = read_plan_str(&format!("{FILE}{prices}"), "plan.yml").unwrap();
    let price = &file.variations[0].1.prices[0].1;
    assert_eq!((price.dedicated, price.low_priority), (Some(3_000_000), Some(1_000_000)));
}

#[test]
fn variation_with_an_empty_quota_list_clears_the_quotas() {
    let file = read_plan_str(&format!("{FILE}  - {{name: unlimited, quotas: []}}\n"), "plan.yml").unwrap();
    assert_eq!(file.scenario.quotas.len(), 2);
    assert!(file.variations[1].1.quotas.is_empty());
}
