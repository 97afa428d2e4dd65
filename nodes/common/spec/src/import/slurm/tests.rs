//! What the options of a script become.

use std::path::Path;

use serde_json::json;

use crate::{Converted, SbatchCall, SpecError, parse_slurm_options, read_str};

fn script(options: &str) -> String {
    format!("#!/bin/bash\n\n#SBATCH {options}\ntrue\n")
}

fn convert(options: &str) -> Result<Converted, SpecError> {
    Converted::from_text(&script(options), "job.sh").map(Option::unwrap)
}

#[test]
fn sbatch_options_translate_to_job_keys() {
    for (options, key, value) in [
        ("", "/resources", json!({"instance_count": 1, "cpus": 1})),
        ("--job 'a # b' # -J c", "/display_name", json!("a # b")),
        ("-Hpgpu", "/compute", json!("gpu")),
        ("-t 90", "/limits/timeout", json!(5400)),
        ("-t 1:30", "/limits/timeout", json!(120)),
        ("-t soon --time=1-2", "/limits/timeout", json!(93_600)),
        (
            "-N2-4 -n5 -c2 --mem-per-cpu=1gb",
            "/resources",
            json!({"instance_count": 2, "cpus": 6, "memory": "6144Mi"}),
        ),
        (
            "-n 8 --tasks-per-node 4 --gpus-per-task=2",
            "/resources",
            json!({"instance_count": 2, "cpus": 4, "gpus": 8}),
        ),
        ("-N2 -G4 --cpus-per-gpu=3", "/resources", json!({"instance_count": 2, "cpus": 6, "gpus": 2})),
        ("--gres=gpu --ntasks-per-gpu=2", "/tidegate/slurm", json!({"ntasks_per_node": 2})),
        ("--gres=gpu:a100:2", "/tidegate/require/gpu", json!("a100")),
        ("--exclusive", "/resources", json!({"instance_count": 1})),
        ("-n4 -G2 --exclusive", "/resources", json!({"instance_count": 1, "cpus": 4, "gpus": 2})),
        ("--requeue --no-requeue", "/environment_variables", json!({"SLURM_NO_REQUEUE": "1"})),
        ("--no-requeue --requeue -A a", "/environment_variables", json!({"SLURM_JOB_ACCOUNT": "a"})),
        (
            "-A lab -q long",
            "/tidegate",
            json!({"team": "lab", "class": "long", "keep_files": "10Gi", "slurm": {}}),
        ),
        ("-p a,b", "/tidegate/partitions", json!(["a", "b"])),
        ("-m cyclic:block", "/environment_variables", json!({"SLURM_DISTRIBUTION": "cyclic"})),
        ("--mem=0", "/tidegate/slurm", json!({"exclusive": true})),
        ("-a 1-9:2%3", "/tidegate/max_concurrent", json!(3)),
        ("-d afterok:a:b,afternotok:c", "/tidegate/after/2", json!({"run": "c", "on": "failed"})),
        ("-d after:a", "/tidegate/after/0", json!({"run": "a", "on": "started"})),
        ("-w n[1-2] -x n3", "/tidegate/machines", json!(["n1", "n2"])),
        ("-w n[1-2] -x n3", "/tidegate/exclude_machines", json!(["n3"])),
        ("--mail-type=begin,FAIL", "/tidegate/notify", json!(["started", "failed"])),
        ("--mail-type=END,NONE", "/tidegate/notify", json!(["none"])),
        (
            "--mail-user=ann,b@lab.test --mail-type=END",
            "/tidegate/notify_email",
            json!(["ann", "b@lab.test"]),
        ),
        ("-w n[1-2]", "/resources/instance_count", json!(2)),
        ("-C 'a100|h100'", "/tidegate/slurm", json!({"constraint": "a100|h100"})),
        ("--gpu-bind=single:1", "/environment_variables", json!({"SLURM_GPU_BIND": "single:1"})),
        (r#"--export='L="a,b",M=c'"#, "/environment_variables", json!({"L": "\"a,b\"", "M": "c"})),
        ("--export=NONE,A=b=c", "/environment_variables", json!({"A": "b=c"})),
    ] {
        let job = convert(options).unwrap();
        assert_eq!(job.keys.pointer(key), Some(&value), "{options}");
        assert!(job.document("job.sh", Path::new(".")).unwrap().findings().is_empty(), "{options}");
    }
}

#[test]
fn unsupported_sbatch_options_are_reported_with_their_line() {
    for (options, is_refused) in [
        ("--mail-type=ARRAY_TASKS", false),
        ("--mail-user=ann", false),
        ("--licenses=matlab", true),
        ("--tmp=100G", true),
        ("--exclusive=user", true),
        ("--reservation=night", true),
        ("--nodelist=./hosts", true),
        ("--export=ALL", true),
        ("--gpu-bind=closest", false),
        ("--input=data", true),
        ("--dependency=singleton", true),
        ("--uid=0", true),
    ] {
        let note = convert(options).unwrap().notes[0].to_string();
        assert!(
            note.starts_with("job.sh:3:1: ") && note.contains(options.split('=').next().unwrap()),
            "{note}"
        );
        assert_eq!(read_str(&script(options), "job.sh", ".").is_err(), is_refused, "{options}");
    }
    let late = convert("-c1\necho\n#SBATCH -c2").unwrap();
    assert_eq!((&late.keys["resources"]["cpus"], late.notes[0].place().line), (&json!(1), Some(5)));
}

#[test]
fn single_braces_in_a_script_are_left_alone() {
    let text = script("-c1") + "python3 - <<END\nprint(f'{inputs.shape} {outputs.loss}')\nEND\n";
    let crate::Document::Command(job) = read_str(&text, "job.sh", ".").unwrap() else { panic!("a job") };
    assert_eq!(job.command, text);
    assert!(crate::find_unsupported(&job).is_empty());
}

#[test]
fn sbatch_keeps_expressions_verbatim_but_submit_expands_them() {
    let text = script("--wait") + "echo '${{name}} ${{inputs.x}} $[[ ${{'\n";
    let converted =
        SbatchCall { is_sbatch: true, ..SbatchCall::default() }.convert_text(&text, "job.sh").unwrap();
    assert!(converted.notes.len() == 1 && converted.notes[0].to_string().contains("$SLURM_JOB_ID"));
    let crate::Document::Command(job) = converted.document("job.sh", Path::new(".")).unwrap() else {
        panic!("a job")
    };
    assert_eq!(job.template().unwrap().render(|_| None).unwrap(), text);
    let submitted = read_str(&(script("-c1") + "echo ${{name}}\n"), "job.sh", ".").unwrap();
    let crate::Document::Command(job) = submitted else { panic!("a job") };
    assert_eq!(job.template().unwrap().references().count(), 1);
}

#[test]
fn invalid_sbatch_options_are_refused() {
    for (options, expected) in [
        ("--partiton=a", "did you mean `--partition`"),
        ("--mem-per=1", "ambiguous"),
        ("--mem=1.5G", "found `1.5G`"),
        ("--signal=USR3@9", "such as USR1@300"),
        ("--signal=X:10", "such as USR1@300"),
        ("--mem=1G --mem-per-cpu=100", "mutually exclusive"),
        ("--mem-per-gpu=1G", "needs GPUs"),
        ("--gres=gpu:1,mps:8", "only `gpu`"),
        ("--mail-type=DONE", "such as BEGIN"),
        ("-m plane=2", "`block` or `cyclic`"),
        ("-J", "needs a value"),
        ("-J two words", "`words` is no option"),
        ("-J 'a", "quote"),
        ("-N1\r", "dos2unix"),
        ("-d afterok:", "names of runs"),
        ("-N1 -n4 --ntasks-per-node=2", "need 2 nodes"),
    ] {
        let error = convert(options).unwrap_err().to_string();
        assert!(error.contains(expected), "{options}: {error}");
    }
    assert!(Converted::from_text("#SBATCH -N2\ncommand: x\n", "job.yml").unwrap().is_none());
}

#[test]
fn a_directive_of_pbs_is_refused_unless_it_is_to_be_ignored() {
    let notes = convert("-c1\n#PBS -l ngpus=1").unwrap().notes;
    assert!(notes[0].is_unsupported() && notes[0].place().line == Some(4), "{notes:?}");
    assert!(convert("--ignore-pbs\n#PBS -l ngpus=1").unwrap().notes.is_empty());
}

#[test]
fn the_command_line_overrides_the_script() {
    let args = ["-c3", "--mem-per-cpu", "10", "job.sh", "-c4"].map(str::to_owned);
    let (options, rest) = parse_slurm_options(&args, false).unwrap();
    let job = SbatchCall { options, arguments: rest[1..].to_vec(), ..SbatchCall::default() }
        .convert_text(&script("-n2 -c1 --mem-per-cpu=1G"), "job.sh")
        .unwrap();
    assert_eq!(job.keys["resources"], json!({"instance_count": 1, "cpus": 6, "memory": "60Mi"}));
    assert_eq!(job.keys["tidegate"]["slurm"]["arguments"], json!(["-c4"]));
}
