//! Submitting runs, waiting for them, and reading their logs and outputs.

use crate::harness::StoryHome;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

#[test]
fn a_run_has_logs_outputs_and_a_result() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.write("src/train.py", "import sys\nprint('rate', sys.argv[1])\nprint('careful', file=sys.stderr)\n");
    home.write("data/in.txt", "input\n");
    let more = "code: ./src\ninputs:\n  data: {type: uri_folder, path: ./data}\n  file: {type: uri_file, path: data/in.txt}\n  \
                rate: 0.5\noutputs:\n  model: {type: uri_folder}\ntags: {team: vision}";
    let command = ">-\n  python3 train.py ${{inputs.rate}} && cat ${{inputs.data}}/in.txt ${{inputs.file}}\n  \
                   && cp ${{inputs.file}} ${{outputs.model}}/m && echo kept > outputs/kept";
    home.job("job.yml", command, more);
    let done = home.run("submit job.yml --name one --stream --set inputs.rate=0.25");
    assert_eq!((done.code, done.out.as_str()), (0, "rate 0.25\ninput\ninput\n"), "{done:?}");
    assert!(done.err.contains("careful") && done.err.contains("run one Completed (exit code 0)"), "{done:?}");

    let run = home.run("run show one -o json").json();
    assert_eq!((run["exit_code"].as_i64(), run["tags"]["team"].as_str()), (Some(0), Some("vision")));
    assert_eq!(home.run("run logs one --only stdout").out, done.out);

    home.run("run download one --all --path got").ok();
    assert_eq!(fs::read_to_string(home.path().join("got/outputs/kept")).unwrap(), "kept\n");
    assert_eq!(fs::read_to_string(home.path().join("got/named/model/m")).unwrap(), "input\n");
    fs::write(home.path().join("got/outputs/kept"), "mine").unwrap();
    let again = home.run("run download one --path got");
    assert!(again.code == 2 && again.err.contains("exists already"), "{again:?}");
    let other = home.run("run download one --output-name nothing");
    assert!(other.code == 2 && other.err.contains("default, model"), "{other:?}");

    assert!(home.run("run list").ok().contains("one"));
    assert!(home.run("run list --tag team=other -o json").json()["items"].as_array().unwrap().is_empty());
    let same = home.run("submit job.yml --name one --set inputs.rate=0.25");
    assert!(same.code == 0 && same.err.contains("accepted before"), "{same:?}");
    let conflict = home.run("submit job.yml --name one");
    assert!(conflict.code == 3 && conflict.err.contains("another specification"), "{conflict:?}");
}

#[test]
fn exit_codes_follow_the_result_of_a_run() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.job("fail.yml", "echo before; exit 7", "");
    let failed = home.run("submit fail.yml --name f --wait");
    assert_eq!((failed.code, failed.out.as_str()), (1, "f\n"), "{failed:?}");
    assert!(failed.err.contains("exit code 7"), "{failed:?}");
    assert_eq!(home.run("run show f -o json").json()["exit_code"], 7);
    assert_eq!(home.run("run wait f").code, 1);
    assert_eq!(home.run("run retry f").code, 0);
    assert_eq!(home.run("run wait f").code, 1);
    assert_eq!(home.run("run show f -o json").json()["attempts"].as_array().unwrap().len(), 2);

    home.job("long.yml", "sleep 600", "tidegate: {grace_period: 1}");
    home.run("submit long.yml --name l").ok();
    home.until("run show l -o json", |run| run["state"] == "Running");
    home.run("run cancel l").ok();
    assert_eq!(home.run("run wait l").code, 5);
    let over = home.run("run cancel l");
    assert!(over.code == 3 && over.err.contains("ended already"), "{over:?}");
    assert_eq!(home.run("run show nothing").code, 3);
}

#[test]
fn elements_of_an_array_share_a_node() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.job("e.yml", "echo element $TIDEGATE_ARRAY_INDEX of $TIDEGATE_ARRAY_COUNT", "resources: {cpus: 1}");
    let done = home.run("submit e.yml --count 4 --name a --wait");
    assert_eq!(done.code, 0, "{done:?}");
    assert!(done.err.contains("4 completed of 4 elements"), "{done:?}");
    let run = home.run("run show a -o json").json();
    assert_eq!((run["count"].as_u64(), run["elements"]["completed"].as_u64()), (Some(4), Some(4)));
    assert!(home.run("run list").ok().contains("4/4"));
    assert_eq!(home.run("run logs a --element 3").ok(), "element 3 of 4\n");
    assert_eq!(home.run("run logs a --element 4").code, 3);
}

