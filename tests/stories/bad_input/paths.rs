//! Files are read and written only in the folders where they belong.

use std::{fs, os::unix::fs::symlink, path::Path};

use anyhow::{Context, Result};
use serde_json::json;
use tidegate_store::{Digest, FolderTree, TreeEntry, TreeKind};
use tidegate_tests::TestCluster;

use crate::bad_input::{POOL, assert_contains};

const WITH_CODE: &str = "command: cat *\ncode: src\nenvironment: host\ncompute: small\n";

#[test]
fn broken_symlinks_and_missing_paths_are_refused() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let file = cluster.job(WITH_CODE)?;
    let missing = cluster.tidegate(["submit", &file])?.ended_with(2)?;
    assert_contains(&missing.stderr, &["job.yml:2:", "code", "src"]);

    let src = Path::new(&file).with_file_name("src");
    fs::create_dir(&src)?;
    for (target, why) in [("/nowhere", "leads to nothing"), ("../..", "a directory that it lies in")] {
        symlink(target, src.join("link"))?;
        let refused = cluster.tidegate(["submit", &file])?.ended_with(2)?;
        assert_contains(&refused.stderr, &["src/link", why, ".gitignore"]);
        fs::remove_file(src.join("link"))?;
    }
    // A symlink that escapes the directory through another symlink must be refused too.
    symlink(".", src.join("here"))?;
    symlink("here/../..", src.join("out"))?;
    let refused = cluster.tidegate(["submit", &file])?.ended_with(2)?;
    assert_contains(&refused.stderr, &["src/out", "a directory that it lies in"]);
    fs::remove_file(src.join("out"))?;
    rustix::fs::mkfifoat(rustix::fs::CWD, src.join("pipe"), rustix::fs::Mode::RUSR)?;
    let refused = cluster.tidegate(["submit", &file])?.ended_with(2)?;
    assert_contains(&refused.stderr, &["pipe"]);
    fs::remove_file(src.join("pipe"))?;

    fs::write(src.join("ok"), "fine\n")?;
    let fine = cluster.tidegate(["submit", &file, "--stream"])?;
    assert_eq!(fine.stdout, "fine\n", "{fine}");
    let absent =
        "command: cat ${{inputs.x}}\ninputs: {x: {type: uri_file, path: no/such.csv}}\nenvironment: host\n";
    let refused = cluster.tidegate(["submit", &cluster.job(absent)?])?.ended_with(2)?;
    assert_contains(&refused.stderr, &["job.yml:2:", "inputs.x", "no/such.csv"]);
    Ok(())
}

/// A stored folder listing in which the folder `aa` was changed to `..`, which our own client would never create.
fn build_escaping_tree(content: Digest, size: u64) -> Result<Vec<u8>> {
    let file = TreeKind::File { digest: content, size, executable: false };
    let folder = TreeEntry { path: "aa".into(), kind: TreeKind::Dir };
    let mut bytes =
        FolderTree::new(vec![folder, TreeEntry { path: "aa/escaped".into(), kind: file }])?.encode();
    let mut found = 0;
    for at in 0..bytes.len() - 1 {
        if &bytes[at..at + 2] == b"aa" {
            bytes[at..at + 2].copy_from_slice(b"..");
            found += 1;
        }
    }
    (found == 2).then_some(bytes).context("the listing does not contain both paths exactly once")
}

#[test]
fn an_uploaded_folder_with_a_path_outside_of_it_is_refused() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let caller = cluster.caller()?;
    let put = |bytes: &[u8]| -> Result<Digest> {
        let digest = Digest::of(bytes);
        let response = caller.send(&format!("PUT /api/v1/blobs/{digest}"), bytes)?;
        assert_eq!(response.status, 201, "{response:?}");
        Ok(digest)
    };
    let content = put(b"escaped\n")?;
    let tree = put(&build_escaping_tree(content, 8)?)?;
    for key in ["code", "inputs"] {
        let mut job = json!({"command": "true", "environment": "host", "compute": "azureml:small"});
        match key {
            "code" => job["code"] = format!("tree:{tree}").into(),
            _ => job["inputs"] = json!({"x": {"type": "uri_folder", "path": format!("tree:{tree}")}}),
        }
        let response = caller.post("/runs", &json!({"name": key, "job": job}))?;
        assert_eq!(response.status, 422, "{response:?}");
        assert_contains(&response.body, &["`.` or `..`", &format!("job.{key}"), &tree.to_string()]);
    }
    // The server must reject content that does not match its digest, invalid digests, and a digest that is not stored.
    let other = Digest::of(b"other");
    let response = caller.send(&format!("PUT /api/v1/blobs/{other}"), b"something else")?;
    assert_eq!(response.status, 422, "{response:?}");
    assert_eq!(
        caller.send(&format!("HEAD /api/v1/blobs/{other}"), b"")?.status,
        404,
        "refused content must not be stored"
    );
    for path in ["..%2F..%2Ftoken", "sha256-..", "../token"] {
        let response = caller.send(&format!("GET /api/v1/blobs/{path}"), b"")?;
        assert!(matches!(response.status, 400 | 404), "{path}: {response:?}");
    }
    let job = json!({"command": "true", "environment": "host", "code": format!("tree:{other}")});
    let response = caller.post("/runs", &json!({"job": job}))?;
    assert_eq!(response.status, 400, "{response:?}");
    assert_contains(&response.body, &["is not stored", "PUT"]);
    let job = json!({"command": "true", "environment": "host", "code": "../.."});
    let response = caller.post("/runs", &json!({"job": job}))?;
    assert_eq!(response.status, 422, "{response:?}");
    assert_contains(&response.body, &["local path, which the server cannot read", "job.code"]);
    assert_eq!(cluster.json(["status"])?["open_runs"], 0);
    Ok(())
}

#[test]
fn a_download_never_writes_outside_of_its_folder() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let outside = cluster.home().path().join("outside");
    fs::create_dir(&outside)?;
    fs::write(outside.join("kept"), "mine")?;
    let command = format!(
        "ln -s {outside} outputs/absolute; ln -s ../../../../.. outputs/up; mkdir outputs/d; echo x > outputs/d/f",
        outside = outside.display()
    );
    let file = cluster.job(&format!("command: {command}\nenvironment: host\ncompute: small\n"))?;
    cluster.tidegate(["submit", &file, "--name", "links", "--wait"])?.succeeded()?;
    let notes = cluster.run("links")?["notes"].to_string();
    assert_contains(&notes, &["outputs/absolute", "outputs/up", "was not kept"]);
    cluster.tidegate(["run", "download", "links", "--path", "fetched"])?.succeeded()?;
    let fetched = cluster.home().path().join("fetched/outputs");
    assert_eq!(fs::read_to_string(fetched.join("d/f"))?, "x\n");
    assert!(!fetched.join("absolute").exists() && fs::symlink_metadata(fetched.join("up")).is_err());

    // The download must not follow a symlink in its target directory.
    let trap = cluster.home().path().join("trap");
    fs::create_dir(&trap)?;
    symlink(&outside, trap.join("outputs"))?;
    let refused = cluster.tidegate(["run", "download", "links", "--path", "trap"])?.ended_with(2)?;
    assert_contains(&refused.stderr, &["trap/outputs"]);
    let there: Vec<_> = fs::read_dir(&outside)?.map(|entry| Ok(entry?.file_name())).collect::<Result<_>>()?;
    assert_eq!(there, ["kept"]);
    Ok(())
}
