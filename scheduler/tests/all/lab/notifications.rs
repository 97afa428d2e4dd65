//! Which messages the core queues for people, and for webhooks that name an event.

use super::support::save;
use super::{
    A100, add_user, build_array, build_job, complete, create_lab, execute_as, set_preemption, set_quota,
    settle, submit,
};
use crate::manual_cluster::ManualCluster;
use tidegate_scheduler::access::UserChange;
use tidegate_scheduler::allowance::{Allowance, Budget, Period};
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_scheduler::booking::{BookedResources, Booking, BookingCommand, BookingHolder, BookingWindow};
use tidegate_scheduler::command::{
    AssetChange, AssetCommand, ClientCommand, NotificationCommand, Subscription, WebhookCommand,
};
use tidegate_scheduler::message::End;
use tidegate_scheduler::policy::Preemption;
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit};
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::state::webhooks::WebhookQueue;
use tidegate_scheduler::time::{Millis, WallMicros};

fn wrap(command: NotificationCommand) -> ClientCommand {
    ClientCommand::Webhook(Box::new(WebhookCommand::Notification(command)))
}

/// Subscribes a user to `events`, or to the defaults if there are none.
pub(super) fn subscribe(cluster: &mut ManualCluster, user: &str, events: &[&str]) {
    let mut subscription = Subscription::default();
    subscription.email = Some(format!("{user}@lab.test"));
    subscription.events =
        (!events.is_empty()).then(|| events.iter().map(|name| (*name).to_owned()).collect());
    subscription.has_weekly_report = true;
    let command = wrap(NotificationCommand::Subscribe {
        user: user.into(),
        subscription: Some(subscription),
        secrets_key: None,
    });
    execute_as(cluster, "cem", command.clone()).unwrap_err();
    execute_as(cluster, user, command).unwrap();
}

fn list_kinds(queue: &WebhookQueue) -> Vec<String> {
    queue.messages().map(|(_, message)| message.event.kind.clone()).collect()
}

pub(super) fn list_mail(cluster: &ManualCluster, user: &str) -> Vec<String> {
    let person = cluster.core.state().find_subscriber(user);
    person.into_iter().flat_map(|person| person.queues.values()).flat_map(list_kinds).collect()
}

#[test]
fn only_the_owner_hears_of_a_late_start_a_preemption_and_the_end() {
    let mut cluster = create_lab(&[(1, A100)]);
    set_preemption(&mut cluster, Preemption::Bands);
    subscribe(&mut cluster, "ann", &[]);
    subscribe(&mut cluster, "ben", &[]);
    submit(&mut cluster, build_job("first", "ben", 1));
    submit(&mut cluster, build_job("train", "ann", 1));
    cluster.advance(Millis::seconds(601));
    complete(&mut cluster, "first");
    let mut urgent = build_job("urgent", "ben", 1);
    urgent.submit.priority = 100;
    urgent.settings.notifications.get_or_insert_default().events = Some(["run.started".to_owned()].into());
    submit(&mut cluster, urgent);
    settle(&mut cluster);
    complete(&mut cluster, "urgent");
    complete(&mut cluster, "train");
    cluster.crash();
    assert_eq!(list_mail(&cluster, "ann"), ["run.started_late", "run.preempted", "run.completed"]);
    assert_eq!(list_mail(&cluster, "ben"), ["run.completed", "run.started"]);
}

