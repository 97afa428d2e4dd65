use std::{fs, os::unix::fs::PermissionsExt};

use super::*;
use tidegate_types::resources::Resources;

/// A node whose programs are scripts or those of this machine.
struct TestNode {
    temp: tempfile::TempDir,
    all: NodeEnvironments,
}

impl TestNode {
    fn new(change: impl FnOnce(&Path, &mut WorkerConfig)) -> Self {
        let temp = tempfile::tempdir().unwrap();
        let mut config = WorkerConfig::new(1, "c", temp.path(), &Resources::default());
        change(temp.path(), &mut config);
        let mut all = NodeEnvironments::new(&config, temp.path().join("envs"));
        all.pauses = vec![Duration::ZERO; 3];
        Self { temp, all }
    }

    /// A node that makes conda environments, by a script in place of the program.
    fn with_conda(script: &str) -> Self {
        Self::new(|folder, config| {
            config.pass_environment = vec!["CONDA_OVERRIDE_CUDA=".to_owned()];
            config.uv = Some("/no/such/uv".into());
            config.preparation.container_program = Some("/no/such/podman".into());
            config.preparation.conda_program = Some(program(&folder.join("micromamba"), script));
        })
    }

    async fn choose(&self, wanted: &EnvironmentRef) -> Result<ChosenEnvironment, String> {
        let log = PreparationLog::new(self.temp.path().join("run/stdout"));
        let chosen = self
            .all
            .choose(wanted, EnvironmentUser { log: &log, account: None, tenants: None, logins: None }, None)
            .await;
        chosen.map_err(|end| match end {
            End::CannotStart { reason } => reason,
            end => panic!("{end:?}"),
        })
    }

    /// What the run of [`TestNode::choose`] has in its log.
    fn log(&self) -> String {
        fs::read_to_string(self.temp.path().join("run/stdout")).unwrap_or_default()
    }
}

