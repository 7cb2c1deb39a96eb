//! Messages with an `Idempotency-Key`: the body of each, and its progress at each connection.
//!
//! A repeated message is not written again. Its sender gets the result of the first copy: if that
//! one is still on its way, or not acknowledged yet, the repetition waits for the same event. A key
//! that comes with another body is refused.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::limits::SHARES;
use switchboard_directory::{Serial, scope};
use switchboard_push::key::id_digest;
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_wire::delivery::{Message, MessageId};
use tokio::time::Instant;

use crate::delivery_results::Progress;
use crate::settings::PeerLimits;

/// Interval at which the apps without new messages lose their expired ones.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// Recent messages with a key, by app, so that no app displaces those of another.
#[derive(Debug, Default)]
pub(super) struct KeyedMessagesOfApps {
    apps: BTreeMap<String, KeyedMessages>,
    swept: Option<Instant>,
}

impl KeyedMessagesOfApps {
    /// Messages of an app, or with `None` of the default app.
    pub(super) fn of(&mut self, app: Option<&str>, now: Instant, limits: &PeerLimits) -> &mut KeyedMessages {
        if self.swept.is_none_or(|swept| swept + SWEEP_EVERY <= now) {
            self.swept = Some(now);
            self.sweep(now, limits);
        }
        let app = app.unwrap_or_default();
        if !self.apps.contains_key(app) {
            self.apps.insert(app.to_owned(), KeyedMessages::default());
        }
        self.apps.get_mut(app).expect("it was just inserted")
    }

    /// Removes a message that was not written after all. Only a topic names the app of a message.
    pub(super) fn forget(&mut self, message: &Message, serial: Serial) {
        match message.topic.as_deref().map(|topic| scope::app_of(topic).unwrap_or_default()) {
            Some(app) => self.apps.get_mut(app).into_iter().for_each(|keyed| keyed.forget(&message.id, serial)),
            None => self.apps.values_mut().for_each(|keyed| keyed.forget(&message.id, serial)),
        }
    }

    /// Removes the messages of the apps that are not `kept`.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.apps.retain(|app, _| app.is_empty() || is_kept(app));
    }

    /// Removes expired entries. Beyond the shares of all apps, the apps with the most entries lose
    /// their oldest ones.
    fn sweep(&mut self, now: Instant, limits: &PeerLimits) {
        let mut remembered_max = limits.remembered_max + 1;
        loop {
            let cut = PeerLimits { remembered_max, ..limits.clone() };
            self.apps.retain(|_, KeyedMessages { bodies, taken }| {
                make_room(bodies, now, &cut);
                make_room(taken, now, &cut);
                !bodies.is_empty() || !taken.is_empty()
            });
            let entries: usize = self.apps.values().map(|keyed| keyed.taken.len().max(keyed.bodies.len())).sum();
            if entries <= SHARES * limits.remembered_max {
                return;
            }
            remembered_max /= 2;
        }
    }
}

/// Id of a message in a third of its size. Each map holds its keys twice, and every push of the
/// libraries has a key.
type ShortId = [u8; 16];

/// Recent messages with a key of one app.
#[derive(Debug, Default)]
pub(super) struct KeyedMessages {
    /// Digests of the bodies, by message id.
    bodies: ExpiringMap<ShortId, u64, Instant>,
    /// Progress by message id and serial, because a serial stays when the session changes.
    taken: ExpiringMap<(ShortId, Serial), Arc<Progress>, Instant>,
}

impl KeyedMessages {
    /// Whether the key of a message stands for the body with this digest. A new key does so
    /// from now on.
    pub(super) fn claim(&mut self, id: &MessageId, digest: u64, now: Instant, limits: &PeerLimits) -> bool {
        make_room(&mut self.bodies, now, limits);
        let id = id_digest(id);
        let is_same = self.bodies.get(&id).is_none_or(|known| *known == digest);
        if is_same {
            self.bodies.insert(id, digest, now + limits.remembered_for);
        }
        is_same
    }

    /// Records the progress of a message at a connection. If the message came before, this changes
    /// nothing and returns the progress of the first copy.
    pub(super) fn enter(
        &mut self,
        message: &MessageId,
        serial: Serial,
        progress: &Arc<Progress>,
        now: Instant,
        limits: &PeerLimits,
    ) -> Option<Arc<Progress>> {
        make_room(&mut self.taken, now, limits);
        let key = (id_digest(message), serial);
        if let Some(first) = self.taken.get(&key) {
            return Some(Arc::clone(first));
        }
        self.taken.insert(key, Arc::clone(progress), now + limits.remembered_for);
        None
    }

    /// Removes a message that was not written after all.
    pub(super) fn forget(&mut self, message: &MessageId, serial: Serial) {
        self.taken.remove(&(id_digest(message), serial));
    }
}

