//! Maps what users of Slurm, SkyPilot, Kubernetes and Azure ML are used to typing to its counterpart in `tidegate`.

use tidegate_api::RunState;

/// The names of other tools, and the words that those tools put before the verbs for runs.
pub(super) const PREFIXES: [&str; 9] = ["sky", "az", "ml", "job", "jobs", "run", "runs", "scontrol", "task"];

/// Programs that a user is likely to submit even without an argument that shows it.
pub(super) const LAUNCHERS: [&str; 7] = ["python", "python3", "make", "bash", "sh", "nvidia-smi", "hostname"];

/// The translations of other tools' commands. Each entry has their commands separated by commas, the `tidegate`
/// command, and its typical arguments. The longest match wins.
pub(super) const COMMANDS: &[(&str, &str, &str)] = &[
    ("squeue, sacct, queue, qstat, bjobs, history, job, jobs, runs, experiments, sprio", "list", ""),
    ("get jobs, list jobs, list runs, get pods", "list", ""),
    ("srun", "submit --stream", "-- python3 train.py"),
    ("launch, start, train, qsub, bsub, run create", "submit", "-- python3 train.py"),
    ("batch", "sbatch", "job.sbatch"),
    (
        "salloc, srun --pty, alloc, interactive",
        "submit --name dev --time 2h -- sleep infinity",
        " # once it runs: tidegate exec dev",
    ),
    ("scancel, qdel, bkill, stop, abort, terminate, down", "cancel", "NAME"),
    ("status, info, view, seff, sacct -j, squeue -j, scontrol, show job, describe job", "show", "NAME"),
    ("log, output", "logs", "NAME"),
    ("tail, follow, stream, watch, attach, sattach", "logs --follow", "NAME"),
    ("ssh, shell", "exec", "NAME"),
    ("scp, rsync, sbcast", "cp", "NAME:PATH ."),
    ("jupyter, notebook, port-forward", "open", "NAME jupyter"),
    ("fetch, pull, outputs, results, artifacts", "download", "NAME"),
    ("diff, run diff", "compare", "NAME OTHER"),
    ("files, dir", "ls", "NAME"),
    ("why, pending", "explain", "NAME"),
    ("requeue, restart, resume", "retry", "NAME"),
    ("rerun, resubmit", "submit --like", "NAME"),
    ("fork, run fork, branch", "submit --from-checkpoint", "NAME --like NAME"),
    ("rollback, rewind, run rollback", "run continue", "NAME@3"),
    ("suspend", "hold", "NAME"),
    ("scontrol update, job update, run update", "run set", "NAME time=2h priority=80"),
    ("sstat, stats", "top", ""),
    ("sinfo, partitions, show partition, show partitions, clusters, cluster, compute", "pool list", ""),
    ("sinfo -N, machines, workers", "node list", ""),
    ("gpus, gpus list, show-gpus", "gpu list", ""),
    ("prices, catalog, instance-types", "size list", ""),
    ("autostop, autodown, scale", "pool apply", "--name POOL --set idle_time_before_scale_down=600"),
    ("sshare, shares, fairshare", "share", ""),
    ("sacctmgr, limits", "quota list", ""),
    ("sreport", "usage", ""),
    ("reservation, reservations", "booking", "list"),
    ("reserve, book", "booking", "apply --name NAME --for-me --gpus 1 --at TIME --for 2h"),
    ("cost-report, billing", "cost", ""),
    ("scrontab, cron", "schedule apply", "schedule.yml"),
    ("check, sdiag, health", "doctor", ""),
    ("dashboard, portal, web, sview", "ui", ""),
    ("serve, serve up, serve update", "deploy", "MODEL"),
    ("serve status", "endpoint list", ""),
    ("serve logs", "endpoint logs", "NAME"),
    ("serve down", "endpoint delete", "NAME"),
    ("predict, invoke", "endpoint invoke", "NAME --body @request.json"),
    ("storage, storage ls, volumes, volumes ls, buckets", "datastore list", ""),
    ("dataset, datasets", "data", "list"),
    ("upload", "data register", "NAME PATH"),
    ("env, envs, image, images, module", "environment", "list"),
    ("tune, hpo", "sweep", "--minimize loss -- python3 train.py --lr '{0.1,0.01}'"),
    ("pipeline, job create", "submit", "job.yml"),
    ("drain", "node drain", "NODE"),
    ("init, setup, server, api start, local up", "up", ""),
    ("api stop, local down, shutdown", "down", ""),
    ("api, api info, api status, ping", "status", ""),
    ("api login, connect", "login", "URL"),
    ("secret create, secret add", "secret set", "NAME"),
    ("user add", "user create", "NAME"),
    ("node add", "token create --for worker --pool", "NAME"),
    ("version", "--version", ""),
];

