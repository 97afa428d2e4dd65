//! Array runs with many elements.

use anyhow::Result;
use tidegate_tests::TestCluster;

use crate::runs::{POOL, job};

#[test]
fn every_element_of_an_array_is_executed_once_and_has_its_own_log() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let tally = cluster.home().path().join("tally");
    std::fs::create_dir(&tally)?;
    let command = format!(
        "echo element $TIDEGATE_ARRAY_INDEX of $TIDEGATE_ARRAY_COUNT\n\
         echo ran >> {}/$TIDEGATE_ARRAY_INDEX\necho $TIDEGATE_ARRAY_INDEX > outputs/index",
        tally.display()
    );
    let file = cluster.job(&job(&command, "resources: {cpus: 1}\n"))?;
    let ended =
        cluster.tidegate(["submit", &file, "--count", "50", "--name", "fifty", "--wait"])?.succeeded()?;
    assert!(ended.stderr.contains("50 completed"), "{ended}");

    let run = cluster.run("fifty")?;
    assert_eq!((&run["count"], &run["elements"]["completed"]), (&50.into(), &50.into()), "{run}");
    let caller = cluster.caller()?;
    for element in 0..50 {
        let log = caller.get(&format!("/runs/fifty/logs?stream=stdout&element={element}"))?;
        assert_eq!(log.body, format!("element {element} of 50\n"));
        assert_eq!(std::fs::read_to_string(tally.join(element.to_string()))?, "ran\n");
    }
    let index = caller.get("/runs/fifty/outputs/default/outputs/index?element=17")?;
    assert_eq!(index.body, "17\n");
    let log = cluster.tidegate(["run", "logs", "fifty", "--element", "49"])?.succeeded()?;
    assert_eq!(log.stdout, "element 49 of 50\n");
    let beyond = cluster.tidegate(["run", "logs", "fifty", "--element", "50"])?.ended_with(3)?;
    assert!(beyond.stderr.contains("50"), "{beyond}");
    Ok(())
}

#[test]
fn a_retry_repeats_only_the_failed_elements() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let folder = cluster.home().path().display();
    let command = format!(
        "echo ran >> {folder}/ran.$TIDEGATE_ARRAY_INDEX\n\
         [ $((TIDEGATE_ARRAY_INDEX % 3)) != 1 ] || [ -e {folder}/mended ]"
    );
    let file = cluster.job(&job(&command, "resources: {cpus: 1}\n"))?;
    let ended =
        cluster.tidegate(["submit", &file, "--count", "9", "--name", "some", "--wait"])?.ended_with(1)?;
    assert!(ended.stderr.contains("6 completed") && ended.stderr.contains("3 failed"), "{ended}");
    cluster.home().write("mended", "")?;
    let again = cluster.json(["run", "retry", "some"])?;
    assert_eq!(again["elements"], 3);
    cluster.tidegate(["run", "wait", "some"])?.succeeded()?;
    for element in 0..9 {
        let ran = std::fs::read_to_string(cluster.home().path().join(format!("ran.{element}")))?;
        assert_eq!(ran.lines().count(), if element % 3 == 1 { 2 } else { 1 }, "element {element}");
    }
    let nothing = cluster.tidegate(["run", "retry", "some"])?.ended_with(3)?;
    assert!(nothing.stderr.contains("some"), "{nothing}");
    Ok(())
}

#[test]
fn single_elements_can_be_cancelled() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let gate = cluster.home().path().join("gate");
    let command = format!("while [ ! -e {} ]; do sleep 0.05; done", gate.display());
    let file = cluster.job(&job(&command, "resources: {cpus: 1}\n"))?;
    cluster.tidegate(["submit", &file, "--count", "6", "--name", "six"])?.succeeded()?;
    cluster.wait_for_state("six", "Running")?;
    // Four elements fit on the pool's two nodes, so element 5 is still queued.
    for element in ["0", "5"] {
        cluster.tidegate(["run", "cancel", "six", "--element", element])?.succeeded()?;
    }
    std::fs::write(gate, "")?;
    let ended = cluster.tidegate(["run", "wait", "six"])?;
    assert!(ended.stderr.contains("4 completed") && ended.stderr.contains("2 cancelled"), "{ended}");
    assert!(ended.code == Some(5) || ended.code == Some(1), "{ended}");
    Ok(())
}
