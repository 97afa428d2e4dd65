//! A client without the command line uploads its code and submits a run.

use std::{fs, process::Command};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::TestCluster;

use crate::runs::{POOL, send_authorized};

#[test]
fn code_from_a_tar_file_is_executed() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let folder = cluster.home().path().join("src");
    fs::create_dir_all(folder.join("lib"))?;
    fs::write(folder.join("lib/words.sh"), "echo from the archive\n")?;
    fs::write(folder.join("run.sh"), "#!/bin/sh\n. lib/words.sh\n")?;
    std::os::unix::fs::symlink("run.sh", folder.join("main"))?;
    fs::set_permissions(folder.join("run.sh"), std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    let packed = Command::new("tar").arg("-C").arg(&folder).args(["-cz", "."]).output()?;
    ensure!(packed.status.success(), "{packed:?}");

    let uploaded = send_authorized(&cluster, "POST /api/v1/folders", &[], &packed.stdout)?;
    ensure!(uploaded.status == 201, "{uploaded:?}");
    let code = uploaded.json::<Value>()?["path"].clone();
    let job = json!({"command": "./main", "compute": "small", "code": code});
    let run = json!({"name": "packed", "job": job}).to_string();
    let submitted = send_authorized(&cluster, "POST /api/v1/runs", &[], run.as_bytes())?;
    ensure!(submitted.status == 201, "{submitted:?}");
    assert_eq!(cluster.wait_for_end_of("packed")?, "Completed");
    let log = cluster.tidegate(["run", "logs", "packed"])?.succeeded()?;
    assert_eq!(log.stdout, "from the archive\n");
    Ok(())
}
