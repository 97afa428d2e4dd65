//! Azure ML's public files of online endpoints and deployments are accepted, or refused by what they need.

use anyhow::Result;
use serde_json::{Value, json};
use std::fs;
use tidegate_spec::read_keys;
use tidegate_tests::{TestCluster, find_shared_folder};

/// The reason for each expected refusal, and parts of the paths of the files that get it.
const NEEDS: [(&str, &[&str]); 2] = [
    ("Azure's model catalogue", &["foundation-models", "nyc_taxi"]),
    ("Azure's image for Triton", &["triton/single-model/create-managed-deployment"]),
];

/// Writes what a file names and the examples leave out.
fn stand_in(cluster: &TestCluster, folder: &str, keys: &Value) -> Result<()> {
    let write = |path: &Value, name: &str, text: &str| {
        path.as_str().map(|path| cluster.home().write(&format!("{folder}/{path}{name}"), text)).transpose()
    };
    let code = &keys["code_configuration"];
    let environment = &keys["environment"];
    write(&keys["model"]["path"], "/MLmodel", "flavors: {}")?;
    write(&code["code"], &format!("/{}", code["scoring_script"].as_str().unwrap_or_default()), "")?;
    write(&environment["conda_file"], "", "{name: stand-in, dependencies: [python]}")?;
    write(&environment["build"]["path"], "/Dockerfile", "FROM scratch").map(drop)
}

#[test]
fn public_endpoint_files_are_accepted_or_refused_with_the_missing_feature() -> Result<()> {
    let Some(shared) = find_shared_folder(
        "public_endpoint_files_are_accepted_or_refused_with_the_missing_feature",
        "azureml",
    ) else {
        return Ok(());
    };
    // The server is drained, so no program has to build an image, and it may ask no registry.
    let config =
        "outside = false\npreparation = {conda_program = '/bin/false', container_program = '/bin/false'}\n";
    let files = tidegate_tests::TestHome::new()?;
    let cluster =
        TestCluster::options().argument("--config").argument(files.write("server.toml", config)?).up()?;
    crate::azure::stand_ins::map_environments(&cluster)?;
    let table = fs::read_to_string(shared.join("dev.tsv"))?;
    let run = |line: &str| cluster.tidegate(line.split(' '))?.succeeded();
    for (name, version) in
        [("my-model", "1"), ("my-model", "2"), ("azureml-infschema", "1"), ("basic-chat-model", "1")]
    {
        run(&format!("model register {name} {}", cluster.home().write("model", version)?.display()))?;
    }
    run(&format!("environment apply {}", cluster.job("{name: my-env, image: python}")?))?;
    run(&format!("endpoint apply {}", cluster.job("name: e")?))?;
    // The server is drained, so that the deployments start no instances.
    run("drain")?;
    let mut accepted = 0;
    let mut refused = 0;
    for (number, row) in table.lines().map(|line| line.split('\t').collect::<Vec<_>>()).enumerate() {
        let Some((kind @ ("endpoint" | "deployment"), "online" | "kubernetes")) = row[1].split_once('.')
        else {
            continue;
        };
        let text =
            fs::read_to_string(shared.join("examples").join(row[0]))?.replace("{insert random GUID}", "guid");
        // Azure's own scripts fill in the placeholders in the names of images.
        let text = ["{{acr_name}}", "{{ACR_NAME}}"]
            .iter()
            .fold(text, |text, name| text.replace(&format!("{name}.azurecr.io"), "localhost"))
            .replace("{{model_name}}", "m");
        let folder = format!("files/{number}/a/b");
        let file = cluster.home().write(&format!("{folder}/file.yml"), text)?;
        stand_in(&cluster, &folder, &json!(read_keys(&file)?))?;
        let file = file.display().to_string();
        let name = format!("n{number}");
        let more = if kind == "deployment" { &["--endpoint", "e", "--no-wait"][..] } else { &[] };
        let result = cluster.tidegate([&[kind, "apply", &file, "--name", &name], more].concat())?;
        match NEEDS.iter().find(|(_, files)| files.iter().any(|part| row[0].contains(part))) {
            Some((need, _)) => {
                let text = result.stderr.replace('│', " ").split_whitespace().collect::<Vec<_>>().join(" ");
                assert!(text.contains(need), "{}: {result}", row[0]);
                refused += 1;
            }
            None => {
                anyhow::Context::context(result.succeeded(), row[0].to_owned())?;
                accepted += 1;
            }
        }
    }
    assert_eq!((accepted, refused), (30, 23));
    Ok(())
}
