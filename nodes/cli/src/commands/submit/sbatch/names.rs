//! Gives a script the team, the booking, the pool and the class that its options name.

use crate::commands::slurm_tools::{SlurmCluster, apply_nice, find_class, is_strict};
use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::note;
use serde_json::{Value, json};
use tidegate_api::{BookingView, PoolView, format_wall};
use tidegate_os::env_vars::SLURM_PARTITION_CLASS;
use tidegate_spec::{Converted, SbatchCall, SlurmOption, compute_name};
use tidegate_types::time::WallMicros;

/// The options whose meaning depends on the cluster.
const OPTIONS: [&str; 6] = ["account", "reservation", "partition", "qos", "nice", "clusters"];

/// What the names in a script's options stand for.
#[derive(Default)]
pub(in crate::commands::submit) struct ResolvedNames {
    /// `None` if the pool is unknown, which the submission reports.
    pub(super) pool: Option<PoolView>,
    /// The name of the cluster, if `sbatch` prints it after the job's ID.
    pub(super) cluster: Option<String>,
    /// The partitions of pools that the script names, or else the default one of its pool.
    pub(super) partitions: Vec<String>,
    team: Option<String>,
    booking: Option<BookingView>,
    settings: Vec<(&'static str, Value)>,
    variables: Vec<(&'static str, String)>,
}

/// Resolves the names of a script for `tidegate submit`. `pool` overrides the script's partition.
pub(in crate::commands::submit) fn resolve_names_for_submit(
    call: &mut SbatchCall,
    script: &Converted,
    pool: Option<&str>,
    global: &GlobalOptions,
) -> Result<ResolvedNames, CliError> {
    let text = super::text_of(script);
    // Report what is unsupported without needing a server.
    if script.notes.iter().any(|finding| finding.is_unsupported())
        && call.find_option(&text, "dependency")?.is_none()
    {
        return Ok(ResolvedNames::default());
    }
    for option in OPTIONS {
        if call.find_option(&text, option)?.is_some() {
            return resolve_names(call, &text, pool, &*SlurmCluster::open(&global.client()?)?);
        }
    }
    Ok(ResolvedNames::default())
}

/// Looks up the names in the options of the script `text`. Those that match nothing stay in `call`, so that the
/// conversion warns of them with their lines.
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
        if cluster.has_name(&name) {
            call.obeyed.push("clusters");
            names.cluster = is_strict().then(|| cluster.name().to_owned());
        } else {
            refuse_if_strict("Invalid cluster name", &name, "sacctmgr show cluster")?;
        }
    }
    names.take_account(call, account?, cluster)?;
    if let Some(name) = reservation? {
        names.booking = cluster.find_booking(&name)?;
        if names.booking.is_some() {
            call.obeyed.push("reservation");
        } else {
            refuse_if_strict("Requested reservation is invalid", &name, "scontrol show reservation")?;
        }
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
    // Slurm's default for `--nice` is 100. A negative value needs an administrator there.
    let nice = nice?.and_then(|value| if value.is_empty() { Some(100) } else { value.parse::<u32>().ok() });
    if let Some((nice, pool)) = nice.zip(names.pool.as_ref()) {
        call.obeyed.push("nice");
        let partition = names.partitions.first().map(String::as_str);
        names.settings.push(("priority", json!(apply_nice(pool, partition, class.as_deref(), nice))));
    }
    Ok(names)
}

fn refuse_if_strict(what: &str, name: &str, command: &str) -> Result<(), CliError> {
    if !is_strict() {
        return Ok(());
    }
    note(format_args!(
        "sbatch: error: Batch job submission failed: {what}: `{name}` does not exist, or you may not use it; see `{command}`"
    ));
    Err(CliError::Reported(1))
}

impl ResolvedNames {
    fn take_account(
        &mut self,
        call: &mut SbatchCall,
        name: Option<String>,
        cluster: &SlurmCluster,
    ) -> Result<(), CliError> {
        let Some(name) = name else {
            if is_strict()
                && let Some(team) = cluster.list_own_teams()?.first()
            {
                self.variables.push(("SLURM_JOB_ACCOUNT", team.clone()));
            }
            return Ok(());
        };
        let Some(team) = cluster.find_team(&name)? else {
            return refuse_if_strict(
                "Invalid account or account/partition combination specified",
                &name,
                "sshare -U",
            );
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
            && list.split(',').any(|name| cluster.find_owning_pool(name).is_some())
        {
            return self.take_partition_list(call, list, cluster).map(|()| None);
        }
        let booked = self.booking.as_ref().map(|booking| booking.pool.as_str());
        let Some(name) = list.and_then(|list| list.split(',').next()).or(booked) else {
            self.pool = cluster.pools.iter().find(|pool| pool.is_default).cloned();
            return Ok(None);
        };
        let Some((pool, class)) = cluster.find_partition(compute_name(name), booked)? else {
            return refuse_if_strict("Invalid partition name specified", name, "sinfo").map(|()| None);
        };
        self.check_booking(&pool)?;
        if class.is_some() || list.is_none() {
            // Keep the rest of a list, of which the conversion warns.
            let rest = list.and_then(|list| list.get(list.find(',')?..)).unwrap_or_default();
            call.options.push(SlurmOption { name: "partition", value: format!("{}{rest}", pool.name) });
        }
        self.pool = Some(pool);
        Ok(class)
    }

    /// Takes a list in which at least one name is among the `partitions` of a pool.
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
                None => refuse_if_strict("Invalid partition name specified", name, "sinfo")?,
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
        }
        self.pool = Some(first.clone());
        Ok(())
    }

    /// Drops a booking that is not in `pool`.
    fn check_booking(&mut self, pool: &PoolView) -> Result<(), CliError> {
        if let Some(booking) = self.booking.take_if(|booking| booking.pool != pool.name) {
            let what = format!("Requested reservation is invalid in partition {}", pool.name);
            refuse_if_strict(&what, &booking.name, "scontrol show reservation")?;
            note(format_args!(
                "warning: --reservation has no effect: booking {} is in pool {}",
                booking.name, booking.pool
            ));
        }
        Ok(())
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
                    call.classes.push(found.to_owned());
                    // Naming the default QOS must not take a job out of its partition.
                    if class.is_none() || Some(found) != default {
                        class = Some(found.to_owned());
                    }
                }
                _ => refuse_if_strict("Invalid qos specification", &name, "sacctmgr show qos")?,
            }
        }
        if let Some(partition) = of_partition {
            if class.as_ref() == Some(&partition) {
                self.variables.push((SLURM_PARTITION_CLASS, partition));
            } else {
                note(format_args!(
                    "warning: a job has one class, so that of --qos replaces the partition {partition}"
                ));
            }
        }
        self.settings.extend(class.as_ref().map(|class| ("class", json!(class))));
        let class = class.or(default.map(str::to_owned));
        self.variables.extend(class.clone().map(|class| ("SLURM_JOB_QOS", class)));
        Ok(class)
    }

    pub(in crate::commands::submit) fn add_to(self, script: &mut Converted) {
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
