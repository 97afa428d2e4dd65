//! Wrong scenario files: each message names the line and says what to write.

use super::*;

const RIGHT: &str = "\
workload:
  trace: jobs.csv
pools:
  - name: cpu
    size: Standard_D4s_v5
    max_instances: 8
";

/// Reads the right file with `from` replaced by `to`.
fn read_with(from: &str, to: &str) -> Result<ReadFile, String> {
    assert!(RIGHT.contains(from), "{from}");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("plan.yml");
    std::fs::write(folder.path().join("jobs.csv"), "submit_time,duration,cpus\n0,60,1\n").unwrap();
    std::fs::write(&file, RIGHT.replace(from, to)).unwrap();
    read_scenario(&file, &Sizes::new(None).unwrap()).map_err(|error| error.to_string())
}

#[test]
fn a_spot_trace_in_another_encoding_is_refused_until_it_is_named() {
    let trace = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&trace, b"trace,start_s,end_s,available\nZ\xfcrich,0,60,1\nBern,0,60,0\n").unwrap();
    let read = |more: &str| {
        let evictions =
            format!("evictions: {{trace: '{}', series: Z\u{fc}rich{more}}}", trace.path().display());
        read_with("max_instances: 8", &format!("max_instances: 8\n    {evictions}")).map(drop)
    };

    assert_eq!(read(", encoding: windows-1252"), Ok(()));
    for (more, remedy) in [("", "`encoding` beside `trace`"), (", encoding: swiss", "`swiss` is no encoding")]
    {
        let refusal = read(more).unwrap_err();
        assert!(refusal.contains(remedy), "{refusal}");
    }
}

#[test]
fn invalid_scenario_files_are_refused_with_the_line_and_a_remedy() {
    let pool = "max_instances: 8";
    let trace = "trace: jobs.csv";
    for (from, to, line, remedy) in [
        (pool, "max_instance: 8", 6, "did you mean `max_instances`?"),
        (pool, "max_instances: many", 6, "expected a whole number"),
        (pool, "max_instances: 0", 6, "expected a whole number from 1"),
        (pool, "min_instances: 1", 4, "max_instances: required, but missing"),
        (pool, "max_instances: 8\n    min_instances: 9", 7, "which is more than `max_instances`, 8"),
        ("Standard_D4s_v5", "Standard_D4s_v55", 5, "did you mean Standard_D4s_v5"),
        (trace, "trace: job.csv", 2, "the path begins at the scenario file"),
        (trace, "load: 150%", 1, "with `trace: FILE` or `generate:`"),
        (trace, "trace: jobs.csv\n  load: 1.5", 3, "expected percent from 1%"),
        (trace, "trace: jobs.csv\n  dates: european", 3, "write `day-first`"),
        (trace, "trace: jobs.csv\n  format: parquet", 3, "the formats are swf, sacct, table, json, pbs"),
        (trace, "trace: jobs.csv\n  columns: {colour: cpus}", 3, "`colour` is no field of a job"),
        (pool, "max_instances: 8\n    boot: soon", 7, "a duration such as 90s"),
        (pool, "max_instances: 8\n    boot: [5min, 1min]", 7, "from the shortest to the longest"),
        (pool, "max_instances: 8\n    evictions: 5%", 7, "such as 10%/h"),
        (pool, "max_instances: 8\n    evictions: {shock: a, every: 3d, percent: 140}", 7, "from 1% to 100%"),
        (pool, "max_instances: 8\n    fallbacks: [gpu]", 7, "there is no pool gpu"),
        (pool, "max_instances: 8\n    tier: spot", 7, "one of dedicated, low_priority"),
        (pool, "max_instances: 8\nprices:\n  Standard_D4s_v5: cheap", 8, "such as 3.67"),
        (pool, "max_instances: 8\nquotas:\n  - {family: f}", 8, "vcpu: required, but missing"),
        (pool, "max_instances: 8\nquotas: [{vcpu: 8}, {vcpu: 9}]", 7, "keep one"),
        (
            pool,
            "max_instances: 8\nvariations:\n  - {name: more, pools: [{name: cpuu}]}",
            8,
            "did you mean `cpu`?",
        ),
        (pool, "max_instances: 8\nrun_quotas: [{unit: gpu, limit: 1}]", 7, "write `gpus`, `gpus:MODEL`"),
        (pool, "max_instances: 8\nrun_quotas: [{unit: gpus}]", 7, "it sets nothing"),
        (
            pool,
            "max_instances: 8\nrun_quotas: [{unit: runs, pool: gpu, limit: 1}]",
            7,
            "there is no pool gpu",
        ),
        (pool, "max_instances: 8\nrun_quotas: [{unit: runs, class: a, limit: 1}]", 7, "a pool's `classes`"),
        (pool, "max_instances: 8\nrun_quotas: [{unit: 'gpus:T4', limit: 1}]", 7, "no pool has T4 GPUs"),
        (pool, "max_instances: 8\nrun_quotas: [{unit: gpus, budget: 9/year}]", 7, "such as 500/week"),
        (pool, "max_instances: 8\nrun_quotas: [{unit: gpus, user: a, nominal: 1}]", 7, "only a team can own"),
        (pool, "max_instances: 8\n    defaults: {time: 2h}\n    limits: {time: 1h}", 4, "lower the default"),
        (pool, "max_instances: 8\nserverless: {boot: [5min, 1min]}", 7, "from the shortest to the longest"),
        (
            pool,
            "max_instances: 8\nserverless: {sizes: [Standard_D4s_v55]}",
            7,
            "did you mean Standard_D4s_v5",
        ),
        (pool, "max_instances: 8\nserverless: {deadline: 50%}", 7, "from 100%"),
        (pool, "max_instances: 8\nserverless: {zones: [{name: a}, {name: a}]}", 7, "choose another name"),
        (pool, "max_instances: 8\ncompare_with: [esay]", 7, "choose from first come first served"),
        (pool, "max_instances: 8\nlength: 1h\nwarm_up: 2h", 7, "ends before `warm_up`; make it longer"),
    ] {
        let message = read_with(from, to).map(drop).expect_err(to);
        let message = message.lines().next().unwrap_or_default();
        assert!(
            message.contains(&format!("plan.yml:{line}:")) && message.contains(remedy),
            "{to}\n{message}"
        );
    }
}