fn program(path: &Path, script: &str) -> PathBuf {
    fs::write(path, format!("#!/bin/sh\n[ $1 != config ] || exit\n{script}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    path.to_owned()
}

fn wanted(name: &str) -> EnvironmentRef {
    EnvironmentRef::Reference(format!("azureml:{name}"))
}

/// The environment of a job with this conda file.
fn with_packages(conda_file: &str) -> EnvironmentRef {
    described(&format!(r#"{{"conda_file":{conda_file}}}"#))
}

fn described(environment: &str) -> EnvironmentRef {
    let job = format!(r#"{{"command":"x","environment":{environment}}}"#);
    crate::job::JobPlan::read(job.as_bytes()).unwrap().spec.environment
}

#[tokio::test]
async fn an_environment_that_the_node_may_not_build_is_refused() {
    let node = TestNode::new(|_, config| {
        config.preparation.conda = false;
        config.preparation.containers = false;
    });
    for (environment, expected) in [
        (wanted("sk:1"), "no environment sk is known"),
        (with_packages(r#"{"dependencies":["pip"]}"#), "`preparation.conda` is off"),
        (described(r#"{"image":"ubuntu"}"#), "`preparation.containers` is off"),
    ] {
        let reason = node.choose(&environment).await.unwrap_err();
        assert!(reason.contains(expected) && reason.contains("`host`"), "{reason}");
    }
}

#[tokio::test]
async fn an_existing_virtual_environment_is_used_and_a_missing_one_refused() {
    let node = TestNode::new(|folder, config| {
        config
            .environments
            .insert("sk".to_owned(), MappedEnvironment::Existing { venv: folder.join("venv") });
    });
    let reason = node.choose(&wanted("sk:1")).await.unwrap_err();
    assert!(reason.contains("sk is mapped to") && reason.contains("no directory `bin`"), "{reason}");
    let venv = node.temp.path().join("venv");
    fs::create_dir_all(venv.join("bin")).unwrap();
    let chosen = node.choose(&wanted("sk:1")).await.unwrap();
    let variables = chosen.variables("/bin");
    assert_eq!(variables[0], ("PATH".to_owned(), format!("{}/bin:/bin", venv.display())));
    assert_eq!(variables[1], ("VIRTUAL_ENV".to_owned(), venv.display().to_string()));
}

#[tokio::test]
async fn missing_uv_error_includes_advice() {
    let node = TestNode::new(|_, config| {
        config.uv = Some("/no/such/uv".into());
        config
            .environments
            .insert("sk".to_owned(), MappedEnvironment::Built { packages: vec![], python: None });
    });
    let reason = node.choose(&wanted("sk")).await.unwrap_err();
    assert!(reason.contains("install uv"), "{reason}");
}

/// A conda program that notes its arguments, and makes a folder as the real one does.
const CONDA: &str = r#"echo "cuda=$CONDA_OVERRIDE_CUDA $*"; shift 4; mkdir -p "$1/bin" "$1/conda-meta""#;

#[tokio::test]
async fn conda_packages_are_installed_from_their_channels_and_not_on_the_host() {
    let node = TestNode::with_conda(CONDA);
    let described = with_packages(r#"{"name":"e","dependencies":["r-base=4.3"],"variables":{"R_SEED":7}}"#);
    let chosen = node.choose(&described).await.unwrap();
    assert!(chosen.name.starts_with("conda:e (made by micromamba"), "{}", chosen.name);
    let venv = chosen.venv.clone().unwrap().display().to_string();
    let variables = chosen.variables("/bin");
    for (name, value) in [
        ("PATH", format!("{venv}/bin:/bin")),
        ("CONDA_PREFIX", venv),
        ("PYTHONNOUSERSITE", "1".to_owned()),
        ("R_SEED", "7".to_owned()),
    ] {
        assert!(variables.contains(&(name.to_owned(), value)), "{name}: {variables:?}");
    }
    let log = node.log();
    assert!(
        log.starts_with("[tidegate: micromamba is building the environment `conda:e`]\ncuda= create"),
        "{log}"
    );
    assert!(log.contains("--channel conda-forge -- r-base=4.3\n") && log.contains("is ready after"), "{log}");
    assert_eq!(node.choose(&described).await.unwrap(), chosen);
    assert_eq!(node.log(), log, "it is made once");
}

#[tokio::test]
async fn default_channel_is_appended_after_the_conda_files_channels() {
    let mut node = TestNode::with_conda(CONDA);
    node.all.settings.outside.mirrors.insert("conda-forge".to_owned(), "file:///srv/conda".to_owned());
    for (channels, expected) in [
        (
            r#""pytorch","nvidia""#,
            "--channel pytorch --channel nvidia --channel file:///srv/conda -- file:///srv/conda::x\n",
        ),
        (r#""bioconda","nodefaults""#, "--channel bioconda -- file:///srv/conda::x\n"),
    ] {
        let file = format!(r#"{{"channels":[{channels}],"dependencies":["conda-forge::x"]}}"#);
        node.choose(&with_packages(&file)).await.unwrap();
        assert!(node.log().contains(expected), "{}", node.log());
    }
}

#[tokio::test]
async fn conda_environment_is_cached_per_cuda_version() {
    let mut node = TestNode::with_conda(CONDA);
    node.all.cuda = OnceCell::new_with(Some(String::new()));
    let described = with_packages(r#"{"dependencies":["pytorch"]}"#);
    let without = node.choose(&described).await.unwrap();
    node.all.cuda = OnceCell::new_with(Some("12.4".to_owned()));
    let with = node.choose(&described).await.unwrap();
    assert_ne!(with.venv, without.venv);
    assert!(node.log().contains("cuda=12.4 create"), "{}", node.log());
}

#[tokio::test]
async fn unsupported_environment_is_rejected_with_advice() {
    let node = TestNode::with_conda("echo the following packages do not exist: nosuch; exit 1");
    for (environment, expected) in [
        (
            with_packages(r#"{"dependencies":["nosuch"]}"#),
            "micromamba create failed: the following packages do not exist: nosuch",
        ),
        (with_packages(r#"{"dependencies":"x"}"#), "`dependencies` must be a list"),
        (described(r#"{"image":"ubuntu","conda_file":{"dependencies":["x"]}}"#), "needs podman or docker"),
        (wanted("mine:1"), "`tidegate environment apply`"),
    ] {
        let reason = node.choose(&environment).await.unwrap_err();
        assert!(reason.contains(expected), "{reason}");
    }
    let outside = TestNode::new(|folder, config| {
        config.preparation.outside.allowed = false;
        config.preparation.conda_program = Some(program(&folder.join("conda"), "touch asked"));
    });
    let reason = outside.choose(&with_packages(r#"{"dependencies":["numpy"]}"#)).await.unwrap_err();
    assert!(reason.contains("`conda-forge` is outside") && outside.log().is_empty(), "{reason}");
}

#[tokio::test]
async fn size_limit_evicts_only_unused_environments() {
    let mut node = TestNode::with_conda(&format!("{CONDA}; head -c 100000 /dev/zero > $1/bin/file"));
    let [old, used, new] =
        ["a", "b", "c"].map(|name| with_packages(&format!(r#"{{"dependencies":["{name}"]}}"#)));
    let attempt = node.temp.path().join("attempt");
    fs::create_dir(&attempt).unwrap();
    let old = node.choose(&old).await.unwrap();
    let used = node.choose(&used).await.unwrap();
    assert!(node.all.note_use(&used, &attempt).unwrap());
    let new = node.choose(&new).await.unwrap();
    let exists = |chosen: &ChosenEnvironment| chosen.venv.as_ref().unwrap().exists();
    node.all.settings.limit_mib = Some(1);
    node.all.shrink(None).unwrap();
    assert!(exists(&old) && exists(&new));
    node.all.settings.limit_mib = Some(0);
    node.all.shrink(None).unwrap();
    assert_eq!([exists(&old), exists(&used), exists(&new)], [false, true, false]);
    assert!(!node.all.note_use(&new, &attempt).unwrap(), "a run that chose it meanwhile chooses again");
}

#[tokio::test]
async fn packages_are_installed_as_the_runs_user() {
    if !rustix::process::geteuid().is_root() {
        tidegate_skip::report_skipped("packages_are_installed_as_the_runs_user", "needs root");
        return;
    }
    let account = tidegate_os::unix_user::Accounts::default().find("daemon").unwrap();
    let node = TestNode::with_conda(&format!(r#"echo "user $(id -u), home $HOME"; {CONDA}"#));
    fs::set_permissions(node.temp.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let log = PreparationLog::new(node.temp.path().join("run/stdout"));
    let requester = EnvironmentUser { log: &log, account: Some(&account), tenants: None, logins: None };
    let wanted = with_packages(r#"{"dependencies":["r-base"]}"#);
    let chosen = node.all.choose(&wanted, requester, None).await.unwrap();
    let user = account.rights.user;
    assert!(node.log().contains(&format!("\nuser {user}, home /")), "{}", node.log());
    let venv = chosen.venv.unwrap();
    assert_eq!(std::os::unix::fs::MetadataExt::uid(&fs::metadata(venv.join("bin")).unwrap()), user);
    assert_ne!(
        node.choose(&wanted).await.unwrap().venv.unwrap(),
        venv,
        "others do not use what this user can change"
    );
}
