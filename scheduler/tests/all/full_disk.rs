//! Three controllers in one thread with a reliable network: a leader that is unfit gives leadership to a fit one.

use crate::machines::{machine, token};
use std::collections::VecDeque;
use tidegate_scheduler::consensus::{PeerMessage, Restored};
use tidegate_scheduler::controllers::ControllerCard;
use tidegate_scheduler::ids::{ClientToken, ControllerId, NodeId};
use tidegate_scheduler::message::FromWorker;
use tidegate_scheduler::time::{Millis, Moment, WallMicros};
use tidegate_scheduler::version::NEWEST;
use tidegate_scheduler::{Core, Effect, Input, Limits, Loaded, Member, State};

const IDS: [u64; 3] = [1, 2, 3];

struct ThreeControllers {
    cores: Vec<Core>,
    moment: Moment,
    messages: VecDeque<PeerMessage>,
    /// The terms that had a leader.
    terms: Vec<u64>,
    /// The number of seconds by which each wall clock is ahead.
    ahead: [u64; 3],
}

impl ThreeControllers {
    /// Starts three controllers, and waits until one leads.
    fn new() -> ThreeControllers {
        let moment = Moment { elapsed: Millis(0), wall: WallMicros(0) };
        let core = |id| {
            let member = Member { id, founders: IDS.to_vec() };
            let loaded = Loaded::of(State::founded(&IDS));
            Core::new(&member, loaded, Restored::default(), Limits::default(), moment)
                .expect("the core starts")
        };
        let cores = IDS.into_iter().map(core).collect();
        let mut controllers =
            ThreeControllers { cores, moment, messages: VecDeque::new(), terms: Vec::new(), ahead: [0; 3] };
        controllers.advance(Millis::seconds(2));
        assert_eq!(controllers.terms.len(), 1, "the first leader stays");
        controllers
    }

    fn step(&mut self, id: u64, input: Input) {
        let at = (id - 1) as usize;
        self.moment.wall = WallMicros(0).after(self.moment.elapsed).after(Millis::seconds(self.ahead[at]));
        self.cores[at].step(self.moment, input);
        while let Some(effect) = self.cores[at].poll_effect() {
            match effect {
                Effect::Persist(persist) => {
                    self.cores[at].step(self.moment, Input::Persisted { number: persist.number });
                }
                Effect::SendPeer { message, .. } => self.messages.push_back(*message),
                Effect::Lead { term } => self.terms.push(term),
                _ => {}
            }
        }
    }

    /// Advances the time, and delivers all messages.
    fn advance(&mut self, span: Millis) {
        let end = self.moment.elapsed.after(span);
        while self.moment.elapsed < end {
            self.moment.elapsed = self.moment.elapsed.after(Millis(10));
            IDS.into_iter().for_each(|id| self.step(id, Input::Wake));
            while let Some(message) = self.messages.pop_front() {
                self.step(message.to, Input::Peer { message: Box::new(message) });
            }
        }
    }

    fn leader(&self) -> u64 {
        let leads = IDS.into_iter().filter(|id| self.cores[(*id - 1) as usize].is_leading());
        let leads: Vec<u64> = leads.collect();
        assert_eq!(leads.len(), 1, "expected one leader, but {leads:?} lead");
        leads[0]
    }

    /// Lets `count` machines join.
    fn add_machines(&mut self, count: u8) {
        for id in IDS {
            let card =
                ControllerCard { address: format!("h{id}"), supports: NEWEST, ..ControllerCard::default() };
            self.step(self.leader(), Input::PeerSaid { peer: ControllerId(id), card });
        }
        self.advance(Millis(100));
        let joins = (1..=count).map(|key| machine(&format!("m{key}"), key, 4, None));
        for command in [token(10)].into_iter().chain(joins) {
            self.step(self.leader(), Input::Client { token: ClientToken(0), key: None, command });
            self.advance(Millis(100));
        }
    }

    /// Advances the time by `seconds`, while each machine tells the leader that its clock is so many seconds `ahead`.
    fn report_clocks(&mut self, ahead: &[u64], seconds: u64) {
        for _ in 0..seconds {
            for (node, ahead) in (1..).map(NodeId).zip(ahead) {
                let clock = WallMicros(0).after(self.moment.elapsed).after(Millis::seconds(*ahead));
                let message = FromWorker::Health { problem: None, clock };
                self.step(self.leader(), Input::Worker { node, message });
            }
            self.advance(Millis::seconds(1));
        }
    }

    fn set_disk_full(&mut self, id: u64, full: bool) {
        let pressure = full.then(|| "the disk is full".to_owned());
        self.step(id, Input::Storage { pressure });
    }
}

#[test]
fn a_leader_with_a_full_disk_transfers_leadership_to_a_voter_with_space() {
    let mut controllers = ThreeControllers::new();
    let first = controllers.leader();
    let [second, third] = [first % 3 + 1, (first + 1) % 3 + 1];
    controllers.set_disk_full(second, true);
    controllers.advance(Millis::seconds(1));
    assert_eq!(controllers.leader(), first, "a follower's full disk must not cause an election");
    controllers.set_disk_full(first, true);
    controllers.advance(Millis::seconds(1));
    assert_eq!(
        (controllers.leader(), controllers.terms.len()),
        (third, 2),
        "the only controller with disk space takes over"
    );
    // With all disks full, transferring leadership would not help and would repeat forever.
    controllers.set_disk_full(third, true);
    controllers.advance(Millis::seconds(60));
    assert_eq!((controllers.leader(), controllers.terms.len()), (third, 2));
    controllers.set_disk_full(second, false);
    controllers.advance(Millis::seconds(1));
    assert_eq!((controllers.leader(), controllers.terms.len()), (second, 3));
    controllers.set_disk_full(first, false);
    controllers.set_disk_full(third, false);
    controllers.advance(Millis::seconds(60));
    assert_eq!(controllers.terms.len(), 3, "a leader with disk space stays");
}

