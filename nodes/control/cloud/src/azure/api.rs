//! Sends requests to Azure Resource Manager, and classifies their errors.

use crate::cloud::{CloudDryRun, CloudResult, refused, uncertain};
use crate::credentials::{self, Expiring};
use crate::http::{CloudHttp, CloudResponse, MAX_PAGES, METADATA, form, items, text};
use crate::settings::{AccountSettings, Credentials};
use serde_json::{Value, json};
use std::thread;
use std::time::{Duration, Instant};
use tidegate_os::url::is_loopback;
use tidegate_scheduler::policy::Scarcity;
use tidegate_scheduler::rental::{CallFailure, FailureKind};
use tidegate_scheduler::time::Millis;

/// The version of the compute API. From this version on, the request for a VM can tag its network card and address.
pub(super) const COMPUTE: &str = "2025-04-01";
pub(super) const DISKS: &str = "2024-03-02";
pub(super) const NETWORK: &str = "2024-05-01";
const DEPLOYMENTS: &str = "2021-04-01";

const WITHDRAWN_IMAGE: &str =
    " Name another `tidegate.image`, or apply the pool without that key to get the current version.";

/// The maximum number of times that the result of a validation is polled.
const VALIDATION_POLLS: usize = 12;

/// The timeout of an asynchronous operation. After it, the outcome counts as uncertain and the next listing decides.
const OPERATION: Duration = Duration::from_secs(600);

/// The longest interval between two polls of an operation, whatever Azure asks for.
const LONGEST_POLL_INTERVAL: Millis = Millis::seconds(60);

pub(super) struct ArmApi {
    pub(super) settings: AccountSettings,
    base: String,
    http: CloudHttp,
    token: Expiring<String>,
}

/// An asynchronous operation that Azure has accepted.
pub(super) struct ArmOperation {
    url: String,
    poll_at: Instant,
}

impl ArmOperation {
    /// Returns the operation that the `accepted` response names, if any.
    pub(super) fn of(accepted: &CloudResponse) -> Option<ArmOperation> {
        let url = accepted.header("Azure-AsyncOperation").or(accepted.header("Location"))?;
        Some(ArmOperation { url: url.to_owned(), poll_at: find_next_poll(accepted) })
    }
}

fn find_next_poll(response: &CloudResponse) -> Instant {
    let wait = retry_after(response).unwrap_or_default().min(LONGEST_POLL_INTERVAL);
    Instant::now() + Duration::from_millis(wait.0)
}

/// Converts a `CloudError`, or the `error` of an operation, to a `CallFailure`.
fn failure(status: u16, error: &Value, wait: Millis) -> CallFailure {
    let code = text(&error["code"]);
    let message = text(&error["message"]);
    // Template validation wraps the error that the request itself would have returned, so unwrap it.
    if let ("InvalidTemplateDeployment", Some(cause)) = (code, items(&error["details"]).first()) {
        return failure(status, cause, wait);
    }
    let kind = match code {
        "AllocationFailed"
        | "ZonalAllocationFailed"
        | "OverconstrainedAllocationRequest"
        | "OverconstrainedZonalAllocationRequest"
        | "SkuNotAvailable"
        | "SubnetIsFull" => FailureKind::StockOut,
        _ if status == 429 => FailureKind::Throttled { wait },
        _ if code.to_lowercase().ends_with("publicipcountlimitreached") => {
            FailureKind::Quota(Scarcity::Region)
        }
        "QuotaExceeded" => FailureKind::Quota(find_quota_scope(message)),
        // Azure has no dedicated error code for an exceeded VM family quota.
        "OperationNotAllowed" if message.to_lowercase().contains("quota") => {
            FailureKind::Quota(find_quota_scope(message))
        }
        // A previous leader has already created the VM, with different user data.
        "PropertyChangeNotAllowed" => FailureKind::Uncertain,
        _ if status >= 500 => FailureKind::Uncertain,
        _ => FailureKind::Refused,
    };
    // A shortage can also be the cause of a general error.
    let mut causes = items(&error["details"]).iter().map(|cause| failure(status, cause, wait));
    if kind == FailureKind::Refused
        && let Some(cause) =
            causes.find(|cause| matches!(cause.kind, FailureKind::StockOut | FailureKind::Quota(_)))
    {
        return cause;
    }

    let code = if code.is_empty() { &format!("status {status}") } else { code };
    let advice =
        if matches!(code, "PlatformImageNotFound" | "ImageVersionDeprecated") { WITHDRAWN_IMAGE } else { "" };
    CallFailure {
        kind,
        message: format!("{code}: {}{advice}", message.chars().take(700).collect::<String>()),
    }
}

/// Returns which VMs share the quota that `message` names. Azure tells that only in the text.
fn find_quota_scope(message: &str) -> Scarcity {
    let message = message.to_lowercase();
    let is_shared = ["lowprioritycores", "total regional"].iter().any(|name| message.contains(name));
    if is_shared { Scarcity::Tier } else { Scarcity::Family }
}