/// The advice on other tools' options. Each entry has their options separated by spaces, the `tidegate` command or an
/// option that the typed command must have, and the advice.
pub(super) const OPTIONS: &[(&str, &str, &str)] = &[
    (
        "--image --image-id --container-image --docker",
        "environment",
        "name an image as in `--environment library/python:3.12`",
    ),
    (
        "--requirements --pip --conda --setup --with",
        "environment",
        "name packages as in `--environment requirements.txt`",
    ),
    ("--dependency --depends-on", "after", "`--after RUN` starts this run once another has completed"),
    ("--constraint -C --nodelist -w", "require", "choose machines by label, as in `--require gpu=A100`"),
    (
        "--cloud --infra --region --zone --cluster --compute --queue",
        "pool",
        "use `--pool NAME`; `tidegate pool list` shows the pools",
    ),
    ("--instance-type --size", "spot", "choose a VM size with `--set resources.instance_type=SIZE`"),
    ("-d", "after", "`submit` returns at once by default; for a dependency, use `--after RUN`"),
    (
        "--cpus",
        "spot",
        "give a whole number, as in `--cpus 4`; `--name` names the run, and `--pool` says where it runs",
    ),
    (
        "--gpus --num-nodes --env",
        "tty",
        "`exec` enters a running run; to start one, use `tidegate submit --gpus 1 -- COMMAND`",
    ),
    (
        "--state --status --all --experiment",
        "tidegate run delete",
        "name the runs to delete; `tidegate list --state Failed -q` prints the names of failed runs",
    ),
    (
        "--resume --resume-from --resume-from-checkpoint --checkpoint --from --fork --continue",
        "from-checkpoint",
        "`--from-checkpoint RUN` starts this job from the checkpoint of a run, and `tidegate continue RUN` goes on with that \
         run's own job; a program's own options come after `--`",
    ),
    (
        "--memory --mem --cpus --gpus --nodes --pool --set --env --name",
        "stop",
        "a retry repeats the same job; `tidegate continue` takes this option, and resumes from the checkpoint too",
    ),
    ("--keep-saves --keep-checkpoints", "retries", "use `--set tidegate.keep_saves=N`"),
    ("--account -A", "team", "use `--team TEAM`"),
    ("--nice", "priority", "use `--priority`"),
    ("--export --env-file -e", "env", "use `--env NAME=VALUE` for each variable"),
    ("--secret", "env", "store it with `tidegate secret set NAME`, and add `--env 'KEY=${{secrets.NAME}}'`"),
    (
        "--workdir --chdir -D --code",
        "env",
        "the current directory is uploaded; for another one, use `--set code=DIR`",
    ),
    (
        "--output --error",
        "stream",
        "the output of a run is always stored; print it with `tidegate logs NAME`",
    ),
    ("--wrap --command", "stream", "put the command last, as in `tidegate submit -- python3 train.py`"),
    ("--pty --interactive", "stream", "`tidegate exec NAME` opens a shell in a running run"),
    (
        "--ntasks --ntasks-per-node --mem-per-cpu --exclusive --parsable",
        "stream",
        "`tidegate sbatch` takes the options of Slurm",
    ),
    ("--mail-type --mail-user", "stream", "use `--notify` and `--notify-email`"),
    ("--down --idle-minutes-to-autostop -i", "spot", "leave it out: pools release idle nodes automatically"),
    ("--no-follow", "follow", "leave it out: logs are followed only with `--follow`"),
    ("--all -a --all-users", "since", "leave it out: the runs of all users are listed, up to `--limit N`"),
    ("--running --skip-finished -s -t", "state", "filter by state, as in `--state Running`"),
    ("--spot --low-priority", "tier", "use `--tier spot`"),
    ("--low-priority", "spot", "use `--spot`"),
    ("--timeout --budget --for", "max-time", "`--max-time` limits the whole of it"),
    ("--ttl", "expires", "use `--expires`"),
    ("--owner", "user", "use `--user`"),
    ("--path --write", "out", "use `--out`"),
    ("--since --month", "period", "use `--period`, as in `--period 2027-03`"),
    ("--since", "tail", "use `--tail N` for the last lines"),
    ("--period --month --starttime -S", "since", "use `--since`, as in `--since 2d`"),
    ("--json --format", "output", "for JSON, use `-o json`"),
    ("--yes -y", "output", "leave it out: this command does not ask for confirmation"),
];

/// Splits the values of `--state` at commas, and replaces other tools' names of run states with Tidegate's.
pub(crate) fn run_states(typed: &[String]) -> Vec<String> {
    let ours = |state: &str| match state.to_lowercase().as_str() {
        "pending" | "pd" => RunState::Queued.to_string(),
        "r" => RunState::Running.to_string(),
        "succeeded" => RunState::Completed.to_string(),
        "cancelled" => RunState::Canceled.to_string(),
        _ => state.to_owned(),
    };
    typed.iter().flat_map(|states| states.split(',')).map(ours).collect()
}
