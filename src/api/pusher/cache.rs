//! Last events of cache channels. A few gateways, chosen by the name of the channel, hold each in
//! memory: the log stays free of events, and a lost copy is only a cache miss.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use sha2::{Digest, Sha256};
use switchboard_directory::scope;
use switchboard_push::{PushRequest, Target};
use switchboard_runtime::clock;
use switchboard_wire::delivery::CachedEvent;
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use super::names::is_cache;
use crate::Backend;

/// Time for which an event is kept, in ms.
pub const LIFETIME_MS: u64 = 30 * 60 * 1000;

/// Gateways that hold an event.
const COPIES: usize = 3;

/// Longest wait for a gateway.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Stores the last of these messages for each cache channel. Call this before the pushes, so that a
/// new subscriber gets a message in one of the two ways.
pub(crate) async fn remember(backend: &dyn Backend, pushes: &[PushRequest]) {
    let mut last = BTreeMap::new();
    // A message for some devices is not for every new subscriber.
    for push in pushes.iter().filter(|push| push.devices.is_empty()) {
        if let Target::Topic(topic) = &push.target
            && let (Some(_), channel) = scope::split(topic)
            && is_cache(channel)
        {
            let event = CachedEvent {
                message: push.message.as_text(),
                at_ms: clock::wall_ms(),
            };
            last.insert(topic, event);
        }
    }
    if last.is_empty() {
        return;
    }

    let stores: Vec<_> = last
        .into_iter()
        .map(|(topic, event)| ask(backend, topic, Some(event)))
        .collect();
    // Boxed, so that the future of every other push needs no room for these requests.
    Box::pin(join_all(stores)).await;
}

/// Last event of a channel, if a gateway has it.
pub async fn recall(backend: &dyn Backend, topic: &Arc<str>) -> Option<CachedEvent> {
    // An earlier app may have had the same id.
    let created_ms = backend.apps().get(scope::split(topic).0?)?.created_ms;
    ask(backend, topic, None)
        .await
        .filter(|event| event.at_ms >= created_ms)
}

async fn ask(
    backend: &dyn Backend,
    topic: &Arc<str>,
    store: Option<CachedEvent>,
) -> Option<CachedEvent> {
    // Rendezvous hashing: all processes that know the same gateways choose the same holders.
    let mut gateways = backend.view().sessions().value;
    gateways.retain(|live| live.session.addresses.peer.is_some());
    gateways.sort_by_cached_key(|live| {
        Sha256::new_with_prefix(&**topic)
            .chain_update(&*live.session.gateway)
            .finalize()
    });

    let ask = GatewayAsk::LastEvent {
        topic: Arc::clone(topic),
        store,
    };
    let holders = gateways.iter().take(COPIES);
    let answers = join_all(
        holders.map(|live| backend.ask_gateway(live.epoch, &live.session, ask.clone(), TIMEOUT)),
    );

    let event = |answer| {
        if let Some(GatewayAnswer::LastEvent(event)) = answer {
            event
        } else {
            None
        }
    };
    answers
        .await
        .into_iter()
        .filter_map(event)
        .max_by_key(|event| event.at_ms)
}
