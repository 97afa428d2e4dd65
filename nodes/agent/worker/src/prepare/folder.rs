//! Makes the attempt's folder, and the order to start its command.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use rustix::process::{Resource, getrlimit};
use tidegate_keeper::{
    protocol::{CgroupLimits, StartRequest, ToKeeper},
    strict_script::ScriptOutcome,
};
use tidegate_launch::ranks::{RanksFiles, RanksPlan};
use tidegate_os::{env_vars, program::IN_CONTAINER, unix_user::UnixAccount};
use tidegate_spec::{ContainerOptions, UnknownContainerOption};
use tidegate_types::{
    message::{Assignment, End},
    resources::{Resources, is_plain_share},
};
use tidegate_wire::bulk::SecretText;
use tidegate_wire::note::Note;

use super::{
    AttemptInputs, FetchedContents, Preparer,
    contents::{FolderFailure, folder_failure},
    input_paths::place_inputs,
    own_packages::add_own_package,
    record,
};
use crate::{
    attempts::{AttemptRecord, Prepared},
    checkpoint::{CHECKPOINT_PATH, CheckpointPlace, remove_saves_from_code},
    config::Capacity,
    environments::ChosenEnvironment,
    folder::{AttemptFolder, DiskSpace, SharedInputs, make},
    job::{JobPlan, command_line, ranks_plan, shell_line, system_command_line, variables},
};

/// The maximum size of one argument or variable, in bytes. The system accepts up to 128 KiB including the final NUL.
const ARGUMENT_MAX_BYTES: usize = (128 << 10) - 1;

/// What the command line and the variables of an attempt are made from.
#[derive(Clone, Copy)]
pub(super) struct CommandSources<'a> {
    pub(super) assignment: &'a Assignment,
    pub(super) job: &'a JobPlan,
    pub(super) chosen: &'a ChosenEnvironment,
    pub(super) folder: &'a AttemptFolder,
    /// The paths of the inputs, the outputs in datastores, the mounts and the checkpoint directory.
    paths: &'a [(String, String)],
    /// The save that the command is told to resume from.
    save: Option<&'a Path>,
}

/// The paths outside its own folder that an attempt gets: its data, a shared checkpoint directory and its user's cache.
#[derive(Clone, Copy)]
pub(super) struct GivenPaths<'a> {
    pub(super) read_only: &'a [PathBuf],
    pub(super) writable: &'a [PathBuf],
}

