//! Online endpoints, on real processes.

mod authorization;
mod availability;
mod azure_files;
mod commands;
mod fixture;
mod servers;

use anyhow::Result;
use fixture::{EndpointCaller, deploy, deployment};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read};
use std::process::Command;
use tidegate_tests::{CommandResult, TestCluster, wait};

#[test]
fn deploy_prints_a_working_curl_command_that_scales_the_model_from_zero() -> Result<()> {
    let cluster = TestCluster::up()?;
    let home = cluster.home();
    let run = |line: &str| cluster.tidegate(line.split(' '))?.succeeded();
    let script = "import os\ndef init(): pass\ndef run(text): return open(os.environ['AZUREML_MODEL_DIR'] + '/w.txt').read()";
    let register =
        |text| run(&format!("model register m {} --alias best", home.write("w.txt", text)?.display()));
    register("one")?;
    cluster
        .tidegate(["submit", &cluster.job("command: 'false'")?, "--name", "own", "--wait"])?
        .ended_with(1)?;
    let deploy =
        format!("deploy m@best --idle-time 1s --script {}", home.write("src/score.py", script)?.display());
    let curl = run(&deploy)?.stdout;
    let request = |line: &str| {
        CommandResult::run(Command::new("bash").args(["-c", &format!("{} -s --noproxy '*'", line.trim())]))
    };
    assert_eq!(request(&curl)?.stdout.trim(), "\"one\"");

    let shown = || Ok(cluster.json(["endpoint", "show", "m"])?["deployments"][0].take());
    let idle = wait::until_value("the instance to stop", shown, |status| {
        status["instances"] == json!([]) && status["last_run"].is_string()
    })?;
    assert_eq!((&idle["state"], &idle["model"]), (&json!("Idle"), &json!("m:1")));
    assert_eq!(cluster.state(idle["last_run"].as_str().unwrap_or_default())?, "Completed");
    let wrong = request(&curl.replace("tgk_", "tgk_0"))?.stdout;
    assert!(wrong.contains("the key is wrong") && shown()?["instances"] == json!([]), "{wrong}");
    // Registering a new version moves the alias, but an instance that starts later must still load the deployed
    // version.
    register("two")?;
    assert_eq!(request(&curl)?.stdout.trim(), "\"one\"");
    assert!(run("endpoint logs m")?.stderr.contains("the instance is ready"));

    assert!(cluster.tidegate(["deploy", "m", "--script", "lost.py"])?.stderr.contains("no file lost.py"));
    let again = run(&format!("{deploy} --in-place --wait"))?.stdout;
    assert!(run("deployment show m.default")?.stdout.contains("traffic   100%"));
    assert!(run("deployment show m.default -o yaml")?.stdout.contains("max_surge: 0"));
    assert_eq!([request(&curl)?.stdout.trim(), request(&again)?.stdout.trim()], ["\"two\""; 2]);
    let id = curl.split("tgk_").nth(1).and_then(|rest| rest.split('_').next()).unwrap_or_default();
    run(&format!("endpoint revoke m {id}"))?;
    assert!(request(&curl)?.stdout.contains("revoked"));
    assert_eq!(run("endpoint invoke m --data {}")?.stdout.trim(), "\"two\"");
    assert_eq!(request(&again.replace("/score", "/invocations"))?.stdout.trim(), "\"two\"");
    let metrics = cluster.caller()?.send("GET /metrics", b"")?.body;
    for line in [
        "deployment=\"default\",status=\"200\"} 6",
        "deployment=\"\",status=\"401\"} 2",
        "cold_start_seconds_count",
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }
    assert!(run("run explain last")?.stderr.contains("`tidegate logs own`"), "an instance is not `last`");
    assert!(run("deployment list")?.stdout.contains("m:2"));
    assert_eq!(cluster.json(["deployment", "list"])?["items"][0]["endpoint"], "m");
    assert!(run("model delete m@best")?.stderr.contains("endpoint m still has a deployment of it"));
    assert_eq!(cluster.json(["endpoint", "delete", "m", "-y"])?, json!({"deleted": ["m"]}));
    let left = || Ok(cluster.caller()?.get("/deployments")?.json::<Value>()?["items"].take());
    wait::until_value("all to be gone", left, |all| *all == json!([]))?;
    assert_eq!(cluster.caller()?.list("/runs?state=Running")?, Vec::<Value>::new());
    Ok(())
}

