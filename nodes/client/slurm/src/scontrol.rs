//! `scontrol` shows jobs, nodes, partitions and host lists, and holds, changes and requeues jobs.

use super::jobs::{JobFilter, JobFinder, SlurmClusters};
use super::machines::{SlurmCluster, SlurmMachine, find_gpu_type};
use super::policy::SlurmPartition;
use super::record::{PENDING, RUNNING, SlurmJob, or_null};
use super::saved_login::call_as_owner;
use super::scancel::{choose_entering_client, refuse_unknown_job, run_in_instances};
use super::sinfo::format_names;
use super::times::{UNLIMITED, format_long, format_time, now};
use super::{expand_lists, reservations, update};
use anyhow::Context;
use clap::Args;
use std::rc::Rc;
use tidegate_api::Problem;
use tidegate_client::ClientError;
use tidegate_console::error::CliError;
use tidegate_console::global_options::{GlobalOptions, find_calling_run, is_in_batch_script};
use tidegate_console::output::{print_line, write_bytes};
use tidegate_os::env_vars::SLURM_JOB_NODELIST;
use tidegate_spec::compress_host_list;
use tidegate_types::limits::agreed;

const KNOWN: &str = "`show job`, `node`, `partition`, `reservation`, `config`, `hostnames` and `hostlist`, `hold`, \
    `release`, `requeue`, `update`, `ping` and `write batch_script`";

#[derive(Debug, Args)]
pub(crate) struct ScontrolArgs {
    /// The command, such as `show job ID`
    #[arg(required = true)]
    words: Vec<String>,
    /// Print each record on one line
    #[arg(short, long)]
    oneliner: bool,
    /// Also show the indexes of a job's GPUs
    #[arg(short = 'd', long = "details", action = clap::ArgAction::Count)]
    details: u8,
    /// Ignored: no pool is hidden
    #[arg(short = 'a', long = "all")]
    _all: bool,
    #[command(flatten)]
    _clusters: SlurmClusters,
}

impl ScontrolArgs {
    pub(crate) fn run(self, global: &GlobalOptions) -> Result<(), CliError> {
        let rest = &self.words[1..];
        match self.words[0].to_lowercase().as_str() {
            "show" => self.show(global),
            "requeue" if rest.is_empty() => {
                Err(CliError::Usage("scontrol: `requeue` needs the ID of a job".to_owned()))
            }
            "requeue" if is_in_batch_script() => super::launcher::replace_with_part("requeue", rest),
            verb @ ("hold" | "uhold" | "release" | "requeue") => {
                let ids = rest
                    .iter()
                    .map(|word| word.split_once('=').map_or(word.as_str(), |(_, id)| id).to_owned());
                let cluster = SlurmCluster::connect(global)?;
                expand_lists(&ids.collect::<Vec<_>>())?.iter().try_for_each(|id| control(&cluster, verb, id))
            }
            "update" => update::run(&SlurmCluster::connect(global)?, rest),
            "ping" => print_line(&format!(
                "Slurmctld(primary) at {} is UP",
                SlurmCluster::connect(global)?.client.current_server()
            )),
            "write" if rest.len() > 1 && rest[0] == "batch_script" => {
                write_script(&SlurmCluster::connect(global)?, &rest[1], rest.get(2))
            }
            _ => Err(self.refuse()),
        }
    }

    fn refuse(&self) -> CliError {
        let line = self.words.join(" ");
        CliError::Usage(format!("scontrol: `{line}` has no counterpart in Tidegate, which has {KNOWN}"))
    }

    /// Slurm takes both `show job 7` and `show JobId=7`.
    fn show(&self, global: &GlobalOptions) -> Result<(), CliError> {
        let what = self.words.get(1).ok_or_else(|| self.refuse())?;
        let (what, attached) =
            what.split_once('=').map_or((what.as_str(), None), |(what, name)| (what, Some(name)));
        let lists: Vec<String> =
            attached.map(str::to_owned).into_iter().chain(self.words[2..].iter().cloned()).collect();
        // An empty argument, such as an unset shell variable in quotes, expands to no names.
        let names = expand_lists(&lists)?;
        let records = match what.to_lowercase().as_str() {
            "hostname" | "hostnames" => return print_host_names(names),
            "hostlist" => return print_line(&compress_host_list(&names)),
            "job" | "jobs" | "jobid" => {
                describe_jobs(&SlurmCluster::connect(global)?, &names, self.details > 0)?
            }
            "res" | "reservation" | "reservations" | "reservationname" => {
                reservations::describe(&*SlurmCluster::connect(global)?, &names)?
            }
            "config" | "conf" => return print_configuration(&*SlurmCluster::connect(global)?),
            "node" | "nodes" | "nodename" => describe_machines(&*SlurmCluster::connect(global)?, &names)?,
            "partition" | "partitions" | "partitionname" => {
                describe_pools(&*SlurmCluster::connect(global)?, &names)?
            }
            _ => return Err(self.refuse()),
        };
        let format =
            |lines: &[String]| if self.oneliner { lines.join(" ") } else { lines.join("\n   ") + "\n" };
        records.iter().try_for_each(|lines| print_line(&format(lines)))
    }
}

