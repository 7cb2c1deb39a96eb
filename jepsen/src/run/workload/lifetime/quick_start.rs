//! Last stage: the quick start of the README, with the token and the key that a secured cluster
//! needs.

use serde_json::{Value, json};
use switchboard_test_kit::SocketEvent;
use switchboard_test_kit::http::{HeaderMap, HeaderValue, Method};
use tokio::time::timeout;

use super::operator::{ANSWER_WITHIN, Operator, StageError};
use super::visitors::{mint, welcomed};

const SOCKET: &str = "/ws?user=alice";
const PUSH: &str = "/v1/users/alice/push";
const BODY: &str = r#"{"event":"hello","data":"from afar"}"#;

/// Connects to the first gateway, and pushes through the second, both at the first attempt.
pub(super) async fn follow(operator: &Operator<'_>) -> Result<Value, StageError> {
    let frame = timeout(ANSWER_WITHIN * 2, connect_and_push(operator)).await;
    let frame = frame.map_err(|_| "no push arrives".to_owned())??;
    let expected = json!({ "type": "push", "seq": 1, "event": "hello", "data": "from afar" });
    if expected
        .as_object()
        .into_iter()
        .flatten()
        .all(|(name, value)| frame[name] == *value)
    {
        Ok(frame)
    } else {
        Err(format!("alice got {frame}").into())
    }
}

async fn connect_and_push(operator: &Operator<'_>) -> Result<Value, String> {
    let (gateways, credentials) = (
        &operator.cluster.addresses().gateways,
        operator.credentials(),
    );
    let token = mint(
        operator,
        "alice",
        &credentials
            .token_secret(0)
            .expect("a cluster begins with one"),
        &[],
    )
    .await?;
    let mut socket = welcomed(operator, &gateways[0], &format!("{SOCKET}&token={token}")).await?;
    let mut headers = HeaderMap::new();
    // The type that `curl -d` sends.
    headers.insert(
        "content-type",
        HeaderValue::from_static("application/x-www-form-urlencoded"),
    );
    headers.insert(
        "x-api-key",
        HeaderValue::from_str(&credentials.key).map_err(|error| error.to_string())?,
    );
    let url = format!("{}{PUSH}", gateways[1].api);
    let answer = operator
        .cluster
        .http()
        .request(Method::POST, &url, headers, BODY.into(), ANSWER_WITHIN)
        .await;
    let answer = answer.map_err(|error| error.to_string())?;
    if answer.status != 200 {
        return Err(format!("the push got {} {:?}", answer.status, answer.body));
    }
    match socket.event().await {
        SocketEvent::Frame(frame) => Ok(frame),
        SocketEvent::Closed(code) => Err(format!("the socket was closed with {code:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_are_those_of_the_readme() {
        let readme = std::fs::read_to_string(crate::mutants::root().join("README.md")).unwrap();
        assert!(
            readme.contains(&format!(":8001{SOCKET}'"))
                && readme.contains(&format!(":8102{PUSH} -d '{BODY}'"))
        );
    }
}
