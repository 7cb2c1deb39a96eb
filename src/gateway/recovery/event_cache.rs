//! Last events of the cache channels that this gateway holds for the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use switchboard_api::pusher::cache::LIFETIME_MS;
use switchboard_directory::scope;
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_wire::delivery::CachedEvent;

/// Maximum size of the events of one app. Its oldest events make room.
const APP_BYTES_MAX: usize = 64 << 20;

/// Maximum stores that are remembered for an app, also those of replaced events.
const APP_STORES_MAX: usize = 250_000;

/// Bytes that are counted for an event beside its data.
const EVENT_BYTES: usize = 512;

/// Events by app, so that no app displaces those of another.
#[derive(Debug, Default)]
pub(crate) struct EventCache(BTreeMap<String, AppEvents>);

#[derive(Debug, Default)]
struct AppEvents {
    by_topic: ExpiringMap<Arc<str>, CachedEvent, u64>,
    bytes: usize,
}

fn bytes(event: &CachedEvent) -> usize {
    EVENT_BYTES + event.message.data.bytes()
}

impl EventCache {
    /// Replaces the event of a topic.
    pub(crate) fn store(&mut self, topic: Arc<str>, event: CachedEvent, now_ms: u64) {
        let events = self
            .0
            .entry(scope::split(&topic).0.unwrap_or_default().to_owned())
            .or_default();
        events.bytes += bytes(&event);
        events.bytes -= events.by_topic.get(&topic).map_or(0, bytes);
        events.by_topic.insert(topic, event, now_ms + LIFETIME_MS);

        loop {
            let stores_max = if events.bytes > APP_BYTES_MAX {
                0
            } else {
                APP_STORES_MAX
            };
            let Some((_, oldest)) = events.by_topic.pop_if_full(stores_max) else {
                break;
            };
            events.bytes -= bytes(&oldest);
        }
    }

    pub(crate) fn get(&self, topic: &Arc<str>) -> Option<CachedEvent> {
        self.0
            .get(scope::split(topic).0?)?
            .by_topic
            .get(topic)
            .cloned()
    }

    /// Removes the events of the apps for which `stays` is false.
    pub(crate) fn retain(&mut self, stays: impl Fn(&str) -> bool) {
        self.0.retain(|app, _| stays(app));
    }

    /// Removes the events whose time is over.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, events| {
            while let Some((_, event)) = events.by_topic.pop_expired(now_ms) {
                events.bytes -= bytes(&event);
            }
            !events.by_topic.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use switchboard_api::pusher::events::ChannelEvent;
    use switchboard_wire::peer::Payload;

    use super::*;

    #[test]
    fn an_app_displaces_only_its_own_events() {
        let data = &Payload::Json(vec![0; APP_BYTES_MAX / 3].into());
        let message = ChannelEvent {
            channel: "c",
            name: "e",
            data,
            except: None,
            sender: None,
        }
        .request("a")
        .message;
        let topics = [("b", "1"), ("a", "1"), ("a", "2"), ("a", "2"), ("a", "3")]
            .map(|(app, name)| scope::scoped(app, name));
        let mut cache = EventCache::default();
        for topic in &topics {
            cache.store(
                Arc::clone(topic),
                CachedEvent {
                    message: Arc::clone(&message),
                    at_ms: 0,
                },
                0,
            );
        }
        assert_eq!(
            topics.map(|topic| cache.get(&topic).is_some()),
            [true, false, true, true, true]
        );
        cache.expire(LIFETIME_MS);
        assert!(cache.0.is_empty());
    }
}