#[test]
fn a_run_over_quota_is_explained_and_starts_when_the_limit_is_lifted() {
    let home = StoryHome::new();
    let _up = home.up("");
    let pool = home.run("pool show default -o json").json();
    let family = pool["family"].as_str().unwrap();
    home.run(&format!("quota set {} 0", family.to_uppercase())).ok();
    home.job("j.yml", "echo done", "");
    let dry = home.run("submit j.yml --name q --dry-run").ok();
    assert!(
        dry.starts_with("the run would be accepted, in pool default") && dry.contains("costs nothing"),
        "{dry}"
    );
    assert_eq!(home.run("run show q").code, 3, "a dry run must not submit anything");
    home.run("submit j.yml --name q").ok();
    let explained = home.until("run explain q -o json", |explanation| {
        explanation["reasons"]
            .as_array()
            .is_some_and(|reasons| reasons.iter().any(|reason| reason["details"]["reason"] == "quota"))
    });
    let text = home.run("run explain q").ok();
    assert!(text.starts_with("q is queued:") && text.contains("\n      tidegate quota set"), "{explained}");
    assert!(home.run("quota list").ok().contains(family));
    home.run(&format!("quota set {family} none")).ok();
    assert_eq!(home.run("run wait q").code, 0);
    assert!(home.run("run explain q").ok().contains("does not wait"));
    assert!(home.run("node list").ok().contains("n1"));
    for command in ["list", "node list", "cancel"] {
        assert!(home.run(&format!("{command} -p nope")).err.contains("there is no pool nope"), "{command}");
    }
    let deleted = home.run("pool delete nope default -o json");
    assert!(deleted.code == 3 && deleted.err.contains("nope"), "{deleted:?}");
    let response: serde_json::Value = serde_json::from_str(&deleted.out).unwrap();
    assert_eq!(response, serde_json::json!({"deleted": ["default"]}));
}

/// The first runs that the README shows.
#[test]
fn introductory_examples_submit_without_warnings() {
    let home = StoryHome::new();
    let _up = home.up("");
    for example in ["hello.yml", "train/train.yml"] {
        let file = format!("{}/../../examples/{example}", env!("CARGO_MANIFEST_DIR"));
        let checked = home.run(&format!("submit {file} --dry-run"));
        assert!(checked.code == 0 && !checked.err.contains("warning"), "{example}: {checked:?}");
    }
}

#[test]
fn slurm_commands_list_only_one_workspace() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.job("job.yml", "echo", "");
    home.write("pool.yml", "{type: amlcompute, name: theirs, size: Standard_D2s_v3, max_instances: 1}");
    home.run("--workspace lab pool apply pool.yml").ok();
    home.run("--workspace lab submit job.yml --name far --pool theirs --hold --count 2").ok();
    home.run("submit job.yml --name near --hold").ok();
    assert_eq!(home.run("as-slurm -- squeue -h -o %i").ok(), "near\n");
    assert_eq!(home.run("--workspace lab as-slurm -- squeue -h -o %i").ok(), "far_0\nfar_1\n");
    assert!(!home.run("as-slurm -- sinfo -h").ok().contains("theirs"));
}

#[test]
fn tracked_runs_are_filtered_by_the_state_names_of_other_tools() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.job("job.yml", "echo", "");
    home.run("submit job.yml --name held --hold").ok();
    home.until("list --tracked --state pending,cancelled -o json", |page| {
        page["items"][0]["label"] == "held"
    });
}

#[test]
fn dry_run_accepts_a_non_utf8_file_name() {
    let home = StoryHome::new();
    let _up = home.up("");
    let file = home.path().join(OsStr::from_bytes(b"\xff.yml"));
    fs::rename(home.job("job.yml", "echo", ""), &file).unwrap();
    let done = home.command("submit --dry-run").arg(file).output().unwrap();
    assert!(done.status.success(), "{done:?}");
}

#[test]
fn sweep_file_gets_the_same_checks_with_and_without_the_file_flag() {
    let home = StoryHome::new();
    let _up = home.up("");
    let sweep = "\
type: sweep
trial: {command: 'echo ${{search_space.x}}', environment: 'azureml:own:1'}
search_space: {x: {type: choice, values: [1]}}
sampling_algorithm: grid
objective: {goal: minimize, primary_metric: loss}
limits: {max_total_trials: 1}
";
    home.write("sweep.yml", sweep);
    for line in ["submit sweep.yml", "submit -f sweep.yml"] {
        let done = home.run(line);
        assert!(done.code == 3 && done.err.contains("no environment own"), "{done:?}");
    }
}

#[test]
fn nodes_show_the_elements_of_an_array_by_their_indices() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.job("job.yml", "sleep 600", "");
    home.run("submit job.yml --name seeds --array 7-8 --max-concurrent 1").ok();
    let busy_node = |page: &serde_json::Value| {
        let node = page["items"].as_array()?.iter().find(|node| node["runs"][0] == "seeds[0]")?;
        node["name"].as_str().map(str::to_owned)
    };
    let node = busy_node(&home.until("node list -o json", |page| busy_node(page).is_some())).unwrap();
    for line in ["node list", &format!("node show {node}")] {
        let shown = home.run(line).ok();
        assert!(shown.contains("seeds[7]"), "{shown}");
    }
    home.run("run cancel seeds").ok();
}
