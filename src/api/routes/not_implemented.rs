//! Reserved routes that answer 501, so that callers can distinguish them from mistakes.

use axum::Router;
use axum::routing::{MethodRouter, any};

use crate::{Api, Error};

fn not_offered(what: &'static str) -> MethodRouter<Api> {
    any(move || async move { Error::not_offered(what) })
}

/// Reserved routes with their descriptions.
pub(crate) fn routes() -> Router<Api> {
    const ROUTES: [(&str, &str); 1] = [("/v1/cluster/members/{id}/demote", "Making a voter a learner")];
    ROUTES.into_iter().fold(Router::new(), |router, (path, what)| router.route(path, not_offered(what)))
}
