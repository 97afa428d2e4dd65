//! The simulator, run from the command line.

use crate::harness::StoryHome;

#[test]
fn sim_replay_rejects_a_corrupt_record() {
    let home = StoryHome::new();
    home.write("r", "\u{5}\0\0\0hello");
    let broken = home.run("sim replay --record r");
    assert!(broken.code == 2 && broken.err.contains("line 1"), "{broken:?}");
    let none = home.run("sim replay --record nothing");
    assert!(none.code == 2 && none.err.contains("cannot read nothing"), "{none:?}");
}

mod soak {
    use super::*;

    #[test]
    fn sim_fuzz_aggregates_results_from_all_threads() {
        let home = StoryHome::new();
        let swept = home.run("sim fuzz --seeds 3 --first 6 --threads 2 -o json");
        assert_eq!(swept.code, 0, "{}", swept.err);
        let report = swept.json();
        assert_eq!((report["seeds"].as_u64(), report["failed"].as_array().map(Vec::len)), (Some(3), Some(0)));
        assert!(
            report["simulated_hours"].as_f64().unwrap() >= 0.5,
            "each simulation must last at least ten minutes: {report}"
        );
        assert!(
            report["commands"].as_u64().unwrap() >= 600,
            "each simulation must have at least 200 commands: {report}"
        );
        assert!(report["seen"]["a controller began to lead"].as_u64().unwrap() >= 3);
        // A build without the `mutants` feature must refuse to enable a mutant.
        let mutant = home.run("sim fuzz --seeds 1 --mutant DropFence");
        if cfg!(feature = "mutants") {
            assert_ne!(mutant.code, 2, "{mutant:?}")
        } else {
            assert!(mutant.code == 2 && mutant.err.contains("--features mutants"), "{mutant:?}")
        }
    }

    #[test]
    fn a_seed_replays_identically_in_every_process() {
        let home = StoryHome::new();
        let simulated = home.run("sim replay --seed 7 -o json");
        assert_eq!(simulated.code, 0, "{}", simulated.err);
        let report = simulated.json();
        let log = report["log"].as_array().unwrap();
        assert!(log.len() > 1000, "{} lines", log.len());
        let again = home.run("sim replay --seed 7 --quiet").ok();
        let hash = report["trace_hash"].as_str().unwrap();
        assert_eq!(again.lines().count(), 1, "{again}");
        assert!(again.contains(hash), "{hash} is not in {again}");
        let other = home.run("sim replay --seed 7 --quiet --skip-requests 1-50").ok();
        assert!(!other.contains(hash), "a different simulation must have a different hash");
        let shrunk = home.run("sim shrink --seed 7");
        assert!(shrunk.code == 0 && shrunk.err.contains("does not fail"), "{shrunk:?}");
    }
}
