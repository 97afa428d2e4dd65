//! The right with which a request was admitted. Requests that last check it again, and end when it is lost.

use super::rights::{self, RouteNeed};
use crate::app::App;
use crate::problem::ApiError;
use crate::sse;
use actix_http::error::PayloadError;
use actix_web::body::{BodySize, BodyStream, MessageBody, SizedStream};
use actix_web::dev::Payload;
use actix_web::http::StatusCode;
use actix_web::http::header::{self, HeaderMap};
use actix_web::{HttpResponse, web};
use futures_util::{Stream, stream};
use std::io;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::sleep;

/// A right that is lost is noticed after this time.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A body with fewer bytes is sent before a lost right could be noticed.
const SENT_AT_ONCE: u64 = 1 << 20;

#[derive(Clone)]
pub(crate) struct Permit {
    app: web::Data<App>,
    /// The header with the token, which may be replaced or expire while its user keeps the role.
    authorization: Option<String>,
    need: RouteNeed,
    workspace: Option<String>,
}

impl Permit {
    pub(crate) fn new(
        app: web::Data<App>,
        headers: &HeaderMap,
        need: RouteNeed,
        workspace: Option<String>,
    ) -> Permit {
        let authorization = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        Permit { app, authorization: authorization.map(str::to_owned), need, workspace }
    }

    /// Returns the user if the token is valid now; `None` if the request needs no token.
    pub(crate) fn check_token(&self) -> Result<Option<String>, ApiError> {
        let user = || self.app.guard.user(self.authorization.as_deref(), &self.app.controller.users());
        (self.need != RouteNeed::Open).then(user).transpose()
    }

    /// Refuses if the token is not valid now, or its user lacks the role.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        let Some(user) = self.check_token()? else { return Ok(()) };
        rights::check(self.need, &user, self.workspace.as_deref(), &self.app.controller.users())
    }

    /// Waits until the right is lost, and returns why.
    pub(crate) async fn lost(self) -> ApiError {
        loop {
            sleep(RECHECK_INTERVAL).await;
            if let Err(problem) = self.check() {
                return problem;
            }
        }
    }

    /// The same request body, which ends with an error when the right is lost.
    pub(crate) fn watch_body(self, body: Payload) -> Payload {
        match body {
            Payload::None => body,
            body => Payload::Stream {
                payload: Box::pin(self.watch(body, |lost| Err(PayloadError::Io(denied(lost))))),
            },
        }
    }

    /// The same response, which breaks off when the right is lost. Events end with the reason; any other client is told when
    /// it asks again.
    pub(crate) fn watch_response(self, response: HttpResponse) -> HttpResponse {
        let size = response.body().size();
        // A WebSocket watches its right itself, and says why it ends.
        if matches!(size, BodySize::None | BodySize::Sized(..SENT_AT_ONCE))
            || response.status() == StatusCode::SWITCHING_PROTOCOLS
        {
            return response;
        }
        let has_events = response.headers().get(header::CONTENT_TYPE).is_some_and(sse::is_type);
        let last = move |lost: ApiError| {
            if has_events { Ok(sse::event("problem", &lost.0)) } else { Err(denied(lost).into()) }
        };
        response.map_body(|_, mut body| {
            let pieces = stream::poll_fn(move |context| Pin::new(&mut body).poll_next(context));
            let pieces = self.watch(pieces, last);
            if let BodySize::Sized(length) = size {
                SizedStream::new(length, pieces).boxed()
            } else {
                BodyStream::new(pieces).boxed()
            }
        })
    }

    fn watch<T, E>(
        self,
        mut pieces: impl Stream<Item = Result<T, E>> + Unpin,
        last: impl Fn(ApiError) -> Result<T, E>,
    ) -> impl Stream<Item = Result<T, E>> {
        let mut lost = Some(Box::pin(self.lost()));
        stream::poll_fn(move |context| match lost.as_mut().map(|lost| lost.as_mut().poll(context)) {
            Some(Poll::Pending) => Pin::new(&mut pieces).poll_next(context),
            Some(Poll::Ready(problem)) => {
                lost = None;
                Poll::Ready(Some(last(problem)))
            }
            None => Poll::Ready(None),
        })
    }
}

fn denied(lost: ApiError) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, lost.0.detail)
}
