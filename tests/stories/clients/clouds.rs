//! Rented VMs on stand-ins for EC2 and Azure. Each VM executes its real user data, and joins.

mod accounts;
mod fast_networks;
mod lifecycle;
mod requests;
mod soak;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{Replicas, StandInCloud, TestCluster, wait};

/// Three controllers with the account `sky`, and its pools `spot` and `other`.
struct RentingCluster {
    cluster: Replicas,
    cloud: StandInCloud,
    sizes: [&'static str; 2],
    zones: [&'static str; 2],
}

impl RentingCluster {
    fn json(&self, line: &str) -> Result<Value> {
        let args: Vec<&str> = ["-o", "json"].into_iter().chain(line.split(' ')).collect();
        self.cluster.tidegate(self.cluster.running()[0], &args)?.succeeded()?.json()
    }

    fn pool(&self, name: &str, size: &str, mut settings: Value) -> Result<()> {
        settings["provider"] = "sky".into();
        let pool = json!({"size": size, "tier": "low_priority", "max_instances": 5, "idle_time_before_scale_down": 0, "tidegate": settings});
        self.cluster.caller(self.cluster.running()[0]).apply_pool(name, &pool)
    }

    fn submit(&self, name: &str, pool: &str, command: &str, count: u32) -> Result<()> {
        let job = json!({"command": command, "compute": pool});
        let file = self.cluster.home().write(&format!("{name}/job.json"), job.to_string())?;
        self.json(&format!("submit {} --name {name} --count {count}", file.display())).map(drop)
    }

    fn wait_for(&self, line: &str, wanted: impl Fn(&Value) -> bool) -> Result<Value> {
        let what = format!("another answer to `{line}`");
        wait::until_value_within(StandInCloud::DEADLINE, &what, || self.json(line), wanted)
    }

    /// Waits until a run has completed, and all VMs are gone.
    fn finish(&self, name: &str) -> Result<Value> {
        let run = self.wait_for(&format!("run show {name}"), |run| run["state"] == "Completed")?;
        self.wait_for("node list", |nodes| nodes["items"] == json!([]))?;
        self.cloud.wait_until_clean()?;
        Ok(run)
    }

    /// A command that ends once this file exists.
    fn gated_command(&self, file: &str) -> String {
        format!("until [ -e {} ]; do sleep 0.1; done", self.cluster.home().path().join(file).display())
    }

    fn grows_and_shrinks(&self) -> Result<()> {
        let checks = self.json("provider check sky")?;
        ensure!(checks["items"].to_string().contains("permissions"), "{checks}");
        self.cloud.set(json!({"throttle": 4}))?;
        self.submit("five", "spot", &self.gated_command("five-end"), 5)?;
        self.wait_for("pool show spot", |pool| pool["nodes"]["running"] == 5)?;
        let report = self.cloud.set(json!({"empty_lists": true}))?;
        let per_zone = self.zones.map(|zone| report.billed().filter(|vm| vm.spot && vm.zone == zone).count());
        ensure!(report.vms.len() == 6 && per_zone == [3, 2], "{report:?}");
        self.cluster.home().write("five-end", "")?;
        let run = self.finish("five")?;
        ensure!(
            run["cost"]["work"].as_f64() > Some(0.0) && run["attempts"].as_array().map(Vec::len) == Some(1),
            "{run}"
        );
        let nodes = &self.json("plan --from-cluster 7d --seeds 1")?["back_test"]["nodes"];
        let cost = ["happened", "predicted"].map(|which| nodes["cost"][which].as_f64());
        ensure!(nodes["is_billed"] == true && cost.iter().all(|cost| *cost > Some(0.0)), "{nodes}");
        self.cloud.set(json!({"empty_lists": false, "leave_disk": 1})).map(drop)
    }

    fn survives_lost_responses(&self) -> Result<()> {
        // The cloud drops one response, and lists the new VM only after the controller has retried its request.
        let before =
            self.cloud.set(json!({"lose_answers": 1, "forget_tokens": true, "empty_lists": true}))?.vms.len();
        self.submit("lost", "spot", &self.gated_command("lost-end"), 1)?;
        self.cloud.wait_until("a VM", |now| now.vms.len() > before)?;
        self.wait_for("run show lost", |run| run["state"] == "Running")?;
        self.cloud.set(json!({"forget_tokens": false, "empty_lists": false}))?;
        self.cloud.wait_until("one VM", |now| now.billed().count() == 1)?;
        self.cluster.home().write("lost-end", "")?;
        let run = self.finish("lost")?;
        ensure!(run["attempts"].as_array().map(Vec::len) == Some(1), "{run}");
        Ok(())
    }

    fn replace_leader(&mut self) -> Result<()> {
        let leader = self.cluster.leader()?;
        self.cluster.kill(leader.at)?;
        self.cloud.set(json!({"hold": null}))?;
        self.cluster.wait_for_lead_after(leader.term)?;
        self.cluster.start(leader.at)?;
        self.cluster.wait_for_all().map(drop)
    }

    fn survives_its_leaders(&mut self) -> Result<()> {
        let held = self.cloud.set(json!({"hold": "create"}))?.held;
        self.submit("led", "spot", &self.gated_command("led-end"), 1)?;
        self.cloud.wait_until("a creation", |now| now.held > held)?;
        self.replace_leader()?;
        self.wait_for("run show led", |run| run["state"] == "Running")?;
        self.replace_leader()?;
        let held = self.cloud.set(json!({"hold": "delete"}))?.held;
        self.cluster.home().write("led-end", "")?;
        self.cloud.wait_until("a deletion", |now| now.held > held)?;
        self.replace_leader()?;
        let run = self.finish("led")?;
        ensure!(run["attempts"].as_array().map(Vec::len) == Some(1), "{run}");
        Ok(())
    }

    fn goes_on_after_an_eviction(&self) -> Result<()> {
        let train = "cd $TIDEGATE_CHECKPOINT_DIR; [ -e saved ] && exit; \
                     trap 'grep -q evicted $TIDEGATE_NOTICE_FILE && touch .new && mv .new saved; exit' TERM; sleep 600 & wait";
        self.submit("train", "spot", train, 1)?;
        self.wait_for("run show train", |run| run["state"] == "Running")?;
        let nodes = self.json("node list")?;
        let before = self.cloud.set(json!({"evict": nodes["items"][0]["vm"], "notice_s": 30}))?.vms.len();
        let run = self.finish("train")?;
        ensure!(run["evictions"] == 1 || run["attempts"].to_string().contains("taken away"), "{run}");
        let report = self.cloud.set(json!({}))?;
        ensure!(
            report.vms[before].zone == self.zones[1],
            "the zone that has evicted is the last choice: {report:?}"
        );
        Ok(())
    }

    fn moves_on_from_stock_outs(&self) -> Result<()> {
        self.cloud.set(json!({"stock_out": [self.zones[1]]}))?;
        self.submit("zone", "spot", "true", 1)?;
        self.finish("zone")?;
        let report = self.cloud.set(json!({"stock_out": [self.sizes[0]]}))?;
        ensure!(report.vms.last().is_some_and(|vm| vm.zone == self.zones[0]), "{report:?}");
        self.submit("size", "spot", "true", 1)?;
        ensure!(self.finish("size")?["pool"] == "other");
        let failure = self.json("pool show spot")?["last_failure"].to_string();
        ensure!(failure.contains("out of stock in zone"), "{failure}");
        Ok(())
    }

    fn reports_why_no_vm_comes(&self) -> Result<()> {
        self.pool(
            "broken",
            self.sizes[1],
            json!({"setup": "set -u; cd $HOME; echo no such package for $USER >&2; exit 7"}),
        )?;
        self.submit("never", "broken", "true", 1)?;
        self.wait_for("run explain never", |why| why.to_string().contains("no such package for root"))?;
        let failure = self.json("pool show broken")?["last_failure"].to_string();
        let command = failure.split('`').nth(1).context("no command prints the whole log")?;
        let args: Vec<&str> = command.split(' ').skip(1).collect();
        for controller in self.cluster.running() {
            let log = self.cluster.tidegate(controller, &args)?.succeeded()?.stdout;
            ensure!(
                log.contains("starting the installation\n") && log.contains("reboot: Power down"),
                "{log}"
            );
        }
        self.cloud.set(json!({"over_quota": true}))?;
        self.pool("broken", self.sizes[1], json!({}))?;
        self.wait_for("run explain never", |why| why.to_string().contains(r#""scarce""#))?;
        self.cloud.set(json!({"over_quota": false}))?;
        self.finish("never").map(drop)
    }
}

fn life_of_a_pool(kind: &'static str, sizes: [&'static str; 2], zones: [&'static str; 2]) -> Result<()> {
    let Some(cloud) = StandInCloud::start(&format!("a pool on {kind}"), kind)? else { return Ok(()) };
    let mut cluster = Replicas::create(3)?;
    cluster.configure(&cloud.account())?;
    cluster.start_all()?;
    let mut renting = RentingCluster { cluster, cloud, sizes, zones };
    renting.wait_for("provider list", |all| all["items"][0]["name"] == "sky")?;
    renting.json("size list --provider sky")?;
    renting.pool("other", sizes[1], json!({}))?;
    renting.pool("spot", sizes[0], json!({}))?;
    renting.grows_and_shrinks().context("0, 5, 0")?;
    // The fallback pool is added only at this point: throttling can fail the first nodes, whose runs would then move to
    // the fallback.
    renting.pool("spot", sizes[0], json!({"fallbacks": ["other"]}))?;
    renting.survives_its_leaders().context("leaders")?;
    renting.survives_lost_responses().context("lost answers")?;
    renting.goes_on_after_an_eviction().context("eviction")?;
    renting.moves_on_from_stock_outs().context("stock-outs")?;
    renting.reports_why_no_vm_comes().context("failures")?;
    renting.cluster.finish()
}

#[test]
fn pipeline_cost_is_the_sum_of_its_steps_and_a_sweep_stops_at_max_cost() -> Result<()> {
    let Some(cloud) = StandInCloud::start("the cost of a pipeline", "ec2")? else { return Ok(()) };
    let mut cluster = Replicas::create(1)?;
    cluster.configure(&cloud.account())?;
    cluster.start_all()?;
    let renting = RentingCluster { cluster, cloud, sizes: ["m5.large"; 2], zones: [""; 2] };
    renting.wait_for("provider list", |all| all["items"][0]["name"] == "sky")?;
    renting.json("size list --provider sky")?;
    renting.pool("spot", renting.sizes[0], json!({}))?;
    let step = |command| json!({"command": command, "resources": {"cpus": 1}});
    let job = json!({"type": "pipeline", "settings": {"default_compute": "spot"}, "jobs": {"a": step("sleep 1"), "b": step("sleep 2")}});
    let file = renting.cluster.home().write("steps/job.json", job.to_string())?;
    renting.json(&format!("submit {} --name steps", file.display()))?;
    let run = renting.finish("steps")?;
    let [all, a, b] = [&run, &run["tree"][0], &run["tree"][1]]
        .map(|part| part["cost"]["vm_seconds"].as_f64().unwrap_or(0.0));
    ensure!(a > 0.0 && b > 0.0 && (all - a - b).abs() < 0.01, "{run}");
    let report = renting.json("cost --by run")?.to_string();
    ensure!(report.contains("\"steps\"") && !report.contains("steps-a"), "{report}");

    let space = json!({"x": {"type": "randint", "upper": 9}});
    let limits = json!({"max_cost": 0.000_01, "max_concurrent_trials": 1});
    let job = json!({"trial": {"command": "exec sleep 600"}, "compute": "spot", "search_space": space, "limits": limits});
    let file = renting.cluster.home().write("steps/job.json", job.to_string())?;
    renting.json(&format!("submit {} --name sweep", file.display()))?;
    let result = renting.finish("sweep")?["result"].to_string();
    ensure!(result.contains("1 stopped; the sweep reached its limit of $0.00001"), "{result}");
    renting.cluster.finish()
}

#[test]
fn a_restored_cluster_leaves_vms_alone_until_it_takes_over() -> Result<()> {
    let Some(cloud) = StandInCloud::start("a restored cluster", "ec2")? else { return Ok(()) };
    let mut cluster = Replicas::create(1)?;
    cluster.configure(&cloud.account())?;
    cluster.start_all()?;
    let mut renting = RentingCluster { cluster, cloud, sizes: ["m5.large"; 2], zones: [""; 2] };
    renting.wait_for("provider list", |all| all["items"][0]["name"] == "sky")?;
    renting.json("size list --provider sky")?;
    renting.pool("spot", renting.sizes[0], json!({}))?;
    for name in ["known", "later"] {
        renting.submit(name, "spot", &renting.gated_command("end"), 1)?;
        renting.wait_for(&format!("run show {name}"), |run| run["state"] == "Running")?;
        renting.json(&format!("backup create with-{name}"))?;
    }
    renting.cluster.kill(0)?;
    std::fs::remove_dir_all(renting.cluster.data(0))?;
    let bare = renting.cluster.home().path().join("without-config");
    renting
        .cluster
        .tidegate(0, &["backup", "restore", "with-known", "--data", &bare.to_string_lossy()])?
        .succeeded()?;
    let doctor = TestCluster::options().data(bare).up()?.tidegate(["doctor"])?.ended_with(1)?;
    ensure!(doctor.stdout.contains("no [providers.sky]"), "{doctor}");
    let data = renting.cluster.data(0).display().to_string();
    renting.cluster.tidegate(0, &["backup", "restore", "with-known", "--data", &data])?.succeeded()?;
    renting.cluster.start_all()?;
    renting.submit("new", "spot", "true", 1)?;
    renting.json("provider check sky")?;
    let report = renting.cloud.set(json!({}))?;
    ensure!(report.billed().count() == 2 && report.vms.len() == 3, "{report:?}");

    renting.cluster.tidegate(0, &["backup", "restore", "--take-over"])?.succeeded()?;
    renting.wait_for("run show new", |run| run["state"] == "Completed")?;
    renting.cloud.wait_until("only the VM of the known run", |now| now.billed().count() == 1)?;
    renting.cluster.home().write("end", "")?;
    let run = renting.finish("known")?;
    ensure!(run["attempts"].as_array().map(Vec::len) == Some(1), "{run}");
    renting.cluster.finish()
}

#[test]
fn a_pool_on_ec2_leaks_no_cloud_resources() -> Result<()> {
    life_of_a_pool("ec2", ["m5.large", "c5.large"], ["us-east-1a", "us-east-1b"])
}
