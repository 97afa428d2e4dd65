//! Serializes structs in layouts that releases of machine version 1 can read.
//!
//! Those releases refuse a value with more fields than they know, and newer fields stay empty as long as such a release
//! is in the cluster. A value is therefore written only up to its last non-empty field. A type with a single newer
//! field can use `skip_serializing_if` instead.

use crate::access::User;
use crate::gpu_record::GpuRecord;
use crate::job::{AttemptSettings, JobSettings, RunRepair};
use crate::message::{Assignment, ResumeOrder};
use crate::policy::PoolOptions;
use crate::run_quota::{QuotaScope, TeamChange};
use crate::run_rules::RunValues;

/// Implements `Serialize` for a struct, omitting trailing empty fields. Fields are stored by position, so an empty
/// field is still written if a later one is. The invocation must list every field.
#[doc(hidden)]
#[macro_export]
macro_rules! layout {
    ($name:ident always { $($first:ident),+ } then { $($later:ident if $is_filled:expr),+ $(,)? }) => {
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                use serde::ser::SerializeStruct;
                let $name { $($first,)+ $($later),+ } = self;
                let later = [$($is_filled),+].iter().rposition(|filled| *filled).map_or(0, |last| last + 1);
                let count = [$(stringify!($first)),+].len() + later;
                let mut fields = serializer.serialize_struct(stringify!($name), count)?;
                $(fields.serialize_field(stringify!($first), $first)?;)+
                let mut left = 0..later;
                $(if left.next().is_some() {
                    fields.serialize_field(stringify!($later), $later)?;
                })+
                fields.end()
            }
        }
    };
}

layout!(User always { token, roles, created, requests_per_second } then {
    expires if expires.is_some(),
    home if !home.is_empty(),
    last_used if last_used.is_some(),
    tokens if !tokens.is_empty(),
    person if person.is_some(),
    counted_from if counted_from.is_some(),
});

layout!(AttemptSettings always { code_times, keep_bytes, time_limit } then {
    preparation_limit if preparation_limit.is_some(),
    limits_idle_gpus if *limits_idle_gpus,
});

layout!(RunValues always { time, priority, preemptible, cpus_per_gpu, memory_mib_per_gpu, on_idle_gpus } then {
    memory_mib_per_cpu if memory_mib_per_cpu.is_some(),
    gpus if gpus.is_some(),
    nodes if nodes.is_some(),
    grace if grace.is_some(),
    on_preemption if on_preemption.is_some(),
});

layout!(RunRepair always { pool, class, begin, after } then {
    partitions if partitions.is_some(),
    members if members.is_some(),
});

layout!(TeamChange always { workspace, team, add, remove, is_closed, deletes } then {
    default_for if !default_for.is_empty(),
    not_default_for if !not_default_for.is_empty(),
    max_price if max_price.is_some(),
    vm_sizes if vm_sizes.is_some(),
});

layout!(JobSettings always { owner, keep_until, require, survives_silence } then {
    starts_held if *starts_held,
    attempts if !attempts.is_empty(),
    tree if !tree.is_empty(),
    locality if !locality.is_empty(),
    spread if spread.is_some(),
    least_machine if least_machine.is_some(),
    other_accounts if !other_accounts.is_empty(),
    suitable_pools if !suitable_pools.is_empty(),
    stall_rules if stall_rules.is_some(),
    matching_pools if !matching_pools.is_empty(),
    class if class.is_some(),
    is_session if *is_session,
    stated if *stated != Default::default(),
    gpus if !gpus.is_empty(),
    begin if begin.is_some(),
    crosses_bookings if crosses_bookings.is_some(),
    is_service if *is_service,
    elasticity if elasticity.is_some(),
    machines if !machines.is_empty(),
    milestones if !milestones.is_empty(),
    starts_once if *starts_once,
    notifications if notifications.is_some(),
    min_agent_protocol if *min_agent_protocol != 0,
    partitions if partitions.is_some(),
    scratch if !scratch.is_empty(),
    build_tools if !build_tools.is_empty(),
    has_optional_gpu if *has_optional_gpu,
    offers if !offers.is_empty(),
    price_bound if *price_bound != Default::default(),
    dedicated_after_time if dedicated_after_time.is_some(),
    resumes if resumes.is_some(),
});

layout!(GpuRecord always { uuid, model, memory_mib, links, health, foreign_use } then {
    is_exclusive if *is_exclusive,
    is_foreign_use_small if *is_foreign_use_small,
});

layout!(PoolOptions always { fallback_after, rules, classes, gpus, yield_after, defragments } then {
    personal_bookings if personal_bookings.is_some(),
    slurm if *slurm != Default::default(),
    default_class if default_class.is_some(),
    class_access if !class_access.is_empty(),
    short_first if *short_first,
    guarantees if *guarantees != Default::default(),
    partitions if !partitions.is_empty(),
    default_partition if default_partition.is_some(),
    team_rules if !team_rules.is_empty(),
});

layout!(QuotaScope always { workspace, pools, class, unit } then {
    partition if partition.is_some(),
    except_classes if !except_classes.is_empty(),
    except_partitions if !except_partitions.is_empty(),
});

layout!(Assignment always {
    fence, slot, count, run, workspace, attempt, resources, devices, checkpoint, gang, body, on_disconnect, grace
} then {
    is_leased if *is_leased,
    unix_user if unix_user.is_some(),
    settings if !settings.is_empty(),
    resume if *resume != ResumeOrder::default(),
    gpu_policy if !gpu_policy.is_empty(),
    is_alone if *is_alone,
    tenant if tenant.is_some(),
});
