//! Has the certificates of the port for clients renewed, from time to time and when the cluster's CA changes.

use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::{Controller, on_thread};
use tidegate_transport::tls::ClusterCa;
use tokio::time::timeout;

/// How often files and addresses are compared, and how soon a certificate is replaced after the clock was set.
const CHECK_EVERY: Duration = Duration::from_secs(15);

/// Replaces the certificates that are due. The owner of the port provides it. It reads files, so it blocks.
pub type CertificateRenewal = Arc<dyn Fn(&ClusterCa) + Send + Sync>;

/// Returns when the controller stops.
pub(crate) async fn keep_valid(controller: &Controller, renew: &CertificateRenewal) {
    let mut ca = controller.watch_authority();
    loop {
        let present = ca.borrow_and_update().clone();
        let renew = renew.clone();
        on_thread(move || renew(&present)).await;
        // A time-out is no error: it repeats the checks.
        if let Ok(Err(_)) = timeout(CHECK_EVERY, ca.changed()).await {
            return;
        }
    }
}
