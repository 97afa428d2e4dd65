//! A site with indexes and channels of its own, and a machine that is set up for them.

use std::{
    env, fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result};
use tempfile::TempDir;
use tidegate_tests::{CommandResult, ServerOptions, TestCluster, python_tool};

/// The packages of `site.py`. The machine uses the index `main` and the channel `usual`.
pub(super) struct PackageSite {
    folder: TempDir,
    server: Child,
    address: String,
    pub(super) uv: PathBuf,
    /// The only folder in which `uv` looks for a Python.
    pub(super) pythons: PathBuf,
}

impl PackageSite {
    /// `None` if a program is missing.
    pub(super) fn start(test: &str) -> Result<Option<PackageSite>> {
        let Some(uv) = python_tool(test, "uv")? else { return Ok(None) };
        if Command::new("micromamba").arg("--version").output().is_err() {
            tidegate_skip::report_skipped(test, "there is no micromamba");
            return Ok(None);
        }
        let folder = TempDir::new()?;
        let mut python = Command::new(uv.with_file_name("python"));
        python.args(["-c", include_str!("site.py")]).arg(folder.path());
        let mut server = python.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let port = BufReader::new(server.stdout.take().context("no pipe")?).lines().next();
        let address = format!("http://127.0.0.1:{}", port.context("the site has not started")??);
        let pythons = uv.with_file_name("python").canonicalize()?.with_file_name("");
        let site = PackageSite { folder, server, address, uv, pythons };
        let settings = [
            ("pip.conf", "[global]\nindex-url = SITE/main\n"),
            ("uv/uv.toml", "index-url = 'SITE/main'\n"),
            ("condarc", "channels: [SITE/usual]\n"),
        ];
        site.write("machine", &settings)?;
        Ok(Some(site))
    }

    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Writes files into a folder, with the site's address for `SITE`.
    pub(super) fn write(&self, folder: &str, files: &[(&str, &str)]) -> Result<PathBuf> {
        let folder = self.path().join(folder);
        for (name, text) in files {
            fs::create_dir_all(folder.join(name).parent().context("no directory")?)?;
            fs::write(folder.join(name), text.replace("SITE", &self.address))?;
        }
        Ok(folder)
    }

    /// The settings of the machine. Those of the machine that runs the test are emptied.
    fn variables(&self) -> Vec<(String, String)> {
        let place = |name: &str| self.path().join(name).display().to_string();
        let own = [
            ("PIP_CONFIG_FILE", place("machine/pip.conf")),
            ("CONDARC", place("machine/condarc")),
            ("MAMBA_ROOT_PREFIX", place("machine")),
            ("UV_CACHE_DIR", place("machine/cache")),
            ("UV_PYTHON_SEARCH_PATH", self.pythons.display().to_string()),
            ("UV_PYTHON_DOWNLOADS", "never".to_owned()),
            (
                "PATH",
                format!("{}:{}", self.uv.with_file_name("").display(), env::var("PATH").unwrap_or_default()),
            ),
        ];
        let others = env::vars().filter(|(name, _)| name.starts_with("PIP_") || name.contains("_INDEX"));
        others
            .map(|(name, _)| (name, String::new()))
            .chain(own.map(|(name, value)| (name.to_owned(), value)))
            .collect()
    }

    /// Executes a shell line in a folder, without Tidegate.
    pub(super) fn by_hand(&self, folder: &Path, line: &str) -> Result<CommandResult> {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(folder).envs(self.variables()).env("HOME", self.path());
        // `XDG_CONFIG_HOME` lets uv find the index in `uv.toml`. A server reads the same index from `pip.conf`.
        CommandResult::run(shell.env("XDG_CONFIG_HOME", self.path().join("machine")))
    }

    /// Starts a server that may ask nothing but this site. `more` begins with keys of the table `workers`.
    pub(super) fn cluster(&self, options: ServerOptions, more: &str) -> Result<TestCluster> {
        let config = format!(
            "outside = false\nmirrors.'SITE/' = 'SITE/'\npreparation = {{ conda = true, containers = true }}\n\
             [workers]\npass_environment = ['PIP_CONFIG_FILE']\n{more}"
        );
        let file = self.write("machine", &[("server.toml", &config)])?.join("server.toml");
        let options = options.argument("--config").argument(file);
        self.variables().into_iter().fold(options, |all, (name, value)| all.variable(name, value)).up()
    }
}

impl Drop for PackageSite {
    fn drop(&mut self) {
        let _ended = (self.server.kill(), self.server.wait());
    }
}

/// Submits from a folder, with the environment of a file in it.
pub(super) fn submit(
    cluster: &TestCluster,
    folder: &Path,
    file: &str,
    more: &[&str],
    line: &str,
) -> Result<CommandResult> {
    let mut submit = cluster.command();
    submit.current_dir(folder).args(["submit", "--environment", file]).args(more);
    CommandResult::run(submit.args(["--", "sh", "-c", line]))
}

pub(super) fn last_line(ran: &CommandResult) -> &str {
    ran.stdout.lines().last().unwrap_or_default()
}