fn retry_after(response: &CloudResponse) -> Option<Millis> {
    let of_prices = response.header("x-ms-ratelimit-retailPrices-retry-after");
    of_prices.or(response.header("Retry-After"))?.parse().ok().map(Millis::seconds)
}

pub(super) fn check_response(response: CloudResponse) -> CloudResult<CloudResponse> {
    if response.is_ok() {
        return Ok(response);
    }
    Err(failure(
        response.status,
        &response.json().unwrap_or_default()["error"],
        retry_after(&response).unwrap_or_default(),
    ))
}

impl ArmApi {
    pub(super) fn new(settings: AccountSettings) -> ArmApi {
        let base = settings.service(settings.endpoint.as_ref(), "https://management.azure.com");
        ArmApi {
            settings,
            base,
            http: CloudHttp::new(Duration::from_secs(60)),
            token: Expiring::for_credentials(),
        }
    }

    pub(super) fn subscription(&self) -> String {
        format!("/subscriptions/{}", self.settings.subscription.as_deref().unwrap_or_default())
    }

    pub(super) fn in_group(&self, path: &str) -> String {
        let group = self.settings.resource_group.as_deref().unwrap_or_default();
        format!("{}/resourceGroups/{group}/providers/{path}", self.subscription())
    }

    pub(super) fn url(&self, path: &str, version: &str) -> String {
        format!("{}{path}?api-version={version}", self.base)
    }

    fn read_token(&self) -> CloudResult<String> {
        let mut found = match &self.settings.credentials {
            Some(Credentials::Keys(file)) => credentials::from_file(file)?,
            Some(Credentials::Command(args)) => credentials::from_command(args)?,
            Some(Credentials::Machine) => {
                let base = self.settings.service(None, METADATA);
                let query = form(&[("api-version", "2018-02-01"), ("resource", &format!("{}/", self.base))]);
                self.http
                    .send(
                        "GET",
                        &format!("{base}/metadata/identity/oauth2/token?{query}"),
                        &[("Metadata", "true")],
                        "",
                    )?
                    .json()?
            }
            Some(Credentials::Profile(_) | Credentials::Kubeconfig(_) | Credentials::ServiceAccount)
            | None => Value::Null,
        };
        // These credentials are in the format that `az ad sp create-for-rbac` prints.
        if let Some(secret) = found["password"].as_str() {
            let login = self
                .settings
                .service(self.settings.login_endpoint.as_ref(), "https://login.microsoftonline.com");
            let url = format!("{login}/{}/oauth2/v2.0/token", text(&found["tenant"]));
            let scope = format!("{}/.default", self.base);
            let body = [
                ("grant_type", "client_credentials"),
                ("client_id", text(&found["appId"])),
                ("client_secret", secret),
                ("scope", &scope),
            ];
            found = self
                .http
                .send("POST", &url, &[("Content-Type", "application/x-www-form-urlencoded")], &form(&body))?
                .json()?;
        }
        match (found.get("access_token").or(found.get("accessToken")), found["error_description"].as_str()) {
            (Some(token), _) => Ok(text(token).to_owned()),
            (None, Some(why)) => {
                Err(refused(format!("the login is refused: {}", why.lines().next().unwrap_or_default())))
            }
            (None, None) => Err(refused(
                "the credentials have neither `appId`, `password` and `tenant`, nor `accessToken`",
            )),
        }
    }

    /// Sends an authenticated request. Fails if `url` is outside Resource Manager, so that the token goes nowhere else,
    /// whichever address a response names.
    pub(super) fn send(&self, method: &str, url: &str, body: &str) -> CloudResult<CloudResponse> {
        // Links in Azure's responses include the default port, so ignore it in the comparison.
        if !url.replacen(":443/", "/", 1).starts_with(&format!("{}/", self.base)) {
            return Err(uncertain(format!("an answer leads away from {}", self.base)));
        }
        let bearer = format!("Bearer {}", self.token.get(|| self.read_token())?);
        let response = self.http.send(
            method,
            url,
            &[("Authorization", &bearer), ("Content-Type", "application/json")],
            body,
        )?;
        if response.status == 401 {
            self.token.set(None);
        }
        Ok(response)
    }

    pub(super) fn call(
        &self,
        method: &str,
        path: &str,
        version: &str,
        body: &str,
    ) -> CloudResult<CloudResponse> {
        check_response(self.send(method, &self.url(path, version), body)?)
    }

    /// Sends a GET request without the token to `url`, which must use HTTPS unless the account's endpoint is on
    /// loopback too.
    pub(super) fn fetch(&self, url: &str) -> CloudResult<CloudResponse> {
        if !(url.starts_with("https://") || is_loopback(url) && is_loopback(&self.base)) {
            return Err(refused("Azure names no address with HTTPS"));
        }
        check_response(self.http.send("GET", url, &[], "")?)
    }

