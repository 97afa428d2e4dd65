//! Which crates may depend on which, read from `cargo metadata`.

use std::{collections::BTreeSet, process::Command};

use serde::Deserialize;

use crate::{refuse, tree};

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: String,
    dependencies: Vec<Dependency>,
    targets: Vec<CargoTarget>,
}

#[derive(Deserialize)]
struct CargoTarget {
    name: String,
    kind: Vec<String>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    kind: Option<String>,
}

impl Package {
    /// Names of its dependencies, without those that only tests use.
    fn dependency_names(&self) -> impl Iterator<Item = &str> {
        self.dependencies.iter().filter(|on| on.kind.as_deref() != Some("dev")).map(|on| on.name.as_str())
    }
}

fn packages() -> Vec<Package> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version", "1"])
        .current_dir(tree::root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: Metadata = serde_json::from_slice(&output.stdout).expect("cargo's metadata is JSON");
    metadata.packages
}

/// Our crates: package name, folder, and the crates of ours that each may depend on.
///
/// All drivers on real machines may use `os`.
const OURS: &[(&str, &str, &[&str])] = &[
    ("tidegate-types", "scheduler/types", &[]),
    ("tidegate-scheduler", "scheduler", &["types"]),
    ("tidegate-explorer", "scheduler/explorer", &[]),
    ("tidegate-scheduler-tests", "scheduler/tests", &[]),
    ("tidegate-os", "nodes/common/os", &[]),
    ("tidegate-portal", "nodes/control/portal", &[]),
    ("tidegate-programs", "nodes/control/programs", &[]),
    ("tidegate-frame", "transport/frame", &[]),
    ("tidegate-transport", "transport", &["frame"]),
    ("tidegate-sim-base", "sim/base", &[]),
    ("tidegate-sim", "sim", &["scheduler", "sim-base"]),
    ("tidegate-sim-tests", "sim/tests", &[]),
    ("tidegate-planner", "sim/planner", &["scheduler", "sim-base"]),
    ("tidegate-sampler", "nodes/common/sampler", &[]),
    ("tidegate-spec", "nodes/common/spec", &["sampler", "wire", "types"]),
    ("tidegate-provider", "nodes/control/provider", &["scheduler"]),
    ("tidegate-cloud", "nodes/control/cloud", &["provider", "scheduler", "spec", "transport"]),
    ("tidegate-oidc", "nodes/control/oidc", &["types", "transport"]),
    ("tidegate-wire", "nodes/common/wire", &["frame", "types"]),
    ("tidegate-store", "nodes/common/store", &["wire", "types"]),
    ("tidegate-history", "nodes/control/history", &["store", "wire", "types"]),
    ("tidegate-disk", "nodes/control/disk", &["wire", "scheduler"]),
    ("tidegate-embedded", "nodes/embedded", &["disk", "transport", "wire", "scheduler", "planner"]),
    ("tidegate-keeper", "nodes/agent/keeper", &["frame"]),
    ("tidegate-remote", "nodes/agent/remote", &["spec", "transport", "wire"]),
    ("tidegate-launch", "nodes/agent/launch", &["keeper", "spec", "transport", "wire"]),
    (
        "tidegate-worker",
        "nodes/agent/worker",
        &["keeper", "launch", "remote", "transport", "spec", "store", "wire", "types"],
    ),
    (
        "tidegate-controller",
        "nodes/control/controller",
        &["api", "cloud", "disk", "history", "scheduler", "transport", "spec", "provider", "store", "wire"],
    ),
    ("tidegate-api", "nodes/common/api", &["spec", "types"]),
    (
        "tidegate-admission",
        "nodes/control/admission",
        &[
            "api",
            "cloud",
            "controller",
            "history",
            "programs",
            "provider",
            "spec",
            "store",
            "transport",
            "wire",
            "scheduler",
        ],
    ),
    (
        "tidegate-reconcile",
        "nodes/control/reconcile",
        &[
            "admission",
            "api",
            "controller",
            "history",
            "oidc",
            "remote",
            "sampler",
            "scheduler",
            "spec",
            "store",
            "transport",
            "wire",
        ],
    ),
    (
        "tidegate-gateway",
        "nodes/control/gateway",
        &[
            "admission",
            "api",
            "cloud",
            "controller",
            "history",
            "oidc",
            "reconcile",
            "remote",
            "spec",
            "store",
            "transport",
            "wire",
            "scheduler",
        ],
    ),
    ("tidegate-client", "nodes/client/client", &["api", "os", "types", "spec", "store", "transport"]),
    (
        "tidegate-server",
        "nodes/control/server",
        &[
            "api",
            "cloud",
            "controller",
            "oidc",
            "gateway",
            "os",
            "provider",
            "reconcile",
            "scheduler",
            "spec",
            "transport",
            "worker",
        ],
    ),
    (
        "tidegate-machine",
        "nodes/agent/machine",
        &["api", "client", "cloud", "scheduler", "server", "store", "transport", "worker"],
    ),
    ("tidegate-study", "nodes/client/study", &["api", "client", "planner", "provider", "scheduler", "spec"]),
    ("tidegate-console", "nodes/client/console", &["api", "client", "spec", "store", "types", "wire"]),
    ("tidegate-slurm", "nodes/client/slurm", &["api", "client", "console", "spec", "types", "wire"]),
    (
        "tidegate-submit",
        "nodes/client/submit",
        &["api", "client", "console", "slurm", "spec", "store", "types", "wire"],
    ),
    (
        "tidegate-commands",
        "nodes/client/commands",
        &["api", "client", "console", "slurm", "spec", "store", "submit", "transport", "types", "wire"],
    ),
    ("tidegate-front", "nodes/client/front", &["commands", "console"]),
    (
        "tidegate",
        "nodes/cli",
        &[
            "commands",
            "console",
            "front",
            "keeper",
            "launch",
            "server",
            "machine",
            "client",
            "portal",
            "controller",
            "worker",
            "study",
            "store",
            "api",
            "gateway",
            "spec",
            "scheduler",
            "transport",
            "sim",
            "planner",
            "types",
        ],
    ),
    (
        "tidegate-tests",
        "tests",
        &[
            "controller",
            "worker",
            "provider",
            "store",
            "api",
            "gateway",
            "spec",
            "types",
            "transport",
            "sim",
            "wire",
            "skip",
        ],
    ),
    ("tidegate-skip", "tests/skip", &[]),
    ("tidegate-bench", "tests/bench", &["tests", "scheduler", "planner", "embedded"]),
];

