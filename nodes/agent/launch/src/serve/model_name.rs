//! Lets a server that has its own name for its only model accept requests that name the endpoint.

use std::{ops::Range, time::Duration};

use serde::Deserialize;
use tidegate_wire::peer::HttpRequest;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

use super::{http::header, model_server::ModelServer};

/// The path at which a server with OpenAI's API lists its models.
const LIST_PATH: &str = "/v1/models";
const LIST_BYTES: usize = 1 << 20;
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which the server's list of models is cached. A server may load further models.
const LIST_LIFETIME: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
struct OpenAiModelList {
    data: Vec<OpenAiListedModel>,
}

#[derive(Deserialize)]
struct OpenAiListedModel {
    id: String,
}

#[derive(Deserialize)]
struct BodyWithModel<'a> {
    model: &'a str,
}

/// A cache of the server's model, if it has exactly one, with the time at which its list was last requested.
#[derive(Default)]
pub(super) struct OnlyModel(Mutex<(Option<Instant>, Option<String>)>);

impl OnlyModel {
    async fn get(&self, server: &ModelServer) -> Option<String> {
        let (requested, name) = &mut *self.0.lock().await;
        if requested.is_some_and(|at| at.elapsed() < LIST_LIFETIME) {
            return name.clone();
        }
        let list = server.fetch(server.settings.scoring.port, LIST_PATH, LIST_BYTES);
        // On a timeout or error, keep the cached name: a server that is too busy to respond still has the same model.
        if let Ok(Ok((status, body))) = timeout(LIST_TIMEOUT, list).await {
            let list = serde_json::from_slice::<OpenAiModelList>(&body).ok();
            let only = list.filter(|list| status == 200 && list.data.len() == 1);
            *name = only.and_then(|mut list| list.data.pop()).map(|model| model.id);
        }
        *requested = Some(Instant::now());
        name.clone()
    }
}

/// The location of the model's name in a request, as a byte range.
#[derive(Debug, PartialEq, Eq)]
enum ModelMention {
    Query(Range<usize>),
    Json(Range<usize>),
    Form(Range<usize>),
}

/// Replaces the endpoint's name in a request of OpenAI's API by that of the server's only model. No other byte changes.
pub(super) async fn rename_model(server: &ModelServer, head: &mut HttpRequest, body: &mut Vec<u8>) {
    // The built-in server for scoring scripts lists no models.
    if server.settings.tells_port {
        return;
    }
    if let Some(mention) = ModelMention::find(head, body)
        && let Some(name) = server.only_model.get(server).await
    {
        mention.replace(head, body, &name);
    }
}

impl ModelMention {
    /// Finds the model's name in a request. Returns `None` unless that name is the endpoint's.
    fn find(head: &HttpRequest, body: &[u8]) -> Option<ModelMention> {
        let target = Some(&head.path_and_query).filter(|target| target.starts_with("/v1/"))?;
        let endpoint = header(&head.headers, "x-forwarded-prefix")?.rsplit('/').next()?;
        let mut pairs = target.split_once('?').into_iter().flat_map(|(_, query)| query.split('&'));
        if let Some(name) = pairs.find_map(|pair| pair.strip_prefix("model=")) {
            return (name == endpoint).then(|| ModelMention::Query(locate(name, target.as_bytes())));
        }
        if header(&head.headers, "content-type").is_some_and(|kind| kind.starts_with("multipart/form-data")) {
            let before = "; name=\"model\"\r\n\r\n";
            let field = format!("{before}{endpoint}\r\n--");
            let start = body.windows(field.len()).position(|bytes| bytes == field.as_bytes())? + before.len();
            return Some(ModelMention::Form(start..start + endpoint.len()));
        }
        let name = serde_json::from_slice::<BodyWithModel<'_>>(body).ok()?.model;
        (name == endpoint).then(|| ModelMention::Json(locate(name, body)))
    }

    fn replace(self, head: &mut HttpRequest, body: &mut Vec<u8>, name: &str) {
        match self {
            ModelMention::Query(range) => {
                head.path_and_query.replace_range(range, &tidegate_os::url::escape(name))
            }
            ModelMention::Json(range) => {
                let quoted = serde_json::Value::from(name).to_string();
                body.splice(range.start - 1..range.end + 1, quoted.into_bytes());
            }
            ModelMention::Form(range) => drop(body.splice(range, name.bytes())),
        }
    }
}

/// Returns the byte range of `part` within `whole`, from which it must be borrowed.
fn locate(part: &str, whole: &[u8]) -> Range<usize> {
    let start = part.as_ptr().addr() - whole.as_ptr().addr();
    start..start + part.len()
}

#[cfg(test)]
mod tests {
    use tidegate_wire::bulk::BlobData;

    use super::*;

    /// The target and the body of a request to the endpoint `chat`, as a server with the model `/m/"a"` gets them.
    fn rename(target: &str, kind: &str, body: &str) -> String {
        let headers = [("x-forwarded-prefix", "/serve/lab/chat"), ("content-type", kind)];
        let headers = headers.map(|(name, value)| (name.to_owned(), BlobData(value.into()))).to_vec();
        let mut head = HttpRequest { method: "POST".to_owned(), path_and_query: target.to_owned(), headers };
        let mut body = body.as_bytes().to_vec();
        if let Some(mention) = ModelMention::find(&head, &body) {
            mention.replace(&mut head, &mut body, "/m/\"a\"");
        }
        format!("{} {}", head.path_and_query, String::from_utf8(body).unwrap())
    }

    #[test]
    fn only_the_model_field_of_a_request_is_rewritten() {
        assert_eq!(
            rename("/v1/chat", "", r#"{"a": {"model": "chat"}, "model" : "chat", "n": 1.50}"#),
            r#"/v1/chat {"a": {"model": "chat"}, "model" : "/m/\"a\"", "n": 1.50}"#
        );
        assert_eq!(rename("/v1/live?a=chat&model=chat", "", ""), "/v1/live?a=chat&model=%2Fm%2F%22a%22 ");
        let form = |name: &str| {
            format!("--b\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\n{name}\r\n--b--")
        };
        assert_eq!(
            rename("/v1/audio", "multipart/form-data; boundary=b", &form("chat")),
            format!("/v1/audio {}", form("/m/\"a\""))
        );
        for (target, body) in [("/v1/chat", r#"{"model": "adapter"}"#), ("/predict", r#"{"model": "chat"}"#)]
        {
            assert_eq!(rename(target, "", body), format!("{target} {body}"));
        }
    }
}
