//! What a run writes in its working directory survives its attempts, without any option.

use anyhow::Result;
use tidegate_tests::{TestCluster, wait};

use super::{assert_contains, run_stdout};

const SPOT: &str =
    "{type: amlcompute, name: spot, size: Standard_D2s_v3, tier: low_priority, max_instances: 1}";
/// Lists each entry with its kind, and the content of each file.
const DESCRIBE: &str =
    "find . -mindepth 1 ! -name outputs ! -name logs -printf '%p %y %l\\n' | sort; grep -r . . | sort";

fn start(files: &[(&str, &str)]) -> Result<TestCluster> {
    let cluster = TestCluster::up()?;
    for (path, text) in files {
        cluster.home().write(&format!("project/{path}"), text)?;
    }
    Ok(cluster)
}

/// Runs `command` with one retry, and returns the file `path` of its result.
fn read_after_retry(cluster: &TestCluster, name: &str, command: &str, path: &str) -> Result<String> {
    let script = cluster.home().write(&format!("{name}.sh"), command)?;
    let lines = format!(
        "tidegate submit -n {name} --retries 1 --wait -- sh -e {} >&2
         tidegate download {name} --out ../{name} >&2; xargs < ../{name}/{path}",
        script.display()
    );
    run_stdout(cluster, &lines)
}

#[test]
fn the_next_attempt_finds_what_a_plain_disk_would_have_at_the_same_path() -> Result<()> {
    let cluster = start(&[("old/weights", "old\n"), ("edited", "one\n"), ("becomes-directory", "file\n")])?;
    let changes =
        "rm -r old becomes-directory; echo two >> edited; mkdir -p empty/deep becomes-directory outputs
        echo meta > .zarray; echo row > outputs/rows; ln -s outputs/rows inside; ln -s /nowhere/data outside";
    let script = format!(
        "if [ $TIDEGATE_ATTEMPT = 1 ]; then {changes}; pwd -P >&2; exit 1; fi; pwd -P >&2; {DESCRIBE}"
    );
    cluster.home().write("run.sh", script)?;
    let expected = run_stdout(&cluster, &format!("cp -a . ../oracle; cd ../oracle; {changes}; {DESCRIBE}"))?;

    let home = cluster.home().path().display();
    run_stdout(&cluster, &format!("tidegate submit -n twice --retries 1 --wait -- sh -e {home}/run.sh"))?;
    assert_eq!(run_stdout(&cluster, "tidegate logs twice 2> /dev/null")?, expected);
    let read_path = |attempt: u32| {
        run_stdout(&cluster, &format!("tidegate logs twice --attempt {attempt} 2>&1 | grep '^/.*/wd$'"))
    };
    assert_eq!(read_path(1)?, read_path(2)?);
    Ok(())
}

#[test]
fn programs_that_resume_and_programs_that_do_not_all_end_with_each_row_once() -> Result<()> {
    let cluster = start(&[("README", "a project\n")])?;
    let stop = "[ $TIDEGATE_ATTEMPT$row != 12 ] || exit 1";
    let programs = [
        (
            "reads",
            format!(
                "for row in 1 2 3 4; do grep -qsx $row rows && continue; echo $row >> rows; {stop}; done"
            ),
        ),
        ("appends", format!("for row in 1 2 3 4; do echo $row >> rows; {stop}; done")),
        (
            "skips",
            format!(
                "for row in 1 2 3 4; do [ -e $row.done ] && continue; touch $row.done; echo $row >> rows; {stop}; done"
            ),
        ),
        ("refuses", format!("mkdir out; for row in 1 2 3 4; do echo $row >> rows; {stop}; done")),
        (
            "declares",
            "for row in $(seq $(($(cat position || echo 0) + 1)) 4); do echo $row >> rows
               [ $TIDEGATE_ATTEMPT$row != 13 ] || exit 1
               if [ $row = 2 ]; then echo $row > position; tidegate checkpoint; fi
             done"
                .to_owned(),
        ),
    ];
    for (name, program) in programs {
        assert_eq!(read_after_retry(&cluster, name, &program, "rows")?, "1 2 3 4\n", "{name}");
        let attempts =
            run_stdout(&cluster, &format!("! tidegate logs {name} --attempt 3 >&2 || echo three"))?;
        assert_eq!(attempts == "three\n", ["appends", "refuses"].contains(&name), "{name}");
    }
    Ok(())
}

#[test]
fn a_program_that_only_appends_is_stopped_before_it_has_done_its_work_in_vain() -> Result<()> {
    let cluster = start(&[("README", "a project\n")])?;
    let program = "echo row >> rows; case $TIDEGATE_ATTEMPT in 1) exit 1 ;; 2) sleep 1000 ;; esac";
    assert_eq!(read_after_retry(&cluster, "long", program, "rows")?, "row\n");
    Ok(())
}

#[test]
fn a_clean_restart_keeps_only_the_checkpoint_directory() -> Result<()> {
    let cluster = start(&[("README", "a project\n")])?;
    let command = "'cat saved/step; ls; echo 5 > saved/step; touch other; [ $TIDEGATE_ATTEMPT = 2 ]'";
    let submit = format!(
        "tidegate submit -n clean --restart clean --checkpoint-dir saved --retries 1 --wait -- {command}"
    );
    run_stdout(&cluster, &submit)?;
    assert_eq!(
        run_stdout(&cluster, "tidegate logs clean | LC_ALL=C sort | xargs")?,
        "5 README logs outputs saved\n"
    );
    Ok(())
}

