//! Starts a Spark or Dask cluster for one run. A program in `programs/` creates it, with the Python of the run's
//! environment.

use std::{fs, io, os::unix::fs::PermissionsExt, time::Duration};

use serde_json::json;
use tidegate_transport::tls::{ClusterCa, PeerRole};
use tidegate_wire::Digest;
use tokio::process::Command;

use super::plan::{ClusterKind, RanksPlan, RunClusterOptions};

const PROGRAMS: [(&str, &str); 4] = [
    ("tidegate_cluster.py", include_str!("../../programs/tidegate_cluster.py")),
    ("tidegate_dask.py", include_str!("../../programs/tidegate_dask.py")),
    ("tidegate_spark.py", include_str!("../../programs/tidegate_spark.py")),
    ("tidegate_webhdfs.py", include_str!("../../programs/tidegate_webhdfs.py")),
];
/// The validity period of an instance's certificate, which is longer than any run. Nothing trusts the CA after the
/// attempt.
const VALID_FOR: Duration = Duration::from_secs(5 * 365 * 86_400);

/// Builds the command that runs the cluster's program on this instance. Its secrets are written to a private folder,
/// which is deleted with the attempt.
pub(super) fn build_command(plan: &RanksPlan, options: &RunClusterOptions) -> io::Result<Command> {
    let key = plan.key.clone().unwrap_or_else(|| format!("{:x}", rand::random::<u128>()));
    let secret = |purpose: &str| Digest::of(format!("{purpose} {key}").as_bytes()).hex();
    let ca = ClusterCa::from_secret("run", secret("authority").as_bytes()).map_err(io::Error::other)?;
    let identity =
        ca.issue(PeerRole::Worker, &format!("i{}", plan.instance), VALID_FOR).map_err(io::Error::other)?;
    let settings = json!({
        "instance": plan.instance, "addresses": plan.addresses, "port": plan.port, "secret": secret("cluster"),
        "conf": options.conf, "vcpu": options.vcpu, "memory_mib": options.memory_mib,
    });
    let folder = tempfile::Builder::new()
        .prefix("cluster-")
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir()?
        .keep();
    let settings = settings.to_string();
    let secrets =
        [("plan.json", settings.as_str()), ("identity.pem", identity.pem()), ("ca.pem", ca.cert().pem())];
    for (name, text) in secrets.into_iter().chain(PROGRAMS) {
        fs::write(folder.join(name), text)?;
    }
    let program = match options.kind {
        ClusterKind::Spark => "tidegate_spark.py",
        ClusterKind::Dask => "tidegate_dask.py",
    };
    // Start Python through a shell, whose error message names `python3` if it is missing.
    let mut command = Command::new("/bin/sh");
    command.args(["-c", "exec python3 \"$@\"", "tidegate"]).arg(folder.join(program)).args(&plan.command);
    Ok(command)
}
