//! The names of the environment variables that Tidegate reads or sets.
//!
//! Not here are the names that only one other program gives meaning to as a family: Open MPI's parameters, the prefixes by
//! which settings are passed on (`PIP_`, `UV_`), `AZURE_ML_INPUT_*` and `AZURE_ML_OUTPUT_*`, and the shell's own variables.

/// Defines a constant for each name. The names up to a semicolon share one comment.
macro_rules! names {
    ($(#[doc = $doc:literal] $($name:ident),+;)*) => {
        $($(#[doc = $doc] pub const $name: &str = stringify!($name);)+)*
        /// The names of all variables in this module.
        pub const ALL: &[&str] = &[$($($name,)+)*];
    };
}

/// The prefix of all of Tidegate's own variables.
pub const PREFIX: &str = "TIDEGATE_";

/// The shell function `module`, as Bash exports it.
pub const MODULE_FUNCTION: &str = "BASH_FUNC_module%%";

names! {
    /// The URLs of the servers that commands connect to; same as `--server`.
    TIDEGATE_SERVER;
    /// The access token that commands use; same as `--token`.
    TIDEGATE_TOKEN;
    /// The saved cluster that commands use; same as `--context`.
    TIDEGATE_CONTEXT;
    /// The workspace that commands use; same as `--workspace`. Inside a run, it is set to the run's workspace.
    TIDEGATE_WORKSPACE;
    /// If `json`, commands print each error as one line of JSON. The default is `text`.
    TIDEGATE_ERROR_FORMAT;
    /// Internal: an existing file to which a failing command writes its error as JSON, for the Python package.
    TIDEGATE_ERROR_FILE;
    /// Internal: the version of the client that hands its command to the full program.
    TIDEGATE_CLIENT_VERSION;
    /// The data directory of `tidegate up`; same as `--data`.
    TIDEGATE_DATA;
    /// The data directory of `tidegate worker`; same as `--data`.
    TIDEGATE_WORKER_DATA;
    /// Hugging Face and Weights & Biases settings. `submit` warns if your shell sets one that a typed command does not get.
    HF_TOKEN, HF_HOME, HF_HUB_CACHE, HF_ENDPOINT, WANDB_API_KEY, WANDB_BASE_URL, WANDB_ENTITY, WANDB_PROJECT, WANDB_MODE;
    /// Read by an agent: `landlock` keeps one without root from confining runs by namespaces, and `none` keeps any from confining them.
    TIDEGATE_CONFINEMENT;

    /// Set for the Jupyter server of `tidegate run open` or of a session: the token that the server requires.
    JUPYTER_TOKEN;
    /// Set for the JupyterLab of a session: private directories for its sockets, its layout and the session's settings.
    JUPYTER_RUNTIME_DIR, JUPYTERLAB_WORKSPACES_DIR, JUPYTER_CONFIG_PATH;
    /// Set for a run: its name, its ID, and the ID of its node.
    TIDEGATE_RUN, TIDEGATE_RUN_ID, TIDEGATE_NODE;
    /// Set for a run: the attempt number, counted from 1, and the attempt's fencing token.
    TIDEGATE_ATTEMPT, TIDEGATE_FENCE;
    /// Set for an element of an array: its index, its value, and the number of elements.
    TIDEGATE_ARRAY_INDEX, TIDEGATE_ARRAY_VALUE, TIDEGATE_ARRAY_COUNT;
    /// Internal: the settings of a deployment's instance, and the entry point of a run's image, as JSON.
    TIDEGATE_INSTANCE, TIDEGATE_IMAGE_COMMAND;
    /// Set for the server of a deployment: the model's directory, the code's directory, the scoring script.
    AZUREML_MODEL_DIR, AML_APP_ROOT, AZUREML_ENTRY_SCRIPT;
    /// Set for the command or image of a deployment: the port to listen on, and the model's directory.
    TIDEGATE_PORT, TIDEGATE_MODEL_DIR;
    /// Set for a run: the directory for checkpoints, from which the next attempt resumes.
    TIDEGATE_CHECKPOINT_DIR;
    /// Set for a run with mounts: the directory that contains each mount under its name. The last two are Batch AI's names.
    TIDEGATE_MOUNTS, AZ_BATCHAI_MOUNT_ROOT, AZ_BATCHAI_JOB_MOUNT_ROOT;
    /// Set for a mount command that the operator has configured: `ro` or `rw`.
    TIDEGATE_MOUNT_MODE;
    /// Set for a run: the path of a file that is created when the command must stop.
    TIDEGATE_NOTICE_FILE;
    /// Set for a run: the path of a file that is created when the command should save a checkpoint and continue.
    TIDEGATE_CHECKPOINT_REQUEST;
    /// Set for a run: a file that the command creates to declare its checkpoint complete, as `tidegate checkpoint` does.
    TIDEGATE_CHECKPOINT_MARKER;
    /// Read from a job: a thread count, which is then also applied to the other numeric libraries.
    OMP_NUM_THREADS;
    /// Set for a run: a file for its progress, which `tidegate progress` writes.
    TIDEGATE_PROGRESS_FILE;
    /// Set for a run: the URL at which its agent proxies requests to the API, and the attempt's token for that URL.
    TIDEGATE_RUN_API, TIDEGATE_RUN_TOKEN;
    /// Internal: the value of `MLFLOW_RUN_ID` that the agent has set, until `mlflow.start_run` has seen it.
    TIDEGATE_MLFLOW_RUN_ID;
    /// Set for a run, unless its job specifies its own tracking server or login.
    MLFLOW_TRACKING_URI, MLFLOW_TRACKING_TOKEN, MLFLOW_RUN_ID, PYTHONPATH;
    /// Read from a job: the user name for the job's own tracking server.
    MLFLOW_TRACKING_USERNAME;
    /// Set for a run with a preparation step: the step's timeout in seconds, which the keeper enforces.
    TIDEGATE_PREPARE_TIMEOUT;
    /// Set for a distributed run: the addresses of all instances, separated by commas.
    TIDEGATE_ADDRESSES;
    /// Set for a machine's health check: `start`, `before` or `after`, and the indices of the run's GPUs on its node.
    TIDEGATE_HEALTH_CHECK, TIDEGATE_GPUS;

    /// Internal: marks the agent and the keeper of a local node with the id of the node's directory.
    TIDEGATE_NODE_MARK;
    /// Internal: marks the processes of a run where there are no cgroups: the directory's id, `:`, and the attempt.
    TIDEGATE_RUN_MARK;
    /// Internal: marks a session, and says whether its directory is `stored` or a `unix` home.
    TIDEGATE_SESSION_HOME;
    /// Internal: the prefix of numbered variables whose values the keeper masks in a run's logs.
    TIDEGATE_MASK;
    /// Internal: in a batch script's job, the address of the submitting shell's encrypted variables.
    TIDEGATE_SHELL;
    /// Internal: the launcher's program and directory, for the processes that `mpirun` starts.
    TIDEGATE_RANKS_LAUNCHER, TIDEGATE_RANKS_FOLDER;

    /// Standard POSIX variables, which Tidegate reads and also sets for runs.
    PATH, HOME, USER, LOGNAME, SHELL, LANG, LC_ALL, TZ, TMPDIR, TERM, PWD;
    /// The git repository of the submitted code, if it is not in the code's directory or above it.
    GIT_DIR;
    /// The files with the profiles of the AWS command line.
    AWS_CONFIG_FILE, AWS_SHARED_CREDENTIALS_FILE;
    /// The address of the API server as seen from a Pod, and the input for a kubeconfig's credential plugin.
    KUBERNETES_SERVICE_HOST, KUBERNETES_SERVICE_PORT, KUBERNETES_EXEC_INFO;
    /// The XDG base directories, which contain the cached settings of servers, the contexts, the default data directories and podman's files.
    XDG_CACHE_HOME, XDG_CONFIG_HOME, XDG_DATA_HOME, XDG_RUNTIME_DIR;
    /// If `json`, servers and agents write each log line as a JSON object.
    TIDEGATE_LOG_FORMAT;
    /// A directory from which a server serves the portal instead of its built-in files, for portal development.
    TIDEGATE_PORTAL_FILES;
    /// Read by `tidegate ui`: the browser to open, and whether a graphical display is available.
    BROWSER, DISPLAY, WAYLAND_DISPLAY;
    /// On Windows: the directory below which logins are saved, and the name of the machine.
    APPDATA, COMPUTERNAME;
    /// Turns colours off.
    NO_COLOR;
    /// The log filter, and whether panics print a backtrace. Passed on to local agents.
    RUST_LOG, RUST_BACKTRACE;
    /// Passed on to podman and docker, which use these variables to find their images, settings and logins.
    CONTAINERS_CONF, CONTAINERS_STORAGE_CONF, CONTAINERS_REGISTRIES_CONF, REGISTRY_AUTH_FILE, DOCKER_HOST, DOCKER_CONFIG;
    /// Passed on to the programs that fetch packages.
    HTTP_PROXY, HTTPS_PROXY, NO_PROXY, REQUESTS_CA_BUNDLE, CURL_CA_BUNDLE, MAMBARC, PIP_INDEX_URL, PIP_EXTRA_INDEX_URL;
    /// Like `HTTPS_PROXY`, a proxy that `tidegate login --proxy env` saves. Neither has an effect on other commands.
    ALL_PROXY;
    /// The CAs that a machine trusts. Passed on to builds, and to runs that execute on the host as the agent's user.
    SSL_CERT_FILE, SSL_CERT_DIR;
    /// Set for uv, pip or conda while they build an environment.
    UV_CACHE_DIR, UV_LINK_MODE, UV_DEFAULT_INDEX, UV_INDEX, UV_PROJECT_ENVIRONMENT, UV_PYTHON_DOWNLOADS,
    UV_PYTHON_INSTALL_DIR, UV_PYTHON_INSTALL_MIRROR, PIP_CACHE_DIR, CONDA_PKGS_DIRS, CONDA_OVERRIDE_CUDA;
    /// Set for the setup command of a pool, so that apt waits for its lock.
    APT_CONFIG;

    /// Set for a run to activate its Python environment. `submit` reads the first two to find the active environment.
    VIRTUAL_ENV, CONDA_PREFIX, PYTHONNOUSERSITE;
    /// Set for a session, so that Python finds the packages that the machine's account or the image has in `~/.local`.
    PYTHONUSERBASE;
    /// Internal: the virtual environment that receives the packages that a run installs, if no overlay can be mounted.
    TIDEGATE_LAYER;
    /// Internal: uv's variables for installing a project's own package, as shell commands.
    TIDEGATE_PROJECT_SETTINGS;
    /// Internal: the prefix of variables that the launcher passes on to the command, but that must not affect the launcher.
    TIDEGATE_HELD_;
    /// Read to find the package index that a machine is configured to use.
    PIP_CONFIG_FILE, UV_CONFIG_FILE, UV_INDEX_URL, UV_EXTRA_INDEX_URL;
    /// Set for uv or conda in individual steps of a build.
    UV_INDEX_STRATEGY, UV_PYTHON, CONDA_OVERRIDE_GLIBC, CONDA_LOCAL_REPODATA_TTL;
    /// Set for a run, so that Python's output reaches the log without buffering.
    PYTHONUNBUFFERED;
    /// Set for a run: limits the threads of a library to the run's cores.
    MKL_NUM_THREADS, OPENBLAS_NUM_THREADS, NUMEXPR_NUM_THREADS, RAYON_NUM_THREADS, POLARS_MAX_THREADS,
    GOMAXPROCS, PYTHON_CPU_COUNT, TF_NUM_INTRAOP_THREADS, TF_NUM_INTEROP_THREADS;
    /// Set for a run: the GPUs that are assigned to it.
    CUDA_VISIBLE_DEVICES, NVIDIA_VISIBLE_DEVICES, ROCR_VISIBLE_DEVICES, HIP_VISIBLE_DEVICES, CUDA_DEVICE_ORDER;
    /// Set for a run: the device files of its accelerators, unless they are NVIDIA's.
    TIDEGATE_DEVICES;
    /// Set for podman while it builds an image.
    BUILDAH_FORMAT;
    /// Internal: marks an `ssh` process that only looks up a host, so that it does not treat the host as a run.
    TIDEGATE_SSH_LOOKUP;
    /// Set for a run, as Azure ML does.
    AZUREML_RUN_ID, AZUREML_ARM_WORKSPACE_NAME, AZUREML_CR_NODE_RANK, AZ_BATCH_HOST_LIST, AZ_BATCHAI_MPI_MASTER_NODE;
    /// Set for a rank, as `torchrun` does.
    MASTER_ADDR, MASTER_PORT, RANK, NODE_RANK, LOCAL_RANK, WORLD_SIZE, LOCAL_WORLD_SIZE;
    /// Set for a batch script on several machines: defaults for the options of `torchrun`.
    PET_LOCAL_ADDR, PET_RDZV_CONF;
    /// Read from the processes of a distributed run, to warn if `torchrun` trains alone on each node.
    PET_NNODES, GROUP_WORLD_SIZE;
    /// Set for a rank: the network interface by which it reaches the others.
    GLOO_SOCKET_IFNAME, NCCL_SOCKET_IFNAME, TP_SOCKET_IFNAME;
    /// Read: the NCCL configuration file to use instead of `~/.nccl.conf`.
    NCCL_CONF_FILE;
    /// Set for a rank: the TensorFlow or Ray cluster configuration.
    TF_CONFIG, RAY_ADDRESS, RAY_AUTH_TOKEN;
    /// Read: the rank numbers that `mpirun` assigns to a process.
    OMPI_COMM_WORLD_RANK, OMPI_COMM_WORLD_LOCAL_RANK;
    /// Read: the task number that `srun` assigns to a process.
    SLURM_PROCID;
    /// Set for a batch script. The Slurm commands use these variables to find the script's own job and nodes.
    SLURM_JOB_ID, SLURM_ARRAY_JOB_ID, SLURM_ARRAY_TASK_ID, SLURM_JOB_NODELIST;
    /// Internal: in a job from `tidegate sbatch`, the values that the script may inherit from the submitting process.
    SLURM_SUBMIT_USER, SLURM_SUBMIT_HOME, SLURM_UMASK, SLURM_RLIMIT_STACK, SLURM_RLIMIT_NOFILE;
    /// The default `--format` of `squeue`, `sacct` and `sinfo`.
    SQUEUE_FORMAT, SACCT_FORMAT, SINFO_FORMAT;
    /// Set by `sbatch` for a job with `--no-requeue`, and for one whose `--partition` names a class.
    SLURM_NO_REQUEUE, SLURM_PARTITION_CLASS;
    /// Set for a batch script: its CPUs on the node, which `nproc` then reports.
    OMP_THREAD_LIMIT;
}
