//! Numbers of subscribers, for the clients and webhooks of apps that want them. Each gateway asks
//! for the counts of its own channels, so a lost gateway corrects them like any other change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use switchboard_api::pusher::counts::subscribers;
use switchboard_api::pusher::names::ChannelKind;
use switchboard_directory::{App, AppEvent, scope};
use switchboard_push::view::{NameChanges, TopicSessions, View};
use switchboard_runtime::{clock, random};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Pusher, frames};
use crate::connection::client_kind::ClientKind;
use crate::connection::reply::{ChannelFrames, Notice};

/// Interval of the counts, and longest wait for another gateway.
const EVERY: Duration = Duration::from_secs(1);

/// Last count of each topic.
type Counts = BTreeMap<Arc<str>, TopicCount>;

#[derive(Clone, Copy, PartialEq, Eq)]
struct TopicCount {
    count: u64,
    /// Version of the topic's subscribers at this gateway.
    version: u64,
}

/// Reports changed counts until `end`.
pub(crate) async fn keep_counting(pusher: Arc<Pusher>, end: CancellationToken) {
    let endless = async {
        let mut counts = Counts::new();
        let mut pins = Vec::new();
        loop {
            if counts.is_empty() {
                clock::rest_tick().await;
            } else {
                sleep(random::jittered(EVERY, 0.1)).await;
            }
            counts = count(&pusher, &counts, &mut pins).await;
        }
    };
    end.run_until_cancelled(endless).await;
}

/// Counts once. A partial replica holds the channels by their `pins` until the next time.
async fn count(pusher: &Pusher, before: &Counts, pins: &mut Vec<NameChanges>) -> Counts {
    let apps = pusher.backend.apps();
    let table = pusher.driver.table();
    let mut counts = Counts::new();
    if !apps.iter().any(|app| app.settings.subscription_count) {
        pins.clear();
        return counts;
    }

    let app_of = |topic: &str| {
        let (app, channel) = scope::split(topic);
        let is_counted = ChannelKind::of(channel).is_ok_and(|kind| kind != ChannelKind::Presence);
        apps.get(app?)
            .filter(|app| app.settings.subscription_count && is_counted)
    };
    let mut topics = table.subscriptions().topics();
    topics.retain(|topic| app_of(topic).is_some());

    let replica = pusher.driver.replica();
    *pins = topics
        .iter()
        .filter(|_| !replica.holds_all_topics())
        .map(|topic| replica.pin_topic(topic))
        .collect();

    let totals = subscribers(&*pusher.backend, &topics, EVERY).await;
    for (topic, count) in topics.iter().zip(totals) {
        let known = before.get(topic).copied();
        // The count is 0 while the first subscription is on its way.
        let now = count.filter(|count| *count > 0).map(|count| TopicCount {
            count,
            version: table.subscriptions().version(topic),
        });
        if let Some(latest) = now.or(known) {
            counts.insert(Arc::clone(topic), latest);
        }

        if now == known {
            continue;
        }
        let Some(TopicCount { count, .. }) = now else {
            continue;
        };
        let Some(app) = app_of(topic) else {
            continue;
        };

        let frames = vec![frames::subscription_count(scope::bare(topic), count).into()];
        let notice = Notice::Channel(Arc::new(ChannelFrames {
            channel: scope::bare(topic).into(),
            frames,
        }));
        for serial in table.subscriptions().of(topic).iter() {
            if let Some(handle) = table.get(serial)
                && handle.kind == ClientKind::Pusher
            {
                handle.notice(notice.clone());
            }
        }

        if known.is_none_or(|former| former.count != count) {
            post(pusher, app, topic, count);
        }
    }

    counts
}

/// Posts a count, if this is the gateway with the oldest session among those of the channel.
fn post(pusher: &Pusher, app: &App, topic: &Arc<str>, count: u64) {
    let gateways = TopicSessions::now(pusher.driver.replica(), topic).sessions;
    if gateways
        .first()
        .is_some_and(|(epoch, _)| pusher.driver.peers.lease.epoch() == Some(*epoch))
    {
        let fields = json!({ "subscription_count": count });
        pusher
            .webhooks
            .post(app, AppEvent::SubscriptionCount, scope::bare(topic), fields);
    }
}
