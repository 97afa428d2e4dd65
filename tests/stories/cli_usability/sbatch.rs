//! What users of Slurm rely on: their directory, their shell, signals and requeues, and the commands that their tools call.

use anyhow::Result;
use tidegate_tests::TestCluster;

use super::{assert_contains, run_stdout, sh};

const LINKS: &str = r#"mkdir -p ../bin; PATH=$PWD/../bin:$PATH
    for name in sbatch squeue sacct scancel sinfo scontrol srun salloc sshare sacctmgr; do ln -sf "$(command -v tidegate)" ../bin/$name; done"#;
/// A pool in which a job can have two nodes.
const PAIR: &str = "{type: amlcompute, name: pair, size: Standard_D2s_v3, max_instances: 2}";
const EXAMPLES: &str = concat!("EXAMPLES=", env!("CARGO_MANIFEST_DIR"), "/../examples/slurm");

#[test]
fn sbatch_runs_in_place_with_a_shell_environment_private_to_its_owner() -> Result<()> {
    let cluster = TestCluster::up()?;
    let script =
        "#!/bin/bash\nmodule load cuda\necho $KEY ${TIDEGATE_TOKEN:-none} ${COPY:-none} | tee outputs/seen\n";
    cluster.home().write("project/job.sh", script)?;
    // An owner's script works in place, and Ben's copy of it needs that directory too.
    cluster.tidegate(["config", "set", "workers.trust_users", "true"])?.succeeded()?;
    let lines = r#"module() { echo "loaded $2"; }; export -f module; export KEY=private-$((6 * 7))
        token() { tidegate user create "$@" -o json | python3 -c 'import json, sys; print(json.load(sys.stdin)["token"])'; }
        ann=$(token ann --role owner --all-workspaces); ben=$(token ben); export TIDEGATE_TOKEN=$ann COPY="Bearer $ann"
        job=$(tidegate sbatch --parsable --wait job.sh)
        cat slurm-$job.out; tidegate logs $job | tail -n 1
        tidegate show $job -o json > shown; grep -c $KEY shown || true
        tidegate sbatch --export=TIDEGATE_TOKEN --wait job.sh >&2; cat outputs/seen
        export TIDEGATE_TOKEN=$ben
        tidegate submit --like $job --wait >&2; cat outputs/seen
        tidegate submit --env TIDEGATE_SHELL=$(grep -o 'blob:[^"]*' shown) --wait -- true >&2 || echo refused"#;
    let output = sh(&cluster, lines)?.succeeded()?;
    let seen = "private-42 none none";
    assert_eq!(
        output.stdout,
        format!("loaded cuda\n{seen}\n**** none none\n0\nnone none\nnone none\nrefused\n"),
        "{output}"
    );
    assert_contains(
        &output.stderr,
        &["$COPY, which contains your token", "shell variables of ann", "belong to another user"],
    );
    Ok(())
}

#[test]
fn a_schedule_does_not_leak_a_shell_environment_to_another_user() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"field() { python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' $1; }
        token() { tidegate user create $1 --role contributor -o json | field token; }
        schedule() {
          echo "{name: $1, trigger: {type: recurrence, frequency: hour, interval: 1}, create_job: {job: 'azureml:$run', $2}}" > s.yml
          tidegate schedule apply s.yml >&2
        }
        trigger() {
          tidegate show $(tidegate schedule run $1) -o json > triggered || exit 1
          if grep -q TIDEGATE_SHELL triggered; then echo "$1 has it"; else echo "$1 lacks it"; fi
        }
        ann=$(token ann); ben=$(token ben); export TIDEGATE_TOKEN=$ann
        tidegate show $(tidegate sbatch --parsable --wait --wrap true) -o json > shown
        run=$(field name < shown); address=$(grep -o 'blob:[^"]*' shown)
        schedule own 'command: env'; trigger own
        export TIDEGATE_TOKEN=$ben
        schedule copied 'command: env'; trigger copied
        schedule written "command: env, environment_variables: {TIDEGATE_SHELL: '$address'}"
        export TIDEGATE_TOKEN=$ann
        trigger written"#;
    assert_eq!(run_stdout(&cluster, lines)?, "own has it\ncopied lacks it\nwritten lacks it\n");
    Ok(())
}

