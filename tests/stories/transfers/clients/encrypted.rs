//! A bucket that encrypts with KMS, whose ETags are no MD5, and that shows its unfinished uploads.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};
use tempfile::TempDir;
use tidegate_tests::{TestCluster, has_programs, python_tool, reserve_port, stores::StoreServer, wait};

use crate::transfers::{DataLab, input, output};

const KEY: &str = "arn:aws:kms:us-east-1:111122223333:key/1234abcd";

/// A cluster with the datastores `plain` and `named`, of which only the second names the bucket's key.
struct EncryptedLab {
    lab: DataLab,
    store: StoreServer,
    proxy: StoreServer,
}

impl EncryptedLab {
    fn start(test: &str) -> Result<Option<Self>> {
        let Some(python) = python_tool(test, "python")? else { return Ok(None) };
        if !has_programs(test, &["rclone"], "rclone, which `make test-clients` installs")? {
            return Ok(None);
        }
        let folder = TempDir::new()?;
        fs::create_dir_all(folder.path().join("buckets/lab/set"))?;
        fs::write(folder.path().join("buckets/lab/set/a"), "first\n")?;
        let port = reserve_port()?;
        let mut rclone = Command::new("rclone");
        rclone.args(["serve", "s3", "buckets", "--config="]);
        let store = StoreServer::start(rclone.arg(format!("--addr=127.0.0.1:{port}")), port, folder)?;

        let port = reserve_port()?;
        let mut command = Command::new(python);
        command.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/clouds/kms_bucket.py")]);
        command.args([port.to_string(), store.port.to_string()]);
        let proxy = StoreServer::start(&mut command, port, TempDir::new()?)?;

        let lab = DataLab::up(TestCluster::options(), "")?;
        let bucket = format!("type: s3, bucket: lab, endpoint: 'http://127.0.0.1:{port}'");
        lab.cluster.apply_datastore(&format!("{{name: plain, {bucket}}}"))?;
        lab.cluster.apply_datastore(&format!("{{name: named, {bucket}, kms_key_id: '{KEY}'}}"))?;
        Ok(Some(Self { lab, store, proxy }))
    }

    fn locate(&self, object: &str) -> PathBuf {
        self.store.folder.path().join("buckets/lab").join(object)
    }

    fn wait_for_uploads(&self, count: usize) -> Result<()> {
        let open = || Ok(fs::read_dir(self.proxy.folder.path().join("uploads"))?.count());
        wait::until_value(&format!("{count} unfinished uploads"), open, |open| *open == count).map(drop)
    }
}

#[test]
fn encrypted_buckets_work_with_and_without_an_explicit_kms_key() -> Result<()> {
    let Some(bucket) = EncryptedLab::start("KMS inputs and outputs")? else { return Ok(()) };
    for store in ["plain", "named"] {
        for (name, modes) in [("mounted", ["", ""]), ("copied", ["mode: download", "mode: upload"])] {
            let name = format!("{store}-{name}");
            let data = input(&format!("{store}/paths/set"), modes[0])
                + &output(&format!("{store}/paths/{name}"), modes[1]);
            bucket.lab.run(&name, "cp <in>/a <out>/b", &data, &[])?;
            assert_eq!(fs::read_to_string(bucket.locate(&name).join("b"))?, "first\n");
        }
        fs::write(bucket.proxy.folder.path().join("key"), KEY)?;
    }
    bucket.lab.fails("unnamed", &output("plain/paths/made", ""), &["output `out`"]).map(drop)
}

/// Changes the content of each file below a directory, but not its size.
fn damage_files(directory: &Path) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            damage_files(&path)?;
        } else {
            let inverted: Vec<u8> = fs::read(&path)?.iter().map(|byte| !byte).collect();
            fs::write(&path, inverted)?;
        }
    }
    Ok(())
}

#[test]
fn a_checkpoint_is_restored_and_a_damaged_one_is_detected() -> Result<()> {
    let Some(bucket) = EncryptedLab::start("KMS checkpoints")? else { return Ok(()) };
    let lab = &bucket.lab;
    let settings = "tidegate: {retries: 1, checkpoint_store: 'azureml://datastores/plain/paths/saved'}";
    let command = "cd $TIDEGATE_CHECKPOINT_DIR; if [ -e state ]; then echo has $(cat state); else echo 7 > state; exit 1; fi";
    lab.run("train", command, settings, &["has 7"])?;

    damage_files(&bucket.locate("saved"))?;
    let job = lab.cluster.job("command: echo resumed $((1 + 1))\ncompute: two\n")?;
    lab.cluster.tidegate(["submit", &job, "--name", "more", "--from-checkpoint", "train"])?.succeeded()?;
    let report = lab.expect("more", "Failed", &["is not what was stored"])?;
    ensure!(!report.contains("resumed 2"), "{report}");
    Ok(())
}

#[test]
fn an_interrupted_multipart_upload_leaves_no_parts() -> Result<()> {
    let Some(bucket) = EncryptedLab::start("aborted upload")? else { return Ok(()) };
    fs::write(bucket.proxy.folder.path().join("hold"), "")?;
    let data = output("named/paths/made", "mode: upload") + "tidegate: {data_timeout: 5}";
    bucket.lab.submit("large", "truncate -s 201M <out>/model", &data)?;
    bucket.wait_for_uploads(1)?;
    // The stalled upload is interrupted by its timeout. The bucket then demands another key, so the retry is refused.
    fs::write(bucket.proxy.folder.path().join("key"), "another")?;
    bucket.lab.expect("large", "Failed", &["`model` did not arrive"])?;
    bucket.wait_for_uploads(0)
}