#[test]
fn endpoint_failures_give_clear_errors_and_the_old_version_keeps_serving() -> Result<()> {
    let cluster = TestCluster::up()?;
    let limits = "request_settings: {request_timeout_ms: 60000}\ntidegate: {max_queue: 1, max_body: 1Ki}";
    let caller = deploy(&cluster, limits)?;
    let apply = |name, colour, more| {
        cluster.tidegate(["deployment", "apply", &deployment(cluster.home(), name, colour, more)?])
    };
    let first = caller.call(json!({}))?;
    assert_eq!((first.status, &first.deployment[..], &first.body["colour"]), (200, "blue", &json!("blue")));
    assert_eq!(first.body["authorization"], Value::Null, "the model must not see the key");

    let broken = apply("blue", "broken", limits)?.ended_with(1)?;
    assert!(
        broken.stderr.contains("ValueError: no such colour") && broken.stderr.contains("serves on"),
        "{broken}"
    );
    apply("green", "broken", "")?.ended_with(1)?;
    assert!(cluster.tidegate(["endpoint", "traffic", "e", "green=100"])?.stderr.contains("fails to start"));
    assert!(cluster.tidegate(["endpoint", "traffic", "e", "blue=90"])?.stderr.contains("add up to 90"));
    assert!(cluster.tidegate(["deployment", "delete", "e.blue"])?.stderr.contains("has traffic"));
    cluster.tidegate(["deployment", "delete", "e.green"])?.succeeded()?;
    // Applying the endpoint and the working version again changes neither keys, traffic nor instances.
    cluster.tidegate(["endpoint", "apply", &cluster.job("{name: e, description: again}")?])?.succeeded()?;
    apply("blue", "blue", limits)?.succeeded()?;
    assert_eq!(caller.call(json!({}))?.body["pid"], first.body["pid"]);

    let large = caller.call(json!("x".repeat(2000)))?;
    assert!(large.status == 413 && large.body.to_string().contains("1024 bytes"), "{large:?}");
    let gate = cluster.home().path().join("gate");
    let shown = || Ok(cluster.json(["endpoint", "show", "e"])?["deployments"][0].take());
    std::thread::scope(|scope| {
        let held = [(); 2].map(|()| scope.spawn(|| caller.call(json!({"until": gate}))));
        let full = wait::until_value("one to wait", shown, |status| {
            status["waiting"] == 1 && status["instances"][0]["open_requests"] == 2
        });
        let refused = full.and_then(|_| caller.call(json!({})));
        std::fs::write(&gate, "")?;
        let refused = refused?;
        assert!(refused.status == 429 && refused.body.to_string().contains("full queue"), "{refused:?}");
        for one in held {
            assert_eq!(one.join().unwrap()?.status, 200);
        }
        anyhow::Ok(())
    })?;

    let reader = cluster.tidegate(["user", "create", "ann", "--role", "reader"])?.succeeded()?.stdout;
    assert_eq!(EndpointCaller::new(cluster.address(), reader.trim()).call(json!({}))?.status, 403);
    Ok(())
}

#[test]
fn a_timed_out_request_keeps_its_slot_and_is_not_retried() -> Result<()> {
    let cluster = TestCluster::up()?;
    let caller = deploy(&cluster, "request_settings: {request_timeout_ms: 1000, max_queue_wait_ms: 200}")?;
    let gate = cluster.home().path().join("gate");
    // On a busy machine, even a free slot may not be granted within the queue timeout, so a 429 is retried.
    let late = wait::until_value(
        "a slot",
        || caller.call(json!({"until": gate})),
        |response| response.status != 429,
    )?;
    assert_eq!([late.status, caller.call(json!({}))?.status], [504, 429]);
    std::fs::write(&gate, "")?;
    let next = wait::until_value(
        "the slot to be free",
        || caller.call(json!({})),
        |response| response.status != 429,
    )?;
    assert_eq!(next.body["calls"], 2);
    Ok(())
}

