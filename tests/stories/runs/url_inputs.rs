//! Inputs from addresses get the local content that the server's configuration names for them.

use std::fs;

use anyhow::Result;
use tidegate_tests::TestCluster;

use crate::runs::POOL;

const CONFIG: &str = "outside = false\n[mirrors]\n\"https://data.example/sets/\" = \"./sets/\"\n\
                      \"azureml:iris@latest\" = \"./sets\"\n";

#[test]
fn an_input_url_is_read_from_its_local_mirror() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text);
    fs::create_dir(folder.path().join("sets"))?;
    write("server.toml", CONFIG)?;
    write("sets/iris.csv", "5.1,3.5\n")?;
    let config = folder.path().join("server.toml");
    let cluster = TestCluster::options().argument("--config").argument(config).up()?;
    cluster.apply(POOL)?;

    let submit = |input: &str, command: &str, how: &str| {
        let text = format!("command: {command}\ncompute: small\ninputs:\n  data: {input}\n");
        cluster.tidegate(["submit", &cluster.job(&text)?, how])
    };
    let name = "cat ${{inputs.data}} && basename ${{inputs.data}}";
    let list = "ls ${{inputs.data}}";
    let file = "{type: uri_file, path: 'https://data.example/sets/iris.csv'}";
    for input in [file, "https://data.example/sets/iris.csv"] {
        assert_eq!(submit(input, name, "--stream")?.succeeded()?.stdout, "5.1,3.5\niris.csv\n");
    }
    for path in ["https://data.example/sets", "azureml:iris@latest"] {
        let input = format!("{{type: uri_folder, path: '{path}'}}");
        assert_eq!(submit(&input, list, "--stream")?.succeeded()?.stdout, "iris.csv\n");
    }
    submit(file, list, "--dry-run")?.succeeded()?;

    let refused = submit("{path: 'https://elsewhere.example/x'}", list, "--wait")?.ended_with(3)?;
    assert!(refused.stderr.contains("datastores.allow") && refused.stderr.contains("`mirrors`"), "{refused}");
    let absent = submit("{path: 'https://data.example/sets/none'}", list, "--wait")?.ended_with(3)?;
    assert!(absent.stderr.contains("sets/none") && absent.stderr.contains("No such file"), "{absent}");
    Ok(())
}