#[test]
fn a_static_pool_runs_scripts_in_place_only_in_its_shared_directories() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"mkdir -p shared/below shared-not
        echo "{type: amlcompute, name: lab, tidegate: {provider: static, shared_directories: [$PWD/shared]}}" > pool.yml
        tidegate pool apply pool.yml >&2
        for directory in shared/below shared-not; do
          tidegate show $(cd $directory; tidegate sbatch --parsable -p lab --wrap true) -o json | grep -oE '"(code|chdir)":'
        done"#;
    assert_eq!(run_stdout(&cluster, lines)?, "\"chdir\":\n\"code\":\n");
    Ok(())
}

/// The second node writes into its own copy, as it would on another machine.
const REQUEUES: &str = r#"#!/bin/bash -e
#SBATCH --nodes=2 --exclusive
attempt=${SLURM_RESTART_COUNT:-0}
echo "$attempt:" $(cat step shard-* 2>/dev/null) $(ls lock 2>/dev/null) >> history
echo $attempt > step
srun --accel-bind=gn sh -c 'cd "$TIDEGATE_RANKS_FOLDER/wd"; echo $SLURM_PROCID.$0 > shard-$SLURM_PROCID' $attempt
case $attempt in
  0) touch lock; if scontrol requeue 1x; then exit 1; fi; scontrol requeue $SLURM_JOB_ID ;;
  1) rm lock; srun -n1 -r1 scontrol requeue $SLURM_JOB_ID ;;
esac
"#;

#[test]
fn a_copied_work_directory_survives_requeues_and_merges_files_of_all_nodes() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("project/job.sh", REQUEUES)?;
    let lines = "echo code > step; tidegate submit job.sh --set tidegate.distinct_machines=false -n again --wait >&2; tidegate download again >&2
        cat again/history again/shard-*";
    assert_eq!(run_stdout(&cluster, lines)?, "0: code\n1: 0 0.0 1.0 lock\n2: 1 0.1 1.1\n0.2\n1.2\n");
    Ok(())
}

#[test]
fn the_signal_option_tracks_the_time_limit_and_reaches_the_script_or_its_tasks() -> Result<()> {
    let cluster = TestCluster::up()?;
    let task = "sleep 1000 & trap 'kill $! && echo signal; exit 0' USR1; echo > begun; wait";
    cluster.home().write("project/task.sh", task)?;
    cluster.apply(PAIR)?;
    let lines = r#"mkfifo begun; exec 3<>begun
        finish() { tidegate run set $job time=601s >&2; tidegate run wait $job >&2; cat slurm-$job.out; }
        job=$(tidegate sbatch --parsable -t 60 --signal=B:USR1@600 task.sh); read -u 3; finish
        job=$(tidegate sbatch --parsable -t 60 --signal=SIGUSR1@600 -p pair -N2 --wrap 'srun sh task.sh; echo end')
        read -u 3; read -u 3; finish"#;
    assert_eq!(run_stdout(&cluster, lines)?, "signal\nsignal\nsignal\nend\n");
    Ok(())
}