#[test]
fn a_leader_hands_over_once_if_the_majority_contradicts_its_clock() {
    // The errors of the leader and of the next two controllers, and the positions of those that may lead afterwards.
    let cases: [([u64; 3], &[u64]); 5] = [
        ([30, 0, 0], &[1, 2]),
        ([0, 30, 30], &[1, 2]),
        ([0, 30, 0], &[0]),
        ([3, 0, 0], &[0]),
        ([0, 600, 300], &[0]),
    ];
    for (errors, fit) in cases {
        let mut controllers = ThreeControllers::new();
        let first = controllers.leader();
        controllers.ahead = errors;
        controllers.ahead.rotate_right(first as usize - 1);
        controllers.advance(Millis::seconds(20));
        assert!(fit.contains(&((controllers.leader() + 3 - first) % 3)), "{errors:?}");
        assert_eq!(controllers.terms.len(), 1 + usize::from(fit != [0]), "{errors:?}");
    }
}

#[test]
fn an_unfit_leader_goes_on_until_a_fit_voter_exists() {
    let mut controllers = ThreeControllers::new();
    let first = controllers.leader();
    let [second, third] = [first % 3 + 1, (first + 1) % 3 + 1];
    controllers.ahead[third as usize - 1] = 60;
    for id in [second, first] {
        controllers.step(id, Input::Fitness { problem: Some("no inodes".into()) });
        controllers.advance(Millis::seconds(6));
    }
    let core = &controllers.cores[first as usize - 1];
    assert!(core.is_leading() && core.pressure().is_none());
    assert_eq!(
        (core.describe_unfitness().as_deref(), core.list_unfit_peers()),
        (Some("no inodes"), vec![second])
    );
    controllers.step(second, Input::Fitness { problem: None });
    controllers.advance(Millis::seconds(1));
    assert_eq!(controllers.leader(), second);
}

#[test]
fn a_file_that_does_not_fit_moves_leadership_only_to_a_voter_that_can_take_it() {
    let mut controllers = ThreeControllers::new();
    let first = controllers.leader();
    let [second, third] = [first % 3 + 1, (first + 1) % 3 + 1];
    let space =
        |free, refused, holder: Option<u64>| Input::Space { free, refused, holder: holder.map(ControllerId) };
    controllers.step(second, space(2500, None, None));
    controllers.step(third, space(2500, None, None));
    controllers.step(first, space(2500, Some(3000), None));
    controllers.advance(Millis::seconds(20));
    let core = &controllers.cores[first as usize - 1];
    assert!(core.is_leading() && core.pressure().is_none() && core.describe_unfitness().is_none());
    assert_eq!((core.list_unfit_peers(), controllers.terms.len()), (vec![], 1));

    controllers.step(third, space(3000, None, None));
    controllers.advance(Millis::seconds(1));
    assert_eq!(controllers.leader(), third);
    controllers.step(third, space(0, Some(9000), Some(second)));
    controllers.advance(Millis::seconds(20));
    assert_eq!((controllers.leader(), controllers.terms.len()), (second, 3), "the holder needs no space");
}

#[test]
fn two_wrong_followers_do_not_outvote_a_leader_and_its_machines() {
    let mut controllers = ThreeControllers::new();
    let first = controllers.leader();
    controllers.add_machines(3);
    controllers.report_clocks(&[0, 0, 0], 1);
    controllers.ahead = [30; 3];
    controllers.ahead[first as usize - 1] = 0;
    controllers.report_clocks(&[0, 0, 0], 10);
    assert_eq!((controllers.leader(), controllers.terms.len()), (first, 1));
    assert_eq!(controllers.cores[first as usize - 1].describe_unfitness(), None);
}

#[test]
fn a_leader_in_the_smaller_group_of_clocks_hands_over_unless_an_operator_chose_it() {
    let mut controllers = ThreeControllers::new();
    let first = controllers.leader();
    controllers.add_machines(3);
    controllers.ahead[first as usize - 1] = 30;
    controllers.report_clocks(&[30, 0, 0], 10);
    assert_ne!(controllers.leader(), first);
    controllers.step(controllers.leader(), Input::Transfer { to: Some(ControllerId(first)) });
    controllers.advance(Millis(100));
    controllers.report_clocks(&[30, 0, 0], 10);
    assert_eq!((controllers.leader(), controllers.terms.len()), (first, 3));
}

#[test]
fn machines_that_agree_with_each_other_stay_usable_although_all_controllers_contradict_them() {
    let mut controllers = ThreeControllers::new();
    controllers.add_machines(2);
    controllers.ahead = [30; 3];
    controllers.advance(Millis::seconds(1));
    let count_problems = |controllers: &ThreeControllers| {
        let machines = controllers.cores[0].state().machines().nodes();
        machines.filter(|(_, machine)| machine.problem.is_some()).count()
    };
    controllers.report_clocks(&[0], 1);
    assert_eq!(count_problems(&controllers), 1, "a single wrong clock");
    controllers.report_clocks(&[0, 0], 1);
    assert_eq!(count_problems(&controllers), 0);
}
