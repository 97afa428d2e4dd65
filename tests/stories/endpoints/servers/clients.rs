//! A deployment whose server comes from an image.

use anyhow::Result;
use serde_json::json;
use tidegate_tests::Podman;

use super::apply;

#[test]
fn an_image_serves_requests_with_its_own_entrypoint_and_routes() -> Result<()> {
    let Some(podman) = Podman::new("an_image_serves_requests_with_its_own_entrypoint_and_routes")? else {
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
    assert_eq!(apply(&cluster, keys)?.call(json!({}))?.body, json!([1, 2]));
    Ok(())
}