    /// Fetches all pages of the listing at `path`, and returns their items.
    pub(super) fn all(&self, path: &str, version: &str) -> CloudResult<Vec<Value>> {
        let mut all = Vec::new();
        let mut url = self.url(path, version);
        for _ in 0..MAX_PAGES {
            let page = check_response(self.send("GET", &url, "")?)?.json()?;
            all.extend_from_slice(items(
                page.get("value").ok_or_else(|| uncertain(format!("the answer for {path} is no list")))?,
            ));
            match text(&page["nextLink"]) {
                "" => return Ok(all),
                next => url = next.to_owned(),
            }
        }
        Err(uncertain(format!("{path} has more than {MAX_PAGES} pages")))
    }

    /// Validates a template with `resources`, which also checks them against Azure's policies. This substitutes for a
    /// dry run of the request, which Azure does not have.
    pub(super) fn validate(&self, name: &str, resources: &[Value]) -> CloudResult<CloudDryRun> {
        let template = json!({
            "$schema": "https://schema.management.azure.com/schemas/2019-04-01/deploymentTemplate.json#",
            "contentVersion": "1.0.0.0", "resources": resources,
        });
        let body = json!({"properties": {"mode": "Incremental", "template": template}});
        let path = self.in_group(&format!("Microsoft.Resources/deployments/{name}/validate"));
        let mut response = self.send("POST", &self.url(&path, DEPLOYMENTS), &body.to_string())?;
        let result = response.header("Location").unwrap_or_default().to_owned();
        for _ in 0..VALIDATION_POLLS {
            if response.status != 202 {
                let body = response.json().unwrap_or_default();
                return match body["error"]["code"].as_str() {
                    Some("AuthorizationFailed") => Ok(CloudDryRun::Skipped(
                        "the role lacks Microsoft.Resources/deployments/validate/action".into(),
                    )),
                    Some(_) => Err(failure(response.status, &body["error"], Millis(0))),
                    None => check_response(response).map(|_| CloudDryRun::Passed),
                };
            }
            thread::sleep(Duration::from_millis(self.settings.pacing().list_busy.0));
            response = self.send("GET", &result, "")?;
        }
        Ok(CloudDryRun::Skipped("Azure has not finished its validation".into()))
    }

    /// Polls `operation` if that is due, and returns whether it is still under way. Fails if it has failed.
    pub(super) fn is_in_progress(&self, operation: &mut ArmOperation) -> CloudResult<bool> {
        if Instant::now() < operation.poll_at {
            return Ok(true);
        }
        let response = check_response(self.send("GET", &operation.url, "")?)?;
        operation.poll_at = find_next_poll(&response);

        // The address in `Location` answers without a body.
        let body = response.json().unwrap_or_default();
        match body["status"].as_str() {
            None => Ok(response.status == 202),
            Some("Succeeded") => Ok(false),
            Some("Failed" | "Canceled") => Err(failure(400, &body["error"], Millis(0))),
            Some(_) => Ok(true),
        }
    }

    /// Polls the asynchronous operation of the `accepted` response until it ends. Status 201 only means "accepted", and
    /// only the operation shows whether a host was found.
    pub(super) fn await_operation(&self, accepted: &CloudResponse) -> CloudResult<()> {
        let Some(url) = accepted.header("Azure-AsyncOperation") else { return Ok(()) };
        let started_at = Instant::now();
        let default = self.settings.pacing().list_busy;
        let mut wait = retry_after(accepted);
        while started_at.elapsed() < OPERATION {
            thread::sleep(Duration::from_millis(
                wait.unwrap_or(default).min(LONGEST_POLL_INTERVAL).max(default).0,
            ));
            let response = self.send("GET", url, "").map_err(|failure| uncertain(failure.message))?;
            wait = retry_after(&response);
            if response.status == 429 {
                continue;
            }
            let operation = check_response(response)
                .and_then(|response| response.json())
                .map_err(|failure| uncertain(failure.message))?;
            match text(&operation["status"]) {
                "Succeeded" => return Ok(()),
                "Failed" | "Canceled" => return Err(failure(400, &operation["error"], Millis(0))),
                _ => {}
            }
        }
        Err(uncertain("Azure has not finished creating the VM"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_error_has_the_scope_of_its_quota() {
        for (code, quota, scope) in [
            ("OperationNotAllowed", "standardDSv5Family Cores", Scarcity::Family),
            ("OperationNotAllowed", "Total Regional Cores", Scarcity::Tier),
            ("OperationNotAllowed", "LowPriorityCores", Scarcity::Tier),
            ("PublicIPCountLimitReached", "", Scarcity::Region),
        ] {
            let message = format!(
                "Operation could not be completed as it results in exceeding approved {quota} quota."
            );
            let kind = failure(409, &json!({"code": code, "message": message}), Millis(0)).kind;
            assert_eq!(kind, FailureKind::Quota(scope), "{code} {quota}");
            let nested = json!({"code": "BadRequest", "details": [{"code": code, "message": message}]});
            assert_eq!(failure(400, &nested, Millis(0)).kind, kind, "{code} {quota}");
        }
    }
}
