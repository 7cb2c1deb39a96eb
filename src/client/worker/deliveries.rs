//! Listener of a worker: messages for its names, and requests to give names up.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::{Deserialize, Serialize};
use switchboard_deadline::Deadline;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::message::Outcome;
use super::names::Names;
use super::owned_name::Loss;
use switchboard_wire::http::{DeliverBody, ReleaseBody, TargetStatus};

/// Maximum open connections. Each message that waits for a reply has one.
const CONNECTIONS_MAX: usize = 1024;

/// Maximum size of a request, in bytes: a message of the default limit, for thousands of names.
const BODY_BYTES_MAX: usize = 4 << 20;

/// Maximum wait for the head of a request, and for its body. Idle connections of the cluster are
/// closed sooner by the other side.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause after a connection could not be accepted, for lack of file descriptors or memory.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(50);

/// Type of a request to a worker; messages have none.
#[derive(Debug, Deserialize)]
struct RequestKind {
    #[serde(rename = "type")]
    kind: Option<String>,
}

/// Results of a message for named connections.
#[derive(Debug, Serialize)]
struct Results<'a> {
    results: Vec<ResultOf<'a>>,
}

/// Result of a message for one connection.
#[derive(Debug, Serialize)]
struct ResultOf<'a> {
    connection: &'a str,
    #[serde(flatten)]
    outcome: Outcome,
}

/// Serves requests whose path ends with `secret`, which only the cluster knows.
pub(super) async fn serve(listener: TcpListener, secret: Arc<str>, names: Arc<Names>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) if connections.len() < CONNECTIONS_MAX => {
                    connections.spawn(connection(stream, Arc::clone(&secret), Arc::clone(&names)));
                }
                // The sender sees a closed connection, and reports that the name was not reached.
                Ok(_) => {}
                Err(_) => sleep(SHORTAGE_PAUSE).await,
            },
        }
    }
}

async fn connection(stream: TcpStream, secret: Arc<str>, names: Arc<Names>) {
    let answer = service_fn(|request| answer(request, &secret, &names));
    let mut server = http1::Builder::new();
    server
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT);

    // A broken connection concerns its sender, who repeats the request or reports the loss.
    let _ = server.serve_connection(TokioIo::new(stream), answer).await;
}

async fn answer(
    request: Request<Incoming>,
    secret: &str,
    names: &Names,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let is_of_cluster = request.uri().path().rsplit('/').next() == Some(secret);
    if !is_of_cluster {
        return Ok(response(StatusCode::NOT_FOUND, Bytes::new()));
    }

    let body = Limited::new(request, BODY_BYTES_MAX).collect();
    Ok(match Deadline::after(REQUEST_TIMEOUT).limit(body).await {
        Ok(Ok(body)) => handle(&body.to_bytes(), names).await,
        Ok(Err(_)) => response(StatusCode::PAYLOAD_TOO_LARGE, Bytes::new()),
        Err(_) => response(StatusCode::REQUEST_TIMEOUT, Bytes::new()),
    })
}

fn response(status: StatusCode, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response.headers_mut().insert(
        CONTENT_TYPE,
        "application/json"
            .parse()
            .expect("a media type is a header"),
    );
    response
}

async fn handle(body: &[u8], names: &Names) -> Response<Full<Bytes>> {
    let kind = serde_json::from_slice::<RequestKind>(body).map(|request| request.kind);
    if matches!(kind.as_ref().map(Option::as_deref), Ok(Some("release"))) {
        let Ok(ReleaseBody { request, .. }) = serde_json::from_slice(body) else {
            return response(StatusCode::BAD_REQUEST, Bytes::new());
        };
        let loss = Loss::Released {
            code: request.code,
            reason: request.reason,
        };
        names.release(&request.connection, &loss);
        return response(StatusCode::OK, Bytes::from_static(b"{}"));
    }

    let Ok(message) = serde_json::from_slice::<DeliverBody>(body) else {
        return response(StatusCode::BAD_REQUEST, Bytes::new());
    };
    let message = Arc::new(message);
    let json = if message.connections.is_empty() {
        // A worker subscribes to no topic.
        let is_for_all = message.all && message.topic.is_none();
        let counts = if is_for_all {
            names.deliver_to_all(&message)
        } else {
            Default::default()
        };
        serde_json::to_vec(&counts)
    } else {
        let results = message
            .connections
            .iter()
            .map(|connection| deliver(connection, &message, names));
        serde_json::to_vec(&Results {
            results: join_all(results).await,
        })
    };

    let json = json.expect("a result has a JSON form");
    response(StatusCode::OK, json.into())
}

/// Delivers a message to one name, and waits until the program has handled it.
async fn deliver<'a>(
    connection: &'a str,
    message: &Arc<DeliverBody>,
    names: &Names,
) -> ResultOf<'a> {
    let outcome = match names.deliver(connection, message) {
        // The name was lost before the program got the message.
        Ok(mut outcome) => match outcome.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone().unwrap_or_else(|| TargetStatus::Gone.into()),
            Err(_) => TargetStatus::Gone.into(),
        },
        Err(status) => status.into(),
    };
    ResultOf {
        connection,
        outcome,
    }
}
