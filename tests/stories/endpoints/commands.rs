//! Servers that `tidegate deploy NAME -- COMMAND` runs, and the proxy before them.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;
use tidegate_tests::{CommandResult, TestCluster, wait};

/// Deploys `server.py`, and returns the new key.
fn deploy(cluster: &TestCluster, options: &str) -> Result<String> {
    let home = cluster.home().path();
    cluster.home().write("src/server.py", include_str!("server.py"))?;
    let line = format!("deploy {options} -o json --env MARKS={} -- python3 server.py", home.display());
    let made = CommandResult::run(cluster.command().current_dir(home.join("src")).args(line.split(' ')))?;
    Ok(made.succeeded()?.json::<Value>()?["key"].as_str().context("no key")?.to_owned())
}

fn run_ok(cluster: &TestCluster, line: &str) -> Result<CommandResult> {
    cluster.tidegate(line.split(' '))?.succeeded()
}

fn show_deployment(cluster: &TestCluster) -> Result<Value> {
    Ok(cluster.json(["endpoint", "show", "chat"])?["deployments"][0].take())
}

fn wait_for_marker(cluster: &TestCluster, name: &str) -> Result<()> {
    wait::until(name, || Ok(cluster.home().path().join(name).exists().then_some(())))
}

/// A request on a connection of its own.
struct OpenRequest(BufReader<TcpStream>);

impl OpenRequest {
    /// `line` is a method and a path within the workspace.
    fn send(cluster: &TestCluster, line: &str, headers: &str, body: &str) -> Result<OpenRequest> {
        let mut socket = TcpStream::connect(cluster.address())?;
        socket.set_read_timeout(Some(Duration::from_secs(120)))?;
        let line = line.replace(' ', " /serve/default/");
        let connection = if headers.contains("websocket") { "upgrade" } else { "close" };
        let head = format!(
            "{line} HTTP/1.1\nhost: localhost:1\nconnection: {connection}\ncontent-length: {}\n{headers}\n\n",
            body.len()
        );
        socket.write_all((head.replace('\n', "\r\n") + body).as_bytes())?;
        Ok(OpenRequest(BufReader::new(socket)))
    }

    fn head(&mut self) -> Result<String> {
        let mut head = String::new();
        while self.0.read_line(&mut head)? > 2 {}
        Ok(head)
    }

    fn rest(&mut self) -> Result<String> {
        let mut rest = String::new();
        self.0.read_to_string(&mut rest)?;
        Ok(rest)
    }

    fn json(mut self) -> Result<Value> {
        let head = self.head()?;
        serde_json::from_str(&self.rest()?).context(head)
    }
}

#[test]
fn the_proxy_forwards_client_addresses_redirects_disconnects_and_websockets() -> Result<()> {
    let cluster = TestCluster::up()?;
    let key = deploy(&cluster, "chat --concurrency 1 --allow-origin https://Page.example/")?;
    let send = |line, more: &str| OpenRequest::send(&cluster, line, &format!("x-api-key: {key}{more}"), "");
    let seen =
        send("POST chat/a?b=1", "\nx-forwarded-for: 192.0.2.1\nx-forwarded-host: forged\napi-key: own")?
            .json()?;
    let forwarded = ["for", "host", "proto", "prefix"].map(|part| &seen[format!("x-forwarded-{part}")]);
    assert_eq!(forwarded, ["192.0.2.1, 127.0.0.1", "localhost:1", "http", "/serve/default/chat"]);
    assert!(
        seen["path"] == "/a?b=1" && seen["api-key"] == "own" && !seen.to_string().contains(&key),
        "{seen}"
    );
    assert!(
        send("GET chat/moved", "\naccept: text/html")?
            .head()?
            .contains("location: /serve/default/chat/moved/\r")
    );

    let allowed = "access-control-allow-origin: https://page.example";
    for (line, origin, status) in [
        ("OPTIONS chat/a", "page", 204),
        ("OPTIONS v1/models", "page", 204),
        ("OPTIONS chat/a", "other", 403),
        ("POST chat/a", "page", 401),
    ] {
        let headers = format!("origin: https://{origin}.example\naccess-control-request-method: POST");
        let head = OpenRequest::send(&cluster, line, &headers, "")?.head()?;
        assert!(
            head.starts_with(&format!("HTTP/1.1 {status}")) && head.contains(allowed) == (origin == "page"),
            "{head}"
        );
    }
    assert!(send("POST chat/a", "\norigin: https://page.example")?.head()?.contains(allowed));

    let leaving = send("GET chat/until-left", "")?;
    wait_for_marker(&cluster, "begun")?;
    drop(leaving);
    wait_for_marker(&cluster, "left")?;

    // The deployment has a single request slot, so each of these requests must release it for the next one.
    let upgrade = "\nupgrade: websocket";
    assert!(send("GET chat/other", upgrade)?.rest()?.starts_with("HTTP/1.1 404"));
    assert!(send("GET chat/v1/realtime", upgrade)?.head()?.starts_with("HTTP/1.1 101"));
    let mut socket = send("GET v1/realtime?model=chat", upgrade)?;
    assert!(socket.head()?.contains("upgrade: websocket"));
    socket.0.get_mut().write_all(b"one\ntwo\n\n")?;
    assert_eq!(socket.rest()?, "ONE\nTWO\n");
    let mut socket = send("GET chat/v1/realtime", upgrade)?;
    assert!(socket.head()?.starts_with("HTTP/1.1 101"));
    run_ok(&cluster, &format!("endpoint revoke chat {}", &key[4..12]))?;
    assert_eq!(socket.rest()?, "");
    Ok(())
}

