//! Enters the surroundings of a running attempt: its limits, user, environment variables, working folder and container,
//! as its command has them. The attempt's cgroups include the one that denies it other GPUs.

use std::{
    ffi::{CStr, CString, OsString},
    io,
    os::unix::{ffi::OsStringExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::Arc,
};

use tidegate_keeper::join_command;
use tidegate_os::procfs::{self, ProcfsProcess};
use tidegate_os::{
    env_vars, program::IN_CONTAINER, sandbox::Sandbox, search_path::shell_program, unix_user::RunUser,
};
use tidegate_wire::enter::EnterCommand;

use super::protocol::EnterRequest;
use crate::container::Container;

/// The reason why a command cannot be started alongside the command of a run.
#[derive(Debug, thiserror::Error)]
pub(super) enum SurroundingsError {
    #[error("the run has just ended")]
    Ended,
    #[error("the run's programs have overwritten their environment variables, so they are not known")]
    VariablesOverwritten,
    #[error("cannot {0}: {1}")]
    Step(&'static str, io::Error),
}

#[derive(Debug)]
pub(super) struct Surroundings {
    /// The command of the attempt.
    pub(super) command: ProcfsProcess,
    user: RunUser,
    variables: Vec<(OsString, OsString)>,
    folder: PathBuf,
    container: Option<Arc<Container>>,
    sandbox: Option<Box<Sandbox>>,
}

impl Surroundings {
    /// Moves this process, which has one thread, into the surroundings of an attempt.
    ///
    /// # Errors
    ///
    /// Why that is not possible, for people.
    pub(super) fn enter(entry: &EnterRequest) -> Result<Surroundings, SurroundingsError> {
        let command = procfs::process(entry.pid);
        let command =
            command.filter(|command| command.parent == entry.keeper).ok_or(SurroundingsError::Ended)?;
        // Check the container first: while it is still being set up, the command has the keeper's privileges, which
        // must not be copied.
        let container = Container::of(command.pid)
            .map_err(|error| SurroundingsError::Step("find out whether the run is in a container", error))?;
        let mut variables = read_variables(command.pid, entry.fence)?;
        let user = RunUser::from_process(command.pid)
            .map_err(|error| SurroundingsError::Step("find out the run's user", error))?;
        join_command(command.pid, entry.keeper)
            .map_err(|error| SurroundingsError::Step("enter the run's limits", error))?;
        // Copy the run's rlimits on a best-effort basis. The cgroup's limits apply in any case.
        user.take_limits();
        let folder = move_to_session_home(&mut variables).unwrap_or_else(|| entry.folder.clone());
        let container = container.map(Arc::new);
        let entered =
            Surroundings { command, user, variables, folder, container, sandbox: entry.sandbox.clone() };
        // Check again: if the run has ended meanwhile, its cgroup may belong to another run.
        if entered.is_running() { Ok(entered) } else { Err(SurroundingsError::Ended) }
    }

    /// Returns `true` if the attempt's command is still running.
    pub(super) fn is_running(&self) -> bool {
        let same = |now: &ProcfsProcess| now.started_boot_us == self.command.started_boot_us && !now.zombie;
        procfs::process(self.command.pid).as_ref().is_some_and(same)
    }

    /// Spawns `command` in these surroundings, in a session of its own, with the standard input and outputs of this
    /// process. `terminal` is the value of `TERM` if they are a terminal.
    pub(super) fn start(&self, command: &EnterCommand, terminal: Option<&str>) -> io::Result<Child> {
        let mut starting = match (command, self.container.as_ref().filter(|container| container.has_image)) {
            (EnterCommand::Shell, None) => Command::new(shell_program()),
            (EnterCommand::Shell, Some(container)) => Command::new(container.shell()),
            (EnterCommand::Program(args), _) => with_arguments(args)?,
            (EnterCommand::Tidegate(arguments), None) => own_program(arguments),
            (EnterCommand::Tidegate(arguments), Some(_)) => program_at(IN_CONTAINER, arguments),
        };
        starting.env_clear().envs(self.variables.iter().cloned()).current_dir(&self.folder);
        if let Some(name) = terminal {
            starting.env(env_vars::TERM, name);
        }
        let user = self.user.clone();
        let container = self.container.clone();
        let folder = CString::new(self.folder.clone().into_os_string().into_vec())?;
        let has_terminal = terminal.is_some();
        let sandbox = self.sandbox.as_deref().map(Sandbox::prepare_joining).transpose()?;
        let begin = move || {
            begin_session(has_terminal)?;
            take_rights(&user, container.as_deref(), &folder)?;
            sandbox.as_ref().map_or(Ok(()), |sandbox| sandbox.enter())
        };
        // SAFETY: the closure makes only system calls, on values that were prepared before the fork.
        unsafe { starting.pre_exec(begin) };
        starting.spawn()
    }
}

/// Returns a `Command` that runs this program with `arguments`, even if the program's file was replaced or deleted.
pub(super) fn own_program(arguments: &[String]) -> Command {
    let is_contained = Path::new(IN_CONTAINER).exists();
    program_at(if is_contained { IN_CONTAINER } else { "/proc/self/exe" }, arguments)
}

fn program_at(path: &str, arguments: &[String]) -> Command {
    let mut command = Command::new(path);
    command.arg0("tidegate").args(arguments);
    command
}

fn with_arguments(args: &[String]) -> io::Result<Command> {
    let Some((program, arguments)) = args.split_first().filter(|(program, _)| !program.is_empty()) else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the command has no program"));
    };
    let mut command = Command::new(program);
    command.args(arguments);
    Ok(command)
}

/// Starts a new session, and makes standard input its controlling terminal if `has_terminal` is set. Runs in a newly
/// forked process.
pub(crate) fn begin_session(has_terminal: bool) -> io::Result<()> {
    rustix::process::setsid()?;
    if has_terminal {
        rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())?;
    }
    Ok(())
}

