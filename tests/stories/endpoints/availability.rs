//! Under load, no change of the endpoint or of the cluster fails a request.

use super::fixture::{EndpointCaller, POOL, deploy, deployment};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tidegate_tests::{Replicas, TestCluster, wait};

const TWO: &str = "instance_count: 2\nrequest_settings: {request_timeout_ms: 60000}";

#[test]
fn no_request_fails_during_traffic_switches_updates_drains_or_failover() -> Result<()> {
    let mut replicas = Replicas::create(3)?;
    replicas.start_all()?;
    let leader = replicas.leader()?.at;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let run = |replicas: &Replicas, line: &str| {
        replicas.tidegate(others[0], &Vec::from_iter(line.split(' ')))?.succeeded()
    };
    let apply = |replicas: &Replicas, name, colour| {
        run(replicas, &format!("deployment apply {}", deployment(replicas.home(), name, colour, TWO)?))
    };
    for (name, keys) in [("pool.yml", POOL), ("e.yml", "{name: e, auth_mode: key}")] {
        run(&replicas, &format!("apply {}", replicas.home().write(name, keys)?.display()))?;
    }
    let key = run(&replicas, "endpoint key e")?.stdout;
    apply(&replicas, "blue", "blue")?;
    apply(&replicas, "green", "green")?;
    let callers = others.map(|at| EndpointCaller::new(replicas.caller(at).address(), key.trim()));
    let is_over = AtomicBool::new(false);
    let last = [(); 2].map(|()| Mutex::new(Value::Null));
    let load = |at: usize| {
        while !is_over.load(Ordering::Relaxed) {
            let response = callers[at].call(json!({}))?;
            ensure!(response.status == 200, "{response:?}");
            *last[at].lock().unwrap() = response.body;
            // Pauses between requests, to leave CPU time to other tests.
            std::thread::park_timeout(std::time::Duration::from_millis(10));
        }
        Ok(())
    };
    // Waits until each controller has returned a new response from the deployment `colour`.
    let served_by = |colour: &str| {
        last.iter().try_for_each(|last| {
            last.lock().unwrap().take();
            wait::until_value(colour, || Ok(last.lock().unwrap().clone()), |body| body["colour"] == colour)
                .map(drop)
        })
    };
    let mut story = || {
        for (traffic, colour) in [("green=100", "green"), ("blue=50 green=50", "blue"), ("blue=100", "blue")]
        {
            run(&replicas, &format!("endpoint traffic e {traffic}"))?;
            served_by(colour)?;
        }
        run(&replicas, "deployment delete e.green")?;
        apply(&replicas, "blue", "navy")?;
        served_by("navy")?;
        let node = format!("n{}", callers[0].call(json!({}))?.body["node"].as_str().unwrap_or_default());
        run(&replicas, &format!("node drain {node}"))?;
        let runs =
            || Ok(replicas.caller(others[0]).get(&format!("/nodes/{node}"))?.json::<Value>()?["runs"].take());
        wait::until_value("the node to be empty", runs, |runs| *runs == json!([]))?;
        replicas.kill(leader)?;
        served_by("navy")?;
        apply(&replicas, "blue", "teal")?;
        served_by("teal")?;
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads = [0, 0, 1, 1].map(|at| scope.spawn(move || load(at)));
        let result = story();
        is_over.store(true, Ordering::Relaxed);
        threads.into_iter().try_for_each(|thread| thread.join().unwrap()).and(result)
    })?;
    replicas.kill(others[0])?;
    wait_until_leaderless(&replicas, others[1])?;
    assert_eq!(callers[1].call(json!({}))?.body["colour"], "teal");
    Ok(())
}

fn wait_until_leaderless(replicas: &Replicas, at: usize) -> Result<()> {
    let alone = || Ok(replicas.caller(at).send("GET /readyz", b"")?.status);
    wait::until_value("the last controller to have no leader", alone, |status| *status == 503)?;
    Ok(())
}

#[test]
fn a_killed_instance_fails_only_its_own_request_and_is_replaced() -> Result<()> {
    let cluster = TestCluster::up()?;
    let caller = deploy(&cluster, TWO)?;
    let gate = cluster.home().path().join("gate");
    std::thread::scope(|scope| {
        let held = scope.spawn(|| caller.call(json!({"until": gate})));
        let pid = || {
            Ok(std::fs::read_to_string(gate.with_extension("pid"))
                .ok()
                .and_then(|text| text.parse::<i32>().ok()))
        };
        let pid = wait::until("the request to arrive", pid)?;
        // While one instance is busy, requests go to the free one.
        for _ in 0..10 {
            assert_eq!(caller.call(json!({}))?.status, 200);
        }
        cluster
            .run_processes()?
            .iter()
            .filter(|process| process.pid == pid)
            .try_for_each(|process| process.kill())?;
        assert_eq!(held.join().unwrap()?.status, 502);
        anyhow::Ok(())
    })?;
    let shown = || {
        assert_eq!(caller.call(json!({}))?.status, 200);
        Ok(cluster.json(["endpoint", "show", "e"])?["deployments"][0].take())
    };
    wait::until_value("a new instance", shown, |status| {
        status["failure"].is_object() && status["state"] == "Ready"
    })
    .map(drop)
}

/// A dying process does that for a moment.
#[test]
fn a_server_that_closes_its_sockets_but_has_not_ended_gets_no_further_request() -> Result<()> {
    let cluster = TestCluster::up()?;
    let caller = deploy(&cluster, TWO)?;

    assert_eq!(caller.call(json!({"hang_up": true}))?.status, 502);
    for _ in 0..20 {
        assert_eq!(caller.call(json!({}))?.status, 200);
    }
    Ok(())
}

#[test]
fn an_endpoint_url_names_only_one_of_three_controllers() -> Result<()> {
    let mut replicas = Replicas::create(3)?;
    replicas.start_all()?;
    let run = |line: &str| replicas.tidegate(0, &Vec::from_iter(line.split(' ')))?.succeeded();
    let script = replicas.home().write("src/score.py", "def init(): pass\ndef run(text): return 7")?;
    run(&format!("apply {}", replicas.home().write("pool.yml", "{name: p, type: amlcompute}")?.display()))?;
    for line in [&format!("deploy {0} --script {0} --name e --pool p", script.display()), "endpoint show e"] {
        assert_eq!(run(line)?.stdout.matches("://").count(), 1, "{line}");
    }
    assert_eq!(run("endpoint invoke e --data {}")?.stdout.trim(), "7");
    Ok(())
}