#[test]
fn slurm_command_symlinks_support_submitit_and_snakemake_and_refuse_the_rest() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"failed=$(sbatch --parsable -J flow --wait --wrap 'exit 3' || true)
        array=$(sbatch --parsable -J flow --hold -a 3,5 --wrap true); sbatch -J flow2 --hold --wrap true >&2
        { scancel ${array}_5 $failed --clusters=all
          sacct -o JobID,State,NodeList --parsable2 -j $array -j 1
          sacct -X --parsable2 --clusters all --noheader --format=JobIdRaw,State --starttime 2020-01-01T10:00 --endtime now --name flow
          squeue '--format=%i|%T' --states=all --noheader --name flow
          squeue -h --me -o '%.6j %t'; sacct -XnP -s F -o ExitCode; sacct -j $failed.0 --format=Reason --noheader; sinfo -o %P
        } | sed "s/$array/A/; s/$failed/F/""#;
    let flow = "F|FAILED\nA_3|PENDING\nA_5|CANCELLED\n";
    let tasks = "JobID|State|NodeList\nA_3|PENDING|None assigned\nA_5|CANCELLED|None assigned\n";
    let expected = format!("{tasks}{flow}{flow}  flow PD\n flow2 PD\n3:0\nPARTITION\ndefault*\n");
    assert_contains(&run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?, &[&expected]);
    let lines = "tidegate submit -n other --set tidegate.hold=true -- true >&2; scancel -u admin -n flow2
        squeue -ho '%j %R'; scancel --me; squeue -ho %j";
    let output = sh(&cluster, &format!("{LINKS}\n{lines}"))?.succeeded()?;
    assert_eq!(output.stdout, "flow (JobHeldUser)\nother (JobHeldUser)\nother\n");
    assert_contains(&output.stderr, &["other is no batch script"]);
    for (line, named) in [
        ("squeue --yaml", "`--yaml`"),
        ("squeue -O Colour", "`Colour`"),
        ("sacct -o Colour", "`Colour`"),
        ("scancel 1 --wckey a", "`--wckey`"),
        ("scontrol show topology", "`show topology`"),
    ] {
        assert_contains(&sh(&cluster, &format!("{LINKS}\n{line}"))?.ended_with(2)?.stderr, &[named]);
    }
    Ok(())
}

#[test]
fn listed_jobs_have_the_fields_of_jobs_that_are_named() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"ended=$(sbatch --parsable --wait --comment first --wrap 'srun false; exit 3' || true)
        tidegate quota set runs 0 --for-each-user >&2
        held=$(sbatch --parsable --hold -t 90 --mem 20M --wrap true); array=$(sbatch --parsable -a 3,5 --wrap true)
        later=$(sbatch --parsable -d afterok:$held --nice=100 --wrap true); ids=$ended,$held,$array,$later
        show() {
            squeue -h -t all -o '%i %j %P %T %r %l %m %E %k %y %Q %Z' "$@"
            sacct -nP -o JobID,State,ExitCode,Timelimit,NodeList,AllocTRES,Start,TotalCPU,MaxRSS "$@"
        }
        show; echo =; show -j $ids"#;
    let output = run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?;
    let [listed, named] = output.split("=\n").collect::<Vec<_>>()[..] else { panic!("{output}") };
    assert_eq!(listed, named);
    assert_contains(
        listed,
        &["AssocGrpJobsLimit", "JobHeldUser", "(unfulfilled)", " first ", ".0|FAILED|1:0"],
    );
    Ok(())
}

#[test]
fn every_job_of_a_long_queue_has_a_reason_and_the_first_have_a_start() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(PAIR)?;
    let lines = r#"submit() { sbatch --parsable -p pair -N 2 --exclusive -t 60 --wrap 'sleep 1000' "$@"; }
        running=$(submit); until [ $(squeue -h -j $running -o %t) = R ]; do sleep 0.1; done
        first=$(submit); ids=$first,$(submit -d afterok:$first)
        for _ in $(seq 110); do last=$(submit -N 1); done
        squeue -h -t PD -o %r | uniq -c; squeue -h -j $ids,$last -o %r; squeue -h -t PD -o %S | head -n 1"#;
    let output = run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?;

    let words = Vec::from_iter(output.split_whitespace());
    let (reasons, [start]) = words.split_at(9) else { panic!("{output}") };
    assert_eq!(reasons.join(" "), "1 Resources 1 Dependency 110 Priority Resources Dependency Priority");
    assert!(start.starts_with("20"), "{output}");
    Ok(())
}

/// Asks about itself, submits its successor, and tries what its token must not do.
const ASKS_AND_RESUBMITS: &str = r#"#!/bin/bash -e
#SBATCH --time=10 --output=out --open-mode=append
[ -z "$1" ] || exec echo "round 2 in ${PWD##*/}"
scontrol show job $SLURM_JOB_ID | grep -o 'Command=.*' | sed "s|$PWD||"
squeue -h -j $SLURM_JOB_ID -o '%T %l'; sinfo -h -o %R; sacct -o Colour 2>/dev/null
export XDG_CONFIG_HOME=$PWD/no-login
scancel notebook 2>/dev/null || echo "not a notebook"
scancel $THEIRS 2>/dev/null || echo "not the job of another"
TIDEGATE_SERVER=$TIDEGATE_RUN_API TIDEGATE_TOKEN=$TIDEGATE_RUN_TOKEN tidegate submit -- true 2>/dev/null || echo "only scripts"
sbatch --parsable --dependency=afterany:$SLURM_JOB_ID job.sh 2 > next
scancel $SLURM_JOB_ID; sleep 600
"#;

