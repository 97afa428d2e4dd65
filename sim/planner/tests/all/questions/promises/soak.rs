//! The answer to each form of question keeps its promise.

use tidegate_planner::question::FORMS;

use super::count_kept;
use crate::questions::{cluster, jobs, query};

#[test]
fn recommended_commands_meet_the_targets_for_each_question_form() {
    let workload = jobs();
    let scenario = cluster();
    // These two forms buy no VMs, so they have no commands whose promise could be checked here.
    for form in FORMS.iter().filter(|form| !["+1 own:A100:8", "which policy"].contains(&form.example)) {
        let answer = query(form.example, &scenario, &workload).expect("the question can be asked");
        let best = answer.best.unwrap_or_else(|| panic!("{}: {:?}", form.example, answer.why_none));
        let less = answer.one_less.expect("there is a smaller scenario");
        assert!(!answer.targets.is_empty());
        let with = count_kept(&best, &answer.targets, &scenario);
        let without = count_kept(&less, &answer.targets, &scenario);
        println!("{}: kept with {with} of 20 other seeds, with one less {without}\n", form.example);
        assert!(with >= 16 && without < 16, "{}: {with} and {without} of 20", form.example);
    }
}
