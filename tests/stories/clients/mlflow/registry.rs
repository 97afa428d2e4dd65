//! A job registers what `autolog` has logged, and the next job loads it.

use anyhow::Result;
use serde_json::json;
use tidegate_tests::{TestCluster, tool_in};

const TRAIN: &str = "
import mlflow, sys
from sklearn.linear_model import LinearRegression
mlflow.sklearn.autolog(log_datasets=False)
with mlflow.start_run() as run:
    LinearRegression().fit([[0], [1]], [0, 2])
made = mlflow.register_model(f'runs:/{run.info.run_id}/model', sys.argv[1])
client = mlflow.MlflowClient()
client.set_registered_model_alias(made.name, 'champion', made.version)
copy = client.copy_model_version(f'models:/{made.name}@champion', f'{made.name} copy')
client.transition_model_version_stage(copy.name, copy.version, 'Staging')
found = client.search_model_versions(f'run_id = {run.info.run_id!r}', order_by=['name'])
assert [(version.name, version.current_stage) for version in found] == [(made.name, 'None'), (copy.name, 'Staging')], found
";

const SCORE: &str = "
import mlflow, sys
print([round(mlflow.sklearn.load_model(uri).predict([[3]])[0]) for uri in sys.argv[1:]])
";

#[test]
fn a_model_loads_by_its_alias_in_the_next_run() -> Result<()> {
    let cluster = TestCluster::up()?;
    for client in super::CLIENTS {
        let Some(python) = tool_in(client, "a_model_loads_by_its_alias_in_the_next_run", "python")? else {
            return Ok(());
        };
        let run = |step: &str, script: &str, arguments: &str, inputs| {
            let job = json!({
                "name": format!("{step}-{client}"),
                "code": cluster.home().write(&format!("{step}/main.py"), script)?,
                "command": format!("{} main.py {arguments}", python.display()),
                "inputs": inputs,
                // MLflow would otherwise start another interpreter to find the model's packages.
                "environment_variables": {"MLFLOW_DISABLE_TELEMETRY": "true", "MLFLOW_REQUIREMENTS_INFERENCE_TIMEOUT": 1},
            });
            cluster.tidegate(["submit", &cluster.job(&job.to_string())?, "--stream"])?.succeeded()
        };
        run("train", TRAIN, client, json!({}))?;
        let shown = cluster.json(["model", "show", client])?;
        assert_eq!(shown["definition"]["lineage"]["run"], format!("train-{client}"), "{shown}");
        cluster.tidegate(["run", "delete", &format!("train-{client}")])?.succeeded()?;
        let alias = format!("models:/{client}@champion");
        let scored = run(
            "score",
            SCORE,
            &format!("{alias} 'models:/{client} copy/Staging' ${{{{inputs.model}}}}"),
            json!({"model": {"path": alias}}),
        )?;
        assert!(scored.stdout.contains("[6, 6, 6]"), "{scored}");
    }
    Ok(())
}
