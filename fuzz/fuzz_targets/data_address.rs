//! Reads any text as the address of data.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tidegate_spec::DataAddress;

fuzz_target!(|text: &str| {
    for address in [DataAddress::parse(text), DataAddress::bucket(text)].into_iter().flatten() {
        if let DataAddress::Datastore { path, .. } | DataAddress::Bucket { path, .. } = address {
            assert!(!path.starts_with('/') && !path.ends_with('/'));
        }
    }
    let _path = DataAddress::own_path(text);
});
