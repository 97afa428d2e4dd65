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

/// The beginning of all of Tidegate's own variables.
pub const PREFIX: &str = "TIDEGATE_";

/// The shell function `module`, as Bash exports it.
pub const MODULE_FUNCTION: &str = "BASH_FUNC_module%%";

names! {
    /// The URLs of the servers that commands ask, as `--server`.
    TIDEGATE_SERVER;
    /// The token of commands, as `--token`.
    TIDEGATE_TOKEN;
    /// The saved cluster that commands use, as `--context`.
    TIDEGATE_CONTEXT;
    /// The workspace of commands, as `--workspace`. Set for a run to its own.
    TIDEGATE_WORKSPACE;
    /// `active` makes jobs without an environment use the shell's virtual or conda environment, on the local server.
    TIDEGATE_ENVIRONMENT;
    /// Internal: an existing file, into which a command that fails writes its error as JSON for the Python package.
    TIDEGATE_ERROR_FILE;
    /// The data directory of `tidegate up`, as `--data`.
    TIDEGATE_DATA;
    /// The data directory of a machine that joins, as `--data`.
    TIDEGATE_WORKER_DATA;
    /// Settings of Hugging Face and Weights & Biases. `submit` warns if the shell has one that a typed command does not get.
    HF_TOKEN, HF_HOME, HF_HUB_CACHE, HF_ENDPOINT, WANDB_API_KEY, WANDB_BASE_URL, WANDB_ENTITY, WANDB_PROJECT, WANDB_MODE;
    /// Read by an agent: the Unix user of runs whose owner has none.
    TIDEGATE_UNIX_USER;

    /// Set for the Jupyter server of `tidegate run open`: the token that it asks for.
    JUPYTER_TOKEN;
    /// Set for a run: its name, its number, and the number of its node.
    TIDEGATE_RUN, TIDEGATE_RUN_ID, TIDEGATE_NODE;
    /// Set for a run: the number of the attempt from 1, and its fencing token.
    TIDEGATE_ATTEMPT, TIDEGATE_FENCE;
    /// Set for an element of an array: its index, its value, and the number of elements.
    TIDEGATE_ARRAY_INDEX, TIDEGATE_ARRAY_VALUE, TIDEGATE_ARRAY_COUNT;
    /// Internal: the settings of an instance of a deployment, and the start program of a run's image, as JSON.
    TIDEGATE_INSTANCE, TIDEGATE_IMAGE_COMMAND;
    /// Set for the server of a deployment: the model's directory, the code's directory, the scoring script.
    AZUREML_MODEL_DIR, AML_APP_ROOT, AZUREML_ENTRY_SCRIPT;
    /// Set for the command or image of a deployment: the port to listen on, and the model's directory.
    TIDEGATE_PORT, TIDEGATE_MODEL_DIR;
    /// Set for a run: a directory for checkpoints, from which the next attempt continues.
    TIDEGATE_CHECKPOINT_DIR;
    /// Set for a run with mounts: the directory that has each by its name. Batch AI had the last two.
    TIDEGATE_MOUNTS, AZ_BATCHAI_MOUNT_ROOT, AZ_BATCHAI_JOB_MOUNT_ROOT;
    /// Set for a mount command of the operator: `ro` or `rw`.
    TIDEGATE_MOUNT_MODE;
    /// Set for a run: a file that appears when the command must stop.
    TIDEGATE_NOTICE_FILE;
    /// Set for a run: a file that appears when the command should save a checkpoint, and go on.
    TIDEGATE_CHECKPOINT_REQUEST;
    /// Set for a run: a file that the command creates to declare its checkpoint complete, as `tidegate checkpoint` does.
    TIDEGATE_CHECKPOINT_MARKER;
    /// Read from a job: a number of threads, which the other numeric libraries then get too.
    OMP_NUM_THREADS;
    /// Set for a run: a file for its progress, which `tidegate progress` writes.
    TIDEGATE_PROGRESS_FILE;
    /// Set for a run: the URL at which its agent passes requests on to the API, and the attempt's token for it.
    TIDEGATE_RUN_API, TIDEGATE_RUN_TOKEN;
    /// Internal: the value of `MLFLOW_RUN_ID` that the agent has set, until `mlflow.start_run` has seen it.
    TIDEGATE_MLFLOW_RUN_ID;
    /// Set for a run, unless its job names a tracking server or a login of its own.
    MLFLOW_TRACKING_URI, MLFLOW_TRACKING_TOKEN, MLFLOW_RUN_ID, PYTHONPATH;
    /// Read from a job: the login for a tracking server of its own.
    MLFLOW_TRACKING_USERNAME;
    /// Set for a run with a preparation: the seconds that it may take. The keeper enforces them.
    TIDEGATE_PREPARE_TIMEOUT;
    /// Set for a distributed run: the addresses of all instances, separated by commas.
    TIDEGATE_ADDRESSES;
    /// Set for a machine's health check: `start`, `before` or `after`, and the numbers of the run's GPUs on its node.
    TIDEGATE_HEALTH_CHECK, TIDEGATE_GPUS;

    /// Internal: marks the agent and the keeper of a local node with the id of the node's directory.
    TIDEGATE_NODE_MARK;
    /// Internal: marks the processes of a run where there are no cgroups: the directory's id, `:`, and the attempt.
    TIDEGATE_RUN_MARK;
    /// Internal: with a number after it, a value that the keeper masks in the logs of a run.
    TIDEGATE_MASK;
    /// Internal: in the job of a batch script, the address of the encrypted variables of the shell that has submitted it.
    TIDEGATE_SHELL;
    /// Internal: tell the processes that `mpirun` starts the launcher's program and directory.
    TIDEGATE_RANKS_LAUNCHER, TIDEGATE_RANKS_FOLDER;

    /// Read, and set for runs, as POSIX defines it.
    PATH, HOME, USER, LOGNAME, SHELL, LANG, LC_ALL, TZ, TMPDIR, TERM, PWD;
    /// The files with the profiles of the AWS command line.
    AWS_CONFIG_FILE, AWS_SHARED_CREDENTIALS_FILE;
    /// Where a Pod finds its API server, and what a credential plugin of a kubeconfig is asked.
    KUBERNETES_SERVICE_HOST, KUBERNETES_SERVICE_PORT, KUBERNETES_EXEC_INFO;
    /// A base directory of XDG. Contexts and default data directories are there, and the files of podman.
    XDG_CONFIG_HOME, XDG_DATA_HOME, XDG_RUNTIME_DIR;
    /// `json` makes servers and agents write each line of their logs as an object.
    TIDEGATE_LOG_FORMAT;
    /// A directory from which a server reads the portal's files in place of its own, for work on the portal.
    TIDEGATE_PORTAL_FILES;
    /// Read by `tidegate ui`: the program that opens a page, and whether there is a display for it.
    BROWSER, DISPLAY, WAYLAND_DISPLAY;
    /// Turns colours off.
    NO_COLOR;
    /// What is logged, and whether panics print a backtrace. Passed on to local agents.
    RUST_LOG, RUST_BACKTRACE;
    /// Passed on to podman and docker, which find their images, settings and logins by it.
    CONTAINERS_CONF, CONTAINERS_STORAGE_CONF, CONTAINERS_REGISTRIES_CONF, REGISTRY_AUTH_FILE, DOCKER_HOST, DOCKER_CONFIG;
    /// Passed on to the programs that fetch packages.
    HTTP_PROXY, HTTPS_PROXY, NO_PROXY, REQUESTS_CA_BUNDLE, CURL_CA_BUNDLE, MAMBARC, PIP_INDEX_URL, PIP_EXTRA_INDEX_URL;
    /// The CAs that a machine trusts. Passed on to builds, and to runs that execute on the host as the agent's user.
    SSL_CERT_FILE, SSL_CERT_DIR;
    /// Set for uv, pip or conda while they build an environment.
    UV_CACHE_DIR, UV_LINK_MODE, UV_DEFAULT_INDEX, UV_INDEX, UV_PROJECT_ENVIRONMENT, UV_PYTHON_DOWNLOADS,
    UV_PYTHON_INSTALL_DIR, UV_PYTHON_INSTALL_MIRROR, PIP_CACHE_DIR, CONDA_PKGS_DIRS, CONDA_OVERRIDE_CUDA;
    /// Set for the setup command of a pool, so that apt waits for its lock.
    APT_CONFIG;

    /// Set for a run: activates its Python environment. `submit` finds the active environment by the first two.
    VIRTUAL_ENV, CONDA_PREFIX, PYTHONNOUSERSITE;
    /// Internal: the virtual environment that takes what a run installs, where no overlay can be mounted.
    TIDEGATE_LAYER;
    /// Internal: uv's variables for installing a project's own package, as commands of a shell.
    TIDEGATE_PROJECT_SETTINGS;
    /// Internal: the beginning of a variable that the launcher passes on to the command, and must not obey itself.
    TIDEGATE_HELD_;
    /// Read for the index that a machine is set up for.
    PIP_CONFIG_FILE, UV_CONFIG_FILE, UV_INDEX_URL, UV_EXTRA_INDEX_URL;
    /// Set for uv or conda in single steps of a build.
    UV_INDEX_STRATEGY, UV_PYTHON, CONDA_OVERRIDE_GLIBC, CONDA_LOCAL_REPODATA_TTL;
    /// Set for a run, so that Python's output reaches the log at once.
    PYTHONUNBUFFERED;
    /// Set for a run: limits the threads of a library to the run's cores.
    MKL_NUM_THREADS, OPENBLAS_NUM_THREADS, NUMEXPR_NUM_THREADS, RAYON_NUM_THREADS, POLARS_MAX_THREADS,
    GOMAXPROCS, PYTHON_CPU_COUNT, TF_NUM_INTRAOP_THREADS, TF_NUM_INTEROP_THREADS;
    /// Set for a run: its GPUs.
    CUDA_VISIBLE_DEVICES, NVIDIA_VISIBLE_DEVICES, ROCR_VISIBLE_DEVICES, HIP_VISIBLE_DEVICES, CUDA_DEVICE_ORDER;
    /// Set for a run: the device files of its accelerators, unless they are NVIDIA's.
    TIDEGATE_DEVICES;
    /// Set for podman while it builds an image.
    BUILDAH_FORMAT;
    /// Internal: marks the `ssh` that is asked whether it knows a host, so that it takes none for a run.
    TIDEGATE_SSH_LOOKUP;
    /// Set for a run, as Azure ML does.
    AZUREML_RUN_ID, AZUREML_ARM_WORKSPACE_NAME, AZUREML_CR_NODE_RANK, AZ_BATCH_HOST_LIST, AZ_BATCHAI_MPI_MASTER_NODE;
    /// Set for a rank, as `torchrun` does.
    MASTER_ADDR, MASTER_PORT, RANK, NODE_RANK, LOCAL_RANK, WORLD_SIZE, LOCAL_WORLD_SIZE;
    /// Set for a batch script on several machines: defaults for the options of `torchrun`.
    PET_LOCAL_ADDR, PET_RDZV_CONF;
    /// Set for a rank: the network interface by which it reaches the others.
    GLOO_SOCKET_IFNAME, NCCL_SOCKET_IFNAME, TP_SOCKET_IFNAME;
    /// Read: the file of NCCL's settings, in place of `~/.nccl.conf`.
    NCCL_CONF_FILE;
    /// Set for a rank: the cluster of TensorFlow or Ray.
    TF_CONFIG, RAY_ADDRESS, RAY_AUTH_TOKEN;
    /// Read: the numbers that `mpirun` gives a rank.
    OMPI_COMM_WORLD_RANK, OMPI_COMM_WORLD_LOCAL_RANK;
    /// Read: the number that `srun` gives a task.
    SLURM_PROCID;
    /// Set for a batch script. Slurm's commands find the script's own job and nodes by them.
    SLURM_JOB_ID, SLURM_ARRAY_JOB_ID, SLURM_ARRAY_TASK_ID, SLURM_JOB_NODELIST;
    /// Internal: in the job of `tidegate sbatch`, what the script may inherit from the process that has submitted it.
    SLURM_SUBMIT_USER, SLURM_SUBMIT_HOME, SLURM_UMASK, SLURM_RLIMIT_STACK, SLURM_RLIMIT_NOFILE;
    /// The default of `--format` for Slurm's command of that name.
    SQUEUE_FORMAT, SACCT_FORMAT, SINFO_FORMAT;
}
