//! A directory of the project is the checkpoint directory, and all commands see a run's files at the project's paths.

use anyhow::Result;
use tidegate_tests::TestCluster;

use super::{assert_contains, run_stdout, sh};

/// A program that knows nothing of Tidegate. It replaces its whole directory at each save, and fails after the first.
const PROJECT: &str = r#"cat > train.sh <<'END'
set -e
if [ -n "$(find out/saved -name step)" ]; then
  test "$(cat out/saved/.place)" = "$(realpath out/saved)"
  step=$(cat out/saved/step)
fi
mkdir draft; echo $((step + 1)) > draft/step; realpath out/saved > draft/.place
rm -rf out/saved; mv draft out/saved
echo "from ${step:-0}" > "attempt-${step:-0}"; ln -sf "$PWD/attempt-${step:-0}" latest
test -n "$step"
END
"#;

#[test]
fn an_unchanged_script_resumes_in_every_kind_of_run() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply("{type: amlcompute, name: two, size: Standard_D2s_v3, max_instances: 2}")?;
    run_stdout(
        &cluster,
        &format!(
            "{PROJECT}printf '#!/bin/sh\n#SBATCH -c 1\nexec sh train.sh\n' > job.sbatch
         echo '{{type: pipeline, jobs: {{fit: {{command: sh train.sh, code: .}}}}}}' > steps.yml"
        ),
    )?;
    for (name, rest, place) in [
        ("plain", "-- sh train.sh", "out/saved"),
        ("array", "--array 4-5 -- sh train.sh", "5/out/saved"),
        ("gang", "--pool two --nodes 2 -- '[ $NODE_RANK = 1 ] || sh train.sh'", "out/saved"),
        ("batch", "job.sbatch", "out/saved"),
        ("steps", "steps.yml", "steps/fit/out/saved"),
    ] {
        let lines = format!(
            "tidegate submit -n {name} --wait --retries 1 --checkpoint-dir ./out/saved/ {rest} >&2
             tidegate download {name} --all --out ../{name} >&2; cat ../{name}/{place}/step"
        );
        assert_eq!(run_stdout(&cluster, &lines)?, "2\n", "{name}");
    }
    assert_eq!(run_stdout(&cluster, "cat ../plain/latest")?, "from 1\n");
    let fork = "tidegate submit --stream --from-checkpoint plain -- cat out/saved/step";
    assert_eq!(run_stdout(&cluster, fork)?, "2\n");
    Ok(())
}

#[test]
fn submit_says_what_becomes_of_local_files_and_refuses_what_is_no_directory() -> Result<()> {
    let cluster = TestCluster::up()?;
    let submit = |options: &str| sh(&cluster, &format!("tidegate submit --stream {options} -- ls saved"));
    run_stdout(&cluster, "mkdir -p saved logs/ppo/cart_1; touch saved/last.pt; echo HF_TOKEN=hf_1 > .env")?;
    let unignored = submit("--checkpoint-dir saved")?.succeeded()?;
    assert!(
        unignored.stdout.is_empty() && unignored.stderr.contains("starts without your last.pt"),
        "{unignored}"
    );

    run_stdout(&cluster, "printf 'saved/\nlogs/\n.env\n' > .gitignore")?;
    let ignored = submit("--checkpoint-dir saved")?.succeeded()?;
    assert_eq!(ignored.stdout, "");
    assert_contains(
        &ignored.stderr,
        &["starts without your last.pt", "does not get .env", "without logs/ppo/cart_1/"],
    );
    assert_eq!(submit("--checkpoint-dir saved --include saved")?.succeeded()?.stdout, "last.pt\n");
    assert_eq!(submit("--include 'saved=~/project/saved'")?.succeeded()?.stdout, "last.pt\n");

    for path in [".", "/tmp/saved", "../saved", "saved/last.pt"] {
        assert_contains(
            &submit(&format!("--checkpoint-dir {path}"))?.ended_with(2)?.stderr,
            &["--checkpoint-dir"],
        );
    }
    Ok(())
}

