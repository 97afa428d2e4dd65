//! Reads a server's clock from the `Date` header of a response.

use crate::client::Client;
use crate::send::READY_TIMEOUT;
use std::time::SystemTime;

impl Client {
    /// Returns the time on the current server, or `None` if the server does not respond.
    pub fn server_time(&self) -> Option<SystemTime> {
        let url = format!("{}/healthz", self.sender.servers.current().1);
        let response = self.sender.agent.get(url).config().timeout_global(Some(READY_TIMEOUT)).build().call();
        httpdate::parse_http_date(response.ok()?.headers().get("date")?.to_str().ok()?).ok()
    }
}
