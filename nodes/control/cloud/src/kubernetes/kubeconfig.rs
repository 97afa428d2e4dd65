//! Finds the API server and the credentials for it: in a kubeconfig, or those of the Pod's service account.

use crate::cloud::{CloudResult, refused};
use crate::credentials::{check_private, read_small, run_for_json};
use crate::http::{CloudHttp, items, text};
use crate::settings::{AccountSettings, Credentials};
use data_encoding::BASE64;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tidegate_os::env_vars;
use tidegate_os::url::is_loopback;
use tidegate_transport::tls::web::WebClient;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(30);
/// The unsupported kubeconfig keys, each with advice. They are refused, because ignoring one would select another
/// server or user than kubectl does.
const UNSUPPORTED: [(&str, &str); 6] = [
    ("insecure-skip-tls-verify", "give `certificate-authority`"),
    ("tls-server-name", "give a `server` that its certificate names"),
    ("proxy-url", "set HTTPS_PROXY for the controller"),
    ("auth-provider", "use a plugin by `exec`"),
    ("username", "use a token or a client certificate"),
    ("as", "use that user's own credentials"),
];

pub(super) struct ClusterLogin {
    pub(super) server: String,
    pub(super) authorization: Option<String>,
    pub(super) http: CloudHttp,
}

impl ClusterLogin {
    pub(super) fn of(settings: &AccountSettings) -> CloudResult<ClusterLogin> {
        let Some(Credentials::Kubeconfig(path)) = &settings.credentials else {
            return ClusterLogin::from_pod();
        };
        read_small(path)?;
        check_private(path)?;
        ClusterLogin::from_file(path, settings.context.as_deref())
            .map_err(|failure| refused(format!("{}: {failure}", path.display())))
    }

    fn from_pod() -> CloudResult<ClusterLogin> {
        let [Ok(host), Ok(port)] =
            [env_vars::KUBERNETES_SERVICE_HOST, env_vars::KUBERNETES_SERVICE_PORT].map(std::env::var)
        else {
            return Err(refused(
                "this controller is in no Pod, so it has no service account; write credentials.kubeconfig = \"FILE\"",
            ));
        };
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let cluster = json!({"server": format!("https://{host}:{port}"), "certificate-authority": "ca.crt"});
        ClusterLogin::new(&cluster, &json!({"tokenFile": "token"}), Path::new(SERVICE_ACCOUNT))
    }

    fn from_file(path: &Path, context: Option<&str>) -> CloudResult<ClusterLogin> {
        // Discard the parser's error message, which could quote a secret.
        let file = tidegate_spec::read_keys(path)
            .map_err(|_| refused("it is no map in YAML; `kubectl config view` says why"));
        let file = Value::Object(file?);
        let entry = |kind: &str, name: &str| {
            let all = items(&file[format!("{kind}s")]);
            all.iter().find(|entry| entry["name"] == name).map(|entry| &entry[kind]).ok_or_else(|| {
                let names: Vec<&str> = all.iter().map(|entry| text(&entry["name"])).collect();
                refused(format!("it has no {kind} {name:?}, only {names:?}"))
            })
        };
        let context = entry("context", context.unwrap_or(text(&file["current-context"])))?;
        let user = match text(&context["user"]) {
            "" => &Value::Null,
            name => entry("user", name)?,
        };
        ClusterLogin::new(entry("cluster", text(&context["cluster"]))?, user, path.parent().unwrap_or(path))
    }

    /// Creates a login from the `cluster` and `user` entries of a kubeconfig. Relative paths are resolved against
    /// `folder`.
    fn new(cluster: &Value, user: &Value, folder: &Path) -> CloudResult<ClusterLogin> {
        let is_set = |value: &Value| !(value.is_null() || *value == false || *value == "");
        if let Some((key, advice)) =
            UNSUPPORTED.iter().find(|(key, _)| is_set(&cluster[key]) || is_set(&user[key]))
        {
            return Err(refused(format!("`{key}` is not supported; {advice}")));
        }
        let server = text(&cluster["server"]).trim_end_matches('/').to_owned();
        if !server.starts_with("https://") && !is_loopback(&server) {
            return Err(refused(
                "a `server` beyond loopback must begin with https://, since it gets credentials",
            ));
        }
        let content = |of: &Value, key: &str| match of[format!("{key}-data")].as_str() {
            Some(data) => {
                let bytes = BASE64.decode(data.replace(char::is_whitespace, "").as_bytes());
                let bytes = bytes.map_err(|_| refused(format!("`{key}-data` is no base64")))?;
                Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
            }
            None => of[key].as_str().map(|file| read_small(&folder.join(file))).transpose(),
        };
        let authority = content(cluster, "certificate-authority")?;
        let for_plugin = json!({"server": server, "certificate-authority-data": authority.as_ref().map(|pem| BASE64.encode(pem.as_bytes()))});
        let printed =
            if is_set(&user["exec"]) { run_plugin(&user["exec"], for_plugin, folder)? } else { Value::Null };
        let of_plugin = |key: &str| printed["status"][key].as_str().map(str::to_owned);
        let token =
            content(user, "tokenFile")?.or(user["token"].as_str().map(str::to_owned)).or(of_plugin("token"));
        let certificate = content(user, "client-certificate")?.or(of_plugin("clientCertificateData"));
        let key = content(user, "client-key")?.or(of_plugin("clientKeyData")).unwrap_or_default();
        let tls = WebClient::with_pem(
            authority.as_deref(),
            certificate.as_deref().map(|chain| (chain, key.as_str())),
        );
        let http = CloudHttp::with_tls(TIMEOUT, Some(tls.map_err(|error| refused(error.to_string()))?));
        Ok(ClusterLogin {
            server,
            authorization: token.map(|token| format!("Bearer {}", token.trim())),
            http,
        })
    }
}

/// Runs a credential plugin, such as those of EKS, AKS and GKE, and returns the `ExecCredential` that it prints.
fn run_plugin(exec: &Value, cluster: Value, folder: &Path) -> CloudResult<Value> {
    let program = text(&exec["command"]);
    let mut command = Command::new(if program.contains('/') { folder.join(program) } else { program.into() });
    let cluster = (exec["provideClusterInfo"] == true).then_some(cluster);
    let request = json!({"apiVersion": exec["apiVersion"], "kind": "ExecCredential", "spec": {"interactive": false, "cluster": cluster}});
    command.args(items(&exec["args"]).iter().map(text));
    command.envs(items(&exec["env"]).iter().map(|entry| (text(&entry["name"]), text(&entry["value"]))));
    run_for_json(command.env(env_vars::KUBERNETES_EXEC_INFO, request.to_string()))
}
