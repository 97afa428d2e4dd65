//! Slurm's scripts. `make soak` checks that a real Slurm prints `slurm/printed.txt` too.

use anyhow::{Context, Result, ensure};
use tidegate_tests::{CommandResult, TestCluster, has_programs, tidegate_binary};

const SET_UP: &str = r#"
mkdir bin; ln -s "$(command -v tidegate)" bin/sbatch; PATH=$PWD/bin:$PATH
echo '{type: amlcompute, name: lab, size: Standard_NC12s_v3, max_instances: 2}' > pool.yml
tidegate pool apply pool.yml >&2
cp -r "$TESTS/../examples/slurm" project; cd project
scripts=$TESTS/stories/clients/distributed/slurm
"#;

fn on_cluster(lines: &str) -> Result<CommandResult> {
    let cluster = TestCluster::up()?;
    let program = tidegate_binary()?;
    let path = format!("{}:{}", program.parent().context("a directory")?.display(), std::env::var("PATH")?);
    let mut bash = cluster.home().command("bash".as_ref());
    bash.current_dir(cluster.home().path()).env("PATH", path).env("TESTS", env!("CARGO_MANIFEST_DIR"));
    CommandResult::run(bash.args(["-ec", &format!("{SET_UP}{lines}")]))
}

#[test]
fn example_scripts_print_the_same_output_as_under_slurm() -> Result<()> {
    if !has_programs(
        "example_scripts_print_the_same_output_as_under_slurm",
        &["mpicc"],
        "and libopenmpi-dev",
    )? {
        return Ok(());
    }
    let output = on_cluster(
        "fetch() { :; }
         . $scripts/examples.sh serial threads gpu array chain tasks steps mpirun mpi",
    )?
    .succeeded()?;
    ensure!(
        include_str!("slurm/printed.txt").split("== torchrun").next() == Some(&output.stdout),
        "{output}"
    );
    Ok(())
}

#[test]
fn srun_forwards_streams_and_signals_and_divides_cpus() -> Result<()> {
    let output = on_cluster("tidegate convert $scripts/srun.sh > job.yml; tidegate submit job.yml --stream --set tidegate.distinct_machines=false")?
        .ended_with(1)?;
    ensure!(
        output.stderr.contains("+ exit 9") && output.stderr.contains("the script failed first"),
        "{output}"
    );
    Ok(())
}

#[test]
fn tasks_of_a_cancelled_run_can_save_their_work() -> Result<()> {
    let output = on_cluster(
        r#"mkfifo ../begun; exec 3<>../begun
        echo "trap 'sleep 1.5 && echo saved; exit' TERM; echo > $PWD/../begun; sleep 1000 & wait" > task.sh
        run=$(sbatch --parsable -p lab -N2 -o out --wrap 'srun sh task.sh')
        read -u 3; read -u 3; tidegate cancel $run >&2; tidegate run wait $run >&2 || tidegate logs $run"#,
    )?;
    ensure!(output.stdout.matches("saved\n").count() == 2, "{output}");
    Ok(())
}

#[test]
fn ranks_wrapped_in_timeout_and_piped_to_tee_get_exactly_one_sigterm() -> Result<()> {
    let output = on_cluster(
        r#"mkfifo ../begun; exec 3<>../begun
        echo "import signal as s; t = [s.SIGTERM]; s.pthread_sigmask(s.SIG_BLOCK, t)
print(file=open('$PWD/../begun', 'w'), flush=True); s.sigwaitinfo(t); print('second:', s.sigtimedwait(t, 0.2))" > rank.py
        echo "{name: ranks, code: ., compute: lab, resources: {instance_count: 2}, distribution: {type: pytorch},
          command: exec timeout 1h sh -c 'python3 rank.py | tee log'}" > job.yml
        tidegate submit job.yml >&2
        read -u 3; read -u 3; tidegate cancel ranks >&2; tidegate run wait ranks >&2 || tidegate logs ranks --all"#,
    )?;
    ensure!(output.stdout.matches("second: None\n").count() == 2, "{output}");
    Ok(())
}

/// A program below a shell, which dies of SIGTERM at once. It prints while it saves, for longer than a launcher waits for the
/// last output of a process that has ended.
const SAVES_SLOWLY: &str = r#"mkfifo ../begun; exec 3<>../begun; begun=$PWD/../begun
    echo "trap 'sleep 3 && echo saving && sleep 0.5 && echo saved; exit' TERM; echo > $begun; sleep 1000 & wait" > save.sh
    echo 'sh save.sh; echo not reached' > shell.sh
    ranks() { echo "{name: ranks, code: ., compute: lab, command: '$1',
      distribution: {type: pytorch, process_count_per_instance: 2}}" > job.yml; tidegate submit job.yml >&2; }
"#;

#[test]
fn programs_started_by_rank_and_task_shells_get_the_grace_period() -> Result<()> {
    let output = on_cluster(&format!(
        r#"{SAVES_SLOWLY} ranks 'sh shell.sh'
        tasks=$(sbatch --parsable -p lab -n2 -o out --wrap 'srun sh shell.sh')
        for _ in 1 2 3 4; do read -u 3; done; tidegate cancel ranks $tasks >&2
        for run in ranks $tasks; do tidegate run wait $run >&2 || tidegate logs $run; done"#
    ))?;
    ensure!(output.stdout.matches("saved\n").count() == 4, "{output}");
    Ok(())
}

#[test]
fn a_program_started_by_a_shell_gets_the_grace_period_when_another_rank_fails() -> Result<()> {
    let output = on_cluster(&format!(
        r#"{SAVES_SLOWLY} ranks "if [ \$RANK = 0 ]; then read _ < $begun; exit 7; fi; sh shell.sh"
        tidegate run wait ranks >&2 || tidegate logs ranks"#
    ))?;
    ensure!(output.stdout.contains("[rank 1] saved\n"), "{output}");
    Ok(())
}

#[test]
fn a_gang_that_is_larger_than_its_pool_gets_a_warning() -> Result<()> {
    let output =
        on_cluster("tidegate submit -n fits -p lab -N2 -- true; tidegate submit -n wide -p lab -N3 -- true")?;
    ensure!(
        output.stderr.contains("run wide cannot start") && !output.stderr.contains("run fits cannot"),
        "{output}"
    );
    Ok(())
}
