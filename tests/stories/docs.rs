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
use tidegate_tests::{TestCluster, tidegate_binary};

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
  elif grep -q -e '^type: .*model' -e '^.schema: .*Component' "$1"; then
    tidegate apply "$1" --dry-run >/dev/null
  else
    tidegate submit "$1" --dry-run >/dev/null
  fi
}
trap '((LINENO <= line)) || { line=$LINENO; echo "+ $PAGE:$line: $BASH_COMMAND"; } >&3' DEBUG
"#;

fn script(page: &str) -> String {
    let lines: Vec<&str> = page.lines().collect();
    // In place of the title.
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
        let Some(said) = on_machines::run(page, &text)? else { return Ok(()) };
        return check_output(&text, &said)
            .with_context(|| format!("{page} shows what its commands do not print"));
    }
    follow(&TestCluster::up()?, page, &text)
}

/// Types the commands of a page in the folder `reader`.
fn follow(cluster: &TestCluster, page: &str, text: &str) -> Result<()> {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples").canonicalize()?;
    let script = cluster.home().write("reader/page.sh", script(text))?;
    cluster.home().write("reader/prelude.sh", PRELUDE)?;
    let folder = script.parent().context("a file is in a folder")?;
    if !folder.join("examples").exists() {
        symlink(examples, folder.join("examples"))?;
    }

    let program = tidegate_binary()?;
    let programs = program.parent().context("a program is in a folder")?;
    let path = format!("{}:{}", programs.display(), std::env::var("PATH")?);
    let said = folder.join("said");
    let file = File::create(&said)?;
    let mut bash = cluster.home().command("bash".as_ref());
    bash.current_dir(folder).env("HOME", folder).env("PATH", path).env("PAGE", page);
    let ended = bash.arg("page.sh").stdout(file.try_clone()?).stderr(file).status()?;
    let said = fs::read_to_string(&said)?;
    if !ended.success() {
        let last = said.rfind("\n+ ").unwrap_or_default();
        bail!("a command of {page} fails:\n{}", said[last..].trim());
    }
    check_output(text, &said).with_context(|| format!("{page} shows what its commands do not print"))
}

#[test]
fn readme() -> Result<()> {
    let cluster = TestCluster::up()?;
    let text = &fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../README.md"))?;
    follow(&cluster, "README.md", text)?;
    let folder = cluster.home().path().join("reader/line");
    let mut at_home = cluster.home().command("python3".as_ref());
    let at_home = at_home.current_dir(&folder).args(["train.py", "0.1"]).output()?;
    assert_eq!(at_home.stdout, b"loss 0.2005 at rate 0.1\n", "{at_home:?}");
    assert_eq!(
        fs::read(folder.join("outputs/model.txt"))?,
        fs::read(folder.join("first/outputs/model.txt"))?
    );
    follow(&cluster, "README.md", text).context("the second time in the same folder")
}

/// Compares the blocks of `output` with what the commands have said.
fn check_output(page: &str, said: &str) -> Result<()> {
    let mut printed = said.lines();
    let mut is_output = false;
    for (at, line) in page.lines().enumerate() {
        if line.starts_with("```") {
            is_output = line == "```output";
        } else if is_output && !printed.any(|printed| printed == line) {
            bail!("line {}: {line}\nThe commands have printed:\n{said}", at + 1);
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
        fn every_page_is_tried() -> Result<()> {
            let pages = [$($page,)* clients::AZURE, clients::EC2];
            for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs"))? {
                let page = format!("docs/{}", entry?.file_name().display());
                let is_page = page.ends_with(".md");
                assert!(!is_page || pages.contains(&page.as_str()), "{page} has no test here");
            }
            Ok(())
        }
    };
}

pages! {
    automl: "docs/automl.md",
    azure_sdk: "docs/azure-sdk.md",
    backup: "docs/backup.md",
    batch: "docs/batch.md",
    from_batch_ai: "docs/from-batch-ai.md",
    clouds: "docs/clouds.md",
    kubernetes: "docs/kubernetes.md",
    accelerators: "docs/accelerators.md",
    machines: "docs/machines.md",
    data: "docs/data.md",
    models: "docs/models.md",
    mounts: "docs/mounts.md",
    monitoring: "docs/monitoring.md",
    benchmarks: "docs/benchmarks.md",
    capacity_planner: "docs/capacity-planner.md",
    what_to_buy: "docs/what-to-buy.md",
    checkpoints: "docs/checkpoints.md",
    cluster: "docs/cluster.md",
    comparing: "docs/comparing.md",
    controllers: "docs/controllers.md",
    distributed: "docs/distributed.md",
    spark: "docs/spark.md",
    embedding: "docs/embedding.md",
    endpoints: "docs/endpoints.md",
    environments: "docs/environments.md",
    from_azure_ml: "docs/from-azure-ml.md",
    functions: "docs/functions.md",
    into_a_run: "docs/into-a-run.md",
    job_files: "docs/job-files.md",
    logging_from_a_run: "docs/logging-from-a-run.md",
    operations: "docs/operations.md",
    pipelines: "docs/pipelines.md",
    pools_and_quota: "docs/pools-and-quota.md",
    portal: "docs/portal.md",
    portal_api: "docs/portal-api.md",
    python: "docs/python.md",
    python_pipelines: "docs/python-pipelines.md",
    rest: "docs/rest.md",
    clients: "docs/clients.md",
    schedules: "docs/schedules.md",
    scoring_scripts: "docs/scoring-scripts.md",
    from_slurm: "docs/from-slurm.md",
    simulator: "docs/simulator.md",
    steps: "docs/steps.md",
    sweeps: "docs/sweeps.md",
    this_machine: "docs/this-machine.md",
    tracking: "docs/tracking.md",
    usage: "docs/usage.md",
    users: "docs/users.md",
    webhooks: "docs/webhooks.md",
}
