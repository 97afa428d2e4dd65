//! Runs in the active environment use their own copy of its editable packages, and are reused only while it is unchanged.

use anyhow::Result;
use rand::{RngExt, seq::SliceRandom};
use tidegate_tests::{TestCluster, chance};

use super::{assert_contains, run_stdout, sh};

const PROJECT: &str = include_str!("editable_packages.sh");
const INSTALL: &str = "python -m pip install -q --no-index --no-build-isolation";
/// Prints the names, modes, link targets and checksums of everything but Python's caches, and the stamp of the large file.
const SNAPSHOT: &str = "find . ../env ../library -name __pycache__ -prune -o -printf '%p %m %l\\n' | sort
    find . ../env ../library -name __pycache__ -prune -o -type f -size -1024k -exec cksum {} + | sort; stat -c '%s %y' data/large";

fn run_active(cluster: &TestCluster, lines: &str) -> Result<String> {
    run_stdout(cluster, &format!(". ../env/bin/activate\n{lines}"))
}

#[test]
fn runs_and_sweeps_leave_the_checkout_and_the_environment_unchanged() -> Result<()> {
    let mut random = chance("runs_and_sweeps_leave_the_checkout_and_the_environment_unchanged")?;
    let cluster = TestCluster::up()?;
    run_stdout(&cluster, PROJECT)?;
    let before = run_stdout(&cluster, SNAPSHOT)?;
    let mut programs = ["python train.py", "proj", "PYTHONPATH=. proj", "$VIRTUAL_ENV/bin/python train.py"];
    let mut writes = [
        ("models/model", "a", "earlier"),
        ("models/new", "w", ""),
        ("data/large", "w", ""),
        ("train.py", "w", ""),
    ];
    programs.shuffle(&mut random);
    writes.shuffle(&mut random);
    let starts = [
        ("submit --wait", format!("{INSTALL} -e . &&")),
        ("submit --wait", format!("{INSTALL} *.whl && extra &&")),
        ("submit --wait", String::new()),
        ("sweep --minimize loss", String::new()),
    ];
    for (number, (command, install)) in starts.into_iter().enumerate() {
        let (program, (path, mode, kept)) = (programs[number], writes[number]);
        let rate: u32 = random.random_range(1..100);
        let rates = if command.starts_with("sweep") { format!("{{{rate},100}}") } else { rate.to_string() };
        let lines = format!(
            "tidegate {command} --name r{number} -- \"{install} env {program}\" '{rates}' {path} {mode} >&2
             tidegate download r{number} --out ../r{number} >&2; cd ../r{number}; find . ! -type d; cat {path}"
        );
        assert_eq!(run_active(&cluster, &lines)?, format!("./{path}\n{kept}{rate}"), "{lines}");
        assert!(run_stdout(&cluster, SNAPSHOT)? == before, "the user's files were changed by {lines}");
    }
    Ok(())
}

#[test]
fn no_program_of_a_run_writes_through_to_the_originals() -> Result<()> {
    let cluster = TestCluster::up()?;
    run_stdout(&cluster, PROJECT)?;
    let can_mount = sh(&cluster, "unshare -m true || unshare -Urm true")?.succeeded().is_ok();
    let before = run_stdout(&cluster, SNAPSHOT)?;
    let mut writes = vec![
        "echo x > data/large",
        "echo x > $(realpath data/large)",
        "echo x > data/small",
        "python -m pip uninstall -y proj",
        "python -c \"import pip, sys; pip.main(sys.argv[1:])\" install --no-index *.whl && extra || exit 1",
    ];
    if can_mount {
        writes.extend([
            "rm $VIRTUAL_ENV/bin/proj",
            "echo x > $(python -c \"import library; print(library.__file__)\")",
        ]);
    }
    let script = writes.join("; ");
    run_active(&cluster, &format!("tidegate submit --wait -- '{script}; true'"))?;
    assert!(run_stdout(&cluster, SNAPSHOT)? == before, "the user's files were changed by {script}");
    Ok(())
}

#[test]
fn trials_and_steps_are_reused_only_while_the_packages_are_unchanged() -> Result<()> {
    let cluster = TestCluster::up()?;
    run_stdout(&cluster, PROJECT)?;
    let step = "{command: proj 1 models/model w, code: project, environment: 'venv:$VIRTUAL_ENV'}";
    run_active(&cluster, &format!("echo \"{{type: pipeline, jobs: {{fit: {step}}}}}\" > ../steps.yml"))?;
    let install = format!("{INSTALL} *.whl");
    let changes = [
        ("true", "no earlier run"),
        ("touch train.py src/proj/__init__.py", "reused from"),
        ("echo 'SIGN = -1' > ../library/library.py", "a file of an editable project"),
        ("echo 'x = 1' > src/proj/built.py", "a file of an editable project"),
        (&install, "an installed package"),
        ("sed -i s/false/true/ ../env/pyvenv.cfg", "it also uses the system's packages"),
    ];
    for (number, (change, reason)) in changes.into_iter().enumerate() {
        let lines = format!(
            "({change}; tidegate sweep --reuse -n s{number} --minimize loss -- proj '{{1,2}}' models/model w
             tidegate submit ../steps.yml --reuse -n p{number} --wait) >&2; tidegate run explain p{number}-fit"
        );
        assert_contains(&run_active(&cluster, &lines)?, &[reason]);
        let trial = run_stdout(&cluster, &format!("tidegate run explain s{number}-1"))?;
        assert_eq!(trial.contains("reused from"), reason == "reused from", "after {change}: {trial}");
    }
    assert_eq!(
        run_stdout(&cluster, "cat models/model; tidegate download s2 --update >&2; cat models/model")?,
        "earlier2"
    );
    Ok(())
}
