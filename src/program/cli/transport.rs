//! Connections for the SDK, opened like all others of the program: with `--ca-file`, and through
//! the proxy in `HTTPS_PROXY`.

use std::sync::Arc;

use axum::http::Request;
use axum::http::header::USER_AGENT;
use bytes::Bytes;
use futures_util::FutureExt;
use switchboard_client::apis::{NoAnswer, NoAnswerKind, Transport};
use switchboard_runtime::net::http::{Client, ClientError, check_port};

/// Lets the SDK send its requests with this client.
pub(super) fn through(client: Client) -> Transport {
    let client = Arc::new(client);
    Arc::new(move |request: Request<Bytes>, within| {
        let client = Arc::clone(&client);
        let (mut head, body) = request.into_parts();
        // The program names itself, and not the SDK.
        head.headers.remove(USER_AGENT);

        let exchange = async move {
            let url = head.uri.to_string();
            let answer = client.open(head.method, &url, head.headers, body, within);
            let answer = answer.await.map_err(no_answer)?;

            // The 404 of another listener would pass for that of an offline user.
            let path = head.uri.path_and_query().map_or("", |path| path.as_str());
            let listener = url.strip_suffix(path).unwrap_or(&url);
            check_port(listener, answer.headers()).map_err(no_answer)?;
            Ok::<_, NoAnswer>(answer)
        };
        exchange.boxed()
    })
}

fn no_answer(error: ClientError) -> NoAnswer {
    let why = error.to_string();
    let kind = match error {
        ClientError::Url { .. } | ClientError::Forbidden { .. } => NoAnswerKind::Url,
        ClientError::Connect { address, .. } => NoAnswerKind::Connect { address },
        ClientError::WrongPort { .. } => NoAnswerKind::WrongPort,
        ClientError::Timeout { .. } => NoAnswerKind::Timeout,
        ClientError::Broken { .. } => NoAnswerKind::Broken,
        ClientError::TooLarge { .. } => NoAnswerKind::Other,
    };
    NoAnswer::new(kind, why)
}