#[test]
fn crates_depend_only_on_lower_layers() {
    let mut offenders = Vec::new();
    for package in packages() {
        let Some((_, folder, allowed)) = OURS.iter().find(|(name, _, _)| *name == package.name) else {
            offenders.push(format!(
                "{}: missing in `OURS`; add it there with the crates that it may use",
                package.name
            ));
            continue;
        };
        if !package.manifest_path.ends_with(&format!("/{folder}/Cargo.toml")) {
            offenders.push(format!("{}: is at {}, not in {folder}/", package.name, package.manifest_path));
        }
        let ours = package.dependency_names().filter_map(|name| name.strip_prefix("tidegate-"));
        let is_real = folder.starts_with("nodes/") || *folder == "transport";
        offenders.extend(
            ours.filter(|name| !(allowed.contains(name) || is_real && *name == "os"))
                .map(|name| format!("{} depends on {name}", package.name)),
        );
    }
    refuse(
        "a crate depends only on crates below it",
        "Move the code to the crate where it belongs (ARCHITECTURE.md), or pass a value through a crate in between.",
        &offenders,
    );
}

#[test]
fn clients_agents_and_stores_do_not_depend_on_the_core() {
    let packages = packages();
    let mut offenders = Vec::new();
    for name in ["spec", "wire", "api", "commands", "history", "worker"] {
        let mut pending = vec![format!("tidegate-{name}")];
        while let Some(user) = pending.pop() {
            let package = packages.iter().find(|package| package.name == user);
            for dependency in package.into_iter().flat_map(Package::dependency_names) {
                if dependency == "tidegate-scheduler" {
                    offenders.push(format!("{name}: {user} depends on the core"));
                }
                pending.push(dependency.to_owned());
            }
        }
    }
    refuse(
        "an edit of a scheduling rule does not rebuild the crates that only need the shared types",
        "Move the type to scheduler/types, and re-export it from the core.",
        &offenders,
    );
}

#[test]
fn the_commands_of_the_client_need_no_crate_of_servers_or_agents() {
    let packages = packages();
    let mut offenders = BTreeSet::new();
    let mut pending = vec!["tidegate-front"];
    while let Some(user) = pending.pop() {
        let package = packages.iter().find(|package| package.name == user).expect("the crate exists");
        if ["/nodes/agent/", "/nodes/control/", "/sim/"]
            .iter()
            .any(|group| package.manifest_path.contains(group))
        {
            offenders.insert(user.to_owned());
        }
        pending.extend(package.dependency_names().filter(|name| name.starts_with("tidegate-")));
    }
    refuse(
        "the client's commands use no crate of nodes/agent, nodes/control or sim",
        "Put the command into nodes/cli, or add a method to `Edition`.",
        &Vec::from_iter(offenders),
    );
}

#[test]
fn each_test_target_has_its_own_name() {
    let mut names = BTreeSet::new();
    let mut offenders = Vec::new();
    for package in packages() {
        for target in package.targets.iter().filter(|target| target.kind == ["test"]) {
            if !names.insert(target.name.clone()) {
                offenders.push(format!("{}: {}", package.name, target.name));
            }
        }
    }
    refuse(
        "each test target has its own name, so that `--workspace --test NAME` builds only what that target needs",
        "Name it after its crate, in a `[[test]]` section of Cargo.toml.",
        &offenders,
    );
}