impl Preparer {
    /// Makes an attempt's folder, with the record that a later agent needs. Blocks.
    pub(super) fn make(
        &self,
        assignment: &Assignment,
        job: &JobPlan,
        gathered: &AttemptInputs,
    ) -> Result<Prepared, FolderFailure> {
        let AttemptInputs { chosen, contents, gang_key, data, checkpoint, .. } = gathered;
        self.node.ensure_link().map_err(|error| folder_failure(self.node.root(), &error))?;
        self.check_resources(assignment)?;
        self.base.gpus().check_foreign_use(assignment)?;
        let account = self.tenants.find(assignment)?;
        let folder = self.node.new_attempt(assignment.fence, account.is_some());
        let in_folder = |error: io::Error| folder_failure(folder.root(), &error);
        self.create_with_code(&folder, assignment, job, contents)?;
        if !self.environments.note_use(chosen, folder.root()).map_err(in_folder)? {
            return Err(FolderFailure::Dropped);
        }
        let mut paths = write_inputs(self, job, contents, &folder, account.as_deref())?;
        paths.extend(data.paths.iter().cloned());
        place_inputs(job, &folder, &paths)?;
        make_outputs(job, &folder).map_err(in_folder)?;
        let has_image = chosen.image.is_some();
        let mut record = record(assignment, &job.outputs, chosen);
        add_job_keys(&mut record, job, assignment);
        let place = checkpoint.install(self, job, &record, &folder, has_image, account.as_deref())?;
        self.api.prepare_texts(assignment.fence, &folder, &job.spec.tidegate).map_err(in_folder)?;
        paths.push((CHECKPOINT_PATH.to_owned(), place.path.display().to_string()));
        let layered =
            self.environments.with_layer(chosen, folder.files(), account.as_deref()).map_err(in_folder)?;
        let chosen = layered.as_ref().unwrap_or(chosen);
        let widened = self.with_whole_machine(assignment, job);
        let usable = widened.as_ref().unwrap_or(assignment);
        let isolated = self.with_own_gpus(usable, account.as_deref());
        let usable = isolated.as_ref().unwrap_or(usable);
        let save = checkpoint.locate_resumed_save(&folder, &place);
        let sources = CommandSources {
            assignment: usable,
            job,
            chosen,
            folder: &folder,
            paths: &paths,
            save: save.as_deref(),
        };
        let mut start = self.start_request(sources, gathered, account.as_deref())?;
        self.api.add_variables(&mut start.env, assignment, &job.spec.command, &start.cwd);
        enter_stable_path(&mut start, &place);
        check(&start)?;
        let key = gang_key.as_ref().map(|SecretText(key)| key.clone());
        if let Some(plan) = ranks_plan(usable, job, &start.argv, key) {
            start.argv = self.prepare_launcher(&folder, &plan, has_image).map_err(in_folder)?;
        }
        add_preparation(&mut start, sources)?;
        self.add_activation(&mut start, sources)?;
        let not_installed = add_own_package(&mut start, chosen, &folder)?;
        let start = self.build_order(sources, start, account.as_deref(), gathered, &place)?;
        let details = [not_installed.filter(|_| job.code.is_some()), self.base.warning(assignment)];
        record.add_notes(details.into_iter().flatten().map(Note::detail).chain(checkpoint.notes().to_vec()));
        record.add_notes(self.base.gpus().describe_slices(assignment.devices));
        record.checkpoint_caveat = place.caveat;
        record.has_lent_directory = place.is_lent;
        record.stable_work = place.work;
        record.prepared_at = Some(SystemTime::now());
        folder.write_record(&record).map_err(in_folder)?;
        tracing::debug!(directory = %folder.root().display(), environment = %chosen.name, "the attempt is prepared");
        Ok(Prepared { start: Arc::new(start), record: Arc::new(record) })
    }

    /// Returns the keeper's order to execute `start` with the user, the image, the mounts and the GPUs of its attempt.
    fn build_order(
        &self,
        sources: CommandSources<'_>,
        mut start: StartRequest,
        account: Option<&UnixAccount>,
        AttemptInputs { secrets, shell, data, .. }: &AttemptInputs,
        place: &CheckpointPlace,
    ) -> Result<ToKeeper, FolderFailure> {
        let CommandSources { assignment, job, chosen, folder, paths, .. } = sources;
        let in_folder = |error: io::Error| folder_failure(folder.root(), &error);
        let cache = self.add_user_cache(&mut start, sources, account).map_err(in_folder)?;
        let writable: Vec<PathBuf> =
            data.writable.iter().chain(&place.shared).cloned().chain(cache).collect();
        let given = GivenPaths { read_only: &data.read_only, writable: &writable };
        let mut sandbox = self.build_sandbox(sources, account, given).map_err(in_folder)?;
        let order = match (&chosen.image, account) {
            (Some(_), _) => self.contain(sources, start, account, sandbox.take(), given, place)?,
            (None, None) => ToKeeper::Start(start),
            (None, Some(account)) => self.hand_over(account, start, folder, chosen, sandbox.as_ref())?,
        };
        let mut order = self.with_mounts(order, sources, account, &mut sandbox, place)?;
        secrets.mask_in_logs(&mut order, &job.spec, shell, paths);
        let order = self.isolate(order, assignment)?;
        Ok(match sandbox {
            Some(sandbox) => order.put_into(sandbox),
            None => order,
        })
    }