fn print_host_names(mut names: Vec<String>) -> Result<(), CliError> {
    if names.is_empty() {
        let own = std::env::var(SLURM_JOB_NODELIST)
            .map_err(|_| CliError::Usage("scontrol: the host list is empty".to_owned()))?;
        names = expand_lists(&[own])?;
    }
    names.iter().try_for_each(|name| print_line(name))
}

pub(crate) fn find_jobs(cluster: &Rc<SlurmCluster>, id: &str) -> Result<Vec<SlurmJob>, CliError> {
    JobFinder::new(cluster).find(id)?.filter(|jobs| !jobs.is_empty()).ok_or_else(|| refuse_unknown_job(id))
}

/// Finds a job whose run is to be changed as a whole.
pub(crate) fn find_whole_run(cluster: &Rc<SlurmCluster>, id: &str) -> Result<SlurmJob, CliError> {
    let mut jobs = find_jobs(cluster, id)?;
    if jobs[0].element().is_some() && jobs.len() < jobs[0].summary().count as usize {
        let array = jobs[0].array_id();
        return Err(CliError::Usage(format!(
            "scontrol: only a whole array can be held or changed; name it as {array}"
        )));
    }
    Ok(jobs.swap_remove(0))
}

fn control(cluster: &Rc<SlurmCluster>, verb: &str, id: &str) -> Result<(), CliError> {
    let client = &cluster.client;
    if verb != "requeue" {
        let job = find_whole_run(cluster, id)?;
        let name = &job.summary().name;
        return Ok(call_as_owner(client, &|client| {
            if verb == "release" { client.release_run(name) } else { client.hold_run(name) }
        })?);
    }
    find_jobs(cluster, id)?.iter().filter(|job| job.state() != PENDING).try_for_each(requeue)
}

fn requeue(job: &SlurmJob) -> Result<(), CliError> {
    let refuse =
        |why: &str| Err(CliError::Usage(format!("scontrol: job {} cannot be requeued: {why}", job.id())));
    if job.state() != RUNNING {
        let is_queued =
            job.is_over() && job.client().retry_run(&job.summary().name, job.element())?.elements > 0;
        return if is_queued {
            Ok(())
        } else {
            refuse(&format!("it is {}; submit it again", job.state()[0]))
        };
    }
    if job.starts_once()? {
        return refuse("it has --no-requeue");
    }
    if !job.details()?.job["tidegate"]["slurm"].is_object() {
        return refuse("it is no batch script; cancel and retry it");
    }
    run_in_instances(&choose_entering_client(job)?, job, 1, &["requeue"])
}

fn print_configuration(cluster: &SlurmCluster) -> Result<(), CliError> {
    print_line(&format!("Configuration data as of {}", format_time(Some(now()), "")))?;
    print_line(&format!("{:23} = {}", "ClusterName", cluster.name()))?;
    print_line(&format!("{:23} = {}", "MaxArraySize", agreed::ELEMENTS))
}

pub(crate) fn find_script(job: &SlurmJob) -> Result<String, CliError> {
    let run = job.client().clone().escaping(|_| {}).run_json(&job.summary().name)?;
    let script =
        run["job"]["command"].as_str().filter(|_| run["job"]["tidegate"]["slurm"]["script_input"].is_null());
    let refusal = || {
        CliError::Usage(format!("job {0} keeps no script as text; see `tidegate show {0}`", job.array_id()))
    };
    script.map(tidegate_console::printable::lines).map(|text| text.to_string()).ok_or_else(refusal)
}

fn write_script(cluster: &Rc<SlurmCluster>, id: &str, file: Option<&String>) -> Result<(), CliError> {
    let script = find_script(&find_jobs(cluster, id)?[0])?;
    let file = file.cloned().unwrap_or_else(|| format!("slurm-{id}.sh"));
    if file == "-" {
        return write_bytes(script.as_bytes(), &mut std::io::stdout().lock());
    }
    std::fs::write(&file, script).with_context(|| format!("cannot write {file}"))?;
    print_line(&format!("batch script for job {id} written to {file}"))
}

