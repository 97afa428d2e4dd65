//! `tidegate usage --storage` shows what uses the storage of each workspace.

use std::cmp::Reverse;
use tidegate_api::{StorageItemView, StorageView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_console::table::{size, table};
use tidegate_types::sorting::CompactSort;

pub(super) fn show(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    format.print(&client.storage()?, |page| page.items.iter().map(describe).collect::<Vec<_>>().join("\n\n"))
}

fn describe(storage: &StorageView) -> String {
    let limit = match storage.max_bytes {
        None => ", and has no limit".to_owned(),
        Some(limit) if storage.bytes < limit => format!(" of at most {}", size(limit)),
        Some(limit) => format!(", and has reached its limit of {}", size(limit)),
    };
    let total = format!("workspace {} stores {}{limit}", storage.workspace, size(storage.bytes));
    if storage.largest.is_empty() {
        return total;
    }
    let mut kinds: Vec<(&String, &u64)> = storage.kinds.iter().collect();
    kinds.compact_sort_by_key(|(_, bytes)| Reverse(**bytes));
    let kinds: Vec<String> = kinds.iter().map(|(kind, bytes)| format!("{kind} {}", size(**bytes))).collect();
    let row = |item: &StorageItemView| [size(item.bytes), item.kind.clone(), item.name.clone()];
    format!(
        "{total}\n{}\n\n{}",
        kinds.join(", "),
        table(["SIZE", "KIND", "NAME"], storage.largest.iter().map(row))
    )
}
