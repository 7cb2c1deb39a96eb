//! Subscriptions that clients and services request from the registrar.

use std::sync::Arc;

use switchboard_directory::Revision;
use switchboard_push::view::{Confirmation, VIEW_AGE_MAX, View};
use tokio::sync::{mpsc, oneshot};

use super::registrar::RegistrarCommand;
use super::subscription::UnconfirmedSubscription;
use crate::connection::reply::SubscriptionError;
use crate::table::ConnectionTable;

/// Result of a subscription in the directory.
pub(crate) type Commit = oneshot::Receiver<Result<Revision, SubscriptionError>>;

/// Waits until a subscription to these topics is committed, and every later push finds it.
pub(crate) async fn confirmed(
    view: &dyn View,
    commit: Commit,
    topics: &[Arc<str>],
) -> Result<Revision, SubscriptionError> {
    // Without an answer the registrar has ended, and the gateway is about to.
    let revision = commit
        .await
        .unwrap_or_else(|_| Err(SubscriptionError::no_leader()))?;

    let confirmation = Confirmation {
        revision,
        users: &[],
        topics,
    };
    confirmation.until_reachable(view, VIEW_AGE_MAX).await;
    Ok(revision)
}

/// Passes a subscription to the registrar. If too many requests are waiting, ends the subscription
/// and answers with an error.
pub(crate) fn submit(
    table: &ConnectionTable,
    commands: &mpsc::Sender<RegistrarCommand>,
    subscribe: UnconfirmedSubscription,
) {
    if let Err(unsent) = commands.try_send(RegistrarCommand::Subscribe(Box::new(subscribe)))
        && let RegistrarCommand::Subscribe(subscribe) = unsent.into_inner()
    {
        table
            .subscriptions()
            .unsubscribe(subscribe.handle.serial(), &subscribe.added);
        subscribe.answer(Err(SubscriptionError::overloaded()));
    }
}
