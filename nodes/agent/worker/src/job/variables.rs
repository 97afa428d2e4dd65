//! The environment variables of a command. Of the agent's own environment, it gets only the variables named here.

use std::path::Path;
use tidegate_keeper::variables::CommandVariables;
use tidegate_os::env_vars;
use tidegate_spec::Distribution;
use tidegate_types::message::Assignment;

use super::{JobPlan, defaults, gang, ranks};
use crate::{
    checkpoint::CHECKPOINT_PATH,
    data::MOUNTS,
    folder::AttemptFolder,
    gpus::{GpuNaming, NodeGpus},
    machine::LIMITING,
};

/// The agent's variables that commands get. Tokens and the like stay with the agent.
const PASSED: [&str; 7] = [
    env_vars::HOME,
    env_vars::LANG,
    env_vars::LC_ALL,
    env_vars::USER,
    env_vars::LOGNAME,
    env_vars::SHELL,
    env_vars::TZ,
];
/// The agent's variables that name the CAs which its machine trusts.
const CERTIFICATES: [&str; 4] =
    [env_vars::SSL_CERT_FILE, env_vars::SSL_CERT_DIR, env_vars::REQUESTS_CA_BUNDLE, env_vars::CURL_CA_BUNDLE];
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The variables that are the same for all commands of the node.
#[derive(Debug, Clone)]
pub(crate) struct NodeVariables {
    variables: CommandVariables,
    certificates: Vec<(String, String)>,
    /// The number of CPU cores of the machine.
    cores: u32,
    gpus: NodeGpus,
}

impl NodeVariables {
    /// Reads the variables that commands get from this process, and adds `more` and the node's own. `programs` comes last in
    /// the `PATH`. Call this once.
    pub(crate) fn read(node: u64, more: Vec<(String, String)>, programs: &Path, gpus: NodeGpus) -> Self {
        let mut all = CommandVariables::default();
        all.set(env_vars::HOME, "/");
        all.set(env_vars::LANG, "C.UTF-8");
        for name in PASSED {
            // Skip values that are not UTF-8, which are rare and cannot be sent to the keeper.
            if let Ok(value) = std::env::var(name) {
                all.set(name, value);
            }
        }
        let path = std::env::var(env_vars::PATH).unwrap_or_else(|_| DEFAULT_PATH.to_owned());
        all.set(env_vars::PATH, path);
        for (name, value) in more {
            all.set(&name, value);
        }
        all.set(env_vars::TIDEGATE_NODE, node.to_string());
        let path = format!("{}:{}", all.get(env_vars::PATH).unwrap_or(DEFAULT_PATH), programs.display());
        all.set(env_vars::PATH, path);
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
        let certificates = CERTIFICATES.into_iter().filter(|name| all.get(name).is_none());
        let certificates =
            certificates.filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?))).collect();
        Self { variables: all, certificates, cores: u32::try_from(cores).unwrap_or(u32::MAX), gpus }
    }

    /// Returns a warning if the attempt uses GPUs and the machine has fewer GPUs than the node offers.
    pub(crate) fn warning(&self, assignment: &Assignment) -> Option<String> {
        assignment.devices.iter().next().and_then(|_| self.gpus.warning())
    }

    pub(crate) fn gpus(&self) -> &NodeGpus {
        &self.gpus
    }

    /// Returns the agent's certificate variables, unless all commands get them anyway.
    pub(crate) fn certificates(&self) -> &[(String, String)] {
        &self.certificates
    }

    pub(crate) fn home(&self) -> Option<&str> {
        self.variables.get(env_vars::HOME)
    }

    /// Returns the node's own `PATH`.
    pub(crate) fn path(&self) -> &str {
        self.variables.get(env_vars::PATH).unwrap_or(DEFAULT_PATH)
    }
}