#[test]
fn serverless_replaces_pools_and_offers_the_sizes_that_suit_the_jobs() {
    let pools = &RIGHT[RIGHT.find("pools").unwrap()..];
    let read = |text: &str| {
        read_with(pools, text).unwrap_or_else(|error| panic!("{error}")).cases.remove(0).scenario
    };

    let catalogue = read("serverless: {boot: 3min}");
    assert_eq!(catalogue.pools.len(), tidegate_scheduler::limits::agreed::SIZES);
    assert!(catalogue.sizes.iter().all(|size| size.capacity.gpu_milli == 0 && size.dedicated.is_some()));

    let both_tiers = read("serverless: {tier: low_priority, dedicated_after: 2}");
    assert_eq!(both_tiers.pools.len(), 2 * catalogue.pools.len());

    let own = read(
        "sizes: [{name: a, family: f, cpus: 2, memory: 8Gi}]\nprices: {a: {dedicated: 1, low_priority: 0.3}}\n\
         serverless: {tier: low_priority, evictions: 5%/h, dedicated_after: 10min, max_monthly_cost: 500}\n\
         checkpoints: {interval: 30min}",
    );
    let offers = Vec::from_iter(own.pools.iter().map(|pool| (pool.name.as_str(), pool.evictions.len())));
    assert_eq!(offers, [("serverless-a-low-priority", 1), ("serverless-a", 0)]);
    assert_eq!(own.serverless.unwrap().dedicated_after_time, Some(Millis::seconds(600)));
    assert_eq!((own.accounts[0].max_monthly_cost, own.resumes), (Some(500_000_000), true));
}

#[test]
fn variation_inherits_the_keys_it_does_not_set() {
    let more = "max_instances: 8\nvariations:\n  - {name: more, pools: [{name: cpu, max_instances: 12}]}";
    let read = read_with("max_instances: 8", more).unwrap_or_else(|error| panic!("{error}"));
    let [today, more] = read.cases.as_slice() else { panic!("two cases") };
    assert_eq!((today.scenario.pools[0].max_nodes, more.scenario.pools[0].max_nodes), (8, 12));
    assert_eq!(today.scenario.sizes, more.scenario.sizes);
    assert_eq!(more.name, "more");
}

#[test]
fn valid_range_parses_and_invalid_range_is_refused_with_a_remedy() {
    let read =
        |keys: &str| read_with("max_instances: 8", &format!("max_instances: 8\nelastic: [{{{keys}}}]"));
    let cases = read("instances: 1, max_instances: 7, instance_step: 3, restart_time: 30s").unwrap().cases;
    let range = cases[0].scenario.elastic[0].range;
    assert_eq!((range.min, range.max, range.step, range.restart_time), (1, 7, 3, Millis::seconds(30)));
    for (keys, remedy) in [
        ("instances: 1", "1 to 1 is no range"),
        ("instances: 1, min_instances: 2, max_instances: 4", "widen the range"),
        ("instances: 1, max_instances: 4, instance_step: 2", "change the step"),
        ("instances: 1, max_instances: 99999", "lower the maximum"),
        ("instances: 4, min_instances: 2", "no job has this fixed number"),
        ("instances: 1, max_instances: 2}, {instances: 1, max_instances: 3", "keep one"),
    ] {
        let error = read(keys).err().unwrap_or_else(|| panic!("{keys} is accepted"));
        assert!(error.contains("plan.yml:7:") && error.contains(remedy), "{error}");
    }
}

