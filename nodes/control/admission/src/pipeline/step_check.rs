//! Refuses a pipeline or a sweep at its submission if the core would refuse one of its steps later.

use crate::target_pool::target_pool;
use crate::try_out::try_out;
use serde_json::json;
use std::collections::BTreeSet;
use tidegate_scheduler::command::{ClientCommand, Submit};
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::{Refusal, State};

/// A checker that tries the steps of one parent on a fork of the state.
pub(super) struct StepCheck<'a> {
    state: &'a State,
    parent: &'a Submit,
    /// The kinds of steps that were accepted. Thousands of steps are usually of a few kinds.
    tried: BTreeSet<String>,
    /// Whether the pool of any step has the class of the parent.
    has_found_class: bool,
    /// Whether the pool of any step has a partition of the parent.
    has_found_partition: bool,
}

impl<'a> StepCheck<'a> {
    pub(super) fn new(state: &'a State, parent: &'a Submit) -> StepCheck<'a> {
        StepCheck {
            state,
            parent,
            tried: BTreeSet::new(),
            has_found_class: false,
            has_found_partition: false,
        }
    }

    /// Tries a step with what it will inherit from its parent.
    pub(super) fn check(&mut self, mut step: Box<Submit>, is_last: bool) -> Result<(), Refusal> {
        let submit = &mut *step;
        submit.settings.owner.clone_from(&self.parent.settings.owner);
        if !submit.settings.stated.priority {
            submit.priority = self.parent.priority;
        }
        if submit.scheduling.team.is_none() {
            submit.scheduling.team.clone_from(&self.parent.scheduling.team);
        }
        if let Some(class) = &self.parent.settings.class {
            let pool = target_pool(self.state, &submit.workspace, submit.pool.as_deref());
            let has_class = submit.scheduling.serverless.is_none()
                && pool.is_some_and(|(id, _)| self.state.pool_options(id).classes.contains_key(class));
            self.has_found_class |= has_class || submit.settings.class.is_some();
            // A step inherits the class only if its pool defines it. If no pool does, set it on the last step so that
            // the core reports the error.
            if has_class || (is_last && !self.has_found_class) {
                submit.settings.class.get_or_insert_with(|| class.clone());
            }
        }
        self.pass_partitions(submit, is_last);
        let Submit { pool, need, count, priority, scheduling, settings, .. } = submit;
        let JobSettings { require, gpus, class, partitions, stated, stall_rules, build_tools, .. } = settings;
        let kind = json!([
            pool,
            need,
            count,
            priority,
            scheduling,
            require,
            gpus,
            class,
            partitions,
            stated,
            stall_rules,
            build_tools
        ]);
        if self.tried.insert(kind.to_string()) {
            try_out(self.state, ClientCommand::Submit(step))?;
        }
        Ok(())
    }

    /// Gives a step the partitions of the parent that its pool has. If no pool has any, the last step gets all of them, so
    /// that the core reports the error.
    fn pass_partitions(&mut self, submit: &mut Submit, is_last: bool) {
        let named = self.parent.settings.list_named_partitions();
        let pool = target_pool(self.state, &submit.workspace, submit.pool.as_deref());
        let options = pool.and_then(|(id, _)| self.state.find_pool_options(id));
        let mut inherited = named.to_vec();
        inherited.retain(|name| {
            submit.scheduling.serverless.is_none()
                && options.is_some_and(|options| options.partitions.contains_key(name))
        });

        self.has_found_partition |= !inherited.is_empty() || submit.settings.partitions.is_some();
        if submit.settings.partitions.is_none() {
            submit.settings.reset_partitions(if is_last && !self.has_found_partition {
                named
            } else {
                &inherited
            });
        }
    }
}