/// Returns all environment variables of an attempt's command. `paths` has the paths of its inputs, `environment` the
/// variables that its environment adds, and `job_variables` those of the job, with their expressions expanded.
pub(crate) fn variables(
    base: &NodeVariables,
    assignment: &Assignment,
    job: &JobPlan,
    folder: &AttemptFolder,
    paths: &[(String, String)],
    environment: &[(String, String)],
    job_variables: &[(String, String)],
) -> CommandVariables {
    let mut all = CommandVariables::from_iter(base.variables.iter());
    for (name, value) in environment {
        all.set(name, value);
    }
    // Shells report `PWD` as the working directory, and it may have fewer special characters than the resolved path.
    all.set(env_vars::PWD, folder.work().to_string_lossy());
    let temporary = folder.temporary_link().unwrap_or_else(|| {
        tracing::warn!(
            "cannot make a link in /tmp or /var/tmp: the run's TMPDIR may be too long for Unix sockets"
        );
        folder.temporary()
    });
    all.set(env_vars::TMPDIR, temporary.to_string_lossy());
    set_contract_paths(&mut all, folder, paths);
    if job.spec.program.is_session() {
        set_session_home(&mut all, base);
    }
    set_identity(&mut all, assignment);
    if job.spec.is_array_of_one {
        set_array_position(&mut all, assignment);
    }
    if let Some((index, value)) = job.spec.tidegate.find_array_element(assignment.slot.element) {
        let count = job.spec.tidegate.whole_array.as_ref().map_or(assignment.count, |whole| whole.count());
        all.set(env_vars::TIDEGATE_ARRAY_INDEX, index.to_string());
        all.set(env_vars::TIDEGATE_ARRAY_VALUE, value);
        all.set(env_vars::TIDEGATE_ARRAY_COUNT, count.to_string());
    }
    let distribution = job.spec.distribution.as_ref();
    if let Some(gang) = &assignment.gang {
        for (name, value) in gang::variables(gang, assignment.slot.element, distribution) {
            all.set(name, value);
        }
    } else if let Some(distribution) = distribution {
        for (name, value) in distribution.single_process_variables(ranks::find_free_port(assignment)) {
            all.set(name, value);
        }
    } else {
        for (name, value) in
            gang::list_lone_variables(&job.spec.command, || ranks::find_free_port(assignment))
        {
            all.set(name, value);
        }
    }
    set_data_paths(&mut all, job, folder, paths);
    for (name, value) in job_variables {
        set_with_previous(&mut all, name, value);
    }
    set_gpus(&mut all, &base.gpus, assignment, job, job_variables);
    let tasks =
        job.spec.tidegate.slurm.as_ref().map_or(1, |slurm| slurm.tasks_on(0, job.spec.instance_count()));
    let processes = distribution.map_or(tasks, Distribution::processes_per_instance);
    set_defaults(&mut all, defaults::variables(assignment.resources.vcpu, base.cores, processes));
    all
}

/// Sets the variables that make a command's GPUs visible to it. The job's own variables select among those GPUs.
fn set_gpus(
    all: &mut CommandVariables,
    gpus: &NodeGpus,
    assignment: &Assignment,
    job: &JobPlan,
    job_variables: &[(String, String)],
) {
    let policy = &assignment.gpu_policy;
    gpus.mark_held(assignment.devices);
    let only_variable = job.spec.tidegate.gpu_variable.as_deref().or(policy.variable.as_deref());
    let of_job =
        |name: &str| job_variables.iter().find(|(known, _)| known == name).map(|(_, value)| value.clone());
    let chosen = gpus.variables(
        assignment.devices,
        GpuNaming { is_isolated: policy.is_isolated, only_variable },
        of_job,
    );
    // Remove the other GPU visibility variables set by the node or the job, which would narrow the selection a second
    // time.
    if chosen.iter().any(|(name, _)| Some(*name) == only_variable) {
        *all = all.iter().filter(|(name, _)| !LIMITING.contains(name)).collect();
    }
    for (name, value) in chosen {
        all.set(name, value);
    }
}

