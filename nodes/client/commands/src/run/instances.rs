//! The instances of a distributed run in `tidegate run show`.

use tidegate_api::{InstanceRange, RunDetails};

/// Says how many instances a gang has or may have, and how close together they must be. Returns `None` for other runs.
pub(super) fn describe(details: &RunDetails) -> Option<String> {
    let place = match details.gang.as_deref()? {
        "preferred" => ", close together if possible",
        "required" => ", in one domain",
        _ => "",
    };
    let range = match details.instance_range {
        Some(InstanceRange { min, max, step: 1 }) => format!(" (elastic: {min} to {max})"),
        Some(InstanceRange { min, max, step }) => format!(" (elastic: {min} to {max} in steps of {step})"),
        None => String::new(),
    };
    Some(format!("{}{range}, all at once{place}", details.summary.count))
}

/// Says what `preemptible: false` protects, which for an elastic run is only its minimum. Returns `None` without that setting.
pub(super) fn describe_protection(details: &RunDetails) -> Option<String> {
    details.protected.then(|| match details.instance_range {
        Some(InstanceRange { min, .. }) => {
            format!("no, but it may shrink to its minimum of {min} for another run")
        }
        None => "no: never stopped for another run".to_owned(),
    })
}