#[test]
fn a_script_token_can_query_and_submit_but_controls_only_its_owners_scripts() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("project/job.sh", ASKS_AND_RESUBMITS)?;
    let lines = r#"ann=$(tidegate user create ann --role contributor -o json | python3 -c 'import json, sys; print(json.load(sys.stdin)["token"])')
        export THEIRS=$(TIDEGATE_TOKEN=$ann sbatch --parsable --hold --wrap true)
        tidegate submit -n notebook --set tidegate.hold=true -- true >&2
        first=$(sbatch --parsable --wait job.sh || true); tidegate run wait $(cat next) >&2
        grep -v CANCELLED out; sacct -XnP -j $first,$(cat next) -o State
        test $THEIRS -lt $first -a $first -lt $(cat next)
        tidegate submit --stream -- 'TIDEGATE_SERVER=$TIDEGATE_RUN_API TIDEGATE_TOKEN=$TIDEGATE_RUN_TOKEN tidegate list || echo "no list"'"#;
    let expected = "Command=/job.sh\nRUNNING 10:00\ndefault\nnot a notebook\nnot the job of another\nonly scripts\n\
                    round 2 in project\nCANCELLED\nCOMPLETED\nno list\n";
    assert_eq!(run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?, expected);
    Ok(())
}

#[test]
fn srun_creates_a_job_and_scancel_signals_an_array_task_by_its_job_id() -> Result<()> {
    let cluster = TestCluster::up()?;
    let task = "trap 'kill $!; echo signal; exit 0' USR1; sleep 1000 & echo $SLURM_JOB_ID > started; wait";
    cluster.home().write("project/task.sh", task)?;
    let lines = r#"echo input | srun -J step --label sh -c 'cat; exit 7' || echo "code $?"; sacct -XnP --name step -o State,ExitCode
        mkfifo started; exec 3<>started
        array=$(sbatch --parsable -a 4,9%1 -o out task.sh); read -u 3 own
        squeue -h -j $own -o '%K %T'; scancel ${array}_9; scancel --batch --signal USR1 $own
        tidegate run wait $array >&2 || true; cat out"#;
    let output = sh(&cluster, &format!("{LINKS}\n{lines}"))?.succeeded()?;
    assert_eq!(output.stdout, "0: input\ncode 7\nFAILED|7:0\n4 RUNNING\nsignal\n");
    assert!(!output.stderr.contains("for its output"), "{output}");
    Ok(())
}

#[test]
fn singleton_aftercorr_and_array_task_dependencies_are_honoured() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(PAIR)?;
    let lines = r#"first=$(sbatch --parsable -J long --hold --wrap true); next=$(sbatch --parsable -J long -d singleton --wrap true)
        squeue -h -j $next -o %E | sed "s/$first/FIRST/"; scancel $next $first
        made=$(sbatch --parsable --hold -a 1-3 --wrap '[ $SLURM_ARRAY_TASK_ID != 2 ]')
        used=$(sbatch --parsable -a 1-3 -d aftercorr:$made --wrap true); scontrol release $made
        sbatch -Q --wait -d afterany:$used,afterok:${made}_3,after:$made --wrap true; sacct -XnP -j $used -o JobID,State | sed "s/$used/U/"
        sbatch -Q --wait -p pair -N2 -a 4,5%1 -o out --open-mode=append --wrap 'srun printenv SLURM_ARRAY_TASK_ID; exit $SLURM_ARRAY_TASK_ID' \
          || echo "code $?"
        xargs < out; sbatch -Q --wait -a 1-2 -d aftercorr:$made --wrap true || echo incomplete"#;
    let expected = "afterany:FIRST(unfulfilled)\nU_1|COMPLETED\nU_2|CANCELLED\nU_3|COMPLETED\ncode 5\n4 4 5 5\nincomplete\n";
    assert_eq!(run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?, expected);
    Ok(())
}

