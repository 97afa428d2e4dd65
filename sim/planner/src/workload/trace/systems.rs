//! The names that each scheduler gives to the fields of a job. One table serves all output formats of a scheduler.

use std::collections::BTreeSet;

use super::super::RowRule;
use super::TraceFormat;
use super::fields::JobField::{self, *};
use super::reader::{JobPhase, JobRow};
use super::table::plain;
use super::units::Scale;
use super::values::NO_DURATION;

const ARRAY: RowRule = RowRule("it is a whole array; only its elements count, which `qstat -t` lists");
const PARENT: RowRule = RowRule("it only starts other jobs; `az ml job list --parent-job-name` lists them");
const OTHER_KIND: RowRule = RowRule("it is no Job of Kubernetes");

/// A function that splits a value such as `cpu=8,mem=4G` into names and values.
pub(crate) type SplitList = fn(&str) -> Vec<(String, String)>;

/// A scheduler whose jobs can be read.
pub(crate) struct JobSystem {
    pub(crate) format: TraceFormat,
    /// The description of this scheduler's files in reports, such as `the output of sacct`.
    pub(crate) name: &'static str,
    /// The command that prints everything that a plan needs.
    pub(crate) command: &'static str,
    /// The plain names of the columns or JSON keys by which this scheduler's files are recognised, separated by spaces.
    pub(crate) markers: &'static str,
    /// The columns of each field, as `NAME` or `NAME:UNIT`. The first one for which a row has a value is used.
    pub(crate) columns: &'static [(JobField, &'static str)],
    /// Columns that hold lists, by their plain names. `cpu` in `AllocTRES` becomes the column `AllocTRES.cpu`.
    pub(crate) lists: &'static [(&'static str, SplitList)],
    /// Applies to a row the adjustments that `columns` cannot express, or rejects the row.
    pub(crate) prepare: fn(&mut JobRow) -> Result<(), RowRule>,
    /// A note for the reader of the plan about this scheduler's data, if any.
    pub(crate) note: Option<&'static str>,
}

impl JobSystem {
    /// Returns the plain name, field and unit of each column, in the order of preference.
    pub(crate) fn names(&self) -> impl Iterator<Item = (String, JobField, Scale)> {
        self.columns.iter().flat_map(|(field, names)| {
            names.split_whitespace().map(|name| {
                let (name, unit) = name.split_once(':').unwrap_or((name, ""));
                (plain(name), *field, Scale::parse(*field, unit).expect("a test checks the units"))
            })
        })
    }
}

pub(crate) const SYSTEMS: [&JobSystem; 7] = [&AZURE_ML, &KUBERNETES, &PBS, &SGE, &LSF, &SLURM, &TABLE];

