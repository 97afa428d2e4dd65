use super::*;
use proptest::prelude::*;

const NOW: Now = Now { time: Millis(0), wall: WallMicros(0) };

fn account(workspace: &str, team: Option<&str>) -> Account {
    Account {
        region: "r".into(),
        family: "f".into(),
        tier: Tier::Dedicated,
        workspace: workspace.into(),
        team: team.map(str::to_owned),
    }
}

fn key(workspace: Option<&str>, team: Option<&str>) -> QuotaKey {
    QuotaKey::new("r", Tier::Dedicated)
        .with_family(Some("f".into()))
        .with_workspace(workspace.map(str::to_owned))
        .with_team(team.map(str::to_owned))
}

fn nominal(nominal: u64) -> Allowance {
    Allowance { nominal, ..Allowance::default() }
}

/// Kueue's worked example: A may lend 4 of its 10 and borrow 3, B has 10, C has none.
fn worked_example() -> Quota {
    let mut quota = Quota::default();
    quota.set(&key(None, None), Some(nominal(0)), NOW);
    let a = Allowance { lending_limit: Some(4), borrowing_limit: Some(3), ..nominal(10) };
    quota.set(&key(Some("A"), None), Some(a), NOW);
    quota.set(&key(Some("B"), None), Some(nominal(10)), NOW);
    quota
}

fn available(quota: &Quota) -> [i64; 3] {
    ["A", "B", "C"].map(|workspace| quota.available(&account(workspace, None), NOW))
}

#[test]
fn lending_and_borrowing_match_the_worked_example() {
    let mut quota = worked_example();
    assert_eq!(available(&quota), [13, 14, 14]);
    quota.grant(&account("B", None), 14, NOW);
    assert_eq!(available(&quota), [6, 0, 0]);
    quota.grant(&account("A", None), 6, NOW);
    assert_eq!(available(&quota)[0], 0);
    quota.refund(&account("B", None), Stage::Reserved, 5, NOW);
    assert_eq!(available(&quota), [5, 5, 5]);
    quota.grant(&account("A", None), 5, NOW);
    assert_eq!(available(&quota), [0, 0, 0]);
    let root = &quota.trees[&split_key(&key(None, None)).0];
    assert_eq!(root.branch(&Scope::Region).map(|root| root.charged), Some(14));
    assert_eq!(quota.check(NOW), Vec::<String>::new());
}

#[test]
fn a_workspace_could_ever_have_what_its_teams_own_beyond_its_own_limit() {
    let mut quota = Quota::default();
    quota.set(&key(Some("A"), None), Some(Allowance::limited(6)), NOW);
    quota.set(&key(Some("A"), Some("nlp")), Some(nominal(16)), NOW);
    for team in [None, Some("nlp")] {
        let account = account("A", team);
        for vcpu in 1..20 {
            assert_eq!(
                quota.could_ever(&account, vcpu),
                quota.room(&account, vcpu, NOW) > 0,
                "{team:?} {vcpu}"
            );
        }
    }
}

#[test]
fn accounts_that_block_a_grant_are_reported() {
    let mut quota = worked_example();
    quota.grant(&account("B", None), 14, NOW);
    let why = |quota: &Quota, workspace, vcpu| {
        let found = quota.exhausted(&account(workspace, None), vcpu, NOW);
        found.into_iter().map(|exhausted| (exhausted.key.workspace, exhausted.why)).collect::<Vec<_>>()
    };
    assert_eq!(why(&quota, "A", 6), []);
    assert_eq!(why(&quota, "A", 7), [(None, Why::Lent { all: 14, used: 14 })]);
    let both =
        [(None, Why::Lent { all: 14, used: 14 }), (Some("A".into()), Why::Limit { limit: 13, used: 0 })];
    assert_eq!(why(&quota, "A", 14), both);
}

/// 300 GPUs and two equal workspaces. The first has three teams, one of weight 3 (KEP-1714, story 3).
#[test]
fn free_quota_is_split_by_weight_on_each_level() {
    let mut quota = Quota::default();
    quota.set(&key(None, None), Some(Allowance::limited(300)), NOW);
    let heavy = Allowance { weight: 3, ..Allowance::default() };
    quota.set(&key(Some("1"), Some("C")), Some(heavy), NOW);
    let teams = [("1", "A"), ("1", "B"), ("1", "C"), ("2", "A")];
    let accounts = teams.map(|(workspace, team)| account(workspace, Some(team)));
    while let Some(next) = accounts
        .iter()
        .filter(|account| quota.room(account, 1, NOW) > 0)
        .min_by_key(|account| quota.standing(account, 1, NOW))
    {
        quota.grant(next, 1, NOW);
    }
    let used = teams.map(|(workspace, team)| quota.usage(&key(Some(workspace), Some(team))).total());
    assert_eq!(used, [30, 30, 90, 150]);
}

