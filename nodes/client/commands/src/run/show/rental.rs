//! Describes the VM of a run, and the moves that its job and its saves allow.

use tidegate_api::{RunDetails, RunVmView, format_dollars};
use tidegate_console::table::{count, span};

pub(super) fn describe_vm(vm: &RunVmView) -> String {
    let tier = if vm.tier == "low_priority" { "spot" } else { &vm.tier };
    let place = match (&vm.account, &vm.zone) {
        (Some(account), Some(zone)) => format!("account {account}, zone {zone}"),
        (Some(account), None) => format!("account {account}"),
        (None, _) => "imitated and not billed".to_owned(),
    };
    format!("{}, {tier}, {place}", vm.size)
}

pub(super) fn describe_price(details: &RunDetails) -> String {
    let present = details.vm.as_ref().and_then(|vm| {
        let (whole, part) = (vm.hourly_price?, vm.hourly_part?);
        let of_vm =
            if part < whole { format!(" of the VM's {}", format_dollars(whole)) } else { String::new() };
        Some(format!("{}{of_vm} an hour", format_dollars(part)))
    });
    let bound = details.settings.max_price.map(|max| format!("at most {} an hour", format_dollars(max)));
    Vec::from_iter(present.into_iter().chain(bound)).join("; ")
}

pub(super) fn describe_moves(details: &RunDetails) -> String {
    let evictions = details.dedicated_after.map(|evictions| count(evictions.into(), "eviction"));
    let wait =
        details.settings.dedicated_after_seconds.map(|time| format!("a wait of {}", span(time as f64)));
    let dedicated = evictions.or(wait).map(|after| format!("to a dedicated VM after {after}"));
    let cheaper = (details.resumes && details.vm.is_some()).then(|| "to a cheaper VM at a save".to_owned());
    Vec::from_iter(dedicated.into_iter().chain(cheaper)).join("; ")
}
