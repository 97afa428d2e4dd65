//! Personal secrets and values from the shell reach their owner's runs, and no colleague.

use anyhow::Result;
use tidegate_tests::TestCluster;

use crate::cli_usability::sh;

const USERS: &str = r#"ann=$(tidegate user create ann); ben=$(tidegate user create ben)
    as() { token=$1; shift; TIDEGATE_TOKEN=$token tidegate "$@"; }
"#;

#[test]
fn a_run_gets_its_owners_secret_or_else_the_shared_one() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("project/note", "")?;
    let lines = r#"show() { as $1 submit --stream --env 'T=${{secrets.hf}}' -- 'echo $T | tr a-z A-Z' || echo refused; }
        echo of-ann | as $ann secret set hf; show $ann; show $ben
        echo of-all | tidegate secret set hf --shared; show $ann; show $ben
        echo of-ben | as $ben secret set hf; show $ben
        as $ben secret delete hf; show $ben"#;
    let output = sh(&cluster, &format!("{USERS}{lines}"))?.succeeded()?;
    assert_eq!(output.stdout, "OF-ANN\nrefused\nOF-ANN\nOF-ALL\nOF-BEN\nOF-ALL\n", "{output}");
    Ok(())
}

#[test]
fn values_from_the_shell_are_private_and_credentials_among_them_masked() -> Result<()> {
    let cluster = TestCluster::up()?;
    let print = "echo $MY_TOKEN $COLOUR; echo $MY_TOKEN | tr a-z A-Z";
    cluster.home().write("project/job.sh", format!("#!/bin/sh\n{print}\n"))?;
    cluster.home().write("project/copied.sh", format!("#!/bin/sh\n#SBATCH --output=printed\n{print}\n"))?;
    let lines = r#"export MY_TOKEN=hers-$((6 * 7)) COLOUR=blue-$((6 * 7))
        for try in first again; do as $ann submit --name typed --wait --env MY_TOKEN --env COLOUR -- sh job.sh >&2; done
        listed=$(as $ann sbatch --parsable --wait --export=MY_TOKEN,COLOUR --output=/dev/null job.sh)
        whole=$(as $ann sbatch --parsable --wait --output=whole job.sh)
        as $ann submit --like typed --name copy --wait >&2
        for run in typed $listed $whole copy; do as $ben show $run -o json | grep -c -e $MY_TOKEN -e $COLOUR || true; done
        as $ann show typed -o json | grep -c $COLOUR
        as $ben logs copy; as $ben logs $whole
        as $ann submit --name stored --wait --env MY_TOKEN --env COLOUR copied.sh >&2
        as $ben run download stored --out $HOME/got >&2; cat $HOME/got/printed
        as $ann submit --dry-run -- echo $MY_TOKEN 2>&1 | grep -c 'has the value of .MY_TOKEN' >&2
        as $ben submit --like typed || echo refused
        as $ben submit --like typed --env MY_TOKEN=his --env COLOUR=red --stream"#;
    let output = sh(&cluster, &format!("{USERS}{lines}"))?.succeeded()?;
    let log = "**** blue-42\nHERS-42\n";
    assert_eq!(output.stdout, format!("0\n0\n0\n0\n1\n{log}{log}{log}refused\nhis red\nHIS\n"), "{output}");
    Ok(())
}
