//! Topic subscriptions of clients: requests and their answers.
//!
//! A new subscription takes effect at this gateway immediately, and in the directory after a round
//! trip. The answer waits for the directory; pushes continue in the meantime. The end of a
//! subscription is answered immediately: after that answer the client receives nothing from the
//! topic, even if other processes still send its messages to this gateway.

use std::sync::Arc;

use serde_json::value::RawValue;
use switchboard_directory::scope;
use switchboard_push::view::View;
use switchboard_wire::client::{RawValueEq, ServerFrame};

use crate::connection::handle::Handle;
use crate::connection::reply::{Reply, SubscriptionError, answer_frame};
use crate::peers::context::PeerContext;
use crate::presence::topics::Presence;
use crate::session::requests::submit;
use crate::session::subscription::{Requester, UnconfirmedSubscription};

/// Request of a client to start or end subscriptions.
#[derive(Debug, PartialEq)]
pub(crate) struct SubscriptionRequest {
    pub(crate) id: Option<RawValueEq>,
    /// `true` for `subscribe`, `false` for `unsubscribe`.
    pub(crate) begins: bool,
    pub(crate) topics: Vec<String>,
    /// Whether to show the other subscribers to the client.
    pub(crate) presence: bool,
}

/// Handles a request of a client. Returns `None` if the answer follows later.
pub(crate) fn take(context: &PeerContext, handle: &Arc<Handle>, request: SubscriptionRequest) -> Option<ServerFrame> {
    let SubscriptionRequest { id, begins, topics, presence } = request;
    let id = id.map(|id| id.0);
    let checked = names(handle, topics).and_then(|topics| if begins { allowed(handle, topics) } else { Ok(topics) });
    let topics = match checked {
        Ok(topics) => topics,
        Err(why) => return answer_frame(id, Err(why)),
    };
    if !begins {
        context.table.subscriptions().unsubscribe(handle.serial(), &topics);
        return answer_frame(id, Ok(context.replica.revision()));
    }
    if presence && !topics.iter().all(|topic| context.presence.has_room(topic)) {
        let why = "this gateway has reached its limit of topics with presence; subscribe without presence";
        return answer_frame(id, Err(SubscriptionError::for_now("limit", why)));
    }
    match UnconfirmedSubscription::enter(&context.table, Arc::clone(handle), topics, Requester::Client(id.clone())) {
        Ok(subscribe) if presence => {
            submit(&context.table, &context.commands, subscribe.then(show(&context.presence)));
        }
        Ok(subscribe) => submit(&context.table, &context.commands, subscribe),
        Err(why) => return answer_frame(id, Err(why)),
    }
    None
}

/// Shows the other subscribers of these topics to a client.
fn show(presence: &Arc<Presence>) -> impl FnOnce(&Handle, &[Arc<str>]) + Send + 'static {
    let presence = Arc::clone(presence);
    move |handle, topics| topics.iter().for_each(|topic| presence.show(topic, handle.serial()))
}

/// Returns the topics of a connect request. If one of them is invalid or forbidden, or there are
/// too many, returns none, and the client receives an error after `welcome`.
pub(super) fn initial_topics(handle: &Handle, id: Option<Box<RawValue>>, topics: Vec<String>) -> Vec<Arc<str>> {
    let max = handle.subscriptions_max();
    let fits = |topics: Vec<Arc<str>>| match topics.len() {
        count if count > max => Err(SubscriptionError::too_many(handle)),
        _ => Ok(topics),
    };
    if topics.is_empty() {
        return Vec::new();
    }
    names(handle, topics).and_then(|topics| allowed(handle, topics)).and_then(fits).unwrap_or_else(|why| {
        handle.reply(Reply::refusal(id, why));
        Vec::new()
    })
}

/// Adds the topics of the earlier connection. The client receives an error for each topic that its
/// token no longer allows.
pub(crate) fn restore_topics(handle: &Handle, mut topics: Vec<Arc<str>>, before: &[Arc<str>]) -> Vec<Arc<str>> {
    for topic in before.iter().filter(|topic| !topics.contains(topic)).cloned().collect::<Vec<_>>() {
        match allowed(handle, vec![topic]) {
            Ok(allowed) => topics.extend(allowed),
            Err(why) => handle.reply(Reply::refusal(None, why)),
        }
    }
    topics.truncate(handle.subscriptions_max());
    topics
}

/// Checks topic names, and returns their stored forms without duplicates.
fn names(handle: &Handle, topics: Vec<String>) -> Result<Vec<Arc<str>>, SubscriptionError> {
    if topics.is_empty() {
        return Err(SubscriptionError::new("bad_request", "the frame names no topics"));
    }
    let app = scope::app_of(&handle.client.user);
    if !topics.iter().all(|topic| scope::is_topic(app, topic)) {
        return Err(SubscriptionError::new("bad_request", bad_topic(scope::topic_bytes_max(app))));
    }
    let mut names: Vec<Arc<str>> = topics.into_iter().map(|topic| scope::stored(app, &topic)).collect();
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

/// Error message for an invalid topic name.
pub(super) fn bad_topic(bytes_max: usize) -> String {
    format!("a topic is 1 to {bytes_max} bytes of text without control characters")
}

fn allowed(handle: &Handle, topics: Vec<Arc<str>>) -> Result<Vec<Arc<str>>, SubscriptionError> {
    match topics.iter().map(|topic| scope::bare(topic)).find(|topic| !handle.permissions.may_subscribe(topic)) {
        Some(topic) => {
            Err(SubscriptionError::new("forbidden", format!("the token does not allow a subscription to {topic:?}")))
        }
        None => Ok(topics),
    }
}