    /// Creates an attempt's folder, with the job's code if it has any.
    fn create_with_code(
        &self,
        folder: &AttemptFolder,
        assignment: &Assignment,
        job: &JobPlan,
        contents: &FetchedContents,
    ) -> Result<(), FolderFailure> {
        let in_folder = |error: io::Error| folder_failure(folder.root(), &error);
        let keys = &job.spec.tidegate;
        // A spare folder must stay as it was made until its command starts.
        let adds_files = !keys.input_paths.is_empty()
            || keys.checkpoint_dir.is_some()
            || !keys.metric_patterns.is_empty()
            || keys.metric_file.is_some();
        if job.code.is_none() && adds_files {
            return folder.make().and_then(|()| folder.make_kept()).map_err(in_folder);
        }
        let Some(code) = job.code else { return self.node.make(folder).map_err(in_folder) };
        folder.make().map_err(in_folder)?;
        let times = assignment.settings.code_times.map(Into::into);
        contents.write_code(code, times, job.spec.git_version.as_deref(), folder)?;
        if let Some(path) = &job.spec.tidegate.checkpoint_dir {
            remove_saves_from_code(folder, path).map_err(in_folder)?;
        }
        if let Some(name) = &job.spec.shell.directory_name {
            folder.link_directory_name(name).map_err(in_folder)?;
        }
        folder.make_kept().map_err(in_folder)
    }

    /// Adds to the order `start` the GPU devices that the attempt must not open, if its pool has `isolate_gpus`.
    fn isolate(&self, start: ToKeeper, assignment: &Assignment) -> Result<ToKeeper, End> {
        if !assignment.gpu_policy.is_isolated {
            return Ok(start);
        }
        let denied = self.base.gpus().list_denied_files(assignment.devices).map_err(|error| End::System {
            reason: format!("the pool has `isolate_gpus`, but this node cannot isolate the run: {error}"),
        })?;
        Ok(start.deny_devices(denied))
    }

    /// Returns the assignment widened to all cores and memory, if the run names no amounts and shares the server's
    /// machine. Returns `None` otherwise.
    fn with_whole_machine(&self, assignment: &Assignment, job: &JobPlan) -> Option<Assignment> {
        let Capacity { vcpu, memory_mib, .. } = self.config.capacity;
        let resources = Resources { vcpu, memory_mib, ..assignment.resources };
        let names_amounts = job
            .spec
            .resources
            .as_ref()
            .is_some_and(|requested| requested.is_part_of_node() && !requested.only_declines_gpus());
        (!names_amounts && is_plain_share(&assignment.resources, &resources))
            .then(|| Assignment { resources, ..assignment.clone() })
    }

    /// Writes `plan` to the attempt's folder, and returns the command line that starts the launcher of a distributed
    /// run in place of the run's own command.
    fn prepare_launcher(
        &self,
        folder: &AttemptFolder,
        plan: &RanksPlan,
        in_container: bool,
    ) -> io::Result<Vec<String>> {
        let files = RanksFiles::new(folder.files());
        files.write_plan(plan)?;
        let program = if in_container {
            IN_CONTAINER.to_owned()
        } else {
            self.node.programs().join("tidegate").display().to_string()
        };
        Ok(vec![program, "ranks".to_owned(), "run".to_owned(), files.plan().display().to_string()])
    }

    fn check_resources(&self, assignment: &Assignment) -> Result<(), End> {
        let root = self.node.root();
        let disk_space = DiskSpace::of(root).map_err(|error| End::System {
            reason: format!("cannot check the disk of {}: {error}", root.display()),
        })?;
        if disk_space.is_less_than(self.config.keep_free_mib << 20) || disk_space.is_exhausted() {
            let min_free_mib = self.config.keep_free_mib;
            return Err(End::System {
                reason: format!(
                    "{disk_space}, but {min_free_mib} MiB must stay free: no run can start there"
                ),
            });
        }
        let Capacity { vcpu, memory_mib, gpu_milli } = self.config.capacity;
        let offered = Resources { vcpu, memory_mib, gpu_milli };
        if !offered.fits(&assignment.resources) {
            let reason = format!("the run needs {}, but this node offers {offered}", assignment.resources);
            return Err(End::System { reason });
        }
        Ok(())
    }

