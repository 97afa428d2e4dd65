//! podman with images and settings that belong to one test.

use std::{
    ffi::OsString,
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    process::Command,
};

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::{ServerOptions, faults::requirements};

/// What some machines need: podman asks for more open files than their root may have, and for cgroups of systemd.
/// Its other runtime, crun, refuses a machine with both versions of cgroups.
const SETTINGS: &str = r#"
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
"#;
/// What the image's shell scripts use.
const PROGRAMS: [&str; 18] = [
    "sh", "cat", "id", "ls", "echo", "env", "sleep", "stat", "touch", "rm", "mkdir", "pwd", "grep", "true",
    "ln", "tee", "mkfifo", "dirname",
];

/// podman with images of its own. They are deleted when this is dropped.
#[derive(Debug)]
pub struct Podman {
    folder: TempDir,
}

impl Podman {
    /// `None` if the machine has no podman, runc or busybox, or if the tests are not root.
    pub fn new(test: &str) -> Result<Option<Podman>> {
        if !requirements::has(
            test,
            &["podman", "runc", "busybox"],
            "and the packages podman, runc and busybox-static",
        )? {
            return Ok(None);
        }
        let folder = TempDir::new()?;
        let place = |name: &str| folder.path().join(name).display().to_string();
        fs::write(place("containers.conf"), SETTINGS)?;
        fs::write(place("registries.conf"), "unqualified-search-registries = []\n")?;
        let podman = Podman { folder };
        podman.keep_images_in(podman.folder())?;
        Ok(Some(podman))
    }

    /// Points podman at a new, empty image store in this folder.
    pub fn keep_images_in(&self, folder: &Path) -> Result<()> {
        let images = folder.join("images");
        let state = folder.join("state");
        let storage = format!("[storage]\ndriver = \"vfs\"\ngraphroot = {images:?}\nrunroot = {state:?}\n");
        fs::write(self.folder().join("storage.conf"), storage).context("cannot name the directory of images")
    }

    /// Writes a server's configuration, and returns the options of a server that reads it and uses this podman.
    pub fn server(&self, config: &str) -> Result<ServerOptions> {
        let file = self.folder().join("server.toml");
        fs::write(&file, config)?;
        let options = ServerOptions::default().argument("--config").argument(file);
        Ok(self.variables().into_iter().fold(options, |all, (name, value)| all.variable(name, value)))
    }

    /// Lets podman use a registry of this machine without encryption.
    pub fn trust(&self, registry: &str) -> Result<()> {
        let text = format!("[[registry]]\nlocation = \"{registry}\"\ninsecure = true\n");
        fs::write(self.folder.path().join("registries.conf"), text).context("cannot name a registry")
    }

    /// The variables by which podman finds the images and settings of the test.
    pub fn variables(&self) -> [(OsString, OsString); 3] {
        let set = |name: &str, file: &str| (name.into(), self.folder.path().join(file).into());
        [
            set("CONTAINERS_CONF", "containers.conf"),
            set("CONTAINERS_STORAGE_CONF", "storage.conf"),
            set("CONTAINERS_REGISTRIES_CONF", "registries.conf"),
        ]
    }

    /// Returns what podman prints.
    pub fn execute(&self, arguments: &[&str]) -> Result<String> {
        requirements::run_checked(Command::new("podman").args(arguments).envs(self.variables()), "")
    }

    /// Makes an image with a shell and few programs, in which `/marker` has this text. Its entrypoint does nothing.
    pub fn make_image(&self, name: &str, marker: &str) -> Result<()> {
        let context = self.folder.path().join("context");
        let programs = context.join("root/bin");
        fs::create_dir_all(&programs)?;
        let busybox = requirements::run_checked(Command::new("sh").args(["-c", "command -v busybox"]), "")?;
        fs::copy(busybox.trim(), programs.join("busybox"))?;
        fs::set_permissions(programs.join("busybox"), fs::Permissions::from_mode(0o755))?;
        for program in PROGRAMS {
            if !programs.join(program).is_symlink() {
                symlink("/bin/busybox", programs.join(program))?;
            }
        }
        fs::write(context.join("root/marker"), format!("{marker}\n"))?;
        let file =
            "FROM scratch\nCOPY root /\nENV FROM_IMAGE=\"a b\" PATH=/bin\nENTRYPOINT [\"/bin/true\"]\n";
        fs::write(context.join("Dockerfile"), file)?;
        self.execute(&["build", "--tag", name, &context.display().to_string()]).map(drop)
    }

    /// Makes such an image with a copy of this Python, which must have pip.
    pub fn make_python_image(&self, name: &str, python: &Path) -> Result<()> {
        let mut copy = Command::new(python);
        copy.arg("-").arg(self.folder().join("context/root"));
        requirements::run_checked(&mut copy, include_str!("podman/python_root.py"))?;
        self.make_image(name, "python")
    }

    /// The folder in which images can be built.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}
