//! The tracing span of a request. It has the route's pattern and never the path or the query, which hold names and may hold
//! secrets. Its level is debug, so nothing is computed unless it is logged.

use crate::caller::Caller;
use crate::routes::table;
use actix_web::http::Method;
use tracing::{Span, debug_span, field};

pub(crate) fn open(method: &Method, path: &str) -> Span {
    debug_span!(
        "request",
        id = %format_args!("{:08x}", rand::random::<u32>()),
        %method,
        route = %table::find(method, path).map_or("none", |route| &route.template),
        user = field::Empty,
    )
}

/// Adds the user, once the token has been checked.
pub(crate) fn name_user(span: &Span, caller: Option<&Caller>) {
    span.record("user", caller.map(Caller::user));
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scheduler::access::Requester;

    #[test]
    fn a_line_of_the_log_names_the_route_and_the_user_but_not_the_path() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).with_ansi(false);
        tracing::subscriber::with_default(subscriber.with_writer(log.reopen().unwrap()).finish(), || {
            let span = open(&Method::PUT, "/api/v1/secrets/bank");
            name_user(&span, Some(&Caller(Requester { user: "ann".into(), from: "::1".into() })));
            span.in_scope(|| tracing::debug!("answered"));
        });
        let line = std::fs::read_to_string(log.path()).unwrap();
        assert!(line.contains(r#"method=PUT route=/api/v1/secrets/{name} user="ann""#), "{line}");
        assert!(line.contains("request{id=") && !line.contains("bank"), "{line}");
    }
}