    fn start_request(
        &self,
        sources: CommandSources<'_>,
        AttemptInputs { secrets, shell, .. }: &AttemptInputs,
        account: Option<&UnixAccount>,
    ) -> Result<StartRequest, End> {
        let CommandSources { assignment, job, chosen, folder, paths, save } = sources;
        let command = job
            .render_command(&assignment.run, folder, paths, save)
            .map_err(|error| End::CannotStart { reason: error.to_string() })?;
        let path = shell.path(self.base.path());
        let of_account: Vec<(String, String)> =
            account.into_iter().flat_map(UnixAccount::variables).collect();
        let home = of_account.iter().find(|(name, _)| name == env_vars::HOME).map(|(_, home)| home.as_str());
        // Pass the agent's CA certificate paths only if the run can read them. An image or another user may not, and
        // would then trust no server.
        let can_read =
            |path: &str| account.is_none() || path.starts_with("/etc/") || path.starts_with("/usr/");
        let certificates =
            self.base.certificates().iter().filter(|(_, path)| chosen.image.is_none() && can_read(path));
        let mut environment: Vec<_> = certificates.cloned().collect();
        environment.extend(shell.variables(&path, home.or(self.base.home())));
        match &chosen.image {
            None => environment.extend(chosen.variables(&path).into_iter().chain(of_account)),
            Some(image) => environment.extend(image.variables(|path| chosen.variables(path), account)),
        }
        environment.extend(parse_container_options(job)?.variables);
        let expand = |name: &str, part: &str| job.render_variable(name, part, &assignment.run, folder, paths);
        let job_variables = secrets.fill(&job.spec, expand)?;
        let env = variables(&self.base, assignment, job, folder, paths, &environment, &job_variables);
        let cwd = folder.work();
        let argv = match (&chosen.image, account) {
            (Some(image), _) => image.command_line(&command)?,
            (None, None) if job.spec.tidegate.data.is_none() => command_line(&command, &env, &cwd),
            (None, Some(UnixAccount { tenant: Some(_), .. })) => system_command_line(&command, &env),
            // Let a shell resolve the program: the agent cannot tell what another user may execute, and never looks
            // inside mounts.
            (None, _) => shell_line(&command),
        };
        Ok(StartRequest {
            fence: assignment.fence.0,
            argv,
            env,
            cwd,
            stdout: folder.stdout(),
            stderr: folder.stderr(),
            limits: limits(&assignment.resources),
            timeout_ms: job.timeout_ms(assignment),
            grace_ms: assignment.grace.0,
            log_limit_bytes: self.environments.live().log_limit_bytes,
            is_leased: assignment.is_leased,
        })
    }
}

/// Lets the command know its working directory by the stable path.
fn enter_stable_path(start: &mut StartRequest, place: &CheckpointPlace) {
    let Some(work) = &place.work else { return };
    start.env.set(env_vars::PWD, work.to_string_lossy());
    // No link leads from the attempt's folder to a lent directory yet.
    if place.is_lent {
        start.cwd.clone_from(work);
        let request = tidegate_keeper::checkpoint_request(work);
        start.env.set(env_vars::TIDEGATE_CHECKPOINT_REQUEST, request.to_string_lossy());
    }
}

/// Adds what a later agent must know of the job to an attempt's record.
fn add_job_keys(record: &mut AttemptRecord, job: &JobPlan, assignment: &Assignment) {
    record.stall_ignores_output = job.spec.tidegate.stall_ignores_output == Some(true);
    record.has_default_grace = job.spec.tidegate.grace_period.is_none();
    record.checkpoint_dir.clone_from(&job.spec.tidegate.checkpoint_dir);
    record.scratch.clone_from(&job.spec.tidegate.scratch);
    record.has_code_files = job.code.is_some() || !job.spec.tidegate.input_paths.is_empty();
    record.purpose = Some(crate::stalls::resolve_watched_purpose(&job.spec, assignment));
}

/// Puts the job's preparation in front of its command.
fn add_preparation(start: &mut StartRequest, sources: CommandSources<'_>) -> Result<(), FolderFailure> {
    let CommandSources { assignment, job, chosen, folder, paths, .. } = sources;
    let script = job.render_preparation(&assignment.run, folder, paths);
    let Some(script) = script.map_err(|error| End::CannotStart { reason: error.to_string() })? else {
        return Ok(());
    };
    let outcome = ScriptOutcome::of_preparation(&folder.work());
    outcome.begin().map_err(|error| folder_failure(folder.root(), &error))?;
    if let Some(seconds) = job.spec.bound_preparation(assignment.settings.preparation_limit) {
        start.env.set(env_vars::TIDEGATE_PREPARE_TIMEOUT, seconds.to_string());
    }
    start.argv = outcome.line(&script, std::mem::take(&mut start.argv));
    if let Some(image) = &chosen.image {
        start.argv[0] = image.find_shell()?.to_owned();
    }
    Ok(check(start)?)
}