/// Returns the environment variables that the process `command` was started with. A program can overwrite its own, as
/// some do to set a title. In that case the variables of one of its descendants are used.
fn read_variables(command: i32, fence: u64) -> Result<Vec<(OsString, OsString)>, SurroundingsError> {
    let fence = fence.to_string();
    let mut tree = vec![command];
    procfs::add_descendants(&mut tree, &procfs::list_processes().unwrap_or_default());
    let mut all = tree.into_iter().filter_map(|pid| procfs::read_environment(pid).ok());
    all.find(|variables| procfs::find_variable(variables, env_vars::TIDEGATE_FENCE) == Some(fence.as_str()))
        .ok_or(SurroundingsError::VariablesOverwritten)
}

/// If `variables` are those of a session, makes its directory their `PWD`, and returns that directory.
fn move_to_session_home(variables: &mut Vec<(OsString, OsString)>) -> Option<PathBuf> {
    let find =
        |wanted: &str| variables.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.clone());
    find(env_vars::TIDEGATE_SESSION_HOME)?;
    let directory = find(env_vars::TIDEGATE_CHECKPOINT_DIR)?;
    variables.retain(|(name, _)| name != env_vars::PWD);
    variables.push((env_vars::PWD.into(), directory.clone()));
    Some(directory.into())
}

/// Switches to the rights of the run's user, in `folder` of its `container` if it has one. Runs in a newly forked process.
fn take_rights(user: &RunUser, container: Option<&Container>, folder: &CStr) -> io::Result<()> {
    // SAFETY: these are plain system calls that take no pointers.
    unsafe {
        let is_other = libc::geteuid() != user.user || libc::getegid() != user.group;
        if is_other {
            // The new user must be able to open its terminal by name.
            libc::fchown(0, user.user, user.group);
        }
        match container {
            Some(container) => container.enter(folder, user)?,
            None if is_other => user.take_rights()?,
            None => {}
        }
        // Kill the command if its parent dies.
        libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use super::*;

    /// A command as the keeper starts it; this process stands for the keeper.
    fn attempt(script: &str) -> (Child, EnterRequest) {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]).env_clear().envs([("TIDEGATE_FENCE", "7"), ("MODEL", "a b")]);
        let child = command.stdin(Stdio::piped()).spawn().unwrap();
        let entry = EnterRequest {
            fence: 7,
            pid: child.id().cast_signed(),
            keeper: std::process::id().cast_signed(),
            folder: "/".into(),
            command: EnterCommand::Shell,
            terminal: None,
            sandbox: None,
        };
        (child, entry)
    }

    #[test]
    fn entering_a_run_inherits_its_variables_and_fails_after_it_ends() {
        let (mut run, entry) = attempt("read line");
        let entered = Surroundings::enter(&entry).unwrap();
        assert!(entered.variables.contains(&("MODEL".into(), "a b".into())), "{entered:?}");
        assert_eq!(entered.user, RunUser::from_process(entry.keeper).unwrap());
        assert!(
            Surroundings::enter(&EnterRequest { fence: 8, ..entry }).is_err(),
            "another run has this process"
        );
        drop(run.stdin.take());
        run.wait().unwrap();
        assert!(!entered.is_running());
    }

    #[test]
    fn entering_a_process_that_is_not_a_run_fails() {
        let (mut run, entry) = attempt("read line");
        let error = Surroundings::enter(&EnterRequest { keeper: 1, ..entry }).unwrap_err();
        assert!(matches!(error, SurroundingsError::Ended), "{error}");
        drop(run.stdin.take());
        run.wait().unwrap();
    }
}