/// Removes expired entries, and makes room for one more.
fn make_room<K: Clone + Eq + Hash, V>(entries: &mut ExpiringMap<K, V, Instant>, now: Instant, limits: &PeerLimits) {
    while entries.pop_expired(now).or_else(|| entries.pop_if_full(limits.remembered_max)).is_some() {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery_results::PendingResults;
    use switchboard_push::key::digest;
    use switchboard_wire::peer::{Ack, Payload, TargetStatus};

    fn message(data: &'static str) -> Message {
        let data = Payload::Json(data.into());
        Message { id: "m-k-a".into(), data, is_keyed: true, ..Message::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_keyed_message_is_new_once_until_it_is_forgotten() {
        let limits = PeerLimits { remembered_max: 2, ..PeerLimits::default() };
        let mut keyed = KeyedMessages::default();
        let [a, b, c] = ["m-k-a", "m-k-b", "m-k-c"].map(MessageId::from);
        let mut is_new = |id: &MessageId, serial, forgotten: bool| {
            if forgotten {
                keyed.forget(id, serial);
            }
            let is_new = keyed.enter(id, serial, &Arc::default(), Instant::now(), &limits).is_none();
            assert!(keyed.taken.len() <= limits.remembered_max);
            is_new
        };
        assert!(is_new(&a, 1, false));
        assert!(!is_new(&a, 1, false));
        assert!(is_new(&a, 2, false), "another connection");
        assert!(is_new(&a, 2, true));
        assert!(is_new(&b, 1, false));
        assert!(is_new(&c, 1, false));
        tokio::time::advance(limits.remembered_for).await;
        assert!(is_new(&c, 1, false));
    }

    #[tokio::test(start_paused = true)]
    async fn the_messages_of_busy_apps_displace_none_of_a_quiet_one() {
        let (limits, mut apps) =
            (PeerLimits { remembered_max: 16, ..PeerLimits::default() }, KeyedMessagesOfApps::default());
        let mut is_new = |app: &str, serial| {
            let now = Instant::now();
            apps.of(Some(app), now, &limits).enter(&"m-k-a".into(), serial, &Arc::default(), now, &limits).is_none()
        };
        assert!(is_new("quiet", 0));
        assert!((1..1000_u64).all(|serial| is_new(&(serial % 10).to_string(), serial)));
        tokio::time::advance(SWEEP_EVERY).await;
        assert!(!is_new("quiet", 0));
        assert!(apps.apps.values().map(|keyed| keyed.taken.len()).sum::<usize>() <= SHARES * 16);
        apps.of(None, Instant::now() + limits.remembered_for, &limits);
        assert_eq!(apps.apps.len(), 1, "apps without messages take no memory");
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_stands_for_one_body_in_any_encoding() {
        let limits = PeerLimits::default();
        let mut keyed = KeyedMessages::default();
        let id = MessageId::from("m-k-a");
        let mut claims = |data| keyed.claim(&id, digest(&message(data)), Instant::now(), &limits);
        assert!(claims(r#"{"a":[1,"x",null],"b":{"c":1.5,"d":true}}"#));
        assert!(claims(r#"{ "b": {"d":true, "c":1.50}, "a": [1, "\u0078", null] }"#));
        for other in
            ["{}", "1", r#"{"a":[1,"x",null],"b":{"d":1.5,"c":true}}"#, r#"{"a":["x",1,null],"b":{"c":1.5,"d":true}}"#]
        {
            assert!(!claims(other), "{other}");
        }
        tokio::time::advance(limits.remembered_for / 2).await;
        assert!(claims(r#"{"a":[1,"x",null],"b":{"c":1.5,"d":true}}"#));
        tokio::time::advance(limits.remembered_for / 2).await;
        assert!(!claims("1"), "it was used in between");
        tokio::time::advance(limits.remembered_for / 2).await;
        assert!(claims("1"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_repetition_gets_the_result_of_the_first_copy() {
        let told = async |progress: &Progress, ack, then: fn(&Progress)| {
            let answers = PendingResults::new(1);
            progress.follow(answers.ticket(0), ack);
            then(progress);
            answers.wait(Duration::from_secs(1)).await[0]
        };
        let nothing = |_: &Progress| {};
        let progress = Progress::default();
        assert_eq!(told(&progress, Ack::None, nothing).await, TargetStatus::Written);
        assert_eq!(told(&progress, Ack::Written, nothing).await, TargetStatus::Timeout, "it is still queued");
        assert_eq!(told(&progress, Ack::Written, Progress::written).await, TargetStatus::Written);
        assert_eq!(told(&progress, Ack::Written, nothing).await, TargetStatus::Written);
        assert_eq!(told(&progress, Ack::Client, nothing).await, TargetStatus::Timeout);
        let acked = told(&progress, Ack::Client, |first| first.settle(TargetStatus::Acked)).await;
        assert_eq!(acked, TargetStatus::Acked);
        assert_eq!(told(&progress, Ack::Client, nothing).await, TargetStatus::Acked);
        let unasked = Progress::default();
        unasked.settle(TargetStatus::Written);
        assert_eq!(told(&unasked, Ack::Client, nothing).await, TargetStatus::Timeout);
    }
}
