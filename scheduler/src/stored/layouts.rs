//! Serializes the structs of the state without their trailing empty fields, so that releases of machine version 1 can
//! read them.

use crate::booking::Booking;
use crate::command::AccountTerms;
use crate::state::State;
use crate::state::claims::PreemptionClaim;
use crate::state::costs::CostParts;
use crate::state::elements::{Elements, Tries};
use crate::state::failures::PastAttempts;
use crate::state::nodes::Node;
use crate::state::pools::Pool;
use crate::state::runs::{Attempt, Checkpoint, RunExtras};
use crate::state::teams::DeclaredTeam;
use tidegate_types::layout;

layout!(State always {
    version, now, wall, applied, refused, next_workspace, next_pool, next_node, workspaces, pools, nodes, quota, runs,
    attempts, dependents, scarce, next_controller, controllers, keys
} then {
    settings if !settings.is_empty(),
    drained_pools if !drained_pools.is_empty(),
    secrets if !secrets.is_empty(),
    machines if !machines.is_empty(),
    users if !users.is_empty(),
    usage if !usage.is_empty(),
    authority if !authority.is_empty(),
    assets if !assets.is_empty(),
    failing if !failing.is_empty(),
    rentals if !rentals.is_empty(),
    is_standby if *is_standby,
    configuration if configuration.is_shared(),
    webhooks if *webhooks != Default::default(),
    skipped if skipped.1 > 0,
    trees if !trees.is_empty(),
    locality if !locality.is_empty(),
    drain if drain.is_some(),
    stalls if !stalls.is_empty(),
    outcomes if !outcomes.is_empty(),
    pool_options if !pool_options.is_empty(),
    guests if !guests.is_empty(),
    claims if !claims.is_empty(),
    run_quota if !run_quota.is_empty(),
    teams if !teams.is_empty(),
    gpu_usage if !gpu_usage.is_empty(),
    gpus if !gpus.is_empty(),
    bookings if !bookings.is_empty(),
    deferred if !deferred.is_empty(),
    run_times if !run_times.is_empty(),
    overruns if !overruns.is_empty(),
    removed_budgets if !removed_budgets.is_empty(),
    unconfined if !unconfined.is_empty(),
    optional_gpus if !optional_gpus.is_empty(),
    offers if !offers.is_empty(),
    quota_claims if !quota_claims.is_empty(),
});

layout!(Pool always {
    workspace, settings, deleting, nodes, open_runs, boot_failures, retry_at, last_failure, boot_time, run_times,
    evictions, preempted, typical, teams
} then {
    last_end if last_end.0 != 0,
    sizes if sizes.is_some(),
    origin if origin.is_some(),
    stall_rules if !stall_rules.is_empty(),
    people if !people.is_empty(),
    pinned_run if pinned_run.is_some(),
    is_pruned if *is_pruned,
    missing_tools if !missing_tools.is_empty(),
    predates_upgrade if *predates_upgrade,
    offer if offer.is_some(),
});

layout!(AccountTerms always { location, limits, max_vms } then {
    serverless if !serverless.is_empty(),
    image_hash if *image_hash != 0,
});

layout!(CostParts always { work, lost, boot, idle, vm_micros } then {
    spot_saving if *spot_saving != 0,
    merge_saving if *merge_saving != 0,
    failed_boots if *failed_boots != 0,
    unstarted_gangs if *unstarted_gangs != 0,
});

layout!(Booking always { workspace, name, pool, holder, resources, windows, definition } then {
    is_personal if *is_personal,
    gpus_per_user if gpus_per_user.is_some(),
});

layout!(DeclaredTeam always { members, is_closed } then {
    default_for if !default_for.is_empty(),
    max_price if max_price.is_some(),
    vm_sizes if !vm_sizes.is_empty(),
});

layout!(PreemptionClaim always { pool, since, nodes } then {
    places if !places.is_empty(),
    is_restart if *is_restart,
    is_refused if *is_refused,
    newest_run if newest_run.0 != 0,
});

layout!(PastAttempts always { failed_on, works_elsewhere, own_failures, counts } then {
    gpu_failures if !gpu_failures.is_empty(),
});

layout!(Node always { pool, phase, since, requested, free, gpus, clears, domain, address, attempts, incarnation } then {
    size if size.is_some(),
    drain_deadline if drain_deadline.is_some(),
    problem if problem.is_some(),
    agent_protocol if agent_protocol.is_some(),
    missing_tools if missing_tools.is_some(),
});

