//! A run's directory is its result for every reader, and is not mixed with another experiment's files.

use std::fs;

use anyhow::Result;
use tidegate_store::Digest;
use tidegate_tests::{TestCluster, wait};

use super::{assert_contains, run_stdout, sh};
use crate::data::start_with_config;

#[test]
fn an_evaluation_and_an_update_have_only_the_steps_of_the_run_that_they_name() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"echo 'mkdir -p ck/checkpoint-$2; echo $1 > ck/checkpoint-$2/adapter.bin' > train.sh
        tidegate submit -n long --wait -- sh train.sh long 900; tidegate submit -n short --wait -- sh train.sh short 300
        tidegate download long --update
        tidegate submit -n evaluation --wait -- 'cat ck/*/adapter.bin'"#;
    run_stdout(&cluster, lines)?;

    for source in ["run:short", "run:short/ck"] {
        let line = format!("tidegate submit --stream --include {source} -- 'cat ck/*/adapter.bin'");
        let evaluation = sh(&cluster, &line)?.succeeded()?;
        assert_eq!(evaluation.stdout, "short\n", "{source}");
        assert_contains(&evaluation.stderr, &["not uploaded", "ck/"]);
    }
    assert_eq!(
        run_stdout(&cluster, "tidegate submit --stream --like evaluation --include run:short")?,
        "short\n"
    );

    let update =
        "tidegate download short --update >&2; cat ck/*/adapter.bin ck.~1~/checkpoint-900/adapter.bin";
    assert_eq!(run_stdout(&cluster, update)?, "short\nlong\n");
    assert_eq!(
        run_stdout(&cluster, "touch train.sh.~1~; tidegate submit --stream -- 'ls -d ck* train*'")?,
        "ck\ntrain.sh\n"
    );
    Ok(())
}

#[test]
fn an_evaluation_finds_the_checkpoint_of_an_included_run_at_the_variable() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"tidegate submit -n train --wait -- 'echo new > $TIDEGATE_CHECKPOINT_DIR/model.pt' >&2
        tidegate submit --stream --include run:train -- 'cat $TIDEGATE_CHECKPOINT_DIR/model.pt'
        tidegate download train --update >&2; cat checkpoint/model.pt
        tidegate submit --stream -- 'ls -d check* $TIDEGATE_CHECKPOINT_DIR/* 2> /dev/null | wc -l'"#;
    assert_eq!(run_stdout(&cluster, lines)?, "new\nnew\n0\n");
    Ok(())
}

#[test]
fn an_update_leaves_what_is_no_version_of_the_runs_results() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"mkdir data models; touch data/raw.csv models/pretrained.bin models/new.safetensors step_9.pt
        printf 'data/\nmodels/\nresults/\n*.pt\n' > .gitignore
        for name in one two; do
          tidegate submit -n $name --wait -- "mkdir -p data models results; touch data/cache.npy models/new.bin results/$name.txt step_3.pt" >&2
          tidegate download $name --update >&2
        done
        find . -type f ! -name .gitignore | LC_ALL=C sort | xargs"#;
    let expected = "./.~1~/step_9.pt ./data/cache.npy ./data/raw.csv ./models.~1~/new.safetensors ./models/new.bin \
                    ./models/pretrained.bin ./results/one.txt ./results/two.txt ./step_3.pt\n";
    assert_eq!(run_stdout(&cluster, lines)?, expected);
    Ok(())
}

#[test]
fn a_file_that_a_run_wrote_back_unchanged_undoes_no_edit() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = "echo old > config; tidegate submit -n train --wait -- 'echo old > config; touch model' >&2; echo edited > config
        tidegate continue train --set code=. --stream -- cat config model
        tidegate submit --stream --include run:train -- cat config model
        tidegate download train --update >&2; cat config model";
    assert_eq!(run_stdout(&cluster, lines)?, "edited\n".repeat(3));
    Ok(())
}