#[test]
fn every_spelling_takes_the_whole_directory_unless_it_names_a_part() -> Result<()> {
    let cluster = TestCluster::up()?;
    run_stdout(
        &cluster,
        r#"mkdir model; echo old > model/old.pt
        cat > train.sh <<'END'
echo $TIDEGATE_ATTEMPT > $TIDEGATE_CHECKPOINT_DIR/state; echo log > attempt-$TIDEGATE_ATTEMPT
rm -f model/old.pt; echo new > model/new.pt; test $TIDEGATE_ATTEMPT = 2
END
        tidegate submit -n train --wait --retries 1 --set tidegate.keep_saves=2 -- sh train.sh"#,
    )?;
    let list = "find . -type f ! -name train.sh | sort | xargs";
    let include = |source: &str, command: &str| {
        sh(&cluster, &format!("tidegate submit --stream --include {source} -- '{command}'"))?.succeeded()
    };

    let whole = "./attempt-1 ./attempt-2 ./checkpoint/state ./model/new.pt\n";
    assert_eq!(include("run:train", list)?.stdout, whole);
    assert_eq!(include("workdir:train", list)?.stdout, whole);
    assert_eq!(include("workdir:train/model", list)?.stdout, "./model/new.pt\n");
    assert_eq!(include("saved=checkpoint:train", "cat saved/state")?.stdout, "2\n");
    assert_eq!(include("run:train@1", "cat checkpoint/state; ls attempt-*")?.stdout, "1\nattempt-1\n");

    let models = "tidegate model register first --run train@1; tidegate model register log attempt-1 --run train --output-name workdir
        tidegate model download first --out ../first; tidegate download train@1 --checkpoint-dir saved --out ../save";
    run_stdout(&cluster, models)?;
    assert_eq!(run_stdout(&cluster, "cat ../first/state ../save/saved/state")?, "1\n1\n");

    for option in ["", "--workdir"] {
        assert_eq!(
            run_stdout(&cluster, &format!("tidegate download train --update {option} >&2; {list}"))?,
            whole
        );
    }
    Ok(())
}

#[test]
fn a_reused_trial_has_all_files_of_its_original_after_that_is_deleted() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply("{type: amlcompute, name: two, size: Standard_D2s_v3, max_instances: 2}")?;
    let lines = r#"cat > train.sh <<'END'
echo $1 > $TIDEGATE_CHECKPOINT_DIR/shard-$NODE_RANK; touch attempt-$TIDEGATE_ATTEMPT
[ $NODE_RANK = 1 ] || { tidegate metric loss=$1; test $TIDEGATE_ATTEMPT = 2; }
END
        for name in first second; do
          tidegate sweep --reuse -n $name --minimize loss --pool two --nodes 2 --retries 1 --trials 1 --sampling grid -- sh train.sh '{7,8}' >&2
        done
        tidegate run delete first >&2; tidegate download second --out ../best >&2
        cd ../best; ls -d attempt-* checkpoint/* | xargs"#;
    let ran = sh(&cluster, lines)?.succeeded()?;
    assert_contains(&ran.stderr, &["1 reused"]);
    assert_eq!(ran.stdout, "attempt-1 attempt-2 checkpoint/shard-0 checkpoint/shard-1\n");
    Ok(())
}

#[test]
fn an_update_keeps_an_ignored_file_that_the_run_started_with() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = "mkdir saved; echo first > saved/last; echo saved/ > .gitignore
        tidegate submit -n train --wait --checkpoint-dir saved --include saved -- 'echo second > saved/last' >&2
        tidegate download train --update >&2; cat saved/last saved/last.~1~";
    assert_eq!(run_stdout(&cluster, lines)?, "second\nfirst\n");
    Ok(())
}

#[test]
fn an_update_keeps_the_first_experiment_apart_from_the_second() -> Result<()> {
    let cluster = TestCluster::up()?;
    run_stdout(&cluster, "echo logs/ > .gitignore; echo 1 > score
        tidegate submit -n first --wait -- 'mkdir logs/run_1; echo first | tee logs/run_1/model logs/run_1/plot'
        tidegate download first --update
        tidegate submit -n train --wait -- 'mkdir logs/run_1; echo second > logs/run_1/model; echo 2 > score'")?;
    let list = "grep -r . logs score* | sort | xargs";
    let preview =
        sh(&cluster, &format!("tidegate download train --update --dry-run >&2; {list}"))?.succeeded()?;
    assert_eq!(preview.stdout, "logs/run_1/model:first logs/run_1/plot:first score:1\n");
    assert_contains(
        &preview.stderr,
        &["would replace score\n", "would move logs/run_1/plot to logs/run_1.~1~/"],
    );
    assert_eq!(
        run_stdout(&cluster, &format!("export LC_ALL=C; tidegate download train --update >&2; {list}"))?,
        "logs/run_1.~1~/plot:first logs/run_1/model.~1~:first logs/run_1/model:second score:2\n"
    );
    Ok(())
}