fn describe_jobs(
    cluster: &Rc<SlurmCluster>,
    ids: &[String],
    has_details: bool,
) -> Result<Vec<Vec<String>>, CliError> {
    let mut jobs = if ids.is_empty() { JobFilter::default().find(cluster)? } else { Vec::new() };
    for id in ids {
        jobs.extend(find_jobs(cluster, id)?);
    }
    Ok(jobs.iter().map(|job| describe_job(job, has_details)).collect::<Result<_, _>>()?)
}

/// Scripts cut values out of these lines by position, so the keys share lines as they do in Slurm.
fn describe_job(job: &SlurmJob, has_details: bool) -> Result<Vec<String>, ClientError> {
    let run = job.details()?;
    let time = |time| format_time(time, "Unknown");
    let hosts = |names: &[String]| or_null((!names.is_empty()).then(|| compress_host_list(names)));
    let task = job.task.as_ref().map(|task| format!("ArrayJobId={} ArrayTaskId={} ", task.array, task.index));
    let limit = job.find_time_limit()?.map_or(UNLIMITED.to_owned(), format_long);
    let (tasks, cpus_per_task) = (job.count_tasks()?, job.count_cpus_per_task()?);
    let mut lines = vec![
        format!("JobId={} {}JobName={}", job.number(), task.unwrap_or_default(), job.name()),
        format!("UserId={}", job.summary().owner),
        format!(
            "Priority={} Nice={} Account={} QOS={}",
            run.priority,
            job.find_nice()?,
            or_null(job.find_account()?),
            job.find_qos()?
        ),
        format!(
            "JobState={} Reason={} Dependency={}",
            job.state()[0],
            job.find_reason()?.replace(' ', "_"),
            or_null(job.format_dependencies()?)
        ),
        format!(
            "Requeue={} Restarts={} BatchFlag=1 Reboot=0 ExitCode={}",
            u8::from(!job.starts_once()?),
            job.count_restarts()?,
            job.format_exit()
        ),
        format!("RunTime={} TimeLimit={limit} TimeMin=N/A", format_long(job.find_elapsed()?)),
        format!("SubmitTime={}", time(job.submit_time())),
        format!("StartTime={} EndTime={} Deadline=N/A", time(job.predict_start()?), time(job.predict_end()?)),
        format!("Partition={}", job.find_partition()?),
        format!(
            "ReqNodeList={} ExcNodeList={}",
            hosts(&run.settings.machines),
            hosts(&run.settings.exclude_machines)
        ),
        format!("NodeList={}", job.format_machines()?),
    ];
    lines.extend(job.list_machines()?.first().map(|first| format!("BatchHost={first}")));
    lines.extend([
        format!(
            "NumNodes={} NumCPUs={} NumTasks={tasks} CPUs/Task={cpus_per_task}",
            job.count_nodes(),
            job.count_cpus()?
        ),
        format!("TRES={}", job.format_resources()?),
        format!("MinCPUsNode={cpus_per_task} MinMemoryNode={}", job.format_memory(1)?),
        format!("Command={}", or_null(job.format_command()?)),
        format!("WorkDir={}", job.find_directory()?),
    ]);
    lines.extend(run.description.iter().map(|comment| format!("Comment={comment}")));
    lines.push(format!("StdErr={}", job.format_output_path(true)?));
    lines.push("StdIn=/dev/null".to_owned());
    lines.push(format!("StdOut={}", job.format_output_path(false)?));
    lines.extend(job.format_gpus()?.map(|gpus| format!("TresPerNode={gpus}")));
    lines.extend(job.find_reservation()?.map(|name| format!("Reservation={name}")));
    if has_details {
        lines.extend(job.describe_gpus()?);
    }
    Ok(lines)
}

fn refuse_unknown(kind: &str, name: &str) -> CliError {
    let detail = format!("{kind} {name} not found; `sinfo` lists them");
    Problem::new(404, "not-found", "The name is unknown", detail).into()
}

