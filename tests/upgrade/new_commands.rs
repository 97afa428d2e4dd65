//! The commands that need a later machine version than the release has.
//!
//! The core's source says which versions these are, so the test fails if a new one has no example here. Examples of
//! released versions are skipped, and may be deleted.

use std::fs;

use anyhow::{Context, Result, ensure};
use tidegate_scheduler::Refusal;
use tidegate_tests::CommandResult;

use crate::client::ReleaseClient;

/// A command that needs a certain machine version.
#[derive(Clone, Copy)]
pub(crate) struct VersionedCommand {
    /// The name of the constant in `tidegate_scheduler::version`.
    version: &'static str,
    pub(crate) line: &'static str,
    /// The run that the command queues, which must complete once machines have been upgraded.
    pub(crate) run: Option<&'static str>,
}

const fn needs(version: &'static str, line: &'static str, run: Option<&'static str>) -> VersionedCommand {
    VersionedCommand { version, line, run }
}

const EXAMPLES: [VersionedCommand; 9] = [
    needs("HELD_LIMITS", "quota set memory 1000 --for-each-user", None),
    needs(
        "PERSONAL_BOOKINGS",
        "pool apply --name spare --set tidegate.personal_bookings.gpus=1 \
         --set tidegate.personal_bookings.duration=1h --set tidegate.personal_bookings.ahead=1h",
        None,
    ),
    needs("SLURM_LABS", "pool apply --name spare --set tidegate.slurm.cluster_name=lab", None),
    needs("SHORT_FIRST", "pool apply --name spare --set tidegate.short_first=true", None),
    needs("DEVICE_GUARANTEES", "pool apply --name spare --set tidegate.guarantees=devices", None),
    needs("PARTITIONS", "pool apply --name spare --set tidegate.partitions.long.priority=high", None),
    needs("SAVES", "run retry rewound --save 1", Some("rewound")),
    needs("NOTIFICATIONS", "notify set --events failed", None),
    needs(
        "AGENT_PROTOCOLS",
        "submit --pool busy --name kept --set tidegate.keep_saves=3 -- true",
        Some("kept"),
    ),
];

/// The features that have no example. Controllers send the commands of the first two themselves, the portal sends those
/// of the third, and the last needs `apply --prune`, which would delete the test's lab.
const WITHOUT_EXAMPLE: [&str; 4] = ["SORTED_REFUSALS", "SPARING_LOANS", "SIGN_OUTS", "REVERSIBLE_POLICIES"];

/// The files that decide which machine version a client's command needs.
const DECIDING_FILES: [&str; 2] = ["src/command/machine_version.rs", "src/command/webhook.rs"];

fn read_core_source(path: &str) -> Result<String> {
    let path = format!("{}/../scheduler/{path}", env!("CARGO_MANIFEST_DIR"));
    fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))
}

/// Lists a command for each feature that a cluster of the machine version `released` must refuse.
pub(crate) fn list_new_commands(released: u64) -> Result<Vec<VersionedCommand>> {
    let deciding = DECIDING_FILES.map(read_core_source).into_iter().collect::<Result<String>>()?;
    let is_in_word = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let needed: Vec<&str> =
        deciding.split(|c| !is_in_word(c)).filter_map(|word| word.strip_prefix("version::")).collect();
    let constants = read_core_source("types/src/version.rs")?;
    let (mut commands, mut found) = (Vec::new(), 0);
    for line in constants.lines() {
        let constant = line.strip_prefix("pub const ").and_then(|rest| rest.split_once(": u32 = "));
        let Some((name, value)) = constant.filter(|(name, _)| needed.contains(name)) else { continue };
        found += 1;
        if value.trim_end_matches(';').parse::<u64>()? > released && !WITHOUT_EXAMPLE.contains(&name) {
            let example = EXAMPLES.iter().find(|example| example.version == name);
            commands.push(*example.with_context(|| format!("add a command that needs {name} to EXAMPLES"))?);
        }
    }
    ensure!(found > 0, "the machine versions are no longer where this test reads them");
    Ok(commands)
}

/// Returns whether the release lacks the feature that has this name in `version.rs`.
pub(crate) fn is_new(commands: &[VersionedCommand], feature: &str) -> bool {
    commands.iter().any(|command| command.version == feature)
}

/// Checks that each command is refused, with the advice to upgrade the controllers.
pub(crate) fn expect_refusals(client: &ReleaseClient<'_>, commands: &[VersionedCommand]) -> Result<()> {
    for command in commands.iter().map(|command| command.line) {
        let result = client.try_run(command)?;
        let is_refused = result.code != Some(0) && result.stderr.contains(&Refusal::NotUpgraded.to_string());
        ensure!(is_refused, "`{command}` must be refused until all controllers are upgraded: {result:?}");
    }
    Ok(())
}

/// Checks that `sbatch` warns when the release's server accepts level 2 of Slurm's defaults without knowing it.
pub(crate) fn expect_slurm_warning(client: &ReleaseClient<'_>) -> Result<()> {
    let mut sbatch = client.build_command();
    sbatch.env("TIDEGATE_SLURM_DEFAULTS", "2").args(["sbatch", "--hold", "-p", "lab", "--wrap", "true"]);
    let warnings = CommandResult::run(&mut sbatch)?.succeeded()?.stderr;
    ensure!(warnings.contains("level 2 of Slurm's defaults has no effect"), "{warnings}");
    Ok(())
}
