//! Checks that `cargo package` can pack the crates, and that a packed crate has all files that it needs.

use std::process::Command;

use crate::{refuse, tree};

#[test]
fn cargo_package_succeeds_for_every_crate() {
    let target = tempfile::tempdir().expect("a temporary directory can be made");
    // Without `--no-verify`, cargo would also build everything again.
    let output = Command::new(env!("CARGO"))
        .args(["package", "--workspace", "--no-verify", "--allow-dirty", "--offline", "--target-dir"])
        .arg(target.path())
        .current_dir(tree::root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "cargo package: {}", String::from_utf8_lossy(&output.stderr));
}

/// The file that a line includes, relative to the folder of its own file.
fn included(line: &str) -> Option<&str> {
    let prefixes = ["include_str!(\"", "include_bytes!(\"", "#[path = \""];
    let (_, rest) = prefixes.iter().find_map(|prefix| line.split_once(*prefix))?;
    rest.split('"').next()
}

#[test]
fn a_crate_includes_only_its_own_files() {
    let root = tree::root().canonicalize().expect("the repository exists");
    let mut offenders = Vec::new();
    // The fuzz targets are a separate workspace, and are not packed.
    for file in tree::files(".rs").iter().filter(|file| !file.path.starts_with("fuzz/")) {
        let path = root.join(&file.path);
        let package = path.ancestors().find(|folder| folder.join("Cargo.toml").is_file());
        let package = package.expect("every source file belongs to a crate");
        for (line, text) in file.code() {
            let Some(included) = included(text) else { continue };
            let target = path.with_file_name(included).canonicalize();
            if !target.is_ok_and(|target| target.starts_with(package)) {
                offenders.push(format!("{}:{line}: {included}", file.path));
            }
        }
    }
    refuse(
        "a crate includes no file from outside its directory, which would be missing when the crate is packed",
        "Move the file into the crate that includes it.",
        &offenders,
    );
}
