//! Topic subscriptions of clients: requests and their answers.
//!
//! A new subscription takes effect at this gateway immediately, and in the directory after a round
//! trip. The answer waits for the directory; pushes continue in the meantime. The end of a
//! subscription is answered immediately: after that answer the client receives nothing from the
//! topic, even if other processes still send its messages to this gateway.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use serde_json::value::RawValue;
use switchboard_directory::scope;
use switchboard_push::view::View;
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::client::{ServerFrame, pattern_warning};
use switchboard_wire::peer::TopicDecision;

use super::requests::SubscriptionRequest;
use super::{Native, credentials, json_frames, presence_data, recovery};
use crate::admission::authenticator::Authenticator;
use crate::connection::handle::Handle;
use crate::connection::reply::{Notice, Reply, SubscriptionError, TopicChanges, answer_frame};
use crate::peers::context::PeerContext;
use crate::presence::places::TopicPlace;
use crate::presence::topics::Presence;
use crate::recovery::resume::ResumableClient;
use crate::session::requests::submit;
use crate::session::subscription::{Requester, UnconfirmedSubscription};
use crate::tokens::TokenRights;
use crate::upstream::AdmissionErrorKind;

/// Limit for the log lines about topics that look like patterns.
static PATTERN_WARNINGS: LazyLock<LogThrottle> = LazyLock::new(LogThrottle::default);

/// Handles a request of a client. Returns `None` if the answer follows later.
pub(crate) async fn take(
    native: &Native,
    handle: &Arc<Handle>,
    request: SubscriptionRequest,
) -> Option<ServerFrame> {
    let SubscriptionRequest {
        id,
        begins,
        topics,
        presence,
        token,
        recovery,
    } = request;
    let context = &native.driver.peers;
    let id = id.map(|id| id.0);
    let topics = match names(handle, topics) {
        Ok(topics) => topics,
        Err(why) => return answer_frame(id, Err(why)),
    };

    if !begins {
        end(native, handle, &topics);
        return answer_frame(id, Ok(context.replica.revision()));
    }

    let beyond: Vec<_> = topics
        .iter()
        .filter(|topic| !handle.may_subscribe(topic) || (presence && !handle.may_see(topic)))
        .cloned()
        .collect();
    let authorized = authorize(
        &native.authenticator,
        handle,
        &beyond,
        presence,
        token.as_deref(),
        id.as_deref(),
    );
    if let Err(refusal) = authorized.await {
        return refusal;
    }

    let shown = if presence { &topics[..] } else { &[] };
    let places: Option<Vec<_>> = shown
        .iter()
        .map(|topic| context.presence.place_of(topic))
        .collect();
    let Some(places) = places else {
        return answer_frame(id, Err(SubscriptionError::too_much_presence()));
    };

    let openings = recovery::openings(&context.streams, handle, &recovery, &topics).await;
    let requester = Requester::Client(id.clone());
    let entered =
        UnconfirmedSubscription::enter(&context.table, Arc::clone(handle), topics, requester);
    let mut subscribe = match entered {
        Ok(subscribe) if presence => subscribe.then(show(&context.presence, places)),
        Ok(subscribe) => subscribe,
        Err(why) => return answer_frame(id, Err(why)),
    };
    // This task also writes the pushes, so none passes before its cursor exists.
    subscribe.streams = handle.open_streams(openings);

    // The client's own request overrides an earlier unsubscription by a service.
    let overridden = decided(handle, &subscribe.added, TopicDecision::Unsubscribed);
    handle.decide(&overridden, None);
    let mut undecided = beyond.clone();
    undecided.retain(|topic| handle.decision(topic) != Some(TopicDecision::Subscribed));
    handle.decide(&undecided, Some(TopicDecision::Authorized));
    if presence {
        handle.authorize_presence(&beyond);
    }
    submit(&context.table, &context.commands, subscribe);
    None
}

