//! The manual: the commands of each page run in order, as a reader types them, and the program reads its files.
//!
//! A page becomes a script with the same line numbers. Blocks of `sh` are its commands. Blocks of `yaml` and `toml` are written
//! to the file that their first line names. A block below `<!-- not run: REASON -->` is left out. The commands must print the
//! lines of blocks of `output`, in their order. Blocks of a page about several machines say where they run: see
//! [`on_machines`].

mod clients;
mod on_machines;

use std::{
    fs::{self, File},
    os::unix::fs::symlink,
    path::Path,
};

use anyhow::{Context, Result, bail};
use tidegate_tests::{FolderMachine, TestCluster, TestHome, tidegate_binary};

/// Ends a page at its first command that fails, and reads its files. `+ PAGE:LINE: COMMAND` comes before each output.
const PRELUDE: &str = r#"
exec 2>&1 3>&1
set -o pipefail
trap 'trap - DEBUG; exit 1' ERR
trap 'trap - DEBUG ERR; for signal in INT TERM; do kill -$signal $(jobs -p); done 2>/dev/null; wait' EXIT
json() { python3 -m json.tool >/dev/null; }
toml() { cat >"$1"; }
yaml() {
  cat >"$1"
  if grep -q '^workload:' "$1"; then
    tidegate plan "$1" --seeds 1 >/dev/null
  elif grep -q '^type: amlcompute' "$1"; then
    local said; said=$(tidegate spec "$1" 2>&1 >/dev/null) && [ -z "$said" ] || { echo "$said"; return 1; }
  elif grep -q -e '^type: .*model' -e '^type: booking' -e '^.schema: .*Component' "$1"; then
    tidegate apply "$1" --dry-run >/dev/null
  else
    tidegate submit "$1" --dry-run >/dev/null
  fi
}
trap '((LINENO <= line)) || { line=$LINENO; echo "+ $PAGE:$line: $BASH_COMMAND"; } >&3' DEBUG
"#;

fn script(page: &str) -> String {
    let lines: Vec<&str> = page.lines().collect();
    // The prelude replaces the page's title, so that the line numbers stay the same.
    let mut script = vec![". ./prelude.sh".to_owned()];
    let mut block = None;
    for (at, line) in lines.iter().enumerate().skip(1) {
        let is_file = |kind| matches!(kind, Some("json" | "toml" | "yaml"));
        script.push(match (line.strip_prefix("```"), block) {
            (Some(kind), None) => {
                let left_out = lines[at - 1].starts_with("<!-- not run: ");
                block = Some(if left_out { "text" } else { kind });
                let name = lines.get(at + 1).and_then(|first| first.strip_prefix("# ")).unwrap_or("unnamed");
                if is_file(block) { format!("{kind} '{name}' <<'```'") } else { String::new() }
            }
            (Some(_), Some(_)) => {
                let end = if is_file(block) { "```" } else { "" };
                block = None;
                end.to_owned()
            }
            (None, Some("sh" | "json" | "toml" | "yaml")) => (*line).to_owned(),
            (None, _) => String::new(),
        });
    }
    script.join("\n") + "\n"
}

fn read(page: &str) -> Result<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("the tests are in the repository")?;
    fs::read_to_string(root.join(page)).with_context(|| format!("cannot read {page}"))
}

fn run(page: &str) -> Result<()> {
    let text = read(page)?;
    if text.contains("\n<!-- on ") {
        let Some(output) = on_machines::run(page, &text)? else { return Ok(()) };
        return check_output(&text, &output)
            .with_context(|| format!("{page} shows what its commands do not print"));
    }
    let cluster = TestCluster::up()?;
    // Test servers have no conda tool, and the pages only check their Spark jobs.
    if text.contains("runtime_version") {
        cluster.map_environments(&["spark-3.5"])?;
    }
    follow(&cluster, page, &text)
}

