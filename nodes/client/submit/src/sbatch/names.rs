//! Gives a script the team, the booking, the pool and the class that its options name.

use serde_json::{Value, json};
use tidegate_api::{BookingView, PoolView, format_wall};
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::note;
use tidegate_os::env_vars::SLURM_PARTITION_CLASS;
use tidegate_slurm::{SlurmCluster, apply_nice, find_class};
use tidegate_spec::{Converted, SbatchCall, SlurmOption, compute_name};
use tidegate_types::time::WallMicros;

/// The options whose meaning depends on the cluster.
const OPTIONS: [&str; 6] = ["account", "reservation", "partition", "qos", "nice", "clusters"];
/// The value of a plain `--nice` in Slurm.
const DEFAULT_NICE: u32 = 100;
/// The QOS that Slurm gives a job by default, and that `squeue` shows for a job without a class.
const PLAIN_QOS: &str = "normal";

/// What the names in a script's options stand for.
#[derive(Default)]
pub(crate) struct ResolvedNames {
    /// `None` if the pool is unknown, which the submission reports.
    pub(super) pool: Option<PoolView>,
    /// The name of the cluster, if `sbatch` prints it after the job's ID.
    pub(super) cluster: Option<String>,
    /// The partitions of pools that the script names, or else the default one of its pool.
    pub(super) partitions: Vec<String>,
    /// The other pools of a list of partitions.
    other_pools: Vec<String>,
    team: Option<String>,
    booking: Option<BookingView>,
    settings: Vec<(&'static str, Value)>,
    variables: Vec<(&'static str, String)>,
}

/// Resolves the names of a script for `tidegate submit`. `pool` overrides the script's partition.
pub(crate) fn resolve_names_for_submit(
    call: &mut SbatchCall,
    script: &Converted,
    pool: Option<&str>,
    global: &GlobalOptions,
) -> Result<ResolvedNames, CliError> {
    let text = super::text_of(script);
    // Report what is unsupported without needing a server.
    let resolved = SbatchCall { obeyed: [&OPTIONS[..], &["dependency"]].concat(), ..call.clone() };
    if resolved.convert_text(&text, "the script")?.notes.iter().any(|finding| finding.is_unsupported()) {
        call.obeyed.extend(OPTIONS);
        return Ok(ResolvedNames::default());
    }
    for option in OPTIONS {
        if call.find_option(&text, option)?.is_some() {
            return resolve_names(call, &text, pool, &*SlurmCluster::open(&global.client()?)?);
        }
    }
    Ok(ResolvedNames::default())
}

/// Looks up the names in the options of the script `text`, and refuses those that match nothing.
pub(super) fn resolve_names(
    call: &mut SbatchCall,
    text: &str,
    pool: Option<&str>,
    cluster: &SlurmCluster,
) -> Result<ResolvedNames, CliError> {
    let [account, reservation, partition, qos, nice, clusters] =
        OPTIONS.map(|name| call.find_option(text, name));
    let mut names = ResolvedNames::default();
    names
        .variables
        .extend(cluster.find_configured_name().map(|name| ("SLURM_CLUSTER_NAME", name.to_owned())));
    if let Some(name) = clusters? {
        if !cluster.has_name(&name) {
            return Err(refuse_name("Invalid cluster name", &name, "sacctmgr show cluster"));
        }
        call.obeyed.push("clusters");
        names.cluster = Some(cluster.name().to_owned());
    }
    names.take_account(call, account?, cluster)?;
    if let Some(name) = reservation? {
        let invalid = || refuse_name("Requested reservation is invalid", &name, "scontrol show reservation");
        names.booking = Some(cluster.find_booking(&name)?.ok_or_else(invalid)?);
        call.obeyed.push("reservation");
    }
    let partition = pool.map(|name| compute_name(name).to_owned()).or(partition?);
    let of_partition = names.take_partition(call, partition.as_deref(), cluster)?;
    if names.partitions.is_empty() {
        let default = names.pool.as_ref().and_then(|pool| pool.tidegate["default_partition"].as_str());
        names.partitions.extend(default.map(str::to_owned));
    }
    if !names.partitions.is_empty() {
        // Agents put this variable in place of the pool's name.
        names.variables.push((SLURM_PARTITION_CLASS, names.partitions.join(",")));
    }
    let class = names.take_class(call, qos?, of_partition, cluster)?;
    let nice = nice?.as_deref().map(parse_nice).transpose()?;
    if let Some((nice, pool)) = nice.zip(names.pool.as_ref()) {
        call.obeyed.push("nice");
        let partition = names.partitions.first().map(String::as_str);
        names.settings.push(("priority", json!(apply_nice(pool, partition, class.as_deref(), nice))));
    }
    Ok(names)
}

fn parse_nice(value: &str) -> Result<u32, CliError> {
    if value.is_empty() {
        return Ok(DEFAULT_NICE);
    }
    value.parse().map_err(|_| {
        refuse(format_args!(
            "Invalid --nice value `{value}`: it can only lower the priority; to raise it, use `tidegate submit --priority`"
        ))
    })
}

/// Rejects the job with the words and the exit code of Slurm, which tools look for.
fn refuse(why: std::fmt::Arguments<'_>) -> CliError {
    note(format_args!("sbatch: error: Batch job submission failed: {why}"));
    CliError::Reported(1)
}

fn refuse_name(what: &str, name: &str, command: &str) -> CliError {
    refuse(format_args!("{what}: `{name}` does not exist, or you may not use it; see `{command}`"))
}

impl ResolvedNames {
    /// Returns the pools in which the job can run, or none if its pool is unknown.
    pub(super) fn list_possible_pools<'a>(&'a self, cluster: &'a SlurmCluster) -> Vec<&'a PoolView> {
        let named =
            self.pool.iter().chain(self.other_pools.iter().filter_map(|name| cluster.find_pool(name)));
        let mut pools = Vec::new();
        for pool in named {
            pools.push(pool);
            pools.extend(pool.fallbacks.iter().filter_map(|name| cluster.find_pool(name)));
        }
        pools
    }

    fn take_account(
        &mut self,
        call: &mut SbatchCall,
        name: Option<String>,
        cluster: &SlurmCluster,
    ) -> Result<(), CliError> {
        let Some(name) = name else {
            if let Some(team) = cluster.list_own_teams()?.first() {
                self.variables.push(("SLURM_JOB_ACCOUNT", team.clone()));
            }
            return Ok(());
        };
        let Some(team) = cluster.find_team(&name)? else {
            let what = "Invalid account or account/partition combination specified";
            return Err(refuse_name(what, &name, "sshare -U"));
        };
        call.obeyed.push("account");
        self.settings.push(("team", json!(team)));
        self.team = Some(team.clone());
        self.variables.push(("SLURM_JOB_ACCOUNT", team));
        Ok(())
    }

    /// Chooses the pool, and returns the class if the partition is one.
    fn take_partition(
        &mut self,
        call: &mut SbatchCall,
        list: Option<&str>,
        cluster: &SlurmCluster,
    ) -> Result<Option<String>, CliError> {
        if let Some(list) = list
            && (list.contains(',') || cluster.find_owning_pool(list).is_some())
        {
            return self.take_partition_list(call, list, cluster).map(|()| None);
        }
        let booked = self.booking.as_ref().map(|booking| booking.pool.as_str());
        let Some(name) = list.or(booked) else {
            self.pool = cluster.pools.iter().find(|pool| pool.is_default).cloned();
            return Ok(None);
        };
        let Some((pool, class)) = cluster.find_partition(compute_name(name), booked)? else {
            return Err(refuse_name("Invalid partition name specified", name, "sinfo"));
        };
        self.check_booking(&pool)?;
        if class.is_some() || list.is_none() {
            call.options.push(SlurmOption { name: "partition", value: pool.name.clone() });
        }
        self.pool = Some(pool);
        Ok(class)
    }

    /// Takes a list of pools and of their `partitions`.
    fn take_partition_list(
        &mut self,
        call: &mut SbatchCall,
        list: &str,
        cluster: &SlurmCluster,
    ) -> Result<(), CliError> {
        let mut pools = Vec::new();
        for name in list.split(',') {
            match cluster.find_owning_pool(name).or(cluster.find_pool(name)) {
                Some(pool) => pools.push(pool),
                None => return Err(refuse_name("Invalid partition name specified", name, "sinfo")),
            }
            self.partitions.push(name.to_owned());
        }
        self.settings.push(("partitions", json!(self.partitions)));

        let Some(&first) = pools.first() else { return Ok(()) };
        self.check_booking(first)?;
        if pools.iter().all(|pool| pool.name == first.name) {
            call.options.push(SlurmOption { name: "partition", value: first.name.clone() });
        } else {
            // The server chooses among the pools.
            call.obeyed.push("partition");
            self.other_pools = pools[1..].iter().map(|pool| pool.name.clone()).collect();
        }
        self.pool = Some(first.clone());
        Ok(())
    }

    /// Refuses a booking that is not in `pool`.
    fn check_booking(&self, pool: &PoolView) -> Result<(), CliError> {
        match &self.booking {
            Some(booking) if booking.pool != pool.name => Err(refuse(format_args!(
                "Requested reservation is invalid: {} is in pool {}, and not in {}; remove --partition",
                booking.name, booking.pool, pool.name
            ))),
            _ => Ok(()),
        }
    }

    /// Chooses the class, and returns the one that the job will have.
    fn take_class(
        &mut self,
        call: &mut SbatchCall,
        qos: Option<String>,
        of_partition: Option<String>,
        cluster: &SlurmCluster,
    ) -> Result<Option<String>, CliError> {
        let Some(pool) = &self.pool else { return Ok(None) };
        let default = cluster.find_own_default_class(pool, self.team.as_deref())?;
        let default = default.as_deref();
        let mut class = of_partition.clone();
        if let Some(name) = qos {
            match find_class(pool, &name) {
                Some(found) if cluster.may_use_class(pool, found)? => {
                    // Naming the default QOS must not take a job out of its partition.
                    if class.is_none() || Some(found) != default {
                        class = Some(found.to_owned());
                    }
                }
                None if name == PLAIN_QOS && default.is_none() => {}
                _ => return Err(refuse_name("Invalid qos specification", &name, "sacctmgr show qos")),
            }
            call.obeyed.push("qos");
        }
        if let Some(partition) = of_partition {
            if class.as_ref() != Some(&partition) {
                return Err(refuse(format_args!(
                    "Invalid qos specification: the partition {partition} is a class, and a job has only one; remove \
                     --qos, or use --partition={}",
                    pool.name
                )));
            }
            self.variables.push((SLURM_PARTITION_CLASS, partition));
        }
        self.settings.extend(class.as_ref().map(|class| ("class", json!(class))));
        let class = class.or(default.map(str::to_owned));
        self.variables.extend(class.clone().map(|class| ("SLURM_JOB_QOS", class)));
        Ok(class)
    }

    pub(crate) fn add_to(self, script: &mut Converted) {
        for (key, value) in self.settings {
            script.keys["tidegate"][key] = value;
        }
        for (name, value) in self.variables {
            script.keys["environment_variables"][name] = value.into();
        }
        let Some(booking) = self.booking else { return };
        script.keys["environment_variables"]["SLURM_JOB_RESERVATION"] = booking.name.into();
        let settings = &mut script.keys["tidegate"];
        if let Some(from) = booking.windows.first().and_then(|window| window.from.micros()) {
            // Both times are in UTC, so they compare as text.
            let from = format!("{:.19}Z", format_wall(WallMicros(from.next_multiple_of(1_000_000))));
            settings["begin"] = json!(settings["begin"].as_str().max(Some(from.as_str())));
        }
        let machines: Option<Vec<&String>> = booking.nodes.iter().map(|node| node.machine.as_ref()).collect();
        if let Some(machines) =
            machines.filter(|_| !booking.definition.machines.is_empty() && settings["machines"].is_null())
        {
            settings["machines"] = json!(machines);
        }
    }
}
