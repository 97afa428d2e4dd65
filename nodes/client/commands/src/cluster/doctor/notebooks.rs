//! Finds the steps that are missing before people can start and open notebooks in the portal.

use std::net::ToSocketAddrs;
use tidegate_api::{ConditionView, ControllerResponse, Diagnosis, Severity, VitalsView};

const CHECK: &str = "notebooks";

/// Adds the findings to `report`, unless notebooks are off on all controllers.
pub(super) fn check(responses: &[ControllerResponse], report: &mut Diagnosis) {
    let controllers: Vec<&VitalsView> = responses
        .iter()
        .filter_map(|response| match response {
            ControllerResponse::Given(vitals) => Some(&**vitals),
            ControllerResponse::Missing(..) | ControllerResponse::Unlinked(_) => None,
        })
        .collect();
    let Some(first) = controllers.iter().find(|vitals| vitals.notebook_domain.is_some()) else { return };
    let domain = first.notebook_domain.as_deref().unwrap_or_default();

    let mut findings: Vec<_> =
        controllers.iter().filter_map(|vitals| check_controller(vitals, domain)).collect();
    findings.extend(check_dns(domain));
    if findings.is_empty() {
        report.passed.push(CHECK);
    }
    report.items.extend(findings);
}

fn warn(text: String, remedy: impl Into<String>) -> ConditionView {
    ConditionView::new("notebooks.set-up", "cluster", Severity::Warning, text, remedy)
}

fn check_controller(vitals: &VitalsView, domain: &str) -> Option<ConditionView> {
    let id = vitals.controller;
    if vitals.notebook_domain.as_deref() != Some(domain) {
        let text =
            format!("c{id} does not serve notebooks under {domain}, so their tabs cannot fail over to it");
        return Some(warn(
            text,
            format!("set `http_notebook_domain = \"{domain}\"` in its file, and restart it"),
        ));
    }
    vitals.https_lacks_notebooks.then(|| {
        let text = format!(
            "the certificate of c{id} is not valid for *.{domain}, so browsers refuse to open notebooks"
        );
        warn(text, format!("get a certificate for `http.certificate` that includes *.{domain}"))
    })
}

fn check_dns(domain: &str) -> Option<ConditionView> {
    // Browsers resolve these names by themselves.
    if domain.ends_with(".localhost") {
        return None;
    }
    let error = (format!("nb-doctor.{domain}"), 0).to_socket_addrs().err()?;
    let text = format!("this machine cannot resolve the host names of notebooks: {error}");
    Some(warn(text, format!("add a DNS record for *.{domain} with the controllers' addresses")))
}
