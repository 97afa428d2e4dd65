//! Reads any bytes as an event file of TensorBoard, and as the content of a record, which the checksums would otherwise hide.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tidegate_store::event_files::{read_record, record};

fuzz_target!(|bytes: &[u8]| {
    for file in [bytes, &record(bytes)] {
        let mut rest = file;
        while let (before, Ok(Some(found))) = (rest.len(), read_record(&mut rest)) {
            assert_eq!(found.len, (before - rest.len()) as u64);
            for scalar in found.scalars {
                let again = read_record(&mut &scalar.to_record()[..]).unwrap().unwrap().scalars;
                assert_eq!((&again[0].tag, again[0].step), (&scalar.tag, scalar.step));
            }
        }
    }
});