layout!(RunExtras always {
    team, after, max_concurrent, gang, restart, expected_time, protected, dedicated_after, deadline, worked, cheaper,
    incomplete, gang_at, moved_from, checkpoints
} then {
    require if *require != 0,
    past if *past != PastAttempts::default(),
    may_cross_bookings if *may_cross_bookings,
    begin if begin.is_some(),
    predicted_time if predicted_time.is_some(),
    service if *service != Default::default(),
    elastic if elastic.is_some(),
    backfill_time if backfill_time.is_some(),
    ranking_time if ranking_time.is_some(),
    is_team_assigned if *is_team_assigned,
    has_resumed if *has_resumed,
    save_interval if save_interval.is_some(),
    merged if !merged.is_empty(),
});

layout!(Attempt always { slot, node, resources, devices, tries, placed, until, saved, stopping } then {
    loan if loan.is_some(),
    stated_until if stated_until.is_some(),
    captured if captured.is_some(),
    is_killed if *is_killed,
    stored if stored.is_some(),
});

layout!(Checkpoint always { fence, content } then {
    resume if !resume.is_latest(),
    lacks_save if *lacks_save,
});

layout!(Elements always { count, next, cut, returned, placed, ended, completed, failed, canceled } then {
    not_needed if *not_needed,
    held if *held,
});

layout!(Tries always { user, system, evicted, preempted } then {
    earlier if *earlier != 0,
    stalled if *stalled != 0,
    yielded if *yielded != 0,
});

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::NewAuthority;
    use crate::command::AssetCommand;
    use crate::gpus::Devices;
    use crate::ids::{ContentId, Fence, NodeId, PoolId, RunId, Slot};
    use crate::job::{JobSettings, OnDisconnect};
    use crate::message::Assignment;
    use crate::resources::Resources;
    use crate::stored;
    use crate::time::{Millis, WallMicros};

    #[test]
    fn optional_state_fields_round_trip_in_every_combination() {
        let first = State::new().encode().len();
        for filled in 0..64_u8 {
            let mut state = State::new();
            if filled & 1 != 0 {
                let mut settings = JobSettings::default();
                settings.owner = Some("ann".into());
                state.settings.add(RunId(1), &settings);
            }
            if filled & 2 != 0 {
                state.drained_pools.insert(PoolId(1), "new disks".into());
            }
            if filled & 4 != 0 {
                let stored = state.secrets.set("default", "token", &[1], &[2], WallMicros(3));
                stored.expect("the state has no key yet");
            }
            if filled & 8 != 0 {
                state.machines.add_pool(PoolId(1));
            }
            if filled & 16 != 0 {
                let id = ContentId([4; 32]);
                let sealed = vec![5];
                let new = NewAuthority { id, sealed, secrets_key: Vec::new(), new_secrets_key: Vec::new() };
                state.authority.begin(&new, Millis(6), [NodeId(7)].into_iter());
            }
            if filled & 32 != 0 {
                let added = state.assets.apply(
                    &AssetCommand::add_environment("default", "torch", None, b"{}"),
                    0,
                    WallMicros(8),
                );
                added.expect("there is no other environment");
            }
            let image = state.encode();
            assert_eq!(image.len() > first, filled != 0, "{filled:b}");
            assert_eq!(State::decode(&image).ok().as_ref(), Some(&state), "{filled:b}");
        }
    }

    #[test]
    fn an_assignment_is_encoded_without_trailing_empty_fields() {
        let assignment = |is_leased, unix_user: Option<&str>| Assignment {
            fence: Fence(1),
            slot: Slot { run: RunId(2), element: 0 },
            count: 1,
            run: "r".into(),
            workspace: "w".into(),
            attempt: 1,
            resources: Resources::default(),
            devices: Devices::default(),
            checkpoint: None,
            resume: Default::default(),
            gpu_policy: Default::default(),
            is_alone: false,
            tenant: None,
            gang: None,
            body: ContentId([0; 32]),
            on_disconnect: OnDisconnect::Continue,
            grace: Millis(50),
            is_leased,
            unix_user: unix_user.map(Into::into),
            settings: Default::default(),
        };
        for (is_leased, unix_user, fields) in
            [(false, None, 13), (true, None, 14), (false, Some("ann"), 15), (true, Some("ann"), 15)]
        {
            let sent = stored::write(&assignment(is_leased, unix_user));
            // In MessagePack, an array of up to 15 items starts with the byte 0x90 plus its length.
            assert_eq!(sent[0], 0x90 + fields);
            assert_eq!(stored::read::<Assignment>(&sent).unwrap(), assignment(is_leased, unix_user));
        }
    }
}
