//! Wrong files and options: the message says what is wrong, where, and what to do.

use crate::harness::{CliOutput, StoryHome};
use std::fs::File;

fn assert_refused(home: &StoryHome, line: &str, expected: &[&str]) -> CliOutput {
    let done = home.run(line);
    assert_eq!(done.code, 2, "{done:?}");
    for fragment in expected {
        assert!(done.err.contains(fragment), "{fragment} is not in {done:?}");
    }
    done
}

#[test]
fn spec_error_distinguishes_unprintable_from_unsupported_kinds() {
    let home = StoryHome::new();
    home.write("model.yml", "{type: custom_model, name: m, path: .}");
    assert_refused(&home, "spec model.yml", &["`spec` does not print"]);
    home.write("git.yml", "{type: git, name: g}");
    assert_refused(&home, "spec git.yml", &["not supported yet", "datastores"]);
}

#[test]
fn invalid_files_are_rejected_offline_with_a_line_number() {
    let home = StoryHome::new();
    home.write("slip.yml", "command: echo\nenvironment: host\nexperiment_nme: x\n");
    let done = assert_refused(
        &home,
        "submit slip.yml",
        &["slip.yml:3:1: experiment_nme: unknown key", "experiment_name"],
    );
    assert!(done.err.contains("│ experiment_nme: x"), "the message must show the line: {done:?}");
    home.write("broken.yml", "command: [\n");
    assert_refused(&home, "submit broken.yml", &["broken.yml", "malformed"]);
    home.write("type.yml", "command: echo\nenvironment: host\nlimits: {timeout: soon}\n");
    assert_refused(&home, "submit type.yml", &["type.yml:3", "limits.timeout"]);
    home.write(
        "two.yml",
        "command: echo\nenvironment: host\ncompute: local\nservices: {a: {properties: {k: v}}}\n",
    );
    assert_refused(&home, "submit two.yml", &["compute", "services", "not supported yet"]);
    File::create(home.path().join("big.yml")).unwrap().set_len(50_000_000).unwrap();
    assert_refused(&home, "submit big.yml", &["too large", "50000000"]);
    assert_refused(&home, "submit none.yml", &["none.yml", "cannot be read"]);
    home.write("pool.yml", "type: amlcompute\nname: p\n");
    assert_refused(&home, "submit pool.yml", &["tidegate pool apply"]);
    assert_refused(&home, "pool apply slip.yml", &["slip.yml:3"]);
    home.job("job.yml", "echo", "");
    assert_refused(&home, "pool apply job.yml", &["tidegate submit"]);
    assert_refused(&home, "submit job.yml --set nothing", &["KEY=VALUE"]);
    assert_refused(&home, "submit job.yml --set limits.timeout=soon", &["limits.timeout"]);
    assert_refused(&home, "submit job.yml --dry-run --wait", &["cannot be used with"]);
    assert_refused(&home, "status --server ftp://h", &["https://HOST:PORT"]);
    assert_eq!(home.run("submit job.yml").code, 4, "no server is running");
}

#[test]
fn local_code_is_checked_before_it_is_uploaded() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.job("gone.yml", "echo", "code: ./gone");
    assert_refused(&home, "submit gone.yml", &["gone.yml:3:1: code:", "cannot be read"]);
    home.write("src/a.txt", "a");
    std::os::unix::fs::symlink("/nowhere/at/all", home.path().join("src/away")).unwrap();
    home.job("away.yml", "echo", "code: ./src");
    assert_refused(&home, "submit away.yml", &["away", "leads to nothing", ".gitignore"]);
    let list = home.run("run list -o json").json();
    assert_eq!(list["items"].as_array().unwrap().len(), 0, "nothing was queued");
}

#[test]
fn spec_prints_the_rest_body() {
    let home = StoryHome::new();
    home.job("job.yml", "echo ${{inputs.x}}", "inputs: {x: 1}\nresources: {locations: [westus]}");
    let done = home.run("spec job.yml");
    assert_eq!(done.code, 0, "{done:?}");
    assert_eq!(done.json()["properties"]["command"], "echo ${{inputs.x}}");
    assert!(done.err.contains("warning") && done.err.contains("locations"), "{done:?}");
    assert!(home.run("spec job.yml -o yaml").ok().starts_with("properties:"));
    assert_eq!(home.run("completions bash").code, 0);
}

#[test]
fn controller_join_checks_the_data_directory_before_the_token() {
    let home = StoryHome::new();
    // Use a dangling symlink to make the directory unusable, because permissions would not stop root.
    std::os::unix::fs::symlink("unmounted", home.path().join("disk")).unwrap();
    let done = home.run("controller join unread --data disk/controller");
    assert!(done.code != 0 && done.err.contains("cannot create"), "{done:?}");
}