#[test]
fn recent_borrowers_rank_lower_in_fair_share_order() {
    let mut quota = Quota::default();
    quota.set(&key(None, None), Some(Allowance::limited(10)), NOW);
    quota.grant(&account("A", None), 10, NOW);
    let day = Now { time: Millis::seconds(24 * 3600), ..NOW };
    quota.refund(&account("A", None), Stage::Reserved, 10, day);
    let standing = |workspace, now| quota.standing(&account(workspace, None), 1, now);
    assert!(standing("B", day) < standing("A", day));
    let years = Now { time: Millis(HALF_LIFE.0 * 100), ..NOW };
    assert_eq!(standing("B", years), standing("A", years));
}

/// Workspace X has weight 2, and its teams used 90 and 10. Y has weight 1, and one of its two teams used 20. X used
/// two and a half times as much for its weight, so all teams of Y come before those of X, as in Slurm's Fair Tree.
#[test]
fn all_teams_of_a_workspace_with_a_lower_share_come_first() {
    let mut quota = Quota::default();
    quota.set(&key(None, None), Some(Allowance::limited(200)), NOW);
    quota.set(&key(Some("X"), None), Some(Allowance { weight: 2, ..Allowance::default() }), NOW);
    let teams = [("X", "u3", 90), ("X", "u4", 10), ("Y", "u1", 20), ("Y", "u2", 0)];
    let day = Now { time: Millis::seconds(24 * 3600), ..NOW };
    for (workspace, team, used) in teams {
        quota.grant(&account(workspace, Some(team)), used, NOW);
    }
    for (workspace, team, used) in teams {
        quota.refund(&account(workspace, Some(team)), Stage::Reserved, used, day);
    }
    let stands = |workspace, team| quota.standing(&account(workspace, Some(team)), 0, day);
    let mut order = teams.map(|(workspace, team, _)| (stands(workspace, team), team));
    order.sort();
    assert_eq!(order.map(|(_, team)| team), ["u2", "u1", "u4", "u3"]);
    let x = stands("X", "u3").workspace.1;
    let y = stands("Y", "u1").workspace.1;
    let times = (x.over * y.under) as f64 / (x.under * y.over) as f64;
    assert!((times - 2.0 / 0.8).abs() < 0.01, "{times}");
}

#[test]
fn a_tier_can_have_a_limit_across_all_vm_families() {
    let spot =
        |family: &str| Account { tier: Tier::LowPriority, family: family.into(), ..account("A", None) };
    let mut quota = Quota::default();
    let all = key(None, None).with_family(None).with_tier(Tier::LowPriority);
    quota.set(&all, Some(Allowance::limited(10)), NOW);
    quota.grant(&spot("f"), 6, NOW);
    assert_eq!(
        (quota.room(&spot("g"), 2, NOW), quota.room(&account("A", None), 1, NOW)),
        (2, UNLIMITED as u64)
    );
    let exhausted = quota.exhausted(&spot("g"), 5, NOW);
    assert_eq!(exhausted, [Exhausted { key: all, why: Why::Limit { limit: 10, used: 6 } }]);
}

#[test]
fn the_budget_of_a_region_does_not_limit_vcpu() {
    let mut quota = Quota::default();
    let budget = Some(Budget::new(500, Period::Week));
    quota.set(&key(None, None), Some(Allowance { budget, ..Allowance::default() }), NOW);
    assert_eq!(quota.room(&account("A", None), 1, NOW), UNLIMITED as u64);
    assert_eq!(quota.check(NOW), Vec::<String>::new());
    quota.set(&key(None, None), Some(Allowance { budget, ..Allowance::limited(0) }), NOW);
    assert_eq!(quota.room(&account("A", None), 1, NOW), 0, "a limit of 0 is a limit");
}

#[test]
fn an_exhausted_budget_grants_nothing_until_the_next_period() {
    let mut quota = Quota::default();
    let budget = Budget::new(8, Period::Day);
    quota.set(&key(Some("A"), None), Some(Allowance { budget: Some(budget), ..Allowance::default() }), NOW);
    quota.grant(&account("A", Some("t")), 4, NOW);
    let hour = |hour: u64| {
        let time = Millis::seconds(hour * 3600);
        Now { time, wall: WallMicros(time.0 * 1000) }
    };
    assert!(quota.room(&account("A", None), 1, hour(1)) > 0);
    assert_eq!(quota.room(&account("A", None), 1, hour(2)), 0);
    assert_eq!(quota.resets_in(&account("A", Some("t")), hour(2)), Some(Millis::seconds(22 * 3600)));
    assert!(quota.room(&account("A", None), 1, hour(24)) > 0);
}