/// Types the commands of a page in the folder `reader`.
fn follow(cluster: &TestCluster, page: &str, text: &str) -> Result<()> {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples").canonicalize()?;
    let script = cluster.home().write("reader/page.sh", script(text))?;
    cluster.home().write("reader/prelude.sh", PRELUDE)?;
    let folder = script.parent().context("a file is in a directory")?;
    if !folder.join("examples").exists() {
        symlink(examples, folder.join("examples"))?;
    }

    let program = tidegate_binary()?;
    let programs = program.parent().context("a program is in a directory")?;
    let path = format!("{}:{}", programs.display(), std::env::var("PATH")?);
    let output_path = folder.join("said");
    let file = File::create(&output_path)?;
    let mut bash = cluster.home().command("bash".as_ref());
    bash.current_dir(folder).env("HOME", folder).env("PATH", path).env("PAGE", page);
    let ended = bash.arg("page.sh").stdout(file.try_clone()?).stderr(file).status()?;
    let output = fs::read_to_string(&output_path)?;
    if !ended.success() {
        let last = output.rfind("\n+ ").unwrap_or_default();
        bail!("a command of {page} fails:\n{}", output[last..].trim());
    }
    check_output(text, &output).with_context(|| format!("{page} shows what its commands do not print"))
}

#[test]
fn readme() -> Result<()> {
    let cluster = TestCluster::up()?;
    let text = &read("README.md")?;
    follow(&cluster, "README.md", text)?;
    follow(&cluster, "README.md", text).context("the second time in the same directory")
}

const TUTORIAL: &str = "docs/start/tutorial.md";

#[test]
fn tutorial() -> Result<()> {
    let cluster = TestCluster::up()?;
    follow(&cluster, TUTORIAL, &read(TUTORIAL)?)?;
    let folder = cluster.home().path().join("reader/line");
    let mut at_home = cluster.home().command("python3".as_ref());
    let at_home = at_home.current_dir(&folder).args(["train.py", "0.1"]).output()?;
    assert_eq!(at_home.stdout, b"loss 0.2005 at rate 0.1\n", "{at_home:?}");
    assert_eq!(
        fs::read(folder.join("outputs/model.json"))?,
        fs::read(folder.join("first/outputs/model.json"))?
    );
    Ok(())
}

#[test]
fn the_readme_and_the_tutorial_work_on_a_machine_with_one_gpu() -> Result<()> {
    for page in ["README.md", TUTORIAL] {
        let driver = TestHome::new()?;
        let cluster = TestCluster::options().with_mock_gpus(&driver, 1)?.up()?;
        follow(&cluster, page, &read(page)?)?;
        let command = ["submit", "--stream", "--", "echo $CUDA_VISIBLE_DEVICES"];
        assert_eq!(cluster.tidegate(command)?.succeeded()?.stdout, "0\n", "the GPU is free after {page}");
    }
    Ok(())
}

const ELASTIC: &str = "docs/guides/elastic.md";

#[test]
fn guides_elastic() -> Result<()> {
    let cluster = TestCluster::up()?;
    follow(&cluster, ELASTIC, &read(ELASTIC)?)
}

const LAB: &str = "docs/operate/lab.md";

const BOOKINGS: &str = "docs/operate/bookings.md";

const SHORT_WAITS: &str = "docs/operate/short-waits.md";

#[test]
fn the_guides_for_a_lab_work_one_after_another_on_one_cluster() -> Result<()> {
    let cluster = TestCluster::up()?;
    let join = |name, model| FolderMachine::join_with_models(&cluster, name, 64, &[model; 8], &[]);
    let _servers = [
        join("gpu1", "NVIDIA A100-SXM4-80GB")?,
        join("gpu2", "NVIDIA H100 PCIe")?,
        join("gpu3", "NVIDIA RTX A4000")?,
    ];
    [LAB, BOOKINGS, SHORT_WAITS, GPUS].into_iter().try_for_each(|page| follow(&cluster, page, &read(page)?))
}

const GPUS: &str = "docs/operate/gpus.md";

#[test]
fn operate_gpus() -> Result<()> {
    let cluster = TestCluster::up()?;
    let join = |name, models: [&str; 2]| FolderMachine::join_with_models(&cluster, name, 16, &models, &[]);
    let _servers = [
        join("gpu1", ["NVIDIA A100-SXM4-80GB"; 2])?,
        join("gpu2", ["NVIDIA H100 PCIe", "NVIDIA RTX A4000"])?,
    ];
    follow(&cluster, GPUS, &read(GPUS)?)
}

/// The pages below a directory of the repository that have commands to run or files to check.
fn pages_with_commands(directory: &str) -> Result<Vec<String>> {
    let mut pages = Vec::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(directory))? {
        let entry = entry?;
        let path = format!("{directory}/{}", entry.file_name().display());
        if entry.file_type()?.is_dir() {
            pages.extend(pages_with_commands(&path)?);
        } else if entry.path().extension().is_some_and(|extension| extension == "md")
            && script(&read(&path)?).lines().skip(1).any(|line| !line.is_empty())
        {
            pages.push(path);
        }
    }
    Ok(pages)
}