#[test]
fn the_shared_url_lists_the_models_of_a_key_and_wakes_the_requested_one() -> Result<()> {
    let cluster = TestCluster::up()?;
    let key = deploy(&cluster, "chat --idle-time 1s")?;
    run_ok(&cluster, &format!("endpoint apply {}", cluster.job("{name: other}")?))?;
    let token = cluster.token()?;
    let request = |secret: &str, line, body| {
        OpenRequest::send(&cluster, line, &format!("api-key: {secret}"), body)?.json()
    };
    for (secret, names) in [(&key, &["chat"][..]), (&token, &["chat", "other"])] {
        let list = request(secret, "GET v1/models", "")?;
        let ids: Vec<_> = list["data"]
            .as_array()
            .context("no list")?
            .iter()
            .filter_map(|model| model["id"].as_str())
            .collect();
        assert_eq!(ids, names);
    }
    let reader = run_ok(&cluster, "user create ann --role reader")?.stdout;
    for (secret, body, code) in [
        (key.as_str(), r#"{"model": "other"}"#, "model_not_found"),
        (&token, r#"{"model": "other"}"#, "no_traffic"),
        (&token, "{}", "bad_request"),
        (reader.trim(), r#"{"model": "chat"}"#, "not_allowed"),
    ] {
        assert_eq!(request(secret, "POST v1/completions", body)?["error"]["code"], code);
    }
    assert!(
        request(&format!("{key}0"), "GET v1/models", "")?["error"].to_string().contains("the key is wrong")
    );
    wait::until_value(
        "no instance",
        || show_deployment(&cluster),
        |status| status["instances"] == json!([]),
    )?;
    assert_eq!(request(&token, "POST v1/completions", r#"{"model": "chat"}"#)?["path"], "/v1/completions");
    Ok(())
}

#[test]
fn deploying_again_keeps_the_settings_and_a_rollback_undoes_it() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply("{name: one, type: amlcompute, size: Standard_D4s_v3, max_instances: 1}")?;
    let register = |text| {
        run_ok(&cluster, &format!("model register chat {}", cluster.home().write("w.txt", text)?.display()))
    };
    let model = || anyhow::Ok(cluster.json(["endpoint", "invoke", "chat", "--body", "{}"])?["model"].take());
    register("one")?;
    deploy(&cluster, "chat --pool one --instances 2-3 --set instance_type=standard_d4s_v3")?;
    assert!(cluster.tidegate(["endpoint", "rollback", "chat"])?.stderr.contains("no earlier version"));
    let other_size = cluster.tidegate(["deploy", "chat", "--set", "instance_type=Standard_D2s_v3"])?;
    assert!(other_size.stderr.contains("size is Standard_D4s_v3"), "{other_size}");

    register("two")?;
    let again = run_ok(&cluster, "deploy chat")?.stderr;
    assert!(
        again.contains("changed model: azureml:chat:1 -> azureml:chat:2") && again.contains("share node"),
        "{again}"
    );
    assert_eq!(again.matches("changed").count(), 1, "{again}");
    assert!(show_deployment(&cluster)?["min_instances"] == 2 && model()? == "two");
    // A repeated deploy, scaling and a failed version must not replace the version that a rollback returns to.
    assert!(!run_ok(&cluster, "deploy chat")?.stderr.contains("changed"));
    run_ok(&cluster, "deploy chat --instances 2-4")?;
    run_ok(&cluster, "endpoint rollback chat")?;
    assert_eq!(model()?, "one");
    cluster.tidegate(["deploy", "chat", "--", "false"])?.ended_with(1)?;
    assert!(run_ok(&cluster, "endpoint rollback chat")?.stderr.contains("false -> python3 server.py"));
    assert!(!run_ok(&cluster, "deploy chat --instances 1 --no-key")?.stdout.contains("tgk_"));
    assert_eq!(model()?, "one");
    assert_eq!(cluster.json(["endpoint", "invoke", "chat", "--path", "/a", "--body", "{}"])?["path"], "/a");
    Ok(())
}

#[test]
fn instances_run_on_separate_nodes_and_finish_their_requests_when_evicted() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(
        "{name: spot, type: amlcompute, size: Standard_D4s_v3, tier: low_priority, max_instances: 2}",
    )?;
    let key = format!("x-api-key: {}", deploy(&cluster, "chat --pool spot --instances 2 --concurrency 1")?);
    let held = [(); 2].map(|()| OpenRequest::send(&cluster, "GET chat/until-released", &key, ""));
    let nodes = cluster.nodes("spot", None)?;
    assert_eq!(nodes.len(), 2);
    nodes.iter().try_for_each(|node| wait_for_marker(&cluster, &node.replace('n', "node-")))?;
    let eviction = cluster.caller()?.post(&format!("/nodes/{}/evict", nodes[0]), &json!({"notice_s": 60}))?;
    assert_eq!(eviction.status, 202, "{eviction:?}");
    wait_for_marker(&cluster, "noticed")?;
    wait::until_value(
        "a successor",
        || show_deployment(&cluster),
        |status| status["instances"][2].is_object(),
    )?;
    cluster.home().write("released", "")?;
    for request in held {
        assert!(request?.head()?.starts_with("HTTP/1.1 200"));
    }
    run_ok(&cluster, "deployment wait chat.default")?;
    assert_eq!(show_deployment(&cluster)?["warnings"], Value::Null);
    Ok(())
}

#[test]
fn repeated_crashes_of_instances_that_served_do_not_fail_the_deployment() -> Result<()> {
    let cluster = TestCluster::up()?;
    let key = format!("x-api-key: {}", deploy(&cluster, "chat --instances 1")?);
    for _ in 0..3 {
        let pid = OpenRequest::send(&cluster, "POST chat/a", &key, "")?.json()?["pid"].take();
        let run = show_deployment(&cluster)?["instances"][0]["run"].take();
        cluster
            .run_processes()?
            .iter()
            .filter(|process| pid == process.pid)
            .try_for_each(|process| process.kill())?;
        let failed = wait::until_value(
            "its failure",
            || show_deployment(&cluster),
            |status| status["failure"]["run"] == run,
        )?;
        assert_ne!(failed["state"], "Failed");
    }
    Ok(())
}

#[test]
fn a_local_model_file_keeps_its_name_when_a_script_replaces_the_command() -> Result<()> {
    let cluster = TestCluster::up()?;
    let invoke = || cluster.json(["endpoint", "invoke", "chat", "--body", "{}"]);
    deploy(&cluster, &format!("{} --name chat", cluster.home().write("w.txt", "one")?.display()))?;
    assert_eq!(invoke()?["model"], "one");
    let script = "import os\ndef init(): pass\ndef run(text): return open(os.environ['AZUREML_MODEL_DIR'] + '/w.txt').read()";
    let line = format!("deploy chat --script {}", cluster.home().write("src/score.py", script)?.display());
    assert!(run_ok(&cluster, &line)?.stderr.contains("per_instance: 64 -> (not set)"));
    assert_eq!(invoke()?, "one");

    // A client that has lost the response retries the rollback with the same idempotency key.
    run_ok(&cluster, "deploy chat --env EXTRA=1")?;
    let deployment = show_deployment(&cluster)?["name"].take();
    let rollback =
        format!("POST /api/v1/deployments/chat.{}/rollback", deployment.as_str().unwrap_or_default());
    for _ in 0..2 {
        assert_eq!(cluster.caller()?.send_with(&rollback, &[("Idempotency-Key", "once")], b"")?.status, 200);
    }
    Ok(())
}

#[test]
fn a_retried_delete_does_not_remove_a_new_endpoint_of_the_same_name() -> Result<()> {
    let cluster = TestCluster::up()?;
    let delete =
        || cluster.caller()?.send_with("DELETE /api/v1/endpoints/chat", &[("Idempotency-Key", "once")], b"");
    deploy(&cluster, "chat")?;
    assert_eq!(delete()?.status, 204);
    assert_eq!(delete()?.status, 204);
    deploy(&cluster, "chat --deployment second")?;
    assert_eq!(delete()?.status, 204);
    assert_eq!(cluster.json(["endpoint", "invoke", "chat", "--path", "/a", "--body", "{}"])?["path"], "/a");
    Ok(())
}