/// The columns of generic tables, such as those of Philly, openb, Batsim, Tiresias and Helios, or custom ones. A name
/// may end in a unit.
pub(crate) const TABLE: JobSystem = JobSystem {
    format: TraceFormat::Table,
    name: "a table",
    command: "",
    markers: "",
    columns: &[
        (Id, "job_id id run_id job_number"),
        (Task, "task task_id array_index array_task_id job_index"),
        (Name, "job job_name name run_name"),
        (
            Submit,
            "submit_time submission_time submitted_at:date submitted_time submitted submit creation_time \
             created_at:date arrival_time sub_time timestamp created queued_at arrival",
        ),
        (Eligible, "eligible eligible_time"),
        (Start, "start_time started_at started scheduled_time starting_time start"),
        (
            End,
            "end_time ended_at ended deletion_time finish_time finish_s end finished_at finished completed_at",
        ),
        (Duration, "run_time run_s duration execution_time elapsed elapsed_time"),
        (Limit, "walltime requested_time time_limit limit_s"),
        (State, "state status"),
        (Nodes, "nodes node_num num_nodes instances num_instances instance_count node_count nnodes"),
        (ParallelCpus, "procs processors requested_number_of_resources num_procs nprocs"),
        (
            Cpus,
            "cpus cpu_num num_cpu num_cpus vcpus vcpu cores cpu_milli:milli ncpus cpu_count num_cores cpu_cores \
             slots AllocTRES.cpu AllocCPUS ReqTRES.cpu ReqCPUS cpu",
        ),
        (
            Gpus,
            "gpus num_gpu num_gpus gpu_num gpu ngpus ngpu gpu_count AllocTRES.gres/gpu AllocTRES.gres/gpu/TYPE \
             ReqTRES.gres/gpu ReqTRES.gres/gpu/TYPE gres",
        ),
        (GpuShare, "gpu_milli"),
        (GpuModel, "gpu_spec gpu_type gpu_model AllocTRES.gres/gpu/MODEL ReqTRES.gres/gpu/MODEL"),
        (Memory, "memory mem ram AllocTRES.mem:MiB ReqTRES.mem:MiB ReqMem"),
        (VmSize, "vm_size instance_type"),
        (User, "user user_id username owner"),
        (Team, "vc virtual_cluster team account group project"),
        (Pool, "pool partition queue"),
        (Class, "class qos"),
    ],
    lists: SLURM.lists,
    prepare: |_| Ok(()),
    note: None,
};

/// The columns of Slurm. Allocated resources are preferred to requested ones, because an exclusive job requests one
/// processor and gets a whole node.
pub(crate) const SLURM: JobSystem = JobSystem {
    format: TraceFormat::Sacct,
    name: "the output of sacct",
    command: "sacct --allusers --parsable2 --allocations --duplicates \
              --format=JobID,User,Account,Partition,Submit,Eligible,Start,Elapsed,Timelimit,State,NNodes,ReqTRES,AllocTRES",
    markers: "elapsed elapsedraw alloccpus reqcpus ncpus nnodes reqtres alloctres exitcode timelimit timelimitraw tres",
    columns: &[
        (Id, "JobID JobIDRaw"),
        (Name, "JobName name"),
        (Submit, "Submit:date time.submission"),
        (Eligible, "Eligible:date time.eligible"),
        (Start, "Start:date time.start"),
        (End, "End:date time.end"),
        (Duration, "Elapsed ElapsedRaw time.elapsed"),
        (Limit, "TimelimitRaw:min Timelimit:min"),
        (State, "State state.current"),
        (
            Nodes,
            "AllocTRES.node tres.allocated.node AllocNodes NNodes allocation_nodes ReqTRES.node \
             tres.requested.node ReqNodes",
        ),
        (
            Cpus,
            "AllocCPUS AllocTRES.cpu tres.allocated.cpu NCPUS ReqTRES.cpu tres.requested.cpu ReqCPUS \
             required.CPUs",
        ),
        (
            Gpus,
            "AllocTRES.gres/gpu AllocTRES.gres/gpu/TYPE tres.allocated.gres/gpu \
             tres.allocated.gres/gpu/TYPE ReqTRES.gres/gpu ReqTRES.gres/gpu/TYPE tres.requested.gres/gpu \
             tres.requested.gres/gpu/TYPE AllocGRES ReqGRES",
        ),
        (
            GpuModel,
            "AllocTRES.gres/gpu/MODEL tres.allocated.gres/gpu/MODEL ReqTRES.gres/gpu/MODEL \
             tres.requested.gres/gpu/MODEL",
        ),
        (
            Memory,
            "AllocTRES.mem:MiB tres.allocated.mem:MiB ReqTRES.mem:MiB tres.requested.mem:MiB ReqMem:MiB",
        ),
        (User, "User"),
        (Team, "Account Group"),
        (Pool, "Partition"),
        (Class, "QOS"),
    ],
    lists: &[("alloctres", |text| pairs(text, &[','])), ("reqtres", |text| pairs(text, &[',']))],
    prepare: prepare_slurm,
    note: None,
};