/// Compares the blocks of `output` with what the commands have said.
fn check_output(page: &str, output: &str) -> Result<()> {
    let mut printed = output.lines();
    let mut is_output = false;
    for (at, line) in page.lines().enumerate() {
        if line.starts_with("```") {
            is_output = line == "```output";
        } else if is_output && !printed.any(|printed| printed == line) {
            bail!("line {}: {line}\nThe commands have printed:\n{output}", at + 1);
        }
    }
    Ok(())
}

macro_rules! pages {
    ($($test:ident: $page:literal,)*) => {
        $(#[test]
        fn $test() -> Result<()> {
            run($page)
        })*

        #[test]
        fn every_documentation_page_with_commands_is_tested() -> Result<()> {
            let tried = [$($page,)* TUTORIAL, ELASTIC, LAB, BOOKINGS, SHORT_WAITS, GPUS, clients::AZURE, clients::EC2];
            let mut untried = pages_with_commands("docs")?;
            untried.retain(|page| !page.starts_with("docs/design/") && !tried.contains(&page.as_str()));
            assert!(untried.is_empty(), "these pages have no test here: {untried:?}");
            Ok(())
        }
    };
}

pages! {
    design_simulator: "docs/design/simulator.md",
    guides_automl: "docs/guides/automl.md",
    guides_batch_scoring: "docs/guides/batch-scoring.md",
    guides_checkpoints: "docs/guides/checkpoints.md",
    guides_continue: "docs/guides/continue.md",
    guides_data: "docs/guides/data.md",
    guides_distributed: "docs/guides/distributed.md",
    guides_endpoints: "docs/guides/endpoints.md",
    guides_environments: "docs/guides/environments.md",
    reference_project_defaults: "docs/reference/project-defaults.md",
    guides_existing_project: "docs/guides/existing-project.md",
    guides_public_projects: "docs/guides/public-projects.md",
    guides_project_results: "docs/guides/project-results.md",
    guides_home: "docs/guides/home.md",
    guides_interactive: "docs/guides/interactive.md",
    guides_laptop: "docs/guides/laptop.md",
    guides_metrics: "docs/guides/metrics.md",
    guides_models: "docs/guides/models.md",
    guides_pipelines: "docs/guides/pipelines.md",
    guides_portal: "docs/guides/portal.md",
    guides_rest: "docs/guides/rest.md",
    guides_scripts: "docs/guides/scripts.md",
    guides_runs: "docs/guides/runs.md",
    guides_schedules: "docs/guides/schedules.md",
    guides_notifications: "docs/guides/notifications.md",
    guides_stalls: "docs/guides/stalls.md",
    guides_sweeps: "docs/guides/sweeps.md",
    guides_usage: "docs/guides/usage.md",
    migrate_azure_ml: "docs/migrate/azure-ml.md",
    migrate_batch_ai: "docs/migrate/batch-ai.md",
    migrate_slurm: "docs/migrate/slurm.md",
    migrate_slurm_cluster: "docs/migrate/slurm-cluster.md",
    operate_backup: "docs/operate/backup.md",
    operate_cluster: "docs/operate/cluster.md",
    operate_controllers: "docs/operate/controllers.md",
    operate_kubernetes: "docs/operate/kubernetes.md",
    operate_maintenance: "docs/operate/maintenance.md",
    operate_monitoring: "docs/operate/monitoring.md",
    operate_notifications: "docs/operate/notifications.md",
    operate_policy: "docs/operate/policy.md",
    operate_quota: "docs/operate/quota.md",
    operate_server: "docs/operate/server.md",
    operate_upgrade: "docs/operate/upgrade.md",
    reference_access: "docs/reference/access.md",
    reference_clouds: "docs/reference/clouds.md",
    guides_experiments: "docs/guides/experiments.md",
    reference_exit_codes: "docs/reference/exit-codes.md",
    reference_gpu_models: "docs/reference/gpu-models.md",
    reference_job_files: "docs/reference/job-files.md",
    reference_local_server: "docs/reference/local-server.md",
    reference_machines: "docs/reference/machines.md",
    reference_outputs: "docs/reference/outputs.md",
    reference_planner: "docs/reference/planner.md",
    reference_pools: "docs/reference/pools.md",
    reference_portal: "docs/reference/portal.md",
    reference_spark: "docs/reference/spark.md",
    start_install: "docs/start/install.md",
    start_serverless: "docs/start/serverless.md",
}