/// Checks topics beyond the rights of a connection, by a further token or by the authorization
/// service. The error is the answer to the request `id`, unless the connection is closed meanwhile.
async fn authorize(
    authenticator: &Authenticator,
    handle: &Handle,
    topics: &[Arc<str>],
    with_presence: bool,
    token: Option<&str>,
    id: Option<&RawValue>,
) -> Result<(), Option<ServerFrame>> {
    let mut rights = Arc::<TokenRights>::default();
    let asks_service =
        authenticator.auth_service.is_some() && handle.permissions.asks_on_subscribe();
    if !topics.is_empty() && (token.is_some() || asks_service) {
        let names: Vec<String> = topics
            .iter()
            .map(|topic| scope::bare(topic).to_owned())
            .collect();
        let checked = credentials::check_while_open(authenticator, handle, token, &names).await;
        let Some(checked) = checked else {
            return Err(None);
        };
        match checked {
            Ok(grant) => rights = grant.rights,
            // The client has shown no credentials, so only the topic can be wrong.
            Err(denied) if token.is_none() && denied.kind != AdmissionErrorKind::Temporary => {}
            Err(denied) if token.is_none() => {
                return Err(Some(json_frames::refusal(
                    id,
                    "forbidden",
                    denied.to_string(),
                    true,
                )));
            }
            Err(denied) => return Err(Some(credentials::refusal(id, &denied))),
        }
    }

    let refusal = |topic: &Arc<str>| {
        let name = scope::bare(topic);
        let is_granted = rights.may_subscribe(name);
        let may_see = handle.may_see(topic) || (is_granted && rights.may_see(name));

        if !is_granted && !handle.may_subscribe(topic) {
            Some(forbidden(name))
        } else {
            (with_presence && !may_see).then(|| presence_data::forbidden(topic))
        }
    };
    match topics.iter().find_map(refusal) {
        Some(why) => Err(answer_frame(id.map(RawValue::to_owned), Err(why))),
        None => Ok(()),
    }
}

/// Ends the subscriptions that a newer token does not allow, and tells the client.
pub(super) fn enforce_rights(native: &Native, handle: &Handle) {
    let mut topics = native
        .driver
        .table()
        .subscriptions()
        .of_connection(handle.serial());
    // The topic without a name carries the broadcasts of an app.
    topics.retain(|topic| !scope::bare(topic).is_empty() && !handle.may_subscribe(topic));
    if topics.is_empty() {
        return;
    }

    end(native, handle, &topics);
    for topic in &topics {
        handle.reply(Reply::Refusal(None, forbidden(scope::bare(topic))));
    }
    let begins = false;
    handle.notice(Notice::Topics(Arc::new(TopicChanges { begins, topics })));
}

fn end(native: &Native, handle: &Handle, topics: &[Arc<str>]) {
    native.driver.unsubscribe_explicitly(handle, topics);
    handle.decide(topics, None);
    handle.close_streams(topics);
    handle.end_presence(topics);
}

/// Those of the topics with this decision.
fn decided(handle: &Handle, topics: &[Arc<str>], decision: TopicDecision) -> Vec<Arc<str>> {
    topics
        .iter()
        .filter(|topic| handle.decision(topic) == Some(decision))
        .cloned()
        .collect()
}

/// Decisions of services that a client learns again when it resumes: a frame about them may have
/// been lost with its socket.
pub(super) fn standing_decisions(context: &PeerContext, handle: &Handle) -> [TopicChanges; 2] {
    let topics: Vec<_> = handle.decisions().into_keys().collect();
    let mut subscribed = decided(handle, &topics, TopicDecision::Subscribed);
    subscribed.retain(|topic| context.table.subscriptions().has(handle.serial(), topic));
    let unsubscribed = decided(handle, &topics, TopicDecision::Unsubscribed);

    [
        TopicChanges {
            begins: true,
            topics: subscribed,
        },
        TopicChanges {
            begins: false,
            topics: unsubscribed,
        },
    ]
}