#[test]
fn an_array_sends_each_event_once_and_webhooks_get_new_events_only_by_name() {
    let mut cluster = create_lab(&[(2, A100)]);
    subscribe(&mut cluster, "ann", &["run.started", "run.saved", "run.completed"]);
    for (name, definition) in [("group", r#"{"events":["run"]}"#), ("named", r#"{"events":["run.saved"]}"#)] {
        let put = AssetChange::Put { version: None, definition: definition.into(), blobs: Vec::new() };
        let command = AssetCommand::new(AssetKey::new("default", AssetKind::WEBHOOK, name), put);
        cluster.execute(ClientCommand::Asset(Box::new(command))).unwrap();
    }
    submit(&mut cluster, build_array("many", "ann", 5));
    for _ in 0..5 {
        cluster.advance(Millis::seconds(1));
        save(&mut cluster, "many");
        complete(&mut cluster, "many");
    }
    assert_eq!(list_mail(&cluster, "ann"), ["run.started", "run.saved", "run.completed"]);
    let queued: Vec<_> =
        cluster.core.state().webhooks().queues().map(|(_, queue)| list_kinds(queue).join(" ")).collect();
    assert_eq!(queued, ["run.completed", "run.saved run.completed"]);
}

#[test]
fn an_array_that_began_at_once_does_not_start_late() {
    let mut cluster = create_lab(&[(2, A100)]);
    subscribe(&mut cluster, "ann", &[]);
    submit(&mut cluster, build_array("many", "ann", 3));
    cluster.advance(Millis::seconds(601));
    for _ in 0..3 {
        complete(&mut cluster, "many");
        cluster.advance(Millis::seconds(1));
    }
    assert_eq!(list_mail(&cluster, "ann"), ["run.completed"]);
}

#[test]
fn the_rate_limit_keeps_room_for_a_failure_and_a_namesake_inherits_nothing() {
    let mut cluster = create_lab(&[(1, A100)]);
    subscribe(&mut cluster, "ann", &["run.saved", "run.timed_out"]);
    submit(&mut cluster, build_job("train", "ann", 1));
    for _ in 0..25 {
        cluster.advance(Millis::seconds(1));
        save(&mut cluster, "train");
    }
    let (node, fence) = cluster.attempt_of("train");
    cluster.end(node, fence, End::TimedOut);
    assert_eq!(list_mail(&cluster, "ann")[19..], ["run.saved", "notifications.limited", "run.timed_out"]);
    assert_eq!(cluster.core.state().find_subscriber("ann").unwrap().suppressed, 5);
    cluster.execute(ClientCommand::ChangeUser(UserChange::Remove { name: "ann".into() })).unwrap();
    add_user(&mut cluster, "ann", 9);
    assert!(cluster.core.state().find_subscriber("ann").is_none());
}

#[test]
fn reminders_reach_those_concerned_once() {
    let mut cluster = create_lab(&[(8, A100)]);
    subscribe(&mut cluster, "ann", &[]);
    subscribe(&mut cluster, "ben", &[]);
    let budget = Some(Budget { vcpu_hours: 1, period: Period::Month });
    set_quota(
        &mut cluster,
        QuotaUnit::Gpus,
        QuotaHolder::EachUser,
        Allowance { budget, ..Allowance::default() },
    );
    // Eight GPUs use 90% of a GPU-hour in 405 seconds.
    submit(&mut cluster, build_job("train", "ann", 8));
    let mut booking = Booking::new(
        "default",
        "demo",
        "lab",
        BookingHolder::Users(["ben".to_owned()].into()),
        BookedResources::WholePool,
    );
    let from = cluster.moment.wall.0 + (3600 + 405) * 1_000_000;
    booking.windows.push(BookingWindow { from: WallMicros(from), until: WallMicros(2 * from) });
    cluster.execute(ClientCommand::Booking(Box::new(BookingCommand::Put(booking)))).unwrap();
    for (seconds, due) in [(400, 2), (10, 2), (10, 0)] {
        cluster.advance(Millis::seconds(seconds));
        let reminders = cluster
            .core
            .state()
            .list_due_reminders(Now { time: cluster.core.cluster_now(), wall: cluster.moment.wall });
        assert_eq!(reminders.len(), due, "{reminders:?}");
        let command = wrap(NotificationCommand::Announce { runs: Vec::new(), reminders });
        cluster.execute(command.clone()).unwrap();
        cluster.execute(command).unwrap();
    }
    assert_eq!(list_mail(&cluster, "ann"), ["usage.weekly", "budget.nearly_used"]);
    assert_eq!(list_mail(&cluster, "ben"), ["usage.weekly", "booking.upcoming"]);
}
