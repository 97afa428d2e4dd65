//! `tidegate data` with a real S3 server.

use std::fs;

use anyhow::Result;
use tidegate_tests::stores::Seaweed;

use super::{assert_refused, run_stdout, start_with_config};

#[test]
fn files_are_copied_listed_and_registered_in_a_bucket() -> Result<()> {
    let Some(store) = Seaweed::start("files_are_copied_listed_and_registered_in_a_bucket")? else {
        return Ok(());
    };
    let (cluster, _folder) = start_with_config("[[datastores.allow]]\nhosts = ['127.0.0.1']\n")?;
    let home = cluster.home();
    let file = Seaweed::datastore("lab", store.0.port, "one");
    home.write("lab.yml", &file)?;
    home.write("up/deep/a", "one")?;
    home.write("job.yml", "command: cat ${{inputs.d}}/deep/a\ninputs: {d: none}")?;
    run_stdout(&cluster, "datastore apply lab.yml")?;
    run_stdout(&cluster, "data cp up s3://lab/set")?;
    run_stdout(&cluster, "data cp up/deep/a s3://lab/set/")?;
    assert_eq!(store.files("set")?, ["a", "deep/a"]);
    assert!(run_stdout(&cluster, "data ls lab/set")?.contains("deep/"));
    run_stdout(&cluster, "data register set s3://lab/set")?;
    assert_eq!(cluster.json(["data", "show", "set"])?["definition"]["origin"]["files"], 2);
    assert!(run_stdout(&cluster, "submit job.yml --stream --input d=azureml:set:1")?.ends_with("one"));
    run_stdout(&cluster, "data cp azureml:set:1 down")?;
    assert_eq!(fs::read_to_string(home.path().join("down/deep/a"))?, "one");
    assert_refused(&cluster, "data register set s3://lab/sett", "nothing is there")?;

    home.write("lab.yml", file.replace(&Seaweed::key("one"), "wrong"))?;
    assert_eq!(run_stdout(&cluster, "apply lab.yml")?, "datastore lab unchanged\n");
    assert_refused(&cluster, "data ls lab", "datastore.lab.secret_access_key")
}
