//! Checks that at most one controller is leader in a term.

use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct OneLeaderPerTerm {
    leaders: BTreeMap<u64, u64>,
}

impl OneLeaderPerTerm {
    /// Records that controller `id` is leader in `term`. Returns `false`, and adds to `problems`, if another controller
    /// has been leader in that term.
    pub(crate) fn leads(&mut self, id: u64, term: u64, problems: &mut Vec<String>) -> bool {
        let before = *self.leaders.entry(term).or_insert(id);
        if before != id {
            problems.push(format!("one leader per term: {before} and {id} both lead in term {term}"));
        }
        before == id
    }
}
