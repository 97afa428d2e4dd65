//! Finds the bookings, budgets and weekly reports that people and webhooks have not been told about yet.

use crate::access::AccessRole;
use crate::allowance::Period;
use crate::booking::BookingHolder;
use crate::command::{Reminder, WebhookEvent};
use crate::duration::format_span;
use crate::run_quota::QuotaHolder;
use crate::state::State;
use crate::state::quota::{Now, Spending};
use crate::time::WallMicros;
use std::sync::Arc;

const HOUR_MILLIS: u64 = 3_600_000;
const NEARLY_USED_PERCENT: u64 = 90;

/// The people of a workspace whom a reminder concerns.
#[derive(Clone, Copy)]
enum Concerned<'a> {
    Everyone,
    Operators,
    Team(&'a str),
    Users(&'a dyn Fn(&str) -> bool),
}

struct ReminderSearch<'a> {
    state: &'a State,
    now: Now,
    due: Vec<Reminder>,
}

impl ReminderSearch<'_> {
    fn add(&mut self, subject: &str, until: WallMicros, user: Option<&str>, event: &WebhookEvent) {
        let key = format!("{}/{}/{subject}/{}", user.unwrap_or_default(), event.kind, until.0);
        if !self.state.webhooks.notifications.reminded.contains_key(&key) {
            self.due.push(Reminder { key, until, user: user.map(str::to_owned), event: event.clone() });
        }
    }

    /// Adds a reminder for each listener. An event without a workspace goes only to people with a role for the cluster.
    fn add_for_all(
        &mut self,
        subject: &str,
        until: WallMicros,
        concerned: Concerned<'_>,
        event: &WebhookEvent,
    ) {
        let state = self.state;
        let workspace = event.data.get("workspace").map(String::as_str);
        let subject = format!("{}/{subject}", workspace.unwrap_or_default());
        if workspace.is_some_and(|workspace| !state.list_naming_webhooks(workspace, &event.kind).is_empty()) {
            self.add(&subject, until, None, event);
        }

        for (user, person) in state.list_subscribers() {
            let Some(role) = state.users.role(user, workspace) else { continue };
            let is_concerned = match concerned {
                Concerned::Everyone => true,
                Concerned::Operators => role >= AccessRole::Operator,
                Concerned::Team(team) => {
                    state.list_teams_of(user, workspace.unwrap_or_default()).contains(&team)
                }
                Concerned::Users(includes) => includes(user),
            };
            if is_concerned && person.has_address() && person.wants(&event.kind) {
                self.add(&subject, until, Some(user), event);
            }
        }
    }

    fn find_bookings(&mut self) {
        let state = self.state;
        let wall = self.now.wall;
        for booking in state.bookings().map(|stored| &stored.booking) {
            let Some(next) = booking.windows.iter().find(|window| window.from > wall) else { continue };
            let lead = (next.from.0 - wall.0) / 1000;
            let length = (next.until.0 - next.from.0) / 1000;
            if lead > HOUR_MILLIS {
                continue;
            }

            let is_listed =
                |user: &str| matches!(&booking.holder, BookingHolder::Users(users) if users.contains(user));
            let (concerned, what) = match &booking.holder {
                BookingHolder::Nobody => (Concerned::Everyone, "the maintenance"),
                BookingHolder::Team(team) => (Concerned::Team(team), "it"),
                _ => (Concerned::Users(&is_listed), "it"),
            };

            let reason = format!("{what} begins in {} and lasts {}", format_span(lead), format_span(length));
            let data = [
                ("workspace", booking.workspace.as_str()),
                ("booking", booking.name.as_str()),
                ("pool", booking.pool.as_str()),
                ("reason", reason.as_str()),
            ];
            let event = WebhookEvent::new("booking.upcoming", &data);
            self.add_for_all(&booking.name, next.from, concerned, &event);
        }
    }

    fn check_budget(
        &mut self,
        name: &str,
        workspace: Option<&str>,
        concerned: Concerned<'_>,
        (used, limit, period): (u64, u64, Period),
    ) {
        let percent = used.saturating_mul(100) / limit.max(1);
        if percent < NEARLY_USED_PERCENT {
            return;
        }

        let renewal = format_span(period.remaining(self.now.wall).0);
        let reason =
            format!("{}% of the budget for {name} is used, and it renews in {renewal}", percent.min(100));
        let event = WebhookEvent::new(
            "budget.nearly_used",
            &[("workspace", workspace.unwrap_or_default()), ("reason", &reason)],
        );

        // The limit is part of the subject, so that a raised budget warns again.
        self.add_for_all(&format!("{name}/{limit}"), period.around(self.now.wall).1, concerned, &event);
    }

    /// Adds reminders for the budgets of run quotas and of quotas of VMs.
    fn find_budgets(&mut self) {
        let state = self.state;
        let now = self.now;
        let measure = |Spending { budget, used, .. }, scale: u64| {
            (used / scale, budget.vcpu_hours.saturating_mul(HOUR_MILLIS), budget.period)
        };

        for account in state.run_quota().list_accounts(now) {
            let Some(spending) = account.spending else { continue };
            let key = &account.key;
            let is_holder = |user: &str| matches!(&key.holder, QuotaHolder::User(holder) if holder == user);
            let concerned = match &key.holder {
                QuotaHolder::Everyone => Concerned::Everyone,
                QuotaHolder::Team(team) => Concerned::Team(team),
                _ => Concerned::Users(&is_holder),
            };
            let amounts = measure(spending, key.scope.unit.scale());
            self.check_budget(&key.to_string(), key.scope.workspace.as_deref(), concerned, amounts);
        }

        for key in state.quota.keys() {
            let Some(spending) = state.quota.spending(&key, now) else { continue };
            let concerned = key.team.as_deref().map_or(Concerned::Everyone, Concerned::Team);
            self.check_budget(&key.to_string(), key.workspace.as_deref(), concerned, measure(spending, 1));
        }
    }

    /// Adds reminders for the monthly spending limits of pools and of provider accounts.
    fn find_spending_limits(&mut self) {
        let state = self.state;
        let wall = self.now.wall;
        for (id, pool) in state.pools() {
            let Some(rented) = state.rentals.pool(id) else { continue };
            let Some(limit) = rented.terms.limits.monthly else { continue };
            let name = format!("pool {}", pool.settings.name);
            let amounts = (rented.meter.month(wall), limit, Period::Month);
            self.check_budget(&name, Some(&pool.settings.workspace), Concerned::Everyone, amounts);
        }

        for (name, account) in state.rentals.accounts() {
            let Some(limit) = account.terms.limits.monthly else { continue };
            let amounts = (account.meter.month(wall), limit, Period::Month);
            self.check_budget(&format!("provider {name}"), None, Concerned::Operators, amounts);
        }
    }
}