#[test]
fn a_script_keeps_its_text_umask_and_ulimits_and_logs_its_cancellation() -> Result<()> {
    let cluster = TestCluster::up()?;
    let script = "#!/bin/bash\n#SBATCH --wait -Q -o out\necho '${{name}}' $(umask) $(ulimit -s)\n\
                  scancel $SLURM_JOB_ID; sleep 600\n";
    cluster.home().write("project/job.sh", script)?;
    let lines = "umask 027; ulimit -Ss 4321; sbatch job.sh || true; stat -c %a out; sed -E 's/JOB .* CANCELLED AT [^ ]*/CANCELLED/' out";
    let expected = "640\n${{name}} 0027 4321\nslurmstepd: error: *** CANCELLED ***\n";
    assert_eq!(run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?, expected);
    Ok(())
}

#[test]
fn a_long_script_and_one_in_latin_1_run_unchanged() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"printf '#!/bin/bash\n#SBATCH -o out\nprintf "\xf6$1" | od -An -tx1\n' > latin.sh
        { cat latin.sh | iconv -f latin1 -t utf8; seq -f '# line %g' 20000; echo 'echo ${0##*/}'; } > long.sh
        sbatch -Q --wait latin.sh a; cat out; sbatch -Q --wait < long.sh; cat out"#;
    assert_eq!(run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?, " f6 61\n c3 b6\nslurm_script\n");
    Ok(())
}

#[test]
fn a_script_with_a_byte_order_mark_is_refused() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"printf '\357\273\277#!/bin/sh\n' > marked.sh; echo '#!/bin/sh' | iconv -t utf16 > wide.sh
        sbatch marked.sh 2>&1 || true; sbatch wide.sh 2>&1 || true"#;
    let printed = run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?;
    assert_contains(&printed, &["starts with a byte order mark", "is UTF-16; save it as UTF-8"]);
    Ok(())
}

#[test]
fn a_job_that_depends_on_a_failed_one_is_accepted_and_cancelled() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"failed=$(sbatch --parsable --wait --wrap false || true)
        next=$(sbatch --parsable -t 5 -d afterok:$failed --wrap true)
        squeue --json -t all -j $next | python3 -c 'import json, sys
[job] = json.load(sys.stdin)["jobs"]; print(job["job_id"] == int(sys.argv[1]), job["job_state"], job["time_limit"])' $next
        again=$(sbatch --parsable -H --wrap true)
        scontrol update JobId=$next Dependency=afterok:$again; squeue -h -j $next -o '%T %r'"#;
    let output = sh(&cluster, &format!("{LINKS}\n{lines}"))?.succeeded()?;
    assert_eq!(output.stdout, "True CANCELLED 5\nPENDING Dependency\n");
    assert_contains(&output.stderr, &["its dependency can no longer be met"]);
    Ok(())
}

#[test]
fn exit_codes_limits_columns_and_variables_are_those_of_slurm() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"ulimit -Sn 100; sbatch -Q --wait -o out --wrap 'ulimit -n; kill -9 $$' || echo "code $?"
        head -n 1 out; sacct | head -n 1 | wc -w; sinfo | head -n 1 | wc -w
        export SBATCH_JOB_NAME=chosen SBATCH_MEM_PER_CPU=10
        squeue -h -o '%j %m' -j $(sbatch --parsable -H -q normal --mem=50 --wrap true)"#;
    assert_eq!(run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?, "code 1\n100\n7\n6\nchosen 50M\n");
    Ok(())
}