#[test]
fn a_result_has_the_included_files_beside_it_and_its_own_checkpoint_directory() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = "tidegate submit -n base --wait -- 'mkdir out other; touch out/vocab out/model out/stale other/log' >&2
        tidegate submit -n tuned --wait --include run:base -- 'echo tuned > out/model; rm out/stale
          mkdir checkpoint; echo own > checkpoint/a; echo saved > $TIDEGATE_CHECKPOINT_DIR/a' >&2
        tidegate submit --stream --include run:tuned -- 'cat checkpoint/a $TIDEGATE_CHECKPOINT_DIR/a'
        tidegate download tuned --out ../tuned >&2; cd ../tuned; find . -type f | LC_ALL=C sort | xargs";
    assert_eq!(
        run_stdout(&cluster, lines)?,
        "own\nsaved\n./checkpoint/a ./checkpoint_2/a ./out/model ./out/vocab\n"
    );
    Ok(())
}

#[test]
fn trials_and_copies_inherit_no_save_unless_asked() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"echo 'mkdir -p ck; echo "from $(cat ck/step 2> /dev/null)"; echo 10 > ck/step; tidegate metric loss=1' > train.sh
        tidegate submit -n first --wait -- sh train.sh; tidegate continue first -n longer --wait
        tidegate download first --update"#;
    run_stdout(&cluster, lines)?;
    assert_eq!(run_stdout(&cluster, "tidegate logs longer")?, "from 10\n");

    let copy = sh(&cluster, "tidegate submit --stream --like longer")?.succeeded()?;
    assert_eq!(copy.stdout, "from \n");
    assert_contains(&copy.stderr, &["starts from the beginning"]);

    for (name, option, expected) in [("fresh", "", "from \n"), ("asked", "--include ck", "from 10\n")] {
        let sweep = format!(
            "tidegate sweep -n {name} {option} --minimize loss --trials 1 --sampling grid -- sh train.sh '{{1,2}}' >&2
             tidegate logs $(tidegate run best {name} --no-download -o json | python3 -c 'import json, sys; print(json.load(sys.stdin)[\"name\"])')"
        );
        assert_eq!(run_stdout(&cluster, &sweep)?, expected, "{name}");
    }
    Ok(())
}

#[test]
fn a_continuation_has_the_directory_of_its_origin_with_its_times() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"touch old.txt; mkdir out
        tidegate submit -n first --wait -- 'rm old.txt; mkdir empty; touch -d 2020-01-02 out/a; touch -d 2020-01-01 out/b' >&2
        tidegate continue first -n second --stream --checkpoint-dir out -- 'ls; ls -t $TIDEGATE_CHECKPOINT_DIR; touch best' | grep -vx 'logs\|outputs' | xargs
        tidegate download second --out ../second >&2; cd ../second; find . -type f | sort | xargs"#;
    assert_eq!(run_stdout(&cluster, lines)?, "empty out a b\n./best ./out/a ./out/b\n");

    run_stdout(
        &cluster,
        "tidegate submit -n running -- 'cat step || { echo 7 > step; echo saved; sleep 1000; }'",
    )?;
    wait::until_value(
        "the first step",
        || run_stdout(&cluster, "tidegate logs running"),
        |log| log.contains("saved"),
    )?;
    assert_eq!(run_stdout(&cluster, "tidegate continue running --stream")?, "7\n");
    Ok(())
}

#[test]
fn a_link_to_the_best_model_can_be_selected() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = r#"tidegate submit -n train --wait --checkpoint-dir ck -- 'echo weights > ck/7.ckpt; ln -s 7.ckpt ck/best.ckpt; mkdir final; ln -s ../ck/7.ckpt final/model' >&2
        tidegate submit --stream --include run:train/ck/best.ckpt --include run:train/final -- cat ck/best.ckpt final/model
        { tidegate model register best ck/best.ckpt --run train; tidegate model download best --out ../model
          tidegate download train --checkpoint --file best.ckpt --out ../file; } >&2
        cat ../model/best.ckpt ../file/ck/best.ckpt"#;
    assert_eq!(run_stdout(&cluster, lines)?, "weights\n".repeat(4));
    Ok(())
}