impl State {
    /// Returns the reminders that are due at `now` and have not been sent.
    pub fn list_due_reminders(&self, now: Now) -> Vec<Reminder> {
        let mut search = ReminderSearch { state: self, now, due: Vec::new() };
        search.find_bookings();
        search.find_budgets();
        search.find_spending_limits();

        let report = WebhookEvent::new("usage.weekly", &[]);
        for (user, person) in self.list_subscribers() {
            if person.subscription.has_weekly_report && person.has_address() {
                search.add("", Period::Week.around(now.wall).1, Some(user), &report);
            }
        }
        search.due
    }

    pub(super) fn send_reminders(&mut self, reminders: &[Reminder]) {
        let wall = self.wall;
        Arc::make_mut(&mut self.webhooks.notifications.reminded).retain(|_, until| *until > wall);
        for Reminder { key, until, user, event } in reminders {
            if Arc::make_mut(&mut self.webhooks.notifications.reminded).insert(key.clone(), *until).is_some()
            {
                continue;
            }
            if let Some(user) = user {
                self.notify_person(user, event.clone(), &[]);
            } else if let Some(workspace) = event.data.get("workspace") {
                let keys = self.list_naming_webhooks(workspace, &event.kind);
                self.webhooks.enqueue_for(keys, event.clone(), wall);
            }
        }
    }
}