pub(crate) const PBS: JobSystem = JobSystem {
    format: TraceFormat::Pbs,
    name: "the output of PBS",
    command: "qstat -x -t -f -F json",
    markers: "resourcelist jobowner",
    columns: &[
        (Id, "id"),
        (Submit, "ctime qtime"),
        (Eligible, "etime"),
        (Start, "stime start start_time"),
        (End, "obittime end comp_time"),
        (Duration, "resources_used.walltime"),
        (Limit, "Resource_List.walltime:s"),
        (State, "job_state"),
        (Nodes, "unique_node_count Resource_List.nodect"),
        (Cpus, "total_execution_slots Resource_List.ncpus Resource_List.nodes.ppn:/node Resource_List.procs"),
        (Gpus, "Resource_List.ngpus Resource_List.select.ngpus Resource_List.nodes.gpus:/node"),
        (GpuModel, "Resource_List.gpu_type Resource_List.gpu_model"),
        (Memory, "Resource_List.mem:bytes Resource_List.pmem:bytes/cpu"),
        (User, "user euser Job_Owner"),
        (Team, "account Account_Name group egroup"),
        (Pool, "queue"),
    ],
    lists: &[("resourcelistnodes", |text| pairs(text, &[':', '+'])), ("resourcelistselect", chunks)],
    prepare: prepare_pbs,
    note: None,
};

pub(crate) const LSF: JobSystem = JobSystem {
    format: TraceFormat::Lsf,
    name: "the output of LSF",
    command: "bjobs -a -u all -json -o 'jobid jobindex stat user proj_name queue submit_time start_time run_time \
              runtimelimit nreq_slot exec_host effective_resreq'",
    markers: "stat nallocslot nreqslot minreqproc exechost nexechost runtimelimit projname effectiveresreq",
    columns: &[
        (Id, "JOBID"),
        (Task, "JOBINDEX idx"),
        (Name, "JOB_NAME"),
        (Submit, "SUBMIT_TIME"),
        (Eligible, "beginTime"),
        (Start, "START_TIME"),
        (End, "FINISH_TIME eventTime"),
        (Duration, "RUN_TIME"),
        (Limit, "RUNTIMELIMIT:min"),
        (State, "STAT"),
        (Nodes, "NEXEC_HOST EXEC_HOST.hosts"),
        (Cpus, "NALLOC_SLOT SLOTS EXEC_HOST.slots numProcessors NREQ_SLOT MIN_REQ_PROC"),
        (
            Gpus,
            "EFFECTIVE_RESREQ.ngpus_physical:/node GPU_NUM:/node resReq.ngpus_physical:/node \
             EFFECTIVE_RESREQ.ngpus_excl_p:/node resReq.ngpus_excl_p:/node",
        ),
        (Memory, "EFFECTIVE_RESREQ.mem:MiB/node resReq.mem:MiB/node MEMLIMIT:MiB"),
        (User, "USER userName"),
        (Team, "PROJ_NAME projectName USER_GROUP"),
        (Pool, "QUEUE"),
    ],
    lists: &[("effectiveresreq", rusage), ("resreq", rusage), ("exechost", hosts)],
    prepare: prepare_lsf,
    note: None,
};

pub(crate) const SGE: JobSystem = JobSystem {
    format: TraceFormat::Sge,
    name: "the accounting of Grid Engine",
    command: "qacct -d 30 -j",
    markers: "qname",
    columns: &[
        (Id, "job_number"),
        (Task, "task_number taskid"),
        (Submit, "qsub_time submission_time"),
        (Start, "start_time"),
        (End, "end_time"),
        (Limit, "category.h_rt:s"),
        (Cpus, "slots"),
        (Gpus, "category.gpu category.gpus category.ngpus category.gpu_card"),
        (GpuModel, "category.gpu_type"),
        (Memory, "category.m_mem_free:bytes/cpu category.mem_free:bytes/cpu category.h_vmem:bytes/cpu"),
        (User, "owner"),
        (Team, "project group"),
        (Pool, "qname"),
        (Step, "pe_taskid"),
        (Kind, "granted_pe"),
    ],
    lists: &[("category", |text| pairs(text, &[',', ' ']))],
    prepare: prepare_sge,
    note: Some(
        "Grid Engine does not record a job's nodes. A job has one, unless `mpi` or `orte` is in the name of its parallel \
         environment.",
    ),
};

