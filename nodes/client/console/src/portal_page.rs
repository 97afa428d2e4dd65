//! The addresses of pages in the web portal.

use tidegate_client::Client;

/// Returns the URL of the portal, or of the page of `run`.
pub fn page(client: &Client, run: Option<&str>) -> String {
    let path = run.map_or_else(String::new, |run| format!("runs/{run}"));
    let query = client.workspace().map_or_else(String::new, |name| format!("?workspace={name}"));
    format!("{}/{path}{query}", client.current_server().trim_end_matches('/'))
}