#[test]
fn trace_columns_accept_a_map_list_or_string() {
    for columns in ["{duration: 'duration:min'}", "'duration=duration:min'", "[submit, 'duration:min', cpus]"]
    {
        let read = read_with("trace: jobs.csv", &format!("trace: jobs.csv\n  columns: {columns}"));
        let read = read.unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(read.cases[0].jobs.for_seed(1).unwrap().jobs[0].runs, Micros::seconds(3600), "{columns}");
    }
}

#[test]
fn price_file_may_price_custom_sizes_of_the_scenario() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("plan.yml");
    let prices = folder.path().join("prices.yml");
    let own = "sizes: [{name: box, family: own, cpus: 4, memory: 8Gi}]";
    std::fs::write(folder.path().join("jobs.csv"), "submit_time,duration,cpus\n0,60,1\n").unwrap();
    std::fs::write(&file, RIGHT.replace("Standard_D4s_v5", "box") + own).unwrap();
    std::fs::write(&prices, "box: 2").unwrap();
    let sizes = Sizes::new(Some(&prices)).unwrap();
    let cases = read_scenario(&file, &sizes).unwrap().cases;
    assert_eq!(cases[0].scenario.sizes[0].dedicated, Some(2_000_000));
    assert!(sizes.check_prices(&cases).is_ok() && sizes.check_prices(&[]).is_err());
}

const NODES: &str = "size: Standard_D4s_v5\n    max_instances: 8";
const MACHINES: &str = "machines: [{name: big, size: 'own:A100:8', count: 2}, {size: 'own:A100:8:64:1Ti'}]";

#[test]
fn scenario_pool_lists_machines_that_bookings_can_reference() {
    let booking = "bookings: [{name: friday, pool: cpu, machines: big, from: 3d, lasts: 4h}]";
    let text =
        format!("{MACHINES}\n    yield_after: 2h\n{booking}\nvariations: [{{name: none, bookings: []}}]");
    let cases = read_with(NODES, &text).unwrap().cases;
    let (scenario, pool) = (&cases[0].scenario, &cases[0].scenario.pools[0]);
    assert_eq!(pool.count_sizes(), [("A100:8", 2), ("A100:8:64:1048576Mi", 1)]);
    assert_eq!(pool.options.yield_after, Some(Millis::seconds(7200)));
    let booked =
        tidegate_planner::scenario::ScenarioResources::Machines(vec!["big-1".into(), "big-2".into()]);
    assert_eq!(scenario.bookings[0].resources, booked);
    assert!(cases[1].scenario.bookings.is_empty());
}

#[test]
fn invalid_machines_and_bookings_are_refused_with_the_line_and_a_remedy() {
    let book = |keys: &str| format!("\nbookings: [{{name: b, pool: cpu, from: 1d, lasts: 1h, {keys}}}]");
    for (text, line, remedy) in [
        (format!("{MACHINES}\n    max_instances: 8"), 6, "has exactly those"),
        (format!("{MACHINES}\n    breaks_after: 9d"), 5, "are never lost"),
        ("machines: [{size: 'own:A100'}]".to_owned(), 5, "like `own:H100:8`"),
        ("machines: [{size: 'own:A100:2', gpu_models: [H100]}]".to_owned(), 5, "name the model of each"),
        ("machines: [{size: 'own:A100:2', count: 9999}]".to_owned(), 5, "give 1 to 5000"),
        (format!("{NODES}{}", book("team: nlp")), 7, "only such a pool can be booked"),
        (format!("{MACHINES}{}", book("machines: [small]")), 6, "pool cpu has no machine small"),
        (
            format!("{MACHINES}{}", book("team: nlp, gpus: 25")),
            6,
            "25 GPUs would be booked, and pool cpu has 24",
        ),
    ] {
        let error = read_with(NODES, &text).err().unwrap_or_else(|| panic!("{text} is accepted"));
        assert!(error.contains(&format!("plan.yml:{line}:")) && error.contains(remedy), "{error}");
    }
}
