//! The client in front of the full program behaves as the full program does alone.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use tidegate_tests::{CommandResult, TestCluster, TestHome, tidegate_binary};

use super::output;

/// The two programs below a prefix, as packages install them. They may be hard links, so replace them instead of changing them.
struct TwoPrograms {
    home: TestHome,
    client: PathBuf,
    full: PathBuf,
}

impl TwoPrograms {
    fn install() -> Result<TwoPrograms> {
        let home = TestHome::new()?;
        let prefix = home.path().canonicalize()?.join("prefix");
        let client = prefix.join("bin/tidegate");
        let full = prefix.join("libexec/tidegate/tidegate");
        for (built, installed) in [(built_client()?, &client), (tidegate_binary()?, &full)] {
            fs::create_dir_all(installed.parent().context("the file is below the prefix")?)?;
            if fs::hard_link(&built, installed).is_err() {
                // Another process copies, because a file that this one has open for writing cannot be started.
                output(Command::new("install").args([&built, installed]))?;
            }
        }
        Ok(TwoPrograms { home, client, full })
    }

    fn run(&self, program: &Path, line: &str) -> Result<CommandResult> {
        CommandResult::run(self.home.command(program).args(line.split_whitespace()))
    }
}

fn built_client() -> Result<PathBuf> {
    Ok(tidegate_binary()?.with_file_name("tidegate-client"))
}

#[test]
fn the_installed_command_prints_what_the_full_program_does() -> Result<()> {
    let installed = TwoPrograms::install()?;
    let lines = [
        "",
        "--version",
        "--help",
        "help",
        "help up",
        "submit --help",
        "controller",
        "controller run --help",
        "-o json worker status --data nowhere",
        "completions bash",
        "upp",
        "plan --no-such-option",
        "submit --no-such-option",
        "backup restore nowhere --data restored",
        "backup inspect azureml://datastores/a/paths/b --datastore missing.yml",
        "context list",
    ];
    for line in lines {
        let ours = installed.run(&installed.client, line)?;
        let expected = installed.run(&installed.full, line)?;
        assert_eq!(ours.to_string(), expected.to_string());
    }

    let link = installed.home.path().join("sbatch");
    symlink(&installed.client, &link)?;
    let expected = installed.run(&installed.full, "sbatch --help")?.succeeded()?;
    assert_eq!(installed.run(&link, "--help")?.stdout, expected.stdout);
    Ok(())
}

#[test]
fn a_server_is_the_full_program_and_submissions_do_not_need_it() -> Result<()> {
    let installed = TwoPrograms::install()?;
    let cluster = TestCluster::options().program(&installed.client).up()?;
    let server = cluster.server_pid().context("the server runs")?;
    assert_eq!(fs::read_link(format!("/proc/{server}/exe"))?, installed.full);
    assert_eq!(fs::read_to_string(format!("/proc/{server}/comm"))?, "tidegate\n");

    let script = r#"echo "${TIDEGATE_CLIENT_VERSION:-unset}"; realpath "$(command -v tidegate)""#;
    let job = cluster.job(&format!("command: |\n  {script}\n"))?;
    let printed = cluster.tidegate(["submit", "--stream", &job])?.succeeded()?.stdout;
    assert!(printed.contains(&format!("unset\n{}\n", installed.full.display())), "{printed}");

    // From here on, a hand-over would fail.
    fs::remove_file(&installed.full)?;
    fs::write(&installed.full, "")?;
    cluster.tidegate(["submit", "--hold", "--name=held", &job])?.succeeded()?;
    let sbatch = installed.home.path().join("sbatch");
    symlink(&installed.client, &sbatch)?;
    let mut submit = installed.home.command(&sbatch);
    submit.env("TIDEGATE_SERVER", cluster.url()).env("TIDEGATE_TOKEN", cluster.token()?);
    submit.current_dir(Path::new(&job).parent().context("the job is in a directory")?);
    let number = output(submit.args(["--parsable", "--hold", "--wrap", "true"]))?;
    assert_eq!(cluster.state(number.trim())?, cluster.state("held")?);
    let refusal = installed.run(&installed.client, "up")?.ended_with(2)?.stderr;
    assert!(refusal.contains("cannot start the full program") && refusal.contains("again"), "{refusal}");
    Ok(())
}

#[test]
fn a_client_alone_has_its_own_help_and_says_where_to_get_the_full_program() -> Result<()> {
    let installed = TwoPrograms::install()?;
    fs::remove_file(&installed.full)?;
    let run = |line| installed.run(&installed.client, line);
    assert!(run("--version")?.succeeded()?.stdout.ends_with(" client\n"));
    assert!(run("help submit")?.succeeded()?.stdout.contains("--gpus"));
    for line in ["up", "help worker", "controller run", "backup restore nowhere --data restored"] {
        let refusal = run(line)?.ended_with(2)?.stderr;
        assert!(refusal.contains("needs the full program") && refusal.contains("install"), "{refusal}");
    }
    Ok(())
}

#[test]
fn programs_of_two_versions_are_neither_used_together_nor_installed() -> Result<()> {
    let installed = TwoPrograms::install()?;
    let version = env!("CARGO_PKG_VERSION");
    let other = version.replace(|c: char| c.is_ascii_digit(), "9");
    let edit = format!("s/{}/{other}/g", version.replace('.', r"\."));
    output(Command::new("sed").env("LC_ALL", "C").args(["-i", &edit]).arg(&installed.client))?;

    let refusal = installed.run(&installed.client, "up")?.ended_with(2)?.stderr;
    for part in [other.as_str(), version, "libexec/tidegate/tidegate", "install Tidegate again"] {
        assert!(refusal.contains(part), "no `{part}` in {refusal}");
    }
    installed.run(&installed.client, "context list")?.succeeded()?;

    fs::rename(&installed.client, installed.full.with_file_name("tidegate-client"))?;
    let prefix = installed.home.path().join("other");
    let mut install = installed.home.command(&super::repository()?.join("packaging/install.sh"));
    let refusal = CommandResult::run(install.args([&prefix, &installed.full]))?.ended_with(1)?.stderr;
    assert!(refusal.contains("build both again") && !prefix.exists(), "{refusal}");
    Ok(())
}

#[test]
fn a_full_program_that_a_stranger_could_have_put_there_is_refused() -> Result<()> {
    let installed = TwoPrograms::install()?;
    if installed.home.path().metadata()?.uid() != 0 {
        tidegate_skip::report_skipped("a_full_program_that_a_stranger", "only root can give a file away");
        return Ok(());
    }
    let prefix = installed.client.ancestors().nth(2).context("the client is below a prefix")?;
    chown(prefix.join("libexec"), Some(12_345), None)?;
    installed.run(&installed.client, "up --help")?.succeeded()?;

    fs::set_permissions(prefix, fs::Permissions::from_mode(0o1777))?;
    let refusal = installed.run(&installed.client, "up --help")?.ended_with(2)?.stderr;
    assert!(refusal.contains("libexec belongs to another user"), "{refusal}");
    Ok(())
}

#[test]
fn the_client_has_a_fixed_address_and_loads_no_unwinder() -> Result<()> {
    let headers = output(Command::new("readelf").args(["--file-header", "--dynamic"]).arg(built_client()?))?;
    assert!(headers.contains("EXEC") && headers.contains("libc.so"), "{headers}");
    // Only rust-lld, the default linker on x86-64, drops the library.
    assert!(!cfg!(target_arch = "x86_64") || !headers.contains("libgcc_s"), "{headers}");
    Ok(())
}
