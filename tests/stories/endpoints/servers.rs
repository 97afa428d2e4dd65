//! Deployments with a server of their own.

mod clients;

use super::fixture::EndpointCaller;
use anyhow::Result;
use serde_json::json;
use tidegate_tests::{TestCluster, wait};

fn apply(cluster: &TestCluster, keys: &str) -> Result<EndpointCaller> {
    cluster.tidegate(["endpoint", "apply", &cluster.job("{name: e, auth_mode: aml_token}")?])?.succeeded()?;
    cluster.home().write("d/weights/w.json", "[1, 2]")?;
    let file = cluster.home().write(
        "d/d.yml",
        format!("name: own\nendpoint_name: e\nmodel: {{name: m, version: 3, path: weights}}\n{keys}"),
    )?;
    cluster.tidegate(["deployment", "apply", &file.display().to_string()])?.succeeded()?;
    Ok(EndpointCaller::new(cluster.address(), &cluster.token()?))
}

#[test]
fn the_endpoint_name_is_rewritten_to_the_model_id_of_a_single_model_server() -> Result<()> {
    let cluster = TestCluster::up()?;
    let server = "import http.server, os\nclass Model(http.server.BaseHTTPRequestHandler):\n  \
        def reply(self, body):\n    self.send_response(200); self.end_headers(); self.wfile.write(body)\n  \
        def do_GET(self):\n    self.reply(b'{\"data\": [{\"id\": \"/some/path\"}]}')\n  \
        def do_POST(self):\n    self.reply(self.rfile.read(int(self.headers['content-length'])))\n\
        http.server.HTTPServer(('127.0.0.1', int(os.environ['TIDEGATE_PORT'])), Model).serve_forever()";
    cluster.home().write("d/src/own.py", server)?;
    apply(&cluster, "code_configuration: {code: src}\ntidegate: {command: python3 own.py}")?;
    let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let mut response = agent
        .post(format!("http://{}/serve/default/v1/completions", cluster.address()))
        .header("authorization", format!("Bearer {}", cluster.token()?))
        .send_json(json!({"model": "e", "prompt": "e"}))?;
    assert_eq!(
        response.body_mut().read_json::<serde_json::Value>()?,
        json!({"model": "/some/path", "prompt": "e"})
    );
    Ok(())
}

#[test]
fn a_server_that_closes_its_connections_fails_no_request_and_a_failed_probe_is_explained() -> Result<()> {
    let cluster = TestCluster::up()?;
    let server = "import http.server, os\nclass Model(http.server.SimpleHTTPRequestHandler):\n  \
        def do_POST(self):\n    self.rfile.read(2); self.path = '/weights/w.json'; self.do_GET()\n  \
        def list_directory(self, path):\n    self.send_response(500 if os.path.exists(os.environ['SICK']) else 200)\n    \
        self.end_headers(); self.wfile.write(b'no database')\n\
        os.chdir(os.environ['AZUREML_MODEL_DIR'])\n\
        http.server.HTTPServer(('127.0.0.1', int(os.environ['TIDEGATE_PORT'])), Model).serve_forever()";
    cluster.home().write("d/src/own.py", server)?;
    let sick = cluster.home().path().join("sick");
    let keys = format!(
        "code_configuration: {{code: src}}\ntidegate: {{command: python3 'own.py'}}\n\
         environment_variables: {{SICK: {}}}\nreadiness_probe: {{period: 1, timeout: 60, failure_threshold: 1}}\n\
         liveness_probe: {{period: 1, timeout: 60, failure_threshold: 3}}",
        sick.display()
    );
    let caller = apply(&cluster, &keys)?;
    for _ in 0..20 {
        assert_eq!(caller.call(json!({}))?.body, json!([1, 2]));
    }
    assert!(cluster.tidegate(["endpoint", "key", "e"])?.stderr.contains("takes the tokens of users"));

    std::fs::write(sick, "")?;
    let shown = || Ok(cluster.tidegate(["endpoint", "show", "e"])?.succeeded()?.stdout);
    let text = wait::until_value("a failure", shown, |text| {
        text.contains("NotResponding") || text.contains("has failed")
    })?;
    assert!(text.contains("has failed") || text.contains("fails its readiness probe"), "{text}");
    let text = wait::until_value("its end", shown, |text| text.contains("has failed"))?;
    assert!(
        text.contains("liveness probe 3 times in a row: GET / got status 500, with \"no database\""),
        "{text}"
    );
    Ok(())
}