#[test]
fn every_reader_gets_a_directory_that_is_in_a_datastore() -> Result<()> {
    let (cluster, folder) = start_with_config("[[datastores.allow]]\nfolders = ['FOLDER/files']\n")?;
    let files = folder.path().join("files");
    fs::create_dir(&files)?;
    cluster.home().write("disk.yml", format!("{{name: disk, type: folder, path: {}}}", files.display()))?;
    run_stdout(&cluster, "tidegate apply ../disk.yml")?;

    let lines = r#"cat > steps.yml <<'END'
type: pipeline
jobs:
  fit:
    command: echo weights > outputs/model.pt; echo 9 > $TIDEGATE_CHECKPOINT_DIR/step
    tidegate: {checkpoint_store: 'azureml://datastores/disk/paths/saved'}
  test:
    command: cd ${{inputs.files}}; cat outputs/model.pt checkpoint/step
    inputs: {files: '${{parent.jobs.fit.outputs.artifacts}}'}
END
        tidegate submit -n alone --wait --set tidegate.checkpoint_store=azureml://datastores/disk/paths/saved -- 'echo other > model.pt' >&2
        tidegate download alone --out ../alone >&2; cat ../alone/model.pt
        tidegate continue alone --stream -- cat model.pt
        tidegate submit --stream --include run:alone -- cat model.pt
        for name in first reused; do
          tidegate submit steps.yml --reuse -n $name --wait >&2; tidegate logs $name-test
          tidegate download $name-fit --out ../$name >&2; cat ../$name/outputs/model.pt
        done"#;
    assert_eq!(run_stdout(&cluster, lines)?, "other\n".repeat(3) + &"weights\n9\nweights\n".repeat(2));
    let stored = run_stdout(&cluster, &format!("grep -rlx other {}", files.display()))?;
    assert!(!stored.is_empty());
    Ok(())
}

#[test]
fn only_the_owner_of_a_run_gets_the_credentials_that_it_wrote() -> Result<()> {
    let cluster = TestCluster::up()?;
    let join = |name: &str| -> Result<String> {
        Ok(run_stdout(&cluster, &format!("tidegate user create {name} --role contributor"))?
            .trim()
            .to_owned())
    };
    let ann = join("ann")?;
    let ben = join("ben")?;
    let run_as =
        |token: &str, lines: &str| run_stdout(&cluster, &format!("export TIDEGATE_TOKEN={token}\n{lines}"));
    let lines = r#"tidegate submit -n train --wait --retries 1 -- '[ -e .netrc ] || { echo login $((6 * 7)) > .netrc; exit 1; }
          echo HF_TOKEN=$((6 * 7)) > .env; echo SEED=1 > local.env; cp .netrc $TIDEGATE_CHECKPOINT_DIR; echo 1 > model.txt'
        tidegate continue train -n longer --wait -- true; tidegate submit -n test --wait --include run:train -- true
        tidegate model register model . --run train"#;
    run_as(&ann, lines)?;

    let list = "find . -type f | LC_ALL=C sort | xargs";
    let shared = "./local.env ./model.txt\n";
    for (token, expected) in
        [(&ann, format!("./.env ./.netrc ./checkpoint/.netrc {shared}")), (&ben, shared.to_owned())]
    {
        for run in ["train", "longer"] {
            let download =
                format!("rm -rf ../got; tidegate download {run} --out ../got >&2; cd ../got; {list}");
            assert_eq!(run_as(token, &download)?, expected, "{run}");
        }
        assert_eq!(
            run_as(token, &format!("tidegate submit --stream --include run:train -- '{list}'"))?,
            expected
        );
        let model =
            format!("rm -rf ../got; tidegate model download model --out ../got >&2; cd ../got; {list}");
        assert_eq!(run_as(token, &model)?, shared);
    }
    assert_eq!(run_as(&ben, &format!("tidegate continue train --stream -- '{list}'"))?, shared);

    let status = |token: &str, path: &str| -> Result<u16> {
        let host = cluster.address().to_string();
        let bearer = format!("Bearer {token}");
        let headers = [("Host", host.as_str()), ("Authorization", bearer.as_str())];
        Ok(cluster.request(&format!("GET /api/v1/{path}"), &headers, b"")?.status)
    };
    let blob = |content: &[u8]| format!("blobs/{}", Digest::of(content));
    let start = cluster.run("longer")?["job"]["tidegate"]["checkpoints"][0].to_string();
    let list_of_start = format!("blobs/{}", &start.trim_matches('"')["tree:".len()..]);
    for path in [
        blob(b"login 42\n"),
        blob(b"HF_TOKEN=42\n"),
        list_of_start,
        "runs/train/outputs/default/.env".to_owned(),
    ] {
        assert_eq!(status(&ben, &path)?, 404, "{path}");
        assert_eq!(status(&ann, &path)?, 200, "{path}");
    }
    assert_eq!(status(&ben, &blob(b"SEED=1\n"))?, 200);
    Ok(())
}
