//! Subscriptions and pushes that clients ask their server for. Each begins at once, and its future
//! has the frame of the response.

use futures_util::future::try_join_all;
use serde_json::{Value, json};
use switchboard_client::registry::To;
use switchboard_client::registry::probe::Probe;
use switchboard_client::{Error, Push, Registration, Registry};
use switchboard_runtime::random::nonce_after;

/// Subscribes a socket. An `ok` also shows that its connection was in the directory after the
/// request, because the socket joins a new topic beside the named ones.
pub(super) fn subscribe<'a>(
    probe: &'a Probe,
    registration: &'a Registration,
    request: &Value,
) -> impl Future<Output = Value> + use<'a> {
    let id = request["id"].clone();
    let topics = texts(&request["topics"]);
    // Before this revision, the directory lacked a topic of the subscription.
    let is_new = topics.iter().any(|name| !probe.has_topic(name));
    let revision = if is_new { probe.revision() + 1 } else { 0 };

    let proof: String = nonce_after("proof-");
    let names = topics.into_iter().chain([&*proof]);
    let joins = try_join_all(names.map(|name| registration.join(name)));
    async move {
        // During an outage, a registry confirms a join by itself.
        let is_confirmed =
            joins.await.is_ok() && probe.has_topic(&proof) && registration.connection().is_some();
        registration.leave(&proof);

        let kind = if is_confirmed { "ok" } else { "error" };
        json!({ "type": kind, "re": id, "revision": revision })
    }
}

/// Joins a room with its list.
pub(super) fn enter(
    registration: &Registration,
    request: &Value,
) -> impl Future<Output = Value> + use<> {
    let earlier = registration.join_with_members(request["topic"].as_str().unwrap_or_default());
    async move {
        match earlier.await {
            Ok(users) => json!({ "type": "earlier", "users": users }),
            Err(error) => json!({ "type": "error", "message": error.to_string() }),
        }
    }
}

/// Pushes the `body` of a request. The response says whether the answer is `settled`, and whether
/// the push was `sent_once`.
pub(super) fn push<'a>(
    registry: &'a Registry,
    request: &Value,
) -> impl Future<Output = Value> + use<'a> {
    let id = request["id"].clone();
    let body = &request["body"];
    let topics = texts(&body["topics"]);
    let user = body["user"].as_str().map(To::User);
    let topic = body["topic"].as_str().map(To::Topic);
    let to = user.or(topic).unwrap_or(To::Topics(&topics));

    let reconnects = registry.status().reconnects;
    let pending = registry.push(to, &message_of(body));
    async move {
        let is_settled = match pending.checked().await {
            Ok(checked) => !checked.is_stale && checked.answer.failed == 0,
            Err(error) => matches!(error, Error::Offline { .. }),
        };

        // A push that the registry has given up during an outage may still be on its way.
        let status = registry.status();
        let is_sent_once = status.reconnects == reconnects && status.is_healthy;
        json!({ "type": "done", "re": id, "settled": is_settled, "sent_once": is_sent_once })
    }
}

fn message_of(body: &Value) -> Push {
    let push = Push::json(&body["data"]).expect("JSON has a JSON form");
    match body["ack"].as_str() {
        Some("client") => push.wait_for_reply(),
        Some("none") => push.without_waiting(),
        _ => push,
    }
}

/// Texts in a JSON array; none for any other value.
fn texts(list: &Value) -> Vec<&str> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(Value::as_str).collect()
}
