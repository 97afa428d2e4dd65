//! Traces with random damage are read or refused, and never crash the reader.

use std::path::Path;

use tidegate_planner::workload::{DateOrder, TraceOptions, read, read_spot};
use tidegate_scheduler::time::WallMicros;
use tidegate_sim_base::Random;

const DAMAGES: u64 = 400;

/// Replaces, removes or repeats parts of a text.
fn damage(text: &[u8], random: &mut Random) -> Vec<u8> {
    let mut text = text.to_vec();
    for _ in 0..random.between(1..=4) {
        let at = random.below(text.len() as u64 + 1) as usize;
        let end = (at + random.scale(1..=40) as usize).min(text.len());
        let part = text[at..end].to_vec();
        let new = match random.below(5) {
            0 => Vec::new(),
            1 => part.repeat(2),
            2 => vec![random.next_u64() as u8],
            3 => b"99999999999999999999".to_vec(),
            _ => random
                .pick(&[&b"-1"[..], b"\"", b"\n", b",", b";", b"1e308", b"nan", b"0", b":"])
                .unwrap()
                .to_vec(),
        };
        text.splice(at..end, new);
    }
    text
}

mod soak {
    use super::*;

    #[test]
    fn damaged_traces_are_read_or_refused() {
        let seeds = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/seeds/trace");
        let mut files: Vec<_> =
            seeds.read_dir().expect("the seeds").map(|file| file.unwrap().path()).collect();
        files.sort();
        assert!(files.len() >= 20, "{files:?}");
        let mut read_well = 0;
        let mut refused = 0;
        for file in files {
            let text = std::fs::read(&file).unwrap();
            let mut random = Random::stream(1, &file.file_name().unwrap().to_string_lossy());
            for _ in 0..DAMAGES {
                let damaged = damage(&text, &mut random);
                let saved = Some(WallMicros(1_800_000_000_000_000));
                let options =
                    TraceOptions { dates: Some(DateOrder::DayFirst), saved, ..TraceOptions::default() };
                let _spot = read_spot(&damaged[..], None);
                match read(&damaged[..], &options) {
                    Ok(workload) => {
                        read_well += 1;
                        assert!(workload.jobs.is_sorted_by_key(|job| job.submitted));
                        assert!(workload.jobs.iter().all(|job| job.instances > 0 && job.runs.0 > 0));
                    }
                    Err(error) => {
                        refused += 1;
                        assert!(error.to_string().len() < 2000, "{error}");
                    }
                }
            }
        }
        assert!(read_well > 500 && refused > 500, "{read_well} were read and {refused} refused");
    }
}