#[test]
fn responses_are_streamed_mirrored_and_collected() -> Result<()> {
    let cluster = TestCluster::up()?;
    let collect = "data_collector: {collections: {request: {enabled: true}, response: {enabled: true}}}\n\
        request_settings: {request_timeout_ms: 60000}\ntidegate: {collect_every: 1s}";
    let caller = deploy(&cluster, collect)?;
    let gate = cluster.home().path().join("gate");
    let mut lines = BufReader::new(caller.send(&json!({"stream": gate}))?.into_body().into_reader());
    let mut text = String::new();
    // The script blocks until the client has received its first line, which proves that the response is streamed.
    lines.read_line(&mut text)?;
    std::fs::write(&gate, "")?;
    lines.read_to_string(&mut text)?;
    assert_eq!(text, "first\nlast\n");
    assert!(caller.send(&json!({"stream": gate, "breaks": true}))?.into_body().read_to_string().is_err());

    let green =
        deployment(cluster.home(), "green", "green", "request_settings: {request_timeout_ms: 180000}")?;
    cluster.tidegate(["deployment", "apply", &green])?.succeeded()?;
    // A client that has lost the response retries the change with the same idempotency key.
    let headers = [("Idempotency-Key", "once"), ("Content-Type", "application/json")];
    for _ in 0..2 {
        let change = br#"{"mirror_traffic": {"green": 100}}"#;
        assert_eq!(
            cluster.caller()?.send_with("POST /api/v1/endpoints/e/traffic", &headers, change)?.status,
            200
        );
    }
    cluster.tidegate(["endpoint", "traffic", "e", "--mirror", "green=100"])?.succeeded()?;
    assert_eq!(caller.call(json!({"row": 7}))?.body["colour"], "blue");
    let copies = || Ok(cluster.json(["endpoint", "show", "e"])?["deployments"][1]["requests"].take());
    wait::until_value("the copy to be answered", copies, |count| count == 1)?;
    let body = format!("@{}", cluster.home().write("body.json", "{}")?.display());
    assert_eq!(cluster.json(["endpoint", "invoke", "e", "-d", "green", "--data", &body])?["calls"], 2);

    let job = "command: find ${{inputs.d}}/ -name '*.jsonl' | sort | xargs cat\nresources: {cpus: 1}\n\
        inputs: {d: {type: uri_folder, path: 'azureml:e-blue-requests@latest'}}";
    let job = cluster.job(job)?;
    let read = || Ok(cluster.tidegate(["submit", &job, "--stream"])?.stdout);
    let all = wait::until_value("three records", read, |text| text.lines().count() == 3)?;
    let records: Vec<Value> = all.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    assert_eq!((&records[0]["response"], &records[1]["status"]), (&json!("first\nlast\n"), &json!(502)));
    assert_eq!(
        (&records[2]["request"]["row"], &records[2]["response"]["colour"]),
        (&json!(7), &json!("blue"))
    );

    // This stream never ends by itself, so its mirrored copy must be cancelled when the client disconnects.
    let endless = caller.send(&json!({"stream": cluster.home().path().join("never")}))?;
    BufReader::new(endless.into_body().into_reader()).read_line(&mut text)?;
    wait::until_value("the copy to end with its original", copies, |count| count == 3).map(drop)
}

#[test]
fn instances_autoscale_with_the_load() -> Result<()> {
    let cluster = TestCluster::up()?;
    let caller = deploy(
        &cluster,
        "scale_settings: {min_instances: 1, max_instances: 2}\n\
        request_settings: {request_timeout_ms: 60000}\ntidegate: {idle_time: 1s}",
    )?;
    let gate = cluster.home().path().join("gate");
    let shown = || Ok(cluster.json(["endpoint", "show", "e"])?["deployments"][0]["instances"].take());
    std::thread::scope(|scope| {
        let held = scope.spawn(|| caller.call(json!({"until": gate})));
        // The second request first queues for the busy instance, and is then served by the newly started instance.
        let second = wait::until_value("a busy instance", shown, |all| all[0]["open_requests"] == 1)
            .and_then(|_| caller.call(json!({})));
        std::fs::write(&gate, "")?;
        assert_ne!(second?.body["pid"], held.join().unwrap()?.body["pid"]);
        wait::until_value("one instance to stop", shown, |all| all.get(1).is_none()).map(drop)
    })
}