fn set_defaults(all: &mut CommandVariables, others: impl Iterator<Item = (&'static str, String)>) {
    for (name, value) in defaults::follow_stated_threads(all).into_iter().chain(others) {
        if all.get(name).is_none() {
            all.set(name, value);
        }
    }
}

fn set_contract_paths(all: &mut CommandVariables, folder: &AttemptFolder, paths: &[(String, String)]) {
    let lasting = paths.iter().find(|(key, _)| key == CHECKPOINT_PATH);
    for (name, place) in [
        (
            env_vars::TIDEGATE_CHECKPOINT_DIR,
            lasting.map_or_else(|| folder.checkpoint(), |(_, path)| path.into()),
        ),
        (env_vars::TIDEGATE_CHECKPOINT_MARKER, folder.checkpoint_marker()),
        (env_vars::TIDEGATE_CHECKPOINT_REQUEST, tidegate_keeper::checkpoint_request(&folder.work())),
        (env_vars::TIDEGATE_NOTICE_FILE, folder.notice()),
        (env_vars::TIDEGATE_PROGRESS_FILE, folder.progress()),
    ] {
        all.set(name, place.to_string_lossy());
    }
}

/// Makes the session's directory its `~`, so that settings and histories are its owner's own, and are stored.
fn set_session_home(all: &mut CommandVariables, base: &NodeVariables) {
    let directory = all.get(env_vars::TIDEGATE_CHECKPOINT_DIR).unwrap_or_default().to_owned();
    let former = all.get(env_vars::HOME).unwrap_or_default().to_owned();
    let is_unix_home = former == directory || base.home() == Some(&directory);
    all.set(env_vars::TIDEGATE_SESSION_HOME, if is_unix_home { "unix" } else { "stored" });
    all.set(env_vars::HOME, &directory);

    // Installed packages would fill a stored home.
    if !is_unix_home && all.get(env_vars::PYTHONUSERBASE).is_none() {
        all.set(env_vars::PYTHONUSERBASE, Path::new(&former).join(".local").to_string_lossy());
    }
}

fn set_data_paths(
    all: &mut CommandVariables,
    job: &JobPlan,
    folder: &AttemptFolder,
    paths: &[(String, String)],
) {
    for name in job.spec.inputs.keys() {
        if let Some(text) = job.input_text(name, paths) {
            all.set(&format!("AZURE_ML_INPUT_{name}"), text);
        }
    }
    for output in &job.outputs {
        all.set(&format!("AZURE_ML_OUTPUT_{}", output.name), output.path(folder, paths).to_string_lossy());
    }
    if let Some((_, mounts)) = paths.iter().find(|(key, _)| key == MOUNTS) {
        for name in
            [env_vars::TIDEGATE_MOUNTS, env_vars::AZ_BATCHAI_MOUNT_ROOT, env_vars::AZ_BATCHAI_JOB_MOUNT_ROOT]
        {
            all.set(name, mounts);
        }
    }
}

fn set_identity(all: &mut CommandVariables, assignment: &Assignment) {
    let Assignment { run, workspace, slot, count, gang, .. } = assignment;
    // The members of a gang form one run, so they do not count as an array.
    let array = *count > 1 && gang.is_none();
    let rank = if gang.is_some() { slot.element } else { 0 };
    // Programs written for Azure ML expect each array element to have its own run id.
    all.set(env_vars::AZUREML_RUN_ID, if array { format!("{run}_{}", slot.element) } else { run.clone() });
    all.set(env_vars::AZUREML_ARM_WORKSPACE_NAME, workspace);
    all.set(env_vars::AZUREML_CR_NODE_RANK, rank.to_string());
    all.set(env_vars::TIDEGATE_RUN, run);
    all.set(env_vars::TIDEGATE_RUN_ID, slot.run.0.to_string());
    all.set(env_vars::TIDEGATE_WORKSPACE, workspace);
    all.set(env_vars::TIDEGATE_ATTEMPT, assignment.attempt.to_string());
    all.set(env_vars::TIDEGATE_FENCE, assignment.fence.0.to_string());
    if array {
        set_array_position(all, assignment);
    }
}

fn set_array_position(all: &mut CommandVariables, assignment: &Assignment) {
    all.set(env_vars::TIDEGATE_ARRAY_INDEX, assignment.slot.element.to_string());
    all.set(env_vars::TIDEGATE_ARRAY_VALUE, assignment.slot.element.to_string());
    all.set(env_vars::TIDEGATE_ARRAY_COUNT, assignment.count.to_string());
}

/// Sets the variable `name` to a list such as `/opt/bin:$PATH`, in which the variable's own name stands for its
/// previous value.
fn set_with_previous(all: &mut CommandVariables, name: &str, value: &str) {
    let own = [format!("${name}"), format!("${{{name}}}")];
    let previous = all.get(name).filter(|previous| !previous.is_empty());
    let parts = value
        .split(':')
        .filter_map(|part| if own.iter().any(|own| own == part) { previous } else { Some(part) });
    all.set(name, parts.collect::<Vec<_>>().join(":"));
}

#[cfg(test)]
mod tests {
    use tidegate_types::{gpus::Gpus, ids::Fence, message::Rendezvous};

    use super::*;
    use crate::folder::{WorkerFolder, assignment};

    fn all(body: &str, count: u32) -> std::collections::BTreeMap<String, String> {
        build_variables(body, count, |_| {})
    }

    fn build_variables(
        body: &str,
        count: u32,
        change: impl FnOnce(&mut Assignment),
    ) -> std::collections::BTreeMap<String, String> {
        let temp = tempfile::tempdir().unwrap();
        let node = WorkerFolder::open(temp.path()).unwrap();
        let job = JobPlan::read(body.as_bytes()).unwrap();
        let mut assignment = assignment(65537);
        assignment.count = count;
        assignment.slot.element = count - 1;
        change(&mut assignment);
        let environment = [("PATH".to_owned(), "/venv/bin:/bin".to_owned())];
        let base = NodeVariables::read(3, Vec::new(), Path::new("/node/bin"), NodeGpus::default());
        let of_job: Vec<_> = job
            .spec
            .environment_variables
            .iter()
            .map(|(name, value)| (name.clone(), value.to_text()))
            .collect();
        variables(&base, &assignment, &job, &node.attempt(Fence(1)), &[], &environment, &of_job)
            .iter()
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    #[test]
    fn a_command_gets_its_own_variables_and_none_of_the_agents() {
        let body = r#"{"command":"x","environment":"azureml:e","inputs":{"rate":1e-05},"outputs":{"m":null},
            "environment_variables":{"A":"1 2","LANG":"de"},"distribution":{"type":"pytorch"}}"#;
        let one = all(body, 1);
        for (name, value) in [
            ("PATH", "/venv/bin:/bin"),
            ("LANG", "de"),
            ("A", "1 2"),
            ("TIDEGATE_RUN", "train"),
            ("TIDEGATE_RUN_ID", "1"),
            ("TIDEGATE_NODE", "3"),
            ("TIDEGATE_FENCE", "65537"),
            ("TIDEGATE_ATTEMPT", "1"),
            ("AZUREML_RUN_ID", "train"),
            ("TIDEGATE_WORKSPACE", "main"),
            ("AZURE_ML_INPUT_rate", "1e-05"),
            ("RANK", "0"),
            ("WORLD_SIZE", "1"),
        ] {
            assert_eq!(one.get(name).map(String::as_str), Some(value), "{name}");
        }
        assert!(one["AZURE_ML_OUTPUT_m"].ends_with("/named/m"));
        assert!(one["TMPDIR"].ends_with("/tmp"));
        assert!(!one.contains_key("TIDEGATE_ARRAY_INDEX"));
        // Variables of the test process, such as cargo's, must not leak into the command.
        assert!(std::env::var_os("CARGO_MANIFEST_DIR").is_some() && !one.contains_key("CARGO_MANIFEST_DIR"));
        let array = all(body, 8);
        assert_eq!(
            (array["AZUREML_RUN_ID"].as_str(), array["TIDEGATE_ARRAY_INDEX"].as_str()),
            ("train_7", "7")
        );
        assert_eq!(array["TIDEGATE_ARRAY_COUNT"], "8");
    }

    #[test]
    fn variables_of_the_job_replace_the_defaults() {
        let defaults = all(r#"{"command":"x","environment":"azureml:e"}"#, 1);
        assert_eq!((defaults["PYTHONUNBUFFERED"].as_str(), defaults["MKL_NUM_THREADS"].as_str()), ("1", "1"));
        let set = r#"{"PYTHONUNBUFFERED":"","MKL_NUM_THREADS":7}"#;
        let own =
            all(&format!(r#"{{"command":"x","environment":"azureml:e","environment_variables":{set}}}"#), 1);
        assert_eq!((own["PYTHONUNBUFFERED"].as_str(), own["MKL_NUM_THREADS"].as_str()), ("", "7"));
    }

    #[test]
    fn explicit_thread_count_applies_to_all_numeric_libraries() {
        let set = all(
            r#"{"command":"x","environment":"azureml:e","environment_variables":{"OMP_NUM_THREADS":5}}"#,
            1,
        );
        assert_eq!(
            ["MKL_NUM_THREADS", "OPENBLAS_NUM_THREADS", "GOMAXPROCS"].map(|name| &set[name]),
            ["5", "5", "1"]
        );
    }

    #[test]
    fn single_instance_gets_the_rendezvous_variables_that_its_command_uses() {
        let body = r#"{"command":"torchrun --nnodes $WORLD_SIZE ${MASTER_ADDR} ${NODE_RANK:-3}","environment":"azureml:e"}"#;
        let set = all(body, 1);
        assert_eq!([&set["WORLD_SIZE"], &set["MASTER_ADDR"]], ["1", "127.0.0.1"]);
        assert!(!set.contains_key("NODE_RANK") && !set.contains_key("RANK"));
    }

    #[test]
    fn gang_member_is_not_an_array_element_and_sees_only_its_own_gpus() {
        let body = r#"{"command":"x","environment":"azureml:e","distribution":{"type":"pytorch"}}"#;
        let member = build_variables(body, 2, |assignment| {
            let addresses = vec!["10.0.0.4".to_owned(), "10.0.0.5".to_owned()];
            assignment.gang = Some(Rendezvous { addresses, port: 20_005 });
            assignment.devices = Gpus::idle(4).and_then(|gpus| gpus.unused(2)).unwrap();
        });
        for (name, value) in [
            ("AZUREML_RUN_ID", "train"),
            ("AZUREML_CR_NODE_RANK", "1"),
            ("RANK", "1"),
            ("MASTER_ADDR", "10.0.0.4"),
            ("CUDA_VISIBLE_DEVICES", "0,1"),
            ("NVIDIA_VISIBLE_DEVICES", "0,1"),
        ] {
            assert_eq!(member.get(name).map(String::as_str), Some(value), "{name}");
        }
        assert!(
            !member.contains_key("TIDEGATE_ARRAY_INDEX")
                && !all(body, 1).contains_key("CUDA_VISIBLE_DEVICES")
        );
        assert!(member["TIDEGATE_CHECKPOINT_DIR"].ends_with("/checkpoint"));
    }
}
