//! Reads any text as the filter of a search, and as its order.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tidegate_store::tracking::{RUN_SCHEMA, SearchFilter, SearchOrder, SearchValue};

fuzz_target!(|text: &str| {
    if let Ok(filter) = SearchFilter::parse(text, &RUN_SCHEMA) {
        filter.matches(&|key| Some(SearchValue::Text(key.name.clone())));
    }
    let _order = SearchOrder::parse(&[text], &RUN_SCHEMA);
});
