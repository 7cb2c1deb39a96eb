//! Subscriptions that the directory has not confirmed yet.

use std::fmt;
use std::sync::Arc;

use serde_json::value::RawValue;
use switchboard_directory::Revision;
use tokio::sync::oneshot;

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
    asker: Requester,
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
        asker: Requester,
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
                asker,
                on_success: None,
            }),
            Err(TooManySubscriptions) => Err(SubscriptionError::too_many(&handle)),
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
        Self::enter(table, Arc::clone(handle), topics, Requester::First)
            .map_err(|why| refuse_first(handle, why))
            .ok()
    }

    /// Subscribes a connection for a service. The receiver yields the result.
    pub(crate) fn asked(
        table: &ConnectionTable,
        handle: Arc<Handle>,
        topics: Vec<Arc<str>>,
    ) -> Result<(Self, oneshot::Receiver<Result<Revision, SubscriptionError>>), SubscriptionError>
    {
        let (tell, told) = oneshot::channel();
        Ok((
            Self::enter(table, handle, topics, Requester::Service(tell))?,
            told,
        ))
    }

    /// Sends the result to the client or service that made the request.
    pub(crate) fn answer(self, result: Result<Revision, SubscriptionError>) {
        let on_success = self.on_success.filter(|_| result.is_ok());
        match (self.asker, result) {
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
            (Requester::Service(tell), result) => drop(tell.send(result)),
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
