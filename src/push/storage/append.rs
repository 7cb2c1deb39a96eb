//! Stored pushes: the store numbers a message, and then the router sends it like any other.
//!
//! The append comes first, and the view is young afterwards. So a client that joins a stream and
//! then reads its head gets each message in at least one of the two ways.

use std::sync::Arc;

use bytes::Bytes;
use switchboard_directory::{MessageRule, MessageRules, Stream, StreamKind};
use switchboard_wire::delivery::{BroadcastTotals, Message, SmallList};
use switchboard_wire::stored::{Append, AppendKey, AppendedMessage, StoreError, account};

use crate::key;
use crate::request::{
    NotStored, PushRefused, PushReport, PushRequest, PushResult, StoredPush, Target,
};
use crate::router::{BatchContext, Local, Router};
use crate::storage::message::StoredMessage;
use crate::view::{LINEARIZE_MAX, View};

/// Bytes that one request may append. A list of users stores its message once for each of them.
const REQUEST_BYTES_MAX: usize = 64 << 20;

/// Result of a push in the store; `None` if it is not to be stored.
pub(crate) type Appended = Result<Option<AppendedMessage>, PushRefused>;

impl PushRequest {
    /// Whether the request asks for the store, or a rule stores it.
    pub fn needs_store(&self, view: &dyn View) -> bool {
        self.storage.is_requested == Some(true) || self.stream(view).is_some()
    }

    fn stream(&self, view: &dyn View) -> Option<Stream> {
        match (&self.target, self.storage.is_requested) {
            (Target::Topic(topic), None | Some(true)) => view.stream(StreamKind::Topic, topic),
            (Target::User(user), Some(true)) => view.stream(StreamKind::Inbox, user),
            _ => None,
        }
    }
}

impl<V: View, L: Local> Router<V, L> {
    fn stream_of(&self, request: &PushRequest) -> Option<Stream> {
        request.stream(&*self.view)
    }

    /// Stores the requests that need it, and routes all but those that the store has refused.
    pub(crate) async fn store_and_route(
        &self,
        requests: &[PushRequest],
        context: BatchContext<'_>,
    ) -> SmallList<PushResult> {
        let links = self.append(requests).await;

        let mut routed = Vec::with_capacity(requests.len());
        let mut stored = Vec::with_capacity(requests.len());
        for (request, link) in requests.iter().zip(links) {
            let link = match link {
                Ok(link) => link,
                Err(refused) => {
                    stored.push(Err(refused));
                    continue;
                }
            };
            let mut request = request.clone();
            stored.push(Ok(link.map(|link| apply_link(&mut request, link))));
            routed.push(request);
        }

        let is_stale = !self.freshen(routed.iter()).await;
        let mut pushed = self.route(&routed, context, is_stale).await.into_iter();

        let conclude = |stored: Result<Option<StoredPush>, PushRefused>| {
            let stored = stored?;
            let pushed = pushed.next().expect("each routed push has a result");
            match stored {
                Some(stored) => Ok(report(stored, pushed, self.view.revision())),
                None => pushed,
            }
        };
        stored.into_iter().map(conclude).collect()
    }

    /// Appends messages in order, with one result for each request.
    pub(crate) async fn append(&self, requests: &[PushRequest]) -> Vec<Appended> {
        // The rule may be newer than the view.
        let lacks_rule = |request: &PushRequest| {
            request.storage.is_requested == Some(true) && self.stream_of(request).is_none()
        };
        let confirmed = if requests.iter().any(lacks_rule) {
            self.view.refresh(LINEARIZE_MAX).await
        } else {
            Ok(())
        };

        let mut appends = Vec::new();
        let mut encoder = Encoder::default();
        let rules = self.view.message_rules();
        // The plan of a request is its refusal, or whether it has an append.
        let mut plan = |request| match self.stream_of(request) {
            Some(stream) => {
                appends.push(encoder.append(request, stream, &rules)?);
                Ok(true)
            }
            None if request.storage.is_requested != Some(true) => Ok(false),
            None => {
                Err(confirmed.map_or_else(PushRefused::Unavailable, |()| NotStored::NoRule.into()))
            }
        };
        let planned: Vec<Result<bool, PushRefused>> = requests.iter().map(&mut plan).collect();

        let mut links = self.append_encoded(appends).await.into_iter();
        let result = |has_append: Result<bool, PushRefused>| {
            if !has_append? {
                return Ok(None);
            }
            let link = links.next().expect("a store answers each append")?;
            Ok(Some(link))
        };
        planned.into_iter().map(result).collect()
    }

    async fn append_encoded(
        &self,
        appends: Vec<Append>,
    ) -> Vec<Result<AppendedMessage, PushRefused>> {
        if appends.is_empty() {
            return Vec::new();
        }

        let bytes = appends.iter().map(|append| append.body.len()).sum();
        if bytes > REQUEST_BYTES_MAX {
            let refused = NotStored::LargeRequest {
                bytes,
                bytes_max: REQUEST_BYTES_MAX,
            };
            return vec![Err(refused.into()); appends.len()];
        }

        let results = self.store.append(appends).await;
        results.into_iter().map(refusal).collect()
    }
}