pub(crate) const AZURE_ML: JobSystem = JobSystem {
    format: TraceFormat::AzureMl,
    name: "the output of Azure ML",
    command: "az ml job list --all-results true -o json",
    markers: "creationcontext provisioningstate",
    columns: &[
        (Id, "name"),
        (Submit, "creation_context.created_at"),
        (Start, "properties.StartTimeUtc"),
        (End, "properties.EndTimeUtc"),
        (Limit, "limits.timeout"),
        (State, "status"),
        (Nodes, "resources.instance_count"),
        (VmSize, "resources.instance_type"),
        (User, "creation_context.created_by"),
        (Pool, "compute"),
        (Kind, "type"),
    ],
    lists: &[],
    prepare: prepare_azure_ml,
    note: None,
};

pub(crate) const KUBERNETES: JobSystem = JobSystem {
    format: TraceFormat::Kubernetes,
    name: "the output of kubectl",
    command: "kubectl get jobs --all-namespaces -o json",
    markers: "apiversion spec",
    columns: &[
        (Id, "metadata.name"),
        (Submit, "metadata.creationTimestamp"),
        (Start, "status.startTime"),
        (End, "status.completionTime status.conditions.Failed.lastTransitionTime"),
        (Limit, "spec.activeDeadlineSeconds"),
        (Nodes, "spec.parallelism"),
        (Cpus, "containers.cpu:/node"),
        (Gpus, "containers.nvidia.com/gpu:/node containers.amd.com/gpu:/node"),
        (Memory, "containers.memory:bytes/node"),
        (Team, "metadata.namespace"),
        (Pool, "metadata.labels.kueue.x-k8s.io/queue-name"),
        (Completions, "spec.completions"),
        (Kind, "kind"),
    ],
    lists: &[],
    prepare: kubernetes,
    note: Some(
        "A Job counts with all its parallel pods from its start to its end, also while they were pending. Jobs that were \
         deleted are missing. Slices of a GPU (MIG) are not read.",
    ),
};

/// Adjusts a Slurm row: leaves out job steps, and counts the elements of arrays. An array element has an ID such as
/// `123_4`, and waiting elements share one row, such as `123_[5-9,12%2]`.
fn prepare_slurm(row: &mut JobRow) -> Result<(), RowRule> {
    let id = row.text(Id);
    if id.contains('.') {
        return Err(RowRule::STEP);
    }
    // A spreadsheet has converted the duration to a fraction of a day.
    if row.text(Duration).contains(['.', ',']) && !row.text(Duration).contains(':') {
        return Err(NO_DURATION);
    }
    if let Some((_, ranges)) = id.split_once('[') {
        let count = |range: &str| {
            let (range, step) = range.split_once(':').unwrap_or((range, "1"));
            let (first, last) = range.split_once('-')?;
            let span = last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?)?;
            span.checked_div(step.parse().ok()?)?.checked_add(1)
        };
        let ranges = ranges.split(['%', ']']).next().unwrap_or_default();
        row.elements = ranges.split(',').map(|range| count(range).unwrap_or(1)).fold(0, u32::saturating_add);
        if row.phase == JobPhase::Unknown {
            row.phase = JobPhase::Waiting;
        }
    }
    Ok(())
}

fn prepare_pbs(row: &mut JobRow) -> Result<(), RowRule> {
    if row.text(Id).contains("[]") {
        return Err(ARRAY);
    }
    row.phase = match row.text(State) {
        "Q" | "T" => JobPhase::Waiting,
        "H" | "W" => JobPhase::Held,
        "R" | "E" | "S" | "U" => JobPhase::Running,
        _ => JobPhase::Ended,
    };
    row.change(User, |owner| owner.split('@').next());
    Ok(())
}

