//! The real Jupyter and TensorBoard as services of a run.

use anyhow::{Context, Result, ensure};
use tidegate_tests::{TestCluster, tool_in};

use super::{open, start};

#[test]
fn real_jupyter_and_tensorboard_start_in_the_run_and_jupyter_asks_for_its_token() -> Result<()> {
    let Some(program) = tool_in("mlflow3", "real_jupyter_and_tensorboard", "jupyter-lab")? else {
        return Ok(());
    };
    let programs = program.parent().context("a program is in a directory")?.display();
    let cluster = TestCluster::up()?;
    let job = format!(
        "command: touch mine.txt; sleep 1000\nenvironment_variables: {{PATH: '{programs}:/usr/bin:/bin'}}\n\
         services: {{board: {{type: tensor_board, log_dir: outputs/events}}}}\n"
    );
    start(&cluster, &job)?;
    let (mut jupyter, local, path) = open(&cluster, "jupyter")?;
    let token = path.strip_prefix("/lab").context("it is not the page of JupyterLab")?;
    assert_eq!(local.send("GET /api/contents", b"")?.status, 403);
    ensure!(local.send(&format!("GET /api/contents{token}"), b"")?.body.contains("mine.txt"));

    let (mut board, local, _) = open(&cluster, "tensorboard")?;
    ensure!(local.send("GET /data/logdir", b"")?.body.contains("outputs/events"));
    cluster.tidegate(["cancel", "web"])?.succeeded()?;
    jupyter.wait()?;
    board.wait()?;
    Ok(())
}
