//! Gives people the certificate that their browser needs to trust the cluster.

use crate::app::App;
use crate::https::list_machine_names;
use crate::problem::{ApiResult, internal};
use actix_web::{HttpResponse, get, web};
use std::net::{Ipv4Addr, SocketAddr};
use tidegate_api::BrowserCertificate;
use tidegate_os::url::parse_host;

/// Returns a certificate of the cluster's CA to import into a browser.
///
/// Unlike the CA's own certificate, it confirms only the cluster's names: those of this controller, the addresses of
/// the other controllers, and the domain of notebooks.
#[utoipa::path(operation_id = "get_browser_certificate", tag = "sessions", responses(
    (status = 200, description = "The certificate, and the names to which it is limited.", body = BrowserCertificate),
))]
#[get("/api/v1/portal/certificate")]
pub(crate) async fn show(app: web::Data<App>) -> ApiResult {
    let controllers = app.read(|core| {
        core.state().controllers().map(|(_, controller)| controller.card.http.clone()).collect::<Vec<_>>()
    });
    let controllers = controllers.await?;

    let mut others = app.config.names.clone();
    others.extend(app.config.notebook_domain.iter().map(|domain| format!("*.{domain}")));
    others.extend(controllers.iter().chain([&app.url]).filter_map(|url| parse_host(url)));
    let names = list_machine_names(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), &others);

    let certificate = app.controller.authority().issue_for_browsers(&names).map_err(internal)?;
    Ok(HttpResponse::Ok().json(BrowserCertificate { certificate, names }))
}
