//! Deployments with a server of their own.

use super::rig::EndpointCaller;
use anyhow::Result;
use serde_json::json;
use tidegate_tests::{Podman, TestCluster};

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
fn a_server_that_closes_its_connections_fails_no_request() -> Result<()> {
    let cluster = TestCluster::up()?;
    let server = "import http.server, os\nclass Model(http.server.SimpleHTTPRequestHandler):\n  \
        def do_POST(self):\n    self.rfile.read(2); self.path = '/weights/w.json'; self.do_GET()\n\
        os.chdir(os.environ['AZUREML_MODEL_DIR'])\n\
        http.server.HTTPServer(('127.0.0.1', int(os.environ['TIDEGATE_PORT'])), Model).serve_forever()";
    cluster.home().write("d/src/own.py", server)?;
    let caller = apply(&cluster, "code_configuration: {code: src}\ntidegate: {command: python3 'own.py'}")?;
    for _ in 0..20 {
        assert_eq!(caller.ask(json!({}))?.body, json!([1, 2]));
    }
    assert!(cluster.tidegate(["endpoint", "key", "e"])?.stderr.contains("takes the tokens of users"));
    Ok(())
}

#[test]
fn an_image_serves_with_its_own_start_program_and_routes() -> Result<()> {
    let Some(podman) = Podman::new("an_image_serves_with_its_own_start_program_and_routes")? else {
        return Ok(());
    };
    podman.make_image("localhost/small:1", "first")?;
    let cluster = podman.server("outside = false\n[preparation]\ncontainers = true\n")?.up()?;
    let program =
        "#!/bin/sh\nprintf 'Content-Type: application/json\\r\\n\\r\\n'; cat /models/m/3/weights/w.json\n";
    let program = cluster.home().write("image/cgi-bin/predict", program)?;
    std::fs::set_permissions(program, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    let file = "FROM localhost/small:1\nCOPY cgi-bin /www/cgi-bin\nWORKDIR /www\nENTRYPOINT [\"/bin/sh\", \"-c\"]\n\
        CMD [\"exec busybox httpd -f -p 127.0.0.1:$TIDEGATE_PORT\"]\n";
    cluster.home().write("image/Dockerfile", file)?;
    podman.execute(&[
        "build",
        "--tag",
        "localhost/server:1",
        &cluster.home().path().join("image").display().to_string(),
    ])?;
    let keys = "model_mount_path: /models\nenvironment:\n  image: localhost/server:1\n  inference_config:\n    \
        {liveness_route: &r {port: 0, path: /cgi-bin/predict}, readiness_route: *r, scoring_route: *r}";
    assert_eq!(apply(&cluster, keys)?.ask(json!({}))?.body, json!([1, 2]));
    Ok(())
}