#[test]
fn the_core_depends_only_on_listed_crates() {
    let allowed = BTreeSet::from([
        "serde",
        "serde_bytes",
        "rmp-serde",
        "raft",
        "protobuf",
        "slog",
        "rand",
        "rand_chacha",
        "thiserror",
        "tidegate-types",
    ]);
    let packages = packages();
    let beyond = ["tidegate-scheduler", "tidegate-types"]
        .map(|name| packages.iter().find(|package| package.name == name).expect("the crate exists"))
        .into_iter()
        .flat_map(Package::dependency_names)
        .filter(|name| !allowed.contains(name))
        .map(str::to_owned);
    refuse(
        "scheduler/ depends on no crate that could do I/O",
        "Move the code to a driver, or write the few lines yourself.",
        &beyond.collect::<Vec<_>>(),
    );
}

#[test]
fn the_keeper_has_no_async_runtime() {
    let ours = ["tidegate-keeper", "tidegate-frame", "tidegate-os"];
    let blocking = [
        "crc32fast",
        "encoding_rs",
        "http",
        "libc",
        "memchr",
        "nix",
        "percent-encoding",
        "procfs-core",
        "rmp-serde",
        "rustix",
        "serde",
        "tempfile",
        "thiserror",
        "tracing",
        "which",
    ];
    let mut offenders = Vec::new();
    for package in packages().iter().filter(|package| ours.contains(&package.name.as_str())) {
        let beyond =
            package.dependency_names().filter(|name| !ours.contains(name) && !blocking.contains(name));
        offenders.extend(beyond.map(|name| format!("{} depends on {name}", package.name)));
    }
    refuse(
        "the keeper and the crates below it depend on no crate that could bring an async runtime",
        "Move the code to the agent, or list the crate here if it has none.",
        &offenders,
    );
}

#[test]
fn the_embedded_scheduler_needs_no_database_and_no_network_by_default() {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "-p", "tidegate-embedded", "--edges", "normal", "--prefix", "none"])
        .current_dir(tree::root())
        .output()
        .expect("cargo runs");
    let crates = String::from_utf8_lossy(&output.stdout);
    assert!(crates.contains("tidegate-scheduler"), "{}", String::from_utf8_lossy(&output.stderr));
    let heavy = ["sqlite", "http", "actix", "ureq", "quinn", "rustls", "raft-engine"];
    let names = crates.lines().filter_map(|line| line.split(' ').next());
    let offenders = names.filter(|name| heavy.iter().any(|heavy| name.contains(heavy))).map(str::to_owned);
    refuse(
        "the default features of tidegate-embedded need neither SQLite nor HTTP nor QUIC",
        "Make the dependency optional, and name it in a feature.",
        &offenders.collect::<Vec<_>>(),
    );
}

#[test]
fn each_library_is_used_only_by_its_allowed_crates() {
    let owners: [(&str, &[&str]); 7] = [
        (
            "anyhow",
            &[
                "tidegate",
                "tidegate-commands",
                "tidegate-console",
                "tidegate-slurm",
                "tidegate-submit",
                "tidegate-machine",
                "tidegate-tests",
                "tidegate-bench",
            ],
        ),
        ("actix", &["tidegate-controller", "tidegate-reconcile", "tidegate-worker", "tidegate-gateway"]),
        ("dashmap", &["tidegate-controller", "tidegate-worker", "tidegate-gateway"]),
        ("quinn", &["tidegate-transport"]),
        ("rustls", &["tidegate-transport"]),
        ("tokio-rustls", &["tidegate-transport"]),
        ("raft-engine", &["tidegate-disk"]),
    ];
    let mut offenders = Vec::new();
    for package in packages() {
        for (library, crates) in owners {
            if package.dependency_names().any(|name| name == library)
                && !crates.contains(&package.name.as_str())
            {
                offenders.push(format!(
                    "{}: only {} may depend on {library}",
                    package.name,
                    crates.join(", ")
                ));
            }
        }
    }
    refuse(
        "a library is used only by the crates that ARCHITECTURE.md names",
        "Use the interface of one of those crates.",
        &offenders,
    );
}

#[test]
fn dependency_versions_are_declared_only_in_the_root_manifest() {
    let mut offenders = Vec::new();
    for file in tree::files("Cargo.toml").iter().filter(|file| {
        // The fuzz targets are a separate workspace.
        file.path != "Cargo.toml" && !file.path.starts_with("fuzz/")
    }) {
        let mut in_dependencies = false;
        for (at, line) in file.text.lines().enumerate() {
            if line.starts_with('[') {
                in_dependencies = line.contains("dependencies");
            }
            let is_dependency =
                in_dependencies && line.contains('=') && !line.trim_start().starts_with(['#', '[']);
            if is_dependency && !line.contains("workspace") {
                offenders.push(format!("{}:{}: {line}", file.path, at + 1));
            }
        }
    }
    refuse(
        "a dependency's version and reason stand only in the root Cargo.toml",
        "Declare it there with its reason, and use it with `workspace = true`.",
        &offenders,
    );
}