#[test]
fn what_cannot_be_given_is_refused() -> Result<()> {
    let cluster = TestCluster::up()?;
    for (start, reason) in [
        ("SBATCH_GPUS=64 tidegate sbatch", "GPU"),
        ("tidegate sbatch -C a100", "Invalid feature"),
        ("tidegate sbatch -C A100", "add `--gres=gpu:1`"),
        ("tidegate sbatch -w n1", "--nodelist chooses among machines that have joined"),
        ("tidegate sbatch -x n1", "--exclude chooses among machines that have joined"),
        ("tidegate sbatch -A typo", "Invalid account"),
        ("tidegate sbatch --qos typo", "Invalid qos"),
        ("tidegate sbatch -p default,typo", "Invalid partition"),
        ("tidegate sbatch -w typo", "Invalid node name"),
        ("tidegate sbatch --reservation typo", "reservation is invalid"),
        ("tidegate sbatch --nice=-5", "Invalid --nice"),
        ("tidegate sbatch --gres=mps:8", "only `gpu`"),
        ("tidegate sbatch -L matlab", "--licenses"),
        ("tidegate sbatch -N2", "is only this one"),
        ("tidegate sbatch --exclusive -c 4000", "4000"),
    ] {
        let output = sh(&cluster, &format!("{start} --hold --wrap true || echo refused"))?.succeeded()?;
        assert!(output.stdout == "refused\n" && output.stderr.contains(reason), "{output}");
    }
    assert_eq!(cluster.json(["status"])?["open_runs"], 0);
    Ok(())
}

#[test]
fn the_nodes_of_a_script_are_whole_vms_and_its_memory_can_raise_its_cpus() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(PAIR)?;
    let lines = r#"sbatch -Q --wait -p pair -N2 -o out --wrap 'srun printenv TIDEGATE_NODE'; sort -u out | wc -l
        tidegate pool apply --name pair --set tidegate.limits.memory_per_cpu=1Gi >&2
        squeue -h -o %C -j $(sbatch --parsable -H -p pair --mem=1500M --wrap true)"#;
    assert_eq!(run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?, "2\n2\n");
    Ok(())
}

#[test]
fn a_script_that_would_lose_its_output_or_miss_its_files_does_not_complete() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"touch file; sbatch -Q --wait -o file/out --wrap true || echo unopened
        sbatch -Q --wait -o /dev/full --wrap 'echo result' || echo unwritten
        TIDEGATE_TOKEN=$(tidegate user create ann); export TIDEGATE_TOKEN
        first=$(sbatch --parsable --wait --wrap 'touch ~/result') || tidegate logs $first >&2
        sbatch -d afterany:$first --wrap 'cat result' || echo unchained"#;
    let output = sh(&cluster, &format!("{LINKS}\n{lines}"))?.succeeded()?;
    assert_eq!(output.stdout, "unopened\nunwritten\nunchained\n");
    assert_contains(&output.stderr, &["the script uses the home directory", "files of the jobs before it"]);
    Ok(())
}

#[test]
fn slurms_names_select_the_teams_classes_and_bookings_of_a_converted_policy() -> Result<()> {
    check_slurms_names("tidegate convert $EXAMPLES/cluster/* --into ../policy", "normal")
}

#[test]
fn a_policy_that_an_earlier_release_has_converted_keeps_its_meaning() -> Result<()> {
    let policy = concat!(env!("CARGO_MANIFEST_DIR"), "/stories/cli_usability/earlier_policy.yml");
    check_slurms_names(&format!("mkdir ../policy; cp {policy} ../policy"), "short")
}

/// Uses the policy that `write_policy` leaves in `../policy`, under which a job of the partition `short` has `qos`.
fn check_slurms_names(write_policy: &str, qos: &str) -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"tidegate apply ../policy >&2
        tidegate booking apply --name night --pool main --whole-pool --for-users ann --at now+2h --for 1h >&2
        export TIDEGATE_TOKEN=$(tidegate user token ann)
        list() { squeue -h -j $job -o '%a %P %q %v %r'; }
        job=$(sbatch --parsable -H -A vision -p short --wrap true); list
        scontrol update JobId=$job Partition=main QOS=debug Account=nlp; list
        job=$(sbatch --parsable --reservation=night --wrap true); list
        sbatch -p main -A seg --wrap true || echo "code $?"
        sbatch -H -p main --hint=nomultithread --wrap true > ../joined 2>&1
        job=$(awk 'NR == 1 { print $4 }' ../joined); list; test $job = $(awk 'END { print $NF }' ../joined)
        sacctmgr -nP show account vision format=GrpTRES; sshare -nPU -o Account"#;
    let expected = format!(
        "vision short {qos} (null) JobHeldUser\nnlp main debug (null) JobHeldUser\n\
         nlp main normal night Reservation\ncode 1\nnlp main normal (null) JobHeldUser\ngres/gpu=6\nnlp\nvision\n"
    );
    assert_eq!(run_stdout(&cluster, &format!("{LINKS}\n{EXAMPLES}\n{write_policy}\n{lines}"))?, expected);
    Ok(())
}