/// Removes the end time of a running job, because LSF only estimates it.
fn prepare_lsf(row: &mut JobRow) -> Result<(), RowRule> {
    if row.phase == JobPhase::Running {
        row.change(End, |_| None);
    }
    Ok(())
}

fn prepare_sge(row: &mut JobRow) -> Result<(), RowRule> {
    let environment = row.text(Kind).to_ascii_lowercase();
    if environment.contains("mpi") || environment.contains("orte") {
        row.swap(Cpus, ParallelCpus);
    }
    row.phase = JobPhase::Ended;
    Ok(())
}

fn prepare_azure_ml(row: &mut JobRow) -> Result<(), RowRule> {
    if matches!(row.text(Kind), "pipeline" | "sweep" | "automl") {
        return Err(PARENT);
    }
    row.change(Pool, |compute| compute.rsplit([':', '/']).next());
    Ok(())
}

fn kubernetes(row: &mut JobRow) -> Result<(), RowRule> {
    if !matches!(row.text(Kind), "Job" | "") {
        return Err(OTHER_KIND);
    }
    row.phase = match (row.text(Start), row.text(End)) {
        ("", "") => JobPhase::Waiting,
        (_, "") => JobPhase::Running,
        _ => JobPhase::Ended,
    };
    let count = |field| row.text(field).parse::<f64>().ok();
    if count(Completions).is_some_and(|pods| Some(pods) < count(Nodes)) {
        row.swap(Completions, Nodes);
    }
    Ok(())
}

/// Splits `text` at `separators`, and returns the parts of the form `NAME=VALUE`. Comparisons such as `mem>=4` are
/// skipped.
fn pairs(text: &str, separators: &[char]) -> Vec<(String, String)> {
    let pairs = text.split(separators).filter_map(|part| part.split_once('='));
    let pairs =
        pairs.filter(|(name, value)| name.ends_with(char::is_alphanumeric) && !value.starts_with('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Sums the GPUs in a PBS selection such as `2:ncpus=8:ngpus=2+1:ngpus=1`. PBS sums them itself only if its
/// administrator has configured that.
fn chunks(text: &str) -> Vec<(String, String)> {
    let gpus = |chunk: &str| {
        let count = chunk.split(':').next()?.parse::<u16>().unwrap_or(1);
        let each = chunk.split(':').find_map(|part| part.strip_prefix("ngpus="))?.parse::<u16>().ok()?;
        Some(u64::from(count) * u64::from(each))
    };
    let all = text.split('+').filter_map(gpus).reduce(u64::saturating_add);
    all.map(|all| ("ngpus".to_owned(), all.to_string())).into_iter().collect()
}

/// Parses the resources that LSF reserves from a text such as `select[mem>8] rusage[mem=8000:ngpus_physical=2]`. If
/// there are alternatives, the first one is used.
fn rusage(text: &str) -> Vec<(String, String)> {
    let reserved = text.split("rusage[").nth(1).and_then(|rest| rest.split([']', '|']).next());
    pairs(reserved.unwrap_or_default(), &[':', ',', ' '])
}

/// Counts the hosts and slots in a host list such as `4*a:b:b`.
fn hosts(text: &str) -> Vec<(String, String)> {
    let mut names = BTreeSet::new();
    let mut slots = 0u64;
    for host in text.split(':') {
        let (count, name) = host.split_once('*').unwrap_or(("1", host));
        slots += u64::from(count.parse::<u32>().unwrap_or(1));
        names.insert(name);
    }
    vec![("hosts".to_owned(), names.len().to_string()), ("slots".to_owned(), slots.to_string())]
}

#[cfg(test)]
mod sacct_tests;
#[cfg(test)]
mod tests;
