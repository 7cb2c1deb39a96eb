//! Subscriptions that the directory has not confirmed yet.

use std::fmt;
use std::sync::Arc;

use serde_json::value::RawValue;
use switchboard_directory::Revision;
use tokio::sync::oneshot;

use super::requests::Commit;
use crate::connection::handle::Handle;
use crate::connection::reply::{Reply, SubscriptionError};
use crate::recovery::cursors::Request;
use crate::table::ConnectionTable;
use crate::table::subscriptions::TooManySubscriptions;

/// Recipient of the answer.
#[derive(Debug)]
pub(crate) enum Requester {
    /// The client, which sent a request with this id. Without an id it receives only errors.
    Client(Option<Box<RawValue>>),
    /// A new client with its first topics, which its `welcome` confirms.
    First,
    /// A service, through the HTTP API.
    Service(oneshot::Sender<Result<Revision, SubscriptionError>>),
}

/// A subscription that this gateway has entered and the directory has not confirmed yet.
#[derive(Debug)]
pub(crate) struct UnconfirmedSubscription {
    pub(crate) handle: Arc<Handle>,
    /// Requested topics, without duplicates.
    pub(crate) topics: Vec<Arc<str>>,
    /// Requested topics to which the connection was not subscribed before.
    pub(crate) added: Vec<Arc<str>>,
    /// Request that has begun the streams of stored topics.
    pub(crate) streams: Option<Request>,
    /// Whether a new client asks for the memberships of its first topics. Then the limit of
    /// memberships ends only the subscriptions that exceed it.
    pub(crate) is_admission: bool,
    requester: Requester,
    on_success: Option<OnSuccess>,
}

/// Call with the topics of a confirmed subscription.
struct OnSuccess(Box<TopicsFn>);

type TopicsFn = dyn FnOnce(&Handle, &[Arc<str>]) + Send;

impl fmt::Debug for OnSuccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnSuccess")
    }
}

impl UnconfirmedSubscription {
    /// Enters the topics into the table of the gateway.
    pub(crate) fn enter(
        table: &ConnectionTable,
        handle: Arc<Handle>,
        topics: Vec<Arc<str>>,
        requester: Requester,
    ) -> Result<Self, SubscriptionError> {
        let max = handle.subscriptions_max();
        match table
            .subscriptions()
            .subscribe(handle.serial(), &topics, max)
        {
            Ok(added) => Ok(Self {
                handle,
                topics,
                added,
                streams: None,
                is_admission: false,
                requester,
                on_success: None,
            }),
            Err(TooManySubscriptions) => Err(SubscriptionError::too_many(
                handle.note_subscription_limit(),
            )),
        }
    }

    /// Calls `on_success` after the client got a positive answer.
    pub(crate) fn then(
        self,
        on_success: impl FnOnce(&Handle, &[Arc<str>]) + Send + 'static,
    ) -> Self {
        Self {
            on_success: Some(OnSuccess(Box::new(on_success))),
            ..self
        }
    }

    /// Subscribes a new client to its first topics. If that fails, the client receives the error
    /// and stays connected without topics.
    pub(crate) fn first(
        table: &ConnectionTable,
        handle: &Arc<Handle>,
        topics: Vec<Arc<str>>,
    ) -> Option<Self> {
        match Self::enter(table, Arc::clone(handle), topics, Requester::First) {
            Ok(subscription) => Some(subscription),
            Err(why) => {
                refuse_first(handle, why);
                None
            }
        }
    }

    /// Subscribes a connection for a service. The receiver yields the result.
    pub(crate) fn with_receiver(
        table: &ConnectionTable,
        handle: Arc<Handle>,
        topics: Vec<Arc<str>>,
    ) -> Result<(Self, oneshot::Receiver<Result<Revision, SubscriptionError>>), SubscriptionError>
    {
        let (result, commit) = oneshot::channel();
        let subscription = Self::enter(table, handle, topics, Requester::Service(result))?;
        Ok((subscription, commit))
    }

    /// Asks for the memberships of subscriptions that exist. The receiver yields the result.
    pub(crate) fn of_existing(handle: Arc<Handle>, topics: Vec<Arc<str>>) -> (Self, Commit) {
        let (result, commit) = oneshot::channel();
        let subscription = Self {
            handle,
            topics,
            added: Vec::new(),
            streams: None,
            is_admission: false,
            requester: Requester::Service(result),
            on_success: None,
        };
        (subscription, commit)
    }

    /// Sends the result to the client or service that made the request.
    pub(crate) fn answer(self, result: Result<Revision, SubscriptionError>) {
        let on_success = self.on_success.filter(|_| result.is_ok());
        match (self.requester, result) {
            (Requester::Client(re), Err(why)) => self.handle.reply(Reply::Refusal(re, why)),
            (Requester::First, Err(why)) => refuse_first(&self.handle, why),
            (Requester::First, Ok(_)) => {}
            (Requester::Client(re), Ok(revision)) => {
                self.handle.reply(Reply::Subscribed(
                    re,
                    revision,
                    self.topics.as_slice().into(),
                ));
            }
            // The service may have stopped waiting.
            (Requester::Service(sender), result) => drop(sender.send(result)),
        }

        self.handle.confirm_streams(self.streams);
        if let Some(OnSuccess(call)) = on_success {
            call(&self.handle, &self.topics);
        }
    }
}

/// Refuses the first topics of a client, which it may have had before.
fn refuse_first(handle: &Handle, why: SubscriptionError) {
    handle.record_unknown_topics();
    handle.reply(Reply::Refusal(None, why));
}