/// Encoder of appends. The requests of a list share their message, and so its body.
#[derive(Debug, Default)]
struct Encoder<'o> {
    latest: Option<EncodedMessage<'o>>,
}

#[derive(Debug)]
struct EncodedMessage<'o> {
    message: &'o Message,
    body: Bytes,
    key: Option<AppendKey>,
}

impl<'o> Encoder<'o> {
    fn append(
        &mut self,
        request: &'o PushRequest,
        stream: Stream,
        rules: &MessageRules,
    ) -> Result<Append, NotStored> {
        if request.rate_per_s > 0 {
            return Err(NotStored::LimitedRate);
        }

        let message = &*request.message;
        let EncodedMessage { body, key, .. } = match &self.latest {
            Some(latest) if std::ptr::eq(latest.message, message) => latest,
            _ => &*self.latest.insert(EncodedMessage {
                message,
                body: body_of(request),
                key: key_of(request),
            }),
        };
        if body.len() > stream.retention.bytes as usize {
            return Err(NotStored::LargeMessage {
                bytes: body.len(),
                bytes_max: stream.retention.bytes,
            });
        }

        // Each pair of a rule and a key has an account of its own.
        let account_of =
            |rule: &MessageRule| account(request.storage.sender, key::name_digest(&rule.name));
        let unconfirmed_after_s = match &request.target {
            Target::User(user) => rules.report_delay(user),
            _ => None,
        };
        Ok(Append {
            stream,
            body: body.clone(),
            key: key.clone(),
            account: rule_of(request, rules).map_or(0, account_of),
            unconfirmed_after_s,
        })
    }
}

fn rule_of<'r>(request: &PushRequest, rules: &'r MessageRules) -> Option<&'r MessageRule> {
    match &request.target {
        Target::User(user) => rules.rule(StreamKind::Inbox, user),
        Target::Topic(topic) => rules.rule(StreamKind::Topic, topic),
        Target::Connection(_)
        | Target::All
        | Target::Topics(_)
        | Target::Session(_)
        | Target::Processes(_) => None,
    }
}

fn body_of(request: &PushRequest) -> Bytes {
    let message = &request.message;
    let stored = StoredMessage {
        id: (*message.id).into(),
        event: message.event.clone(),
        data: message.data.as_text(),
        devices: request.devices.to_vec(),
        except: request.except.to_vec(),
    };
    stored.body()
}

fn key_of(request: &PushRequest) -> Option<AppendKey> {
    let message = &request.message;
    message.is_keyed.then(|| AppendKey {
        id: (*message.id).into(),
        digest: key::digest(message),
        memory_s: request.storage.key_memory_s,
    })
}

fn refusal(appended: Result<AppendedMessage, StoreError>) -> Result<AppendedMessage, PushRefused> {
    appended.map_err(|error| match error {
        StoreError::KeyReused => PushRefused::KeyReused { partly: false },
        error => NotStored::Store(error).into(),
    })
}

/// Gives a request the id of its message in the store, and returns its place there.
pub(crate) fn apply_link(request: &mut PushRequest, appended: AppendedMessage) -> StoredPush {
    let AppendedMessage { link, at_ms } = appended;
    let message = Arc::make_mut(&mut request.message);
    message.id = link.message_id(&message.id).into();
    message.link = Some(link);
    message.stored_ms = at_ms;

    // A client that has subscribed during the append has not found the message in the store.
    request.cutoff_ms = request.target.cutoff_from_now();

    // A broadcast waits for detached clients in any case. They must not count as online.
    request.may_wait &= !request.target.is_broadcast();
    StoredPush {
        id: (*message.id).into(),
        position: link.position,
        is_routed: true,
    }
}

/// Result of a stored push. No failure of the routing undoes the append, so none is an error.
pub(crate) fn report(mut stored: StoredPush, pushed: PushResult, revision: u64) -> PushReport {
    stored.is_routed = matches!(
        pushed,
        Ok(_) | Err(PushRefused::Offline { .. } | PushRefused::Unlisted { .. })
    );

    let mut report = match pushed {
        Ok(report) => report,
        Err(PushRefused::Offline {
            as_of,
            queued,
            is_stale,
        }) => {
            let totals = BroadcastTotals {
                queued,
                ..BroadcastTotals::default()
            };
            PushReport {
                revision: as_of,
                totals: (queued > 0).then(|| Box::new(totals)),
                is_offline: true,
                is_stale,
                ..PushReport::default()
            }
        }
        Err(_) => PushReport {
            revision,
            ..PushReport::default()
        },
    };
    report.stored = Some(Box::new(stored));
    report
}