#[test]
fn files_are_stored_while_the_command_runs_and_survive_a_lost_node() -> Result<()> {
    let cluster = start(&[("README", "a project\n")])?;
    cluster.apply(SPOT)?;
    let command = "'cat .position || { echo 4 > .position; sleep 1000; }'";
    run_stdout(&cluster, &format!("tidegate submit -n lost --pool spot -- {command}"))?;
    let stored = || {
        run_stdout(
            &cluster,
            "tidegate download lost --out ../early >&2 || true; cat ../early/.position || true",
        )
    };
    wait::until_value("the first snapshot", stored, |position| position == "4\n")?;

    let drill = "tidegate drill evict --pool spot --rate 1000%/s --max-time 20s --at-most 1 --notice 0s";
    assert_eq!(
        run_stdout(&cluster, &format!("{{ {drill}; tidegate wait lost; }} >&2; tidegate logs lost"))?,
        "4\n"
    );
    Ok(())
}

#[test]
fn a_run_beyond_its_limit_fails_with_its_model_and_completes_once_the_rest_is_scratch() -> Result<()> {
    let cluster = start(&[("README", "a project\n")])?;
    let command = "'echo weights > model; mkdir -p data; head -c 2000000 /dev/zero > data/set'";
    let submit =
        format!("tidegate submit -n large --set tidegate.keep_files=1Mi --wait -- {command} 2>&1 || true");
    assert_contains(&run_stdout(&cluster, &submit)?, &["exit code 74", "`data/` (1.9 MiB)"]);
    assert_contains(&run_stdout(&cluster, "tidegate show large")?, &["`data/`", "scratch=data"]);

    let model = "tidegate download large --attempt 1 --out ../failed >&2; cat ../failed/model";
    assert_eq!(run_stdout(&cluster, model)?, "weights\n");

    let again = "{ tidegate run set large scratch=data; tidegate retry large; tidegate wait large
        tidegate download large --out ../large; } >&2; cat ../large/model; [ ! -e ../large/data ]";
    assert_eq!(run_stdout(&cluster, again)?, "weights\n");
    Ok(())
}

#[test]
fn a_save_that_a_later_attempt_overwrites_unread_is_kept() -> Result<()> {
    let cluster = start(&[("README", "a project\n")])?;
    let command =
        "'for step in 1 2 3 4; do echo $TIDEGATE_ATTEMPT-$step > saved/new; mv saved/new saved/state
        tidegate checkpoint; done; exit 1'";
    let lines = format!(
        "! tidegate submit -n blind --checkpoint-dir saved --retries 1 --wait -- {command} >&2
         tidegate download blind@4 --checkpoint --out ../blind >&2; find ../blind -name state | xargs cat"
    );
    assert_eq!(run_stdout(&cluster, &lines)?, "1-4\n");
    assert_contains(&run_stdout(&cluster, "tidegate show blind")?, &["without reading it", "blind@4"]);
    Ok(())
}

#[test]
fn a_model_that_was_brought_home_is_evaluated_but_not_resumed_from_unless_included() -> Result<()> {
    let train =
        "mkdir -p out; echo $1 >> out/model.pt; echo $1 >> history.csv; cat out/model.pt history.csv | xargs";
    let cluster = start(&[("train.sh", train), ("evaluate.sh", "cat out/model.pt")])?;
    run_stdout(
        &cluster,
        "tidegate submit -n first --wait -- sh train.sh a; tidegate download first --update",
    )?;

    let submit = |rest: &str| run_stdout(&cluster, &format!("tidegate submit --stream {rest} 2> /dev/null"));
    assert_eq!(submit("-- sh evaluate.sh")?, "a\n");
    assert_eq!(submit("-- sh ./train.sh b")?, "b a b\n");
    assert_eq!(submit("--include out/model.pt -- sh train.sh c")?, "a c a c\n");
    Ok(())
}

#[test]
fn a_link_in_an_output_keeps_its_target_across_attempts_or_fails_the_run() -> Result<()> {
    let cluster = start(&[("README", "a project\n")])?;
    let submit = |name: &str, directory: &str, output: &str| {
        let command = format!(
            "test -e position || {{ echo best > {directory}/model; ln -s {directory}/model {output}; touch position; exit 1; }}"
        );
        let job = serde_json::json!({"command": command, "outputs": {"o": {}}, "tidegate": {"retries": 1}});
        cluster.tidegate(["submit", &cluster.job(&job.to_string())?, "--name", name, "--wait"])
    };

    submit("kept", "$PWD", "${{outputs.o}}")?.succeeded()?;
    let download = "tidegate download kept --all --out ../kept >&2; cat ../kept/named/o/model";
    assert_eq!(run_stdout(&cluster, download)?, "best\n");

    for (name, output) in [("named", "${{outputs.o}}"), ("default", "outputs")] {
        submit(name, "$TMPDIR", output)?;
        assert_eq!(cluster.state(name)?, "Failed");
        assert_contains(&cluster.run(name)?.to_string(), &["$TMPDIR of an earlier attempt"]);
    }
    Ok(())
}
