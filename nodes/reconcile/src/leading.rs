//! Runs a task only while this controller leads.

use crate::services::Services;

/// Starts `lead` each time this controller wins the lead. `lead` returns when the controller stops. Runs until it is dropped.
pub(crate) async fn while_leading<'a, F: Future<Output = ()>>(
    app: &'a Services,
    lead: fn(&'a Services) -> F,
) {
    let mut leadership = app.controller.leadership();
    while leadership.wait_for(|now| now.leading).await.is_ok() {
        // Any change ends all work, since this controller may have lost the lead and won it again.
        tokio::select! {
            _ = leadership.changed() => {}
            () = lead(app) => break,
        }
    }
    // The controller has stopped, and the server answers its last requests.
    std::future::pending::<()>().await;
}