fn describe_machines(cluster: &SlurmCluster, names: &[String]) -> Result<Vec<Vec<String>>, CliError> {
    let machines = cluster.list_machines()?;
    let partitions = cluster.list_partitions(&[]);
    if names.is_empty() {
        return Ok(machines
            .iter()
            .map(|machine| describe_machine(machine, &machine.name, &partitions))
            .collect());
    }
    let own_name = tidegate_console::this_machine::find_host_name();
    let caller = find_calling_run(&cluster.client);
    let has_caller = |machine: &SlurmMachine| {
        let mut runs = machine.nodes.iter().flat_map(|node| &node.runs);
        caller.is_some() && runs.any(|run| run.split('[').next() == caller.as_deref())
    };
    let describe = |name: &String| {
        // A script's node list may contain IP addresses, and uses the hostname for the nodes of a local pool.
        let is_local = |machine: &&SlurmMachine| {
            machine.first().machine.is_none()
                && machine.first().vm.is_none()
                && (*name == own_name || name.starts_with("127."))
        };
        let named =
            machines.iter().find(|machine| machine.name == *name || machine.format_address() == *name);
        let of_caller = machines.iter().find(|machine| *name == own_name && has_caller(machine));
        let found = named.or(of_caller).or_else(|| machines.iter().find(is_local));
        found
            .map(|machine| describe_machine(machine, name, &partitions))
            .ok_or_else(|| refuse_unknown("Node", name))
    };
    names.iter().map(describe).collect()
}

fn describe_machine(machine: &SlurmMachine, name: &str, partitions: &[SlurmPartition]) -> Vec<String> {
    let (cpus, memory) = (machine.count_cpus(), machine.sum(|node| node.memory_mib));
    let (used_cpus, used_memory) = (machine.count_allocated_cpus(), machine.count_allocated_memory());
    let model = find_gpu_type(machine.first());
    let gpus = |count: u64| match &model {
        _ if count == 0 => String::new(),
        Some(model) => format!(",gres/gpu={count},gres/gpu:{model}={count}"),
        None => format!(",gres/gpu={count}"),
    };
    let own = partitions.iter().filter(|partition| partition.has_machine(machine));
    let mut lines = vec![
        format!("NodeName={name}"),
        format!("CPUAlloc={used_cpus} CPUEfctv={cpus} CPUTot={cpus}"),
        format!("AvailableFeatures={}", machine.format_features()),
        format!("ActiveFeatures={}", machine.format_features()),
        format!("Gres={}", machine.format_gpus(false)),
        format!("NodeAddr={} NodeHostName={name}", machine.format_address()),
        format!("RealMemory={memory} AllocMem={used_memory}"),
        format!("State={}", machine.find_state()[0].to_uppercase()),
        format!("Partitions={}", Vec::from_iter(own.map(SlurmPartition::name)).join(",")),
        format!(
            "CfgTRES=cpu={cpus},mem={memory}M,billing={cpus}{}",
            gpus(machine.sum(|node| node.gpus as u64))
        ),
        format!(
            "AllocTRES=cpu={used_cpus},mem={used_memory}M{}",
            gpus(machine.sum(|node| node.reserved_gpus.ceil() as u64))
        ),
    ];
    lines.extend(machine.first().reason.iter().map(|reason| format!("Reason={reason}")));
    lines
}

fn describe_pools(cluster: &SlurmCluster, names: &[String]) -> Result<Vec<Vec<String>>, CliError> {
    let (partitions, machines) = (cluster.list_partitions(names), cluster.list_machines()?);
    let describe = |partition: &SlurmPartition| {
        let pool = &partition.pool;
        let own: Vec<SlurmMachine> =
            machines.iter().filter(|machine| partition.has_machine(machine)).cloned().collect();
        let time = |key, absent: &str| partition.find_time(key).map_or(absent.to_owned(), format_long);
        let state = if pool.drained.is_some() { "DOWN" } else { "UP" };
        let max_nodes = partition.find_key("limits")["nodes"]
            .as_u64()
            .map_or(UNLIMITED.to_owned(), |max| max.to_string());
        let cpus: u64 = own.iter().map(SlurmMachine::count_cpus).sum();
        vec![
            format!("PartitionName={}", partition.name()),
            format!(
                "AllowAccounts={} AllowQos={}",
                partition.format_allowed("allow_teams"),
                partition.format_allowed("allow_classes")
            ),
            format!("AllocNodes=ALL Default={}", if partition.is_default() { "YES" } else { "NO" }),
            format!("DefaultTime={}", time("defaults", "NONE")),
            format!("MaxNodes={max_nodes} MaxTime={}", time("limits", UNLIMITED)),
            format!("Nodes={}", or_null(Some(format_names(&own)).filter(|list| !list.is_empty()))),
            format!("State={state} TotalCPUs={cpus} TotalNodes={}", own.len()),
        ]
    };
    if names.is_empty() {
        return Ok(partitions.iter().map(describe).collect());
    }
    let find =
        |name: &String| partitions.iter().find(|partition| partition.name().eq_ignore_ascii_case(name));
    names
        .iter()
        .map(|name| find(name).map(describe).ok_or_else(|| refuse_unknown("Partition", name)))
        .collect()
}
