//! Subscriptions that a service begins or ends for a client. Each is a decision that follows the
//! client to its next connection, and the client is told of it.

use std::convert::identity;
use std::sync::Arc;

use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Revision, scope};
use switchboard_push::view::View;
use switchboard_wire::peer::{Subscribed, TopicDecision, TopicDecisions};

use super::context::PeerContext;
use crate::connection::handle::Handle;
use crate::connection::reply::{Notice, SubscriptionError, TopicChanges};
use crate::recovery::cursors::{Request, Start};
use crate::session::requests::{confirmed, submit};
use crate::session::subscription::UnconfirmedSubscription;

/// Answers `Subscribe` for one connection. A detached client counts as gone, and gets the change
/// when it resumes.
pub(super) async fn change(
    context: &PeerContext,
    id: ConnectionId,
    topics: &[Arc<str>],
    begins: bool,
    deadline: Deadline,
) -> Subscribed {
    let found = context
        .table
        .get(id.serial)
        .or_else(|| context.table.detached().get(id.serial));
    let Some(handle) = found.filter(|handle| handle.belongs_to(id.epoch)) else {
        return Subscribed::Gone;
    };

    let mut changed = topics.to_vec();
    let decision = if begins {
        TopicDecision::Subscribed
    } else {
        TopicDecision::Unsubscribed
    };
    let is_subscribed = |topic: &Arc<str>| context.table.subscriptions().has(id.serial, topic);
    if !begins {
        changed.retain(|topic| {
            is_subscribed(topic)
                || handle.decision(topic).is_some()
                || handle.spare_position(topic).is_some()
        });
    }

    let result = if !begins {
        Ok(context.replica.revision())
    } else if handle.is_ending() {
        Ok(0)
    } else {
        subscribe(context, &handle, topics, identity, deadline).await
    };
    let revision = match result {
        Ok(revision) => revision,
        Err(error) => {
            return Subscribed::Refused {
                code: error.code.to_owned(),
                why: error.why,
                temporary: error.temporary,
            };
        }
    };

    if !begins {
        context.table.subscriptions().unsubscribe(id.serial, topics);
        handle.close_streams(topics);
        handle.end_presence(topics);
    } else if !topics.iter().all(is_subscribed) {
        // Pushes to these topics do not wait for the detached client.
        handle.record_miss();
    }

    if !handle.decide(&changed, Some(decision)) || handle.is_ending() {
        return Subscribed::Gone;
    }
    if !changed.is_empty() {
        handle.notice(Notice::Topics(Arc::new(TopicChanges {
            begins,
            topics: changed,
        })));
    }
    Subscribed::At(revision)
}

/// Subscribes a connection, and waits until every push finds it. `adapt` changes the usual start of
/// each stream.
async fn subscribe(
    context: &PeerContext,
    handle: &Arc<Handle>,
    topics: &[Arc<str>],
    adapt: fn(Start) -> Start,
    deadline: Deadline,
) -> Result<Revision, SubscriptionError> {
    let streams = open_streams(context, handle, topics, adapt).await;
    let asked =
        UnconfirmedSubscription::with_receiver(&context.table, Arc::clone(handle), topics.to_vec());
    let (mut subscription, commit) = match asked {
        Ok(asked) => asked,
        Err(error) => {
            handle.confirm_streams(streams);
            return Err(error);
        }
    };
    subscription.streams = streams;

    // A client that moves during the wait takes its new topics along.
    let added = subscription.added.clone();
    handle.decide(&added, Some(TopicDecision::Subscribed));
    submit(&context.table, &context.commands, subscription);
    if handle.is_stopped() {
        // The socket may have ended the subscriptions of its connection before this one was
        // entered.
        context.table.leave_topics(handle.serial());
    }

    let result = deadline
        .limit(confirmed(&*context.replica, commit, topics))
        .await;
    if streams.is_some() {
        // The streams go on since the commit, and only now every push finds them.
        handle.check_streams();
    }

    let result = result.map_err(|_| SubscriptionError::no_leader())?;
    if result.is_err() {
        handle.decide(&added, None);
    }
    result
}

/// Begins the streams of topics that are new to a client, if it follows all.
async fn open_streams(
    context: &PeerContext,
    handle: &Handle,
    topics: &[Arc<str>],
    adapt: fn(Start) -> Start,
) -> Option<Request> {
    if !handle.follows_all_streams() || topics.len() > handle.subscriptions_max() {
        return None;
    }

    let is_new = |name: &str| !context.streams.is_subscribed(handle, name);
    let new = topics.iter().filter(|topic| is_new(scope::bare(topic)));
    let starts = new
        .map(|topic| (scope::bare(topic).into(), adapt(handle.usual_start(topic))))
        .collect();
    let mut openings = context.streams.openings(handle, starts).await;

    // The client may have subscribed itself meanwhile.
    openings.retain(|opening| is_new(&opening.name));
    handle.open_streams(openings)
}

/// Applies the decisions that the old gateway of a client has taken since the `known` ones. Returns
/// whether the client may have missed pushes of a new topic.
pub(crate) async fn catch_up(
    context: &PeerContext,
    handle: &Arc<Handle>,
    known: &TopicDecisions,
    latest: TopicDecisions,
) -> bool {
    let mut added = Vec::new();
    for (topic, decision) in latest {
        if known.get(&topic) == Some(&decision) {
            continue;
        }

        let topics = [topic];
        let subscriptions = context.table.subscriptions();
        match decision {
            TopicDecision::Subscribed if !subscriptions.has(handle.serial(), &topics[0]) => {
                added.extend(topics);
                continue;
            }
            TopicDecision::Unsubscribed => subscriptions.unsubscribe(handle.serial(), &topics),
            TopicDecision::Subscribed | TopicDecision::Authorized => {}
        }
        handle.decide(&topics, Some(decision));
    }

    if added.is_empty() {
        return false;
    }

    let deadline = Deadline::after(context.settings.registrar.register_wait);
    let subscribed = subscribe(context, handle, &added, Start::on_return, deadline).await;
    if subscribed.is_err() {
        handle.record_unknown_topics();
        tracing::warn!(
            serial = handle.serial(),
            "a client that has resumed lacks topics of a service"
        );
    }
    true
}
