//! Reads JSON with each number exactly as it was written. `serde_json` alone can be wrong in the last bit, which would change
//! metrics on their way.

use std::collections::BTreeMap;

use serde_json::{Result, Value, value::RawValue};

pub(super) fn read(bytes: &[u8]) -> Result<Value> {
    // This limits the depth.
    serde_json::from_slice::<Value>(bytes)?;
    exact(serde_json::from_slice(bytes)?)
}

fn exact(raw: &RawValue) -> Result<Value> {
    let text = raw.get();
    match text.parse::<f64>() {
        Ok(number) if text.contains(['.', 'e', 'E']) => Ok(number.into()),
        _ if text.starts_with('[') => {
            serde_json::from_str::<Vec<&RawValue>>(text)?.into_iter().map(exact).collect()
        }
        _ if text.starts_with('{') => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
            fields.into_iter().map(|(name, raw)| Ok((name, exact(raw)?))).collect()
        }
        _ => serde_json::from_str(text),
    }
}
