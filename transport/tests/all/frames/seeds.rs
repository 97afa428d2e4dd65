//! Checks that the seeds of the fuzz targets are valid input: fuzzing finds little without useful seeds.

use std::{
    fs,
    path::{Path, PathBuf},
};

use tidegate_transport::{
    frame::{Decoder, decode},
    hello::Hello,
    tls::request_key,
};

use crate::frames::message::SampleMessage;

/// The seeds are in the repository, and not in the packed crate.
fn folder() -> Option<PathBuf> {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz");
    if !fuzz.is_dir() {
        tidegate_skip::report_skipped("frames::seeds", &format!("{} is missing", fuzz.display()));
        return None;
    }
    Some(fuzz.join("seeds"))
}

fn seeds(dir: &Path) -> Vec<Vec<u8>> {
    let seeds: Vec<_> =
        fs::read_dir(dir).unwrap().map(|entry| fs::read(entry.unwrap().path()).unwrap()).collect();
    assert!(!seeds.is_empty(), "no seeds in {}", dir.display());
    seeds
}

#[test]
fn every_fuzz_seed_decodes() {
    let Some(folder) = folder() else { return };
    for seed in seeds(&folder.join("frame_decoder")) {
        let mut decoder = Decoder::new(1 << 20);
        decoder.push(&seed[1..]);
        assert!(decoder.next::<SampleMessage>().unwrap().is_some());
        while decoder.next::<SampleMessage>().unwrap().is_some() {}
        assert_eq!(decoder.pending(), 0);
    }
    for seed in seeds(&folder.join("hello")) {
        decode::<Hello>(&seed).unwrap();
    }
    for seed in seeds(&folder.join("certificate_request")) {
        request_key(std::str::from_utf8(&seed).unwrap()).unwrap();
    }
}
