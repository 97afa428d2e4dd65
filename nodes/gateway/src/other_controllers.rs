//! Tells a client that asks for it where the other controllers are, so that it can go on without this one.

use crate::app::App;
use crate::caller::Caller;
use actix_web::dev::ServiceResponse;
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{HttpMessage, web};
use tidegate_api::CONTROLLERS_HEADER;
use tidegate_scheduler::Core;

/// Adds the header to a successful answer for a user, if the request has it.
pub(crate) async fn tell<B>(response: &mut ServiceResponse<B>) {
    let (request, name) = (response.request(), HeaderName::from_static(CONTROLLERS_HEADER));
    let is_wanted = request.headers().contains_key(&name)
        && response.status().is_success()
        && request.extensions().contains::<Caller>();
    let Some(app) = request.app_data::<web::Data<App>>().filter(|_| is_wanted).cloned() else { return };
    // Without the header the client keeps what it knows.
    if let Ok(Some(urls)) = app.read(urls).await
        && let Ok(value) = HeaderValue::try_from(urls)
    {
        response.headers_mut().insert(name, value);
    }
}

/// `None` if this controller's list may be old.
fn urls(core: &Core) -> Option<String> {
    core.leader()?;
    core.state().controller(core.id())?;
    let others = core.state().controllers().filter(|(id, _)| *id != core.id());
    let urls = others.map(|(_, other)| other.card.http.as_str()).filter(|url| url.starts_with("https://"));
    Some(urls.collect::<Vec<_>>().join(","))
}
