//! The keys that say which VMs a run may get, and at what price.

use std::fmt;

use serde::{Serialize, Serializer};

use crate::diagnostics::error::SpecError;
use crate::keys::KeyShape;
use crate::keys::types::{KeyType, between};
use crate::reader::fields::Field;
use crate::reader::tree::Value;

/// The maximum number of sizes in `tidegate.vm_sizes`.
pub const MAX_VM_SIZES: usize = 16;

/// A price above zero, in millionths of a US dollar an hour. It is written in dollars.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HourlyPrice(pub u64);

impl HourlyPrice {
    /// Returns `None` unless `dollars` is above zero, and at most a million.
    pub fn from_dollars(dollars: f64) -> Option<HourlyPrice> {
        (1e-6..=1e6).contains(&dollars).then(|| HourlyPrice((dollars * 1e6).round() as u64))
    }

    /// Parses text such as `1.5` or `$1.50`.
    pub fn parse(text: &str) -> Option<HourlyPrice> {
        HourlyPrice::from_dollars(text.trim().trim_start_matches('$').parse().ok()?)
    }

    pub fn dollars(self) -> f64 {
        self.0 as f64 / 1e6
    }

    pub(crate) fn read(field: &Field<'_>) -> Result<HourlyPrice, SpecError> {
        let price = match &field.node.value {
            Value::Int(number) => HourlyPrice::from_dollars(*number as f64),
            Value::Float(number) => HourlyPrice::from_dollars(*number),
            Value::Text(text) => HourlyPrice::parse(text),
            _ => None,
        };
        price.ok_or_else(|| field.invalid("US dollars an hour above 0, such as 1.50"))
    }
}

impl Serialize for HourlyPrice {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(self.dollars())
    }
}

/// Formats the price with all its digits, so that a bound which is copied from a message is enough.
impl fmt::Display for HourlyPrice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dollars = self.dollars();
        if self.0.is_multiple_of(10_000) { write!(f, "${dollars:.2}") } else { write!(f, "${dollars}") }
    }
}

/// When a run on low-priority VMs may take a dedicated one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DedicatedAfter {
    Evictions(u16),
    /// The run has waited for this many seconds.
    Waiting(u64),
}

impl DedicatedAfter {
    pub fn evictions(self) -> Option<u16> {
        match self {
            DedicatedAfter::Evictions(evictions) => Some(evictions),
            DedicatedAfter::Waiting(_) => None,
        }
    }

    pub fn seconds(self) -> Option<u64> {
        match self {
            DedicatedAfter::Evictions(_) => None,
            DedicatedAfter::Waiting(seconds) => Some(seconds),
        }
    }
}

impl Serialize for DedicatedAfter {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self {
            DedicatedAfter::Evictions(evictions) => serializer.serialize_u16(evictions),
            DedicatedAfter::Waiting(seconds) => serializer.serialize_str(&format!("{seconds}s")),
        }
    }
}

pub(super) const PRICE: KeyType<HourlyPrice> = KeyType { shape: KeyShape::Number, read: HourlyPrice::read };

pub(super) const VM_SIZES: KeyType<Vec<String>> =
    KeyType { shape: KeyShape::ListOf(&KeyShape::Text), read: parse_vm_sizes };

pub(super) const DEDICATED_AFTER: KeyType<DedicatedAfter> = KeyType {
    shape: KeyShape::Named {
        schema: "JobDedicatedAfter",
        description: "A number of evictions, or a time with its unit, such as `10m`.",
        shape: &KeyShape::Called(
            "1 to 1000, or a duration",
            &KeyShape::OneOf(&[KeyShape::Integer { min: 1, max: 1000 }, KeyShape::Text]),
        ),
    },
    read: parse_dedicated_after,
};

fn parse_vm_sizes(field: &Field<'_>) -> Result<Vec<String>, SpecError> {
    let sizes = field.list()?;
    if sizes.len() > MAX_VM_SIZES {
        return Err(field.contradiction(format!("names more than {MAX_VM_SIZES} sizes")));
    }
    sizes.iter().map(|size| size.name("the name of a VM size")).collect()
}

fn parse_dedicated_after(field: &Field<'_>) -> Result<DedicatedAfter, SpecError> {
    let read = match &field.node.value {
        Value::Text(text) if text.contains(char::is_alphabetic) => {
            field.duration(0).map(DedicatedAfter::Waiting)
        }
        _ => between(1, 1000).read(field).map(DedicatedAfter::Evictions),
    };
    read.map_err(|_| field.invalid("a number of evictions from 1 to 1000, or a time such as 10m"))
}

#[cfg(test)]
mod tests {
    use crate::CommandJob;
    use serde_json::{Value, json};

    fn read_again(key: &str, value: Value) -> Option<Value> {
        let job = CommandJob::from_json(&json!({"command": "x", "tidegate": {key: value}})).ok()?;
        let written = json!(job);
        assert_eq!(CommandJob::from_json(&written).unwrap().tidegate, job.tidegate);
        Some(written["tidegate"][key].clone())
    }

    #[test]
    fn dedicated_after_is_a_time_only_with_a_unit() {
        for (written, stored) in [(json!(2), json!(2)), (json!("2"), json!(2)), (json!("10m"), json!("600s"))]
        {
            assert_eq!(read_again("dedicated_after", written), Some(stored));
        }
        for wrong in [json!(0), json!(1001), json!(1.5), json!("soon"), json!(true)] {
            assert_eq!(read_again("dedicated_after", wrong), None);
        }
    }

    #[test]
    fn a_price_is_a_positive_number_of_dollars() {
        for written in [json!(1.5), json!("1.5"), json!("$1.50")] {
            assert_eq!(read_again("max_price", written), Some(json!(1.5)));
        }
        for wrong in [json!(0), json!(-1), json!("NaN"), json!("cheap"), json!([1])] {
            assert_eq!(read_again("max_price", wrong), None);
        }
    }

    #[test]
    fn a_priority_may_be_a_word() {
        assert_eq!(read_again("priority", json!("high")), Some(json!(75)));
        assert_eq!(read_again("priority", json!("urgent")), None);
    }
}
