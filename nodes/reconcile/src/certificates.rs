//! Has the certificates of the port for clients renewed, from time to time and when the cluster's CA changes.

use std::time::Duration;
use tidegate_controller::Controller;
use tidegate_transport::tls::ClusterCa;
use tokio::time::timeout;

/// How often files and addresses are compared, and how soon a certificate is replaced after the clock was set.
const CHECK_EVERY: Duration = Duration::from_secs(15);

/// Replaces the certificates that are due. The owner of the port provides it.
pub type CertificateRenewal = Box<dyn Fn(&ClusterCa)>;

/// Returns when the controller stops.
pub(crate) async fn keep_valid(controller: &Controller, renew: &CertificateRenewal) {
    let mut ca = controller.watch_authority();
    loop {
        let present = ca.borrow_and_update().clone();
        renew(&present);
        // A time-out is no error: it repeats the checks.
        if let Ok(Err(_)) = timeout(CHECK_EVERY, ca.changed()).await {
            return;
        }
    }
}