/// Shows a client the other subscribers of the topics with these places.
fn show(
    presence: &Arc<Presence>,
    places: Vec<Arc<TopicPlace>>,
) -> impl FnOnce(&Handle, &[Arc<str>]) + Send + 'static {
    let presence = Arc::clone(presence);
    move |handle, _| {
        for place in places {
            presence.show(place, handle.serial());
        }
        // A newer token may have arrived since the request.
        presence_data::enforce_rights(&presence, handle);
    }
}

/// Returns the topics of a connect request. If one of them is invalid or forbidden, or there are
/// too many, returns none, and the client receives an error after `welcome`. Topics from which a
/// service has unsubscribed the client are left out.
pub(super) fn initial_topics(
    handle: &Handle,
    id: Option<Box<RawValue>>,
    topics: Vec<String>,
) -> Vec<Arc<str>> {
    if topics.is_empty() {
        return Vec::new();
    }

    let checked = names(handle, topics).and_then(|mut topics| {
        topics.retain(|topic| handle.decision(topic) != Some(TopicDecision::Unsubscribed));
        allowed(handle, topics)
    });
    let why = match checked {
        Ok(topics) if topics.len() <= handle.subscriptions_max() => return topics,
        Ok(_) => SubscriptionError::too_many(handle.note_subscription_limit()),
        Err(why) => why,
    };

    handle.reply(Reply::Refusal(id, why));
    Vec::new()
}

/// Adds the topics of the earlier connection, and those of services. The client receives an error
/// for each topic that it may no longer have.
pub(crate) fn restore_topics(
    handle: &Handle,
    mut topics: Vec<Arc<str>>,
    earlier: &ResumableClient,
) -> Vec<Arc<str>> {
    let of_services = earlier
        .decisions
        .iter()
        .filter(|(_, decision)| **decision == TopicDecision::Subscribed);
    let mut before: BTreeSet<_> = earlier
        .topics
        .iter()
        .chain(of_services.map(|(topic, _)| topic))
        .cloned()
        .collect();
    before.retain(|topic| {
        !topics.contains(topic) && handle.decision(topic) != Some(TopicDecision::Unsubscribed)
    });

    for topic in before {
        match allowed(handle, vec![topic]) {
            Ok(allowed) => topics.extend(allowed),
            Err(why) => handle.reply(Reply::Refusal(None, why)),
        }
    }
    topics.truncate(handle.subscriptions_max());
    topics
}

/// Checks topic names, and returns their stored forms without duplicates.
fn names(handle: &Handle, topics: Vec<String>) -> Result<Vec<Arc<str>>, SubscriptionError> {
    if topics.is_empty() {
        return Err(SubscriptionError::new(
            "bad_request",
            "the frame names no topics",
        ));
    }

    let app = scope::app_of(&handle.client.user);
    if !topics.iter().all(|topic| scope::is_topic(app, topic)) {
        return Err(SubscriptionError::new(
            "bad_request",
            bad_topic(scope::topic_bytes_max(app)),
        ));
    }

    let mut names: Vec<Arc<str>> = topics
        .into_iter()
        .map(|topic| scope::stored(app, &topic))
        .collect();
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

/// Warning for a client whose new topics look like patterns. The log has it, too, because not every
/// subscription gets an answer, and not every client shows one.
pub(super) fn warn_of_patterns(topics: &[Arc<str>]) -> Option<String> {
    let warning = pattern_warning(topics)?;
    if PATTERN_WARNINGS.is_due() {
        tracing::warn!(?warning, "a client has subscribed to a topic with a star");
    }
    Some(warning)
}

/// Error message for an invalid topic name.
pub(super) fn bad_topic(bytes_max: usize) -> String {
    format!("a topic is 1 to {bytes_max} bytes of text without control characters")
}

fn allowed(handle: &Handle, topics: Vec<Arc<str>>) -> Result<Vec<Arc<str>>, SubscriptionError> {
    match topics.iter().find(|topic| !handle.may_subscribe(topic)) {
        Some(topic) => Err(forbidden(scope::bare(topic))),
        None => Ok(topics),
    }
}

fn forbidden(topic: &str) -> SubscriptionError {
    SubscriptionError::new(
        "forbidden",
        format!("the token does not allow a subscription to {topic:?}"),
    )
}
