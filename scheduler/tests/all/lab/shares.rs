//! Fair share between people, and the members of teams.

use super::{
    A100, build_array, build_job, complete, count_running, create_lab, execute_as, list_attempts, set_quota,
    submit, try_submit,
};
use crate::manual_cluster::ManualCluster;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit, TeamChange};
use tidegate_scheduler::time::Millis;

/// Returns a lab whose GPUs are all held by one run, so that later submissions compete when it ends.
fn create_blocked_lab(gpus: u32) -> ManualCluster {
    let mut cluster = create_lab(&[(gpus, A100)]);
    submit(&mut cluster, build_job("block", "admin", gpus));
    cluster
}

#[test]
fn a_teammates_run_overtakes_a_bulk_submission_without_reordering_it() {
    let mut cluster = create_lab(&[(2, A100)]);
    (1..=6).for_each(|number| submit(&mut cluster, build_job(&format!("ann-{number}"), "ann", 1)));
    submit(&mut cluster, build_job("ben", "ben", 1));
    complete(&mut cluster, "ann-1");
    assert_eq!(list_attempts(&cluster, false), ["ann-2", "ben"]);
    complete(&mut cluster, "ben");
    assert_eq!(list_attempts(&cluster, false), ["ann-2", "ann-3"]);
}

#[test]
fn gpus_are_divided_by_team_and_then_by_user_weight() {
    let mut cluster = create_blocked_lab(8);
    set_quota(
        &mut cluster,
        QuotaUnit::Gpus,
        QuotaHolder::User("ben".into()),
        Allowance { weight: 3, ..Allowance::default() },
    );
    for owner in ["ann@nlp", "ben@nlp", "cem@vision"] {
        submit(&mut cluster, build_array(&owner[..3], owner, 20));
    }
    complete(&mut cluster, "block");
    assert_eq!(["ann", "ben", "cem"].map(|name| count_running(&cluster, name)), [1, 3, 4]);
}

#[test]
fn the_user_with_less_recent_usage_goes_first() {
    let mut cluster = create_lab(&[(1, A100)]);
    submit(&mut cluster, build_job("earlier", "ann", 1));
    submit(&mut cluster, build_job("again", "ann", 1));
    cluster.advance(Millis::seconds(60));
    submit(&mut cluster, build_job("new", "ben", 1));
    complete(&mut cluster, "earlier");
    assert_eq!(list_attempts(&cluster, false), ["new"]);
}

#[test]
fn runs_default_to_the_users_team_and_closed_teams_refuse_outsiders() {
    let mut cluster = create_lab(&[(8, A100)]);
    submit(&mut cluster, build_job("before", "ben@invented", 1));
    let mut change = TeamChange::new("default", "nlp");
    (change.add, change.is_closed) = (vec!["ann".into()], Some(true));
    let command = ClientCommand::ChangeTeam(Box::new(change));
    assert!(matches!(execute_as(&mut cluster, "ann", command.clone()), Err(Refusal::NotAllowed { .. })));
    execute_as(&mut cluster, "admin", command).unwrap();
    submit(&mut cluster, build_job("member", "ann", 1));
    assert_eq!(cluster.core.state().find_run("default", "member").unwrap().1.team(), "nlp");
    assert!(matches!(
        try_submit(&mut cluster, build_job("a", "ann@other", 1)),
        Err(Refusal::OtherTeam { .. })
    ));
    for owner in ["ben@nlp", "ben@invented"] {
        assert!(matches!(try_submit(&mut cluster, build_job("b", owner, 1)), Err(Refusal::NotInTeam { .. })));
    }
    submit(&mut cluster, build_job("guest", "ben", 1));
    submit(&mut cluster, build_job("operator", "admin@nlp", 1));
}