#[test]
fn a_users_script_submits_another() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"ann=$(tidegate user create ann --role contributor -o json | python3 -c 'import json, sys; print(json.load(sys.stdin)["token"])')
        export TIDEGATE_TOKEN=$ann
        sbatch -Q --wait --wrap 'sbatch -H -J inner --wrap true'; squeue -h -n inner -o '%u %T'"#;
    assert_eq!(run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?, "ann PENDING\n");
    Ok(())
}

#[test]
fn a_script_falls_back_only_to_the_saved_login_of_an_unrestricted_owner() -> Result<()> {
    let cluster = TestCluster::up()?;
    // A confined script could not even open the other user's login.
    cluster.tidegate(["config", "set", "workers.trust_users", "true"])?.succeeded()?;
    let lines = r#"try() {
          tidegate submit -n $1 --set tidegate.hold=true -- true >&2
          sbatch -Q --wait --chdir $PWD -o out --wrap "XDG_CONFIG_HOME=$XDG_CONFIG_HOME scancel $1 2>/dev/null; echo $1 \$?"; cat out
        }
        try own
        ann=$(tidegate user create ann --role operator); TIDEGATE_TOKEN=$ann try another"#;
    assert_eq!(run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?, "own 0\nanother 3\n");
    Ok(())
}

#[test]
fn a_running_job_is_requeued_from_outside_and_its_failed_step_is_listed() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"mkfifo started; exec 3<>started
        job=$(sbatch --parsable -o out --wrap '[ -n "$SLURM_RESTART_COUNT" ] || { echo > started; sleep 600; }; srun false; nproc')
        read -u 3; until scontrol requeue $job; do sleep 0.2; done; tidegate run wait $job >&2
        tail -n 1 out; sacct -DnP -j $job -o JobID,State,AveRSS | sed "s/$job/J/""#;
    let expected = "1\nJ|REQUEUED|\nJ|COMPLETED|\nJ.batch|COMPLETED|\nJ.0|FAILED|\n";
    assert_eq!(run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?, expected);
    Ok(())
}

#[test]
fn srun_prints_the_same_version_inside_a_job() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = "srun -V; sbatch --version
        sbatch --wait -o out --wrap 'srun --version; srun echo a --version' >&2; cat out";
    let expected = "slurm 22.05.8\nslurm 22.05.8\nslurm 22.05.8\na --version\n";
    assert_eq!(run_stdout(&cluster, &format!("{LINKS}\n{lines}"))?, expected);
    Ok(())
}

#[test]
fn a_worker_in_an_allocation_offers_only_that_and_hands_back_its_run() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"tidegate token create --for worker --pool trial 2>&1 | grep -o 'tdg1[.][^ ]*' | sed -n 1p > ../token
        mkfifo ../said; exec 3<>../said
        SLURMD_NODENAME=n SLURM_JOB_ID=7 SLURM_CPUS_ON_NODE=2 SLURM_MEM_PER_CPU=500 bash $EXAMPLES/worker.sbatch ../token >&2 &
        until tidegate node list | grep n-7 >&2; do kill -0 $!; sleep 0.2; done
        tidegate submit -n lent --pool trial -- "exec >$PWD/../said; trap 'echo notice; exit 1' TERM; echo up; sleep 600 & wait" >&2
        read -u 3; sinfo -h -p trial -o '%n %c %m %G'; kill -USR1 $!; wait $!
        read -u 3 said; echo $said; squeue -h -j lent -o %T"#;
    assert_eq!(
        run_stdout(&cluster, &format!("{LINKS}\n{EXAMPLES}\n{lines}"))?,
        "n-7 2 1000 (null)\nnotice\nPENDING\n"
    );
    Ok(())
}
