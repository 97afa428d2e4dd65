//! `apply` names what follows from a policy, and refuses what nobody could repair.

use super::run_as;
use crate::harness::{CliOutput, StoryHome};
use std::fs;

const POLICY: &str = "
type: policy
users:
  ann: {role: contributor}
  ben: {role: contributor}
pools:
  lab: {tidegate: {provider: static, cpus: 8, memory: 32Gi, classes: {debug: {}}}}
teams:
  nlp: {members: [ben]}
quotas:
  - {unit: vcpus, team: nlp, limit: 8}
  - {unit: runs, class: debug, limit: 2}
";

fn assert_refused(output: &CliOutput, message: &str) {
    assert!(output.code != 0 && output.err.contains(message), "{output:?}");
}

#[test]
fn a_preview_lists_runs_without_rights_and_unused_quotas() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.write("policy.yml", POLICY);
    home.run("apply policy.yml").ok();
    home.job("job.yml", "echo trained", "");
    run_as(&home, "ann", "submit job.yml --name logs --pool lab --cpus 1").ok();

    let damaged = POLICY
        .replace("ann: {role: contributor}", "ann:")
        .replace("nlp: {members", "npl: {members")
        .replace("classes: {debug: {}}", "fallbacks: [clowd]");
    home.write("policy.yml", &damaged);
    for options in ["--dry-run", ""] {
        let output = home.run(&format!("apply policy.yml --prune {options}"));
        for line in [
            "logs of ann: its owner is no longer a contributor",
            "team nlp has no members",
            "no pool has class debug",
            "owners who can still sign in: admin",
        ] {
            assert!(output.out.contains(line), "{line}: {output:?}");
        }
        assert!(!output.out.contains("no run would be stopped"), "{output:?}");
        assert!(output.err.contains("its fallback clowd is no pool"), "{output:?}");
    }
}

#[test]
fn a_handover_needs_an_owner_with_a_token() {
    let home = StoryHome::new();
    let _up = home.up("");
    let token = home.run("user create boss --role owner --all-workspaces").ok();
    let run = |line: &str| -> CliOutput {
        home.command(line).env("TIDEGATE_TOKEN", token.trim()).output().unwrap().into()
    };
    run("user delete admin").ok();
    home.write("both.yml", "{type: policy, users: {heir: {role: owner}, boss: {role: owner}}}");
    home.write("handover.yml", "{type: policy, users: {heir: {role: owner}, boss: {role: operator}}}");

    assert_refused(&run("apply handover.yml"), "`tidegate user token heir`");
    assert!(run("apply both.yml").ok().contains("owners who can still sign in: boss"));
    assert_refused(&run("apply handover.yml"), "`tidegate user token heir`");
    run("user token heir").ok();
    assert!(run("apply handover.yml").ok().contains("owners who can still sign in: heir"));
}

#[test]
fn what_a_skipped_file_defines_is_not_pruned() {
    let home = StoryHome::new();
    let _up = home.up("");
    fs::create_dir_all(home.path().join("lab/old")).unwrap();
    let (people, quotas) = POLICY.split_at(POLICY.find("quotas:").unwrap());
    home.write("lab/people.yml", people);
    home.write("policy.yml", POLICY);
    home.run("apply policy.yml").ok();

    let typed = format!("type: policy\n{quotas}");
    for (name, text) in [
        ("lab/quotas.yml", quotas),
        ("lab/quotas.YML", typed.as_str()),
        ("lab/quotas.yml.txt", quotas),
        ("lab/old/quotas.yml", typed.as_str()),
    ] {
        let path = home.write(name, text);
        assert_refused(&home.run("apply lab --prune"), &format!("a skipped file defines it: {name}"));
        fs::remove_file(path).unwrap();
    }

    let path = home.write("lab/quotas.YML", &format!("{typed}  - {{unit: runs, limit: 3\n"));
    assert_refused(&home.run("apply lab --prune"), "a skipped file may define it: lab/quotas.YML");
    fs::remove_file(path).unwrap();

    // A skipped file that defines something else is no obstacle.
    home.write("lab/old/teams.yml", "{type: policy, teams: {vision: {}}}");
    assert!(home.run("apply lab --prune").ok().contains("deleted"));
}

#[test]
fn two_spellings_of_a_pool_are_refused() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.write("lower.yml", POLICY);
    home.write("upper.yml", "{type: policy, pools: {LAB: {tidegate: {provider: static}}}}");
    home.run("apply lower.yml").ok();
    for files in ["lower.yml upper.yml", "upper.yml lower.yml"] {
        assert_refused(&home.run(&format!("apply {files}")), "it is defined twice, also as");
    }
}

#[test]
fn apply_warns_of_a_partition_whose_team_is_renamed() {
    let home = StoryHome::new();
    let _up = home.up("");
    let policy = POLICY
        .replace("classes: {debug: {}}", "classes: {debug: {}}, partitions: {own: {allow_teams: [nlp]}}");
    home.write("policy.yml", &policy);
    let output = home.run("apply policy.yml");
    assert!(output.code == 0 && !output.err.contains("allow_teams"), "{output:?}");

    home.write("policy.yml", &policy.replace("nlp: {members", "language: {members"));
    let output = home.run("apply policy.yml --prune");
    assert!(output.err.contains("`allow_teams` of partition own has nlp, which is no team"), "{output:?}");
    assert!(output.err.contains("`allow_teams` of partition own in pool lab still names it"), "{output:?}");
}
