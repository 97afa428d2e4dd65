//! A typed command does what it seems to say, or `submit` warns.

use anyhow::Result;
use tidegate_tests::TestCluster;

use super::{assert_contains, run_stdout, sh};

#[test]
fn inline_commands_handle_quoting_scripts_and_variables_like_a_shell() -> Result<()> {
    let cluster = TestCluster::up()?;
    run_stdout(
        &cluster,
        r"echo 'echo plain $1' > plain.sh; printf '#!/bin/sh\necho tool\n' > tool; chmod +x tool; echo 'print(1)' > a.py
          printf 'BEGIN\nkey\n' | tidegate secret set lines; echo word | tidegate secret set line",
    )?;
    for (typed, expected) in [
        ("--count 1 -- echo '$TIDEGATE_ARRAY_INDEX' 'n=$(((TIDEGATE_ARRAY_INDEX+1)*2))'", "0 n=2\n"),
        ("--count 1 -- bash -c 'I=3; echo $((TIDEGATE_ARRAY_INDEX+I))'", "3\n"),
        ("-- 'echo a && echo b'", "a\nb\n"),
        ("-- plain.sh 'x y'", "plain x y\n"),
        ("-- tool", "tool\n"),
        ("-- ./a.py", "1\n"),
        ("--env 'PATH=/x:$PATH' -- 'echo $PATH | cut -d: -f1'", "/x\n"),
        ("--env SEED -- printenv SEED", "5\n"),
        (
            "--env 'A=${{secrets.lines}}' --env 'B=${{secrets.line}}' -- 'echo \"$A$B.\" | tr a-z A-Z'",
            "BEGIN\nKEY\nWORD.\n",
        ),
    ] {
        let ended =
            sh(&cluster, &format!("SEED=5 tidegate submit --cpus 1 --stream {typed}"))?.succeeded()?;
        assert!(ended.stdout == expected && !ended.stderr.contains("warning"), "{ended}");
    }
    // An array with a single element can be resubmitted with more elements.
    let more = "tidegate submit --count 1 --name one -- echo '$TIDEGATE_ARRAY_INDEX' >&2
                tidegate submit --like one --count 2 --wait >&2; tidegate logs last --all";
    assert_eq!(run_stdout(&cluster, more)?, "0\n1\n");
    Ok(())
}

#[test]
fn submit_warns_about_likely_mistakes_in_commands_and_options() -> Result<()> {
    let cluster = TestCluster::up()?;
    run_stdout(&cluster, r"printf '#!/bin/bash\n#SBATCH --hint=nomultithread\necho\n' > job.sh")?;
    let unexported =
        sh(&cluster, "RATE=1 tidegate sbatch --test-only --export=NONE --wrap 'echo RATE=$RATE'")?;
    assert_contains(&unexported.stderr, &["does not get $RATE"]);
    for (typed, warning) in [
        ("--count 2 -- echo '$TIDEGATE_ARRAY_IDX'", "did you mean TIDEGATE_ARRAY_INDEX?"),
        ("-- echo '$TIDEGATE_ARRAY_INDEX'", "make the run an array"),
        ("-- echo '--lr=$RATE'", "gets `$RATE` as text"),
        ("-- make '&&' make", "gets `&&` as text"),
        ("--env 'DATA=$HOME/data' -- true", "`$HOME` in the variable DATA stays text"),
        ("-- bash job.sh", "the `#SBATCH` lines of job.sh have no effect"),
        ("job.sh", "job.sh:2:1: --hint has no effect"),
        ("--time 30 -- true", "30 seconds"),
        ("--env NOT_EXPORTED -- true", "export it"),
        ("--array 5-1 -- true", "--array: tidegate.array: expected indices"),
        ("--time soon -- true", "such as 90m"),
    ] {
        assert_contains(&sh(&cluster, &format!("tidegate submit --dry-run {typed}"))?.stderr, &[warning]);
    }
    Ok(())
}