fn write_inputs(
    preparer: &Preparer,
    job: &JobPlan,
    contents: &FetchedContents,
    folder: &AttemptFolder,
    account: Option<&UnixAccount>,
) -> Result<Vec<(String, String)>, FolderFailure> {
    if job.inputs.is_empty() {
        return Ok(Vec::new());
    }
    let place = folder.files().join("inputs");
    make(&place).map_err(|error| folder_failure(&place, &error))?;
    let mut shared = SharedInputs::default();
    let mut paths = Vec::new();
    // A run with the agent's id could change the cache, and so the inputs of other users, through a hard link.
    let needs_copies = preparer.is_root || account.is_some();
    for input in &job.inputs {
        paths.push((input.name.clone(), contents.write_input(input, folder, needs_copies, &mut shared)?));
    }
    shared.write(folder).map_err(|error| folder_failure(folder.root(), &error))?;
    Ok(paths)
}

fn make_outputs(job: &JobPlan, folder: &AttemptFolder) -> io::Result<()> {
    if job.outputs.is_empty() {
        return Ok(());
    }
    make(&folder.files().join("named"))?;
    job.outputs
        .iter()
        .filter(|output| !output.is_remote)
        .try_for_each(|output| make(&folder.output(&output.name)))
}

/// Parses the container options that the job specifies.
pub(super) fn parse_container_options(job: &JobPlan) -> Result<ContainerOptions, End> {
    let options = job.spec.resources.as_ref().map(ContainerOptions::of).transpose();
    let refuse = |unknown: UnknownContainerOption| End::CannotStart {
        reason: format!(
            "`{}` of the job has something that this node does not know: {}",
            unknown.key, unknown.what
        ),
    };
    Ok(options.map_err(refuse)?.unwrap_or_default())
}

/// Returns the cgroup limits for `resources`. A resource that the run did not request is not limited.
fn limits(resources: &Resources) -> CgroupLimits {
    CgroupLimits {
        cpu_milli: (resources.vcpu > 0).then(|| resources.vcpu.saturating_mul(1000)),
        memory_bytes: (resources.memory_mib > 0).then(|| resources.memory_mib.saturating_mul(1 << 20)),
        pids: None,
    }
}

/// Rejects a command line or variables that the system would refuse, with a clearer message than the system's.
fn check(start: &StartRequest) -> Result<(), End> {
    let mut named = start.argv.iter().map(|arg| ("the command", arg.as_str())).chain(start.env.iter());
    if let Some((what, _)) = named.find(|(_, text)| text.contains('\0')) {
        let reason =
            format!("{what} contains a zero byte, which no program can receive: write `\\\\0` for `\\0`");
        return Err(End::CannotStart { reason });
    }
    check_size(start)
}

fn check_size(start: &StartRequest) -> Result<(), End> {
    let variables = start.env.iter().map(|(name, value)| name.len() + 1 + value.len());
    let sizes: Vec<usize> = start.argv.iter().map(String::len).chain(variables).collect();
    // Each string also takes a trailing NUL and an 8-byte pointer.
    let all: usize = sizes.iter().map(|size| size + 9).sum();
    if all <= ARGUMENT_MAX_BYTES {
        return Ok(());
    }
    let largest = sizes.into_iter().max().unwrap_or(0);
    // Linux allows a quarter of the stack limit in total, and at least one full argument. More than 2 MiB would not fit into
    // an order to the keeper.
    let stack = getrlimit(Resource::Stack).current.and_then(|bytes| usize::try_from(bytes).ok());
    let max_bytes = (stack.unwrap_or(usize::MAX) / 4).clamp(ARGUMENT_MAX_BYTES + 1, 2 << 20);
    if largest > ARGUMENT_MAX_BYTES || all > max_bytes {
        return Err(End::CannotStart {
            reason: format!(
                "the command is too long for the system: it and its environment variables have {all} bytes, the longest of \
                 them {largest}, but the node accepts only {max_bytes} and {ARGUMENT_MAX_BYTES}: put long texts into a file"
            ),
        });
    }
    Ok(())
}
