//! Health checks for load balancers on the clients listener.

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, Response, header};

use super::refusal::Refusal;
use crate::readiness::Readiness;

/// `GET /healthz` and `GET /readyz`: whether the gateway should get clients. The answer has no
/// addresses, because anyone can request it.
pub(crate) async fn ready(State(readiness): State<Readiness>) -> Response<Body> {
    match readiness.wants_clients() {
        Ok(()) => json(r#"{"ready":true}"#),
        Err(why) => Refusal::unavailable(&why.to_string()).response(),
    }
}

/// `GET /livez`: the process responds.
pub(crate) async fn live() -> Response<Body> {
    json(r#"{"live":true}"#)
}

fn json(body: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::from(body));
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    response
}
