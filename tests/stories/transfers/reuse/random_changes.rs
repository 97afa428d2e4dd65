//! Makes a random pipeline, changes one thing at a time, and compares the result with that of `force_rerun`.

use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt};

use anyhow::Result;
use rand::{RngExt, rngs::StdRng, seq::SliceRandom};
use serde_json::{Value, json};
use tidegate_tests::{CommandResult, TestHome, chance};

use super::{DataLab, complete, folders, run_stdout};

const STEPS: usize = 4;
/// A mock of `uv`, whose environments have the version that the file `index` had at their build.
const UV: &str = r#"#!/bin/sh
[ "$1" = venv ] || exit 0
for place; do :; done
mkdir -p "$place/bin" "$place/lib/python3/site-packages"
touch "$place/pyvenv.cfg"
printf '#!/bin/sh\n' > "$place/bin/python"
printf '#!/bin/sh\necho %s\n' "$(cat "$(dirname "$0")/index")" > "$place/bin/package"
chmod +x "$place"/bin/*
"#;

/// Something that Tidegate gives a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ingredient {
    Code,
    Literal,
    Variable,
    Secret,
    Upload,
    MountedAsset,
    DownloadedAsset,
    Build,
    Scratch,
    PoolMount,
}

use Ingredient::{
    Build, Code, DownloadedAsset, Literal, MountedAsset, PoolMount, Scratch, Secret, Upload, Variable,
};

const INGREDIENTS: [Ingredient; 10] =
    [Code, Literal, Variable, Secret, Upload, MountedAsset, DownloadedAsset, Build, Scratch, PoolMount];

struct RandomProject {
    lab: DataLab,
    tools: TestHome,
    random: StdRng,
    /// Each step writes all that it is given to its output.
    steps: Vec<Value>,
    /// The step that gets each ingredient.
    readers: BTreeMap<Ingredient, usize>,
    /// The step in the pool with the mount. It always runs, so it gets no other ingredient.
    mounting: usize,
}

impl RandomProject {
    fn new(mut random: StdRng) -> Result<Self> {
        let tools = TestHome::new()?;
        let uv = tools.write("uv", UV)?;
        fs::set_permissions(&uv, fs::Permissions::from_mode(0o755))?;
        let lab =
            folders::lab(&format!("outside = false\nworkers.uv = {uv:?}\nenvironments.tools.packages = []"))?;
        lab.cluster.apply(
            "{name: near, type: amlcompute, size: Standard_D2s_v3, min_instances: 1, max_instances: 1, \
             tidegate: {mounts: {shared: {path: 'azureml://datastores/share/paths/PoolMount'}}}}",
        )?;
        let mounting = random.random_range(0..STEPS);
        let steps = vec![json!({"command": "exec > outputs/seen; set -e", "compute": "two"}); STEPS];
        let mut project = Self { lab, tools, random, steps, readers: BTreeMap::new(), mounting };
        for step in 0..STEPS {
            project.append(step, &format!("echo step {step}"));
            for earlier in 0..step {
                if project.random.random_bool(0.4) {
                    let output = format!("${{{{parent.jobs.s{earlier}.outputs.artifacts}}}}");
                    project.add_directory(step, &format!("s{earlier}"), output.into());
                }
            }
        }
        INGREDIENTS.into_iter().try_for_each(|ingredient| project.add(ingredient))?;
        Ok(project)
    }

    fn append(&mut self, step: usize, line: &str) {
        let command = &mut self.steps[step]["command"];
        *command = format!("{}; {line}", command.as_str().unwrap_or_default()).into();
    }

    fn add_directory(&mut self, step: usize, name: &str, input: Value) {
        self.steps[step]["inputs"][name] = input;
        self.append(step, &format!("(cd ${{{{inputs.{name}}}}}; grep -R . . | sort)"));
    }

    fn add(&mut self, ingredient: Ingredient) -> Result<()> {
        let offset = if ingredient == PoolMount { 0 } else { self.random.random_range(1..STEPS) };
        let step = (self.mounting + offset) % STEPS;
        self.readers.insert(ingredient, step);
        let name = format!("{ingredient:?}");
        let directory = format!("allowed/{name}");
        for file in ["a", "deep/b", "deep/c"] {
            self.lab.home.write(&format!("{directory}/{file}"), "value 000\n")?;
        }
        self.change(ingredient, 1)?;
        match ingredient {
            Code => {
                self.steps[step]["code"] = directory.into();
                self.append(step, "grep -R . a deep | sort");
            }
            Literal => self.append(step, "echo ${{inputs.number}}"),
            Variable => self.append(step, "echo $NUMBER"),
            Secret => {
                self.steps[step]["environment_variables"]["KEY"] = "${{secrets.key}}".into();
                self.append(step, "echo $KEY");
            }
            Upload => self.add_directory(step, &name, json!({"type": "uri_folder", "path": directory})),
            MountedAsset | DownloadedAsset => {
                let mode = if ingredient == MountedAsset { "ro_mount" } else { "download" };
                self.add_directory(
                    step,
                    &name,
                    json!({"path": format!("azureml:{name}@latest"), "mode": mode}),
                );
            }
            Build => {
                self.steps[step]["environment"] = "azureml:tools".into();
                self.append(step, "package");
            }
            Scratch => self.append(step, "for number in $(seq 20); do echo x > beside-$number; done"),
            PoolMount => {
                self.steps[step]["compute"] = "near".into();
                self.append(step, "(cd $TIDEGATE_MOUNTS/shared; grep -R . . | sort)");
            }
        }
        Ok(())
    }

    /// Gives an ingredient a value that it has not had.
    fn change(&mut self, ingredient: Ingredient, number: usize) -> Result<()> {
        let step = &mut self.steps[self.readers[&ingredient]];
        let text = format!("value {number:03}\n");
        match ingredient {
            Literal => step["inputs"]["number"] = number.into(),
            Variable => step["environment_variables"]["NUMBER"] = number.into(),
            Scratch => step["tidegate"]["scratch"] = json!([format!("beside-{number}")]),
            Secret => {
                let value = fs::File::open(self.tools.write("secret", text)?)?;
                CommandResult::run(self.lab.cluster.command().args(["secret", "set", "key"]).stdin(value))?
                    .succeeded()?;
            }
            Build => {
                self.tools.write("index", text)?;
                run_stdout(&self.lab, "environment build tools --again --pool two")?;
            }
            Code | Upload | MountedAsset | DownloadedAsset | PoolMount => {
                let directory = self.lab.home.path().join(format!("allowed/{ingredient:?}/deep"));
                match self.random.random_range(0..4) {
                    0 => fs::write(directory.join(number.to_string()), text)?,
                    1 if directory.join("c").exists() => fs::remove_file(directory.join("c"))?,
                    2 => {
                        // Changes the file's content but keeps its size and modification time.
                        let time = fs::metadata(directory.join("b"))?.modified()?;
                        fs::write(directory.join("b"), text)?;
                        fs::File::open(directory.join("b"))?.set_modified(time)?;
                    }
                    _ => fs::write(directory.join("b"), text)?,
                }
                if matches!(ingredient, MountedAsset | DownloadedAsset) {
                    let path = format!("azureml://datastores/share/paths/{ingredient:?}");
                    run_stdout(&self.lab, &format!("data register {ingredient:?} {path}"))?;
                }
            }
        }
        Ok(())
    }

    /// Runs the pipeline, and returns the names and digests of the files of each step.
    fn run(&self, name: &str, force_rerun: bool) -> Result<Vec<Value>> {
        let jobs: BTreeMap<_, _> = (0..).map(|step| format!("s{step}")).zip(&self.steps).collect();
        complete(
            &self.lab,
            name,
            &json!({"type": "pipeline", "jobs": jobs, "settings": {"force_rerun": force_rerun}}),
        )?;
        let caller = self.lab.cluster.caller()?;
        jobs.keys().map(|step| caller.get(&format!("/runs/{name}-{step}/outputs/default"))?.json()).collect()
    }

    fn is_reused(&self, name: &str, step: usize) -> Result<bool> {
        Ok(self.lab.cluster.run(&format!("{name}-s{step}"))?["result"].to_string().contains("reused from"))
    }
}

#[test]
fn the_result_with_reuse_always_equals_that_with_force_rerun() -> Result<()> {
    let mut project =
        RandomProject::new(chance("the_result_with_reuse_always_equals_that_with_force_rerun")?)?;
    let mut before = project.run("first", false)?;
    let mut order = INGREDIENTS;
    order.shuffle(&mut project.random);
    for (number, ingredient) in (2..).zip(order) {
        project.change(ingredient, number)?;
        for step in &mut project.steps {
            step["tidegate"]["data_timeout"] = (100 + number).into();
        }
        let name = format!("reusing{number}");
        let reusing = project.run(&name, false)?;
        let forced = project.run(&format!("forced{number}"), true)?;
        assert_ne!(forced, before, "the change of {ingredient:?} has no effect");
        assert_eq!(reusing, forced, "after a change of {ingredient:?}");
        // Unaffected steps must really be reused, because never reusing anything would also give correct results.
        for step in (0..STEPS).filter(|step| *step != project.mounting && forced[*step] == before[*step]) {
            assert!(project.is_reused(&name, step)?, "{ingredient:?} does not concern step {step}");
        }
        before = forced;
    }
    Ok(())
}