#[test]
fn quota_of_a_team_is_part_of_its_regions_quota() {
    let mut quota = Quota::default();
    quota.set(&key(None, None), Some(nominal(5)), NOW);
    quota.set(&key(Some("A"), Some("t")), Some(nominal(20)), NOW);
    assert_eq!(
        quota.available(&account("A", Some("t")), NOW),
        20,
        "a region has at least the quota of its teams"
    );
    quota.set(&key(None, None), Some(Allowance::limited(30)), NOW);
    assert_eq!(
        quota.available(&account("B", None), NOW),
        30,
        "the region's quota includes that of its teams"
    );
    quota.set(&key(None, None), Some(Allowance::limited(5)), NOW);
    assert_eq!(
        quota.available(&account("A", Some("t")), NOW),
        5,
        "the region's limit holds, whatever its teams own"
    );
}

fn allowance() -> impl Strategy<Value = Option<Allowance>> {
    let some = (0..30u64, prop::option::of(0..20u64), prop::option::of(0..20u64), 0..3u32).prop_map(
        |(nominal, borrowing_limit, lending_limit, weight)| {
            Some(Allowance { nominal, borrowing_limit, lending_limit, weight, budget: None })
        },
    );
    prop_oneof![1 => Just(None), 3 => some]
}

fn scopes() -> Vec<(Option<&'static str>, Option<&'static str>)> {
    let leaf = |workspace| [None, Some("x"), Some("y")].map(move |team| (Some(workspace), team));
    std::iter::once((None, None)).chain(leaf("A")).chain(leaf("B")).collect()
}

#[derive(Clone, Debug)]
enum LedgerChange {
    Set(usize, Option<Allowance>),
    Grant(usize, u64),
    Refund(usize),
}

fn step() -> impl Strategy<Value = LedgerChange> {
    prop_oneof![
        1 => (0..7usize, allowance()).prop_map(|(scope, allowance)| LedgerChange::Set(scope, allowance)),
        3 => (1..7usize, 1..9u64).prop_map(|(scope, vcpu)| LedgerChange::Grant(scope, vcpu)),
        2 => any::<prop::sample::Index>().prop_map(|index| LedgerChange::Refund(index.index(1000))),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Sums that are kept step by step equal those that are recomputed, and a grant fits exactly if
    /// nothing blocks it.
    #[test]
    fn quota_sums_stay_consistent_after_random_changes(steps in prop::collection::vec(step(), 1..60)) {
        let scopes = scopes();
        let account_of = |at: usize| account(scopes[at].0.unwrap_or_default(), scopes[at].1);
        let mut quota = Quota::default();
        let mut granted: Vec<(usize, u64)> = Vec::new();
        for step in steps {
            match step {
                LedgerChange::Set(at, allowance) => quota.set(&key(scopes[at].0, scopes[at].1), allowance, NOW),
                LedgerChange::Grant(at, vcpu) if quota.room(&account_of(at), vcpu, NOW) > 0 => {
                    quota.grant(&account_of(at), vcpu, NOW);
                    granted.push((at, vcpu));
                }
                LedgerChange::Grant(..) => {}
                LedgerChange::Refund(_) if granted.is_empty() => {}
                LedgerChange::Refund(index) => {
                    let (at, vcpu) = granted.swap_remove(index % granted.len());
                    quota.refund(&account_of(at), Stage::Reserved, vcpu, NOW);
                }
            }
            prop_assert_eq!(quota.check(NOW), Vec::<String>::new());
            let total: u64 = granted.iter().map(|(_, vcpu)| vcpu).sum();
            prop_assert_eq!(quota.usage(&key(None, None)).total(), total);
            for at in 1..scopes.len() {
                let account = account_of(at);
                let available = quota.available(&account, NOW);
                for vcpu in 1..40 {
                    let barred = !quota.exhausted(&account, vcpu, NOW).is_empty();
                    prop_assert_eq!(barred, signed_less(available, vcpu), "{:?} {} of {}", account, vcpu, available);
                }
            }
        }
    }
}

fn signed_less(available: i64, vcpu: u64) -> bool {
    available < vcpu as i64
}
