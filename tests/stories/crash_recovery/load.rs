//! The runs that the tests submit: many short ones, single or arrays, and a few that last through all crashes.

use rand::{RngExt, rngs::StdRng};
use serde_json::{Value, json};
use tidegate_tests::ExecutionTally;

/// Number of runs that last through all crashes.
const LASTING: usize = 6;
/// One in this many runs is an array.
const ARRAYS: usize = 8;

const SHORT: &str = r#"
for line in 1 2 3 4; do echo "$TIDEGATE_RUN ${TIDEGATE_ARRAY_INDEX:-0} line $line"; done
sleep ${{inputs.nap}}
echo "$TIDEGATE_RUN ${TIDEGATE_ARRAY_INDEX:-0} done"
"#;

/// Prints a line four times per second until the tally's release.
const LASTS: &str = r#"
at=0
while [ ! -e $TALLY/release ]; do at=$((at + 1)); echo "line $at"; sleep 0.25; done
echo "done after $at"
"#;

#[derive(Debug, Clone)]
pub(crate) struct LoadRun {
    pub(crate) name: String,
    pub(crate) count: u32,
    /// Duration in seconds; `None` for a run that lasts until the tally's release.
    pub(crate) nap: Option<f64>,
}

impl LoadRun {
    /// The body of the request that submits the run.
    pub(crate) fn request(&self, tally: &ExecutionTally) -> Value {
        let mut request = json!({"name": self.name, "job": self.job(tally)});
        if self.count > 1 {
            request["count"] = self.count.into();
        }
        request
    }

    /// The job. JSON is valid YAML, so it can also be written to a job file.
    pub(crate) fn job(&self, tally: &ExecutionTally) -> Value {
        let mut job = json!({
            "command": ExecutionTally::counted(if self.nap.is_some() { SHORT } else { LASTS }),
            "compute": "azureml:busy",
            "resources": {"cpus": 1},
            "environment_variables": {"TALLY": tally.folder()},
        });
        if let Some(nap) = self.nap {
            job["inputs"] = json!({"nap": nap});
        }
        job
    }

    /// The expected output of an element of a short run.
    pub(crate) fn printed(&self, element: u32) -> String {
        let name = &self.name;
        let lines: String = (1..=4).map(|line| format!("{name} {element} line {line}\n")).collect();
        format!("{lines}{name} {element} done\n")
    }
}

/// The runs that last through all crashes.
pub(crate) fn lasting() -> Vec<LoadRun> {
    (0..LASTING).map(|at| LoadRun { name: format!("lasts-{at}"), count: 1, nap: None }).collect()
}

pub(crate) fn short(count: usize, chance: &mut StdRng) -> Vec<LoadRun> {
    let plan = |at: usize| LoadRun {
        name: format!("short-{at}"),
        count: if at.is_multiple_of(ARRAYS) { chance.random_range(2..=6) } else { 1 },
        nap: Some(f64::from(chance.random_range(10..=300)) / 1000.0),
    };
    (0..count).map(plan).collect()
}

/// The pool for all these runs.
pub(crate) fn pool(nodes: u32) -> String {
    format!(
        "{{name: busy, type: amlcompute, size: Standard_D4s_v3, min_instances: {nodes}, max_instances: {nodes}}}"
    )
}
