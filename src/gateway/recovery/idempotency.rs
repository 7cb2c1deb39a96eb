//! Messages with an `Idempotency-Key`: the body of each, and its progress at each connection.
//!
//! A repeated message is not written again. Its sender gets the result of the first copy: if that
//! one is still on its way, or not acknowledged yet, the repetition waits for the same event. A key
//! that comes with another body is refused.
//!
//! Only the fate of the first copy makes a message new again. The result of a repetition says
//! nothing about that copy: it may have found the socket closed, or be meant for other devices.
//!
//! A client that resumes takes the entries of its old connection along, to any gateway. They keep
//! their expiry, and leave the old connection, so a resume displaces no other entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::limits::SHARES;
use switchboard_directory::{Serial, scope};
use switchboard_push::key::id_digest;
use switchboard_runtime::clock::millis;
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_wire::delivery::{Message, MessageId};
use switchboard_wire::peer::{ReplyError, TargetStatus};
use switchboard_wire::recovery::{KeyedMessage, Missed};
use tokio::time::Instant;

use crate::delivery_results::Progress;
use crate::settings::PeerLimits;

/// Bytes of the replies that follow a client to its next connection. Older replies are `dropped`.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// Interval at which the apps without new messages lose their expired ones.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// Recent messages with a key, by app, so that no app displaces those of another.
#[derive(Debug, Default)]
pub(crate) struct KeyedMessagesOfApps {
    apps: BTreeMap<String, KeyedMessages>,
    swept: Option<Instant>,
}

impl KeyedMessagesOfApps {
    /// Messages of an app, or with `None` of the default app.
    pub(crate) fn of(
        &mut self,
        app: Option<&str>,
        now: Instant,
        limits: &PeerLimits,
    ) -> &mut KeyedMessages {
        if self.swept.is_none_or(|swept| swept + SWEEP_EVERY <= now) {
            self.swept = Some(now);
            self.sweep(now, limits);
        }

        let app = app.unwrap_or_default();
        // `entry` would allocate the name for every message.
        if !self.apps.contains_key(app) {
            self.apps.insert(app.to_owned(), KeyedMessages::default());
        }
        self.apps.get_mut(app).expect("it was just inserted")
    }

    /// Removes a first copy that its outbox has refused. Only a topic names the app of a message.
    pub(crate) fn forget(&mut self, message: &Message, serial: Serial) {
        let Some(topic) = &message.topic else {
            for keyed in self.apps.values_mut() {
                keyed.forget(&message.id, serial);
            }
            return;
        };

        if let Some(keyed) = self.apps.get_mut(scope::app_of(topic).unwrap_or_default()) {
            keyed.forget(&message.id, serial);
        }
    }

    /// Removes the messages of the apps that are not `kept`.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.apps.retain(|app, _| app.is_empty() || is_kept(app));
    }

    /// Removes expired entries. Beyond the shares of all apps, the apps with the most entries lose
    /// their oldest ones.
    fn sweep(&mut self, now: Instant, limits: &PeerLimits) {
        // `make_room` leaves fewer entries than its limit, and here no new one needs a place.
        let mut remembered_max = limits.remembered_max + 1;
        loop {
            let cut = PeerLimits {
                remembered_max,
                ..limits.clone()
            };
            self.apps.retain(|_, KeyedMessages { bodies, taken }| {
                make_room(bodies, now, &cut);
                taken.make_room(now, remembered_max);
                !bodies.is_empty() || taken.len() > 0
            });

            let entries: usize = self
                .apps
                .values()
                .map(|keyed| keyed.taken.len().max(keyed.bodies.len()))
                .sum();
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
pub(crate) struct KeyedMessages {
    /// Bodies by message id. The map drops an entry that came with a client only after the entries
    /// before it, so each body has its expiry, too.
    bodies: ExpiringMap<ShortId, Body, Instant>,
    taken: Copies,
}

/// Body for which a key stands.
#[derive(Debug, Clone, Copy)]
struct Body {
    digest: u64,
    expiry: Instant,
}

/// Progress of messages at connections. It goes by serial, which stays when the session changes.
#[derive(Debug, Default)]
struct Copies {
    by_connection: BTreeMap<CopyKey, MessageCopy>,
    by_expiry: BTreeSet<(Instant, CopyKey)>,
}

/// Message at one connection. The serial comes first, so the keys of a connection form a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CopyKey {
    serial: Serial,
    id: ShortId,
}

impl CopyKey {
    fn new(serial: Serial, id: ShortId) -> Self {
        Self { serial, id }
    }
}

#[derive(Debug)]
struct MessageCopy {
    progress: Arc<Progress>,
    expiry: Instant,
}

/// Messages of a resumed client that its outbox has to know of, each with its progress.
#[derive(Debug, Default)]
pub(crate) struct Inheritance {
    /// Messages of the replay. The outbox reports their progress.
    pub(crate) replayed: BTreeMap<ShortId, Arc<Progress>>,
    /// Messages that the client has, and whose repetition was queued during the resume.
    pub(crate) repeated: BTreeMap<ShortId, Arc<Progress>>,
}

impl KeyedMessages {
    /// Whether the key of a message stands for the body with this digest. A new key does so
    /// from now on.
    pub(crate) fn claim(
        &mut self,
        id: &MessageId,
        digest: u64,
        now: Instant,
        limits: &PeerLimits,
    ) -> bool {
        make_room(&mut self.bodies, now, limits);

        let id = id_digest(id);
        let is_same = self.body(&id, now).is_none_or(|known| known == digest);
        if is_same {
            let expiry = now + limits.remembered_for;
            self.bodies.insert(id, Body { digest, expiry }, expiry);
        }
        is_same
    }

    /// Records the progress of a message at a connection. If the message came before, this changes
    /// nothing and returns the progress of the first copy.
    pub(crate) fn enter(
        &mut self,
        message: &MessageId,
        serial: Serial,
        progress: &Arc<Progress>,
        now: Instant,
        limits: &PeerLimits,
    ) -> Option<Arc<Progress>> {
        let key = CopyKey::new(serial, id_digest(message));
        if let Some(first) = self.taken.get(&key, now) {
            return Some(Arc::clone(first));
        }

        self.taken.make_room(now, limits.remembered_max);
        self.taken
            .insert(key, Arc::clone(progress), now + limits.remembered_for);
        None
    }

    /// Removes a first copy that its outbox has refused.
    pub(crate) fn forget(&mut self, message: &MessageId, serial: Serial) {
        self.taken.remove(&CopyKey::new(serial, id_digest(message)));
    }

    /// Takes the messages of a connection whose client resumes, the newest first.
    pub(crate) fn hand_over(&mut self, serial: Serial, now: Instant) -> Vec<KeyedMessage> {
        let mut copies = self.taken.take_of(serial);
        copies.retain(|(_, copy)| copy.expiry > now);
        copies.sort_unstable_by_key(|(_, copy)| std::cmp::Reverse(copy.expiry));

        let mut messages = Vec::with_capacity(copies.len());
        let mut reply_bytes = 0;
        for (id, copy) in copies {
            let (status, mut reply) = copy.progress.result();
            if let Some(Ok(text)) = &reply {
                reply_bytes += text.len();
                if reply_bytes > REPLY_BYTES_MAX {
                    reply = Some(Err(ReplyError::Dropped));
                }
            }

            let left_ms = u32::try_from(millis(copy.expiry - now)).unwrap_or(u32::MAX);
            messages.push(KeyedMessage {
                id,
                body: self.body(&id, now),
                left_ms,
                status,
                reply,
            });
        }
        messages
    }

    /// Gives a connection the messages that its client has from the one before, or gets in the
    /// replay.
    pub(crate) fn inherit(
        &mut self,
        serial: Serial,
        earlier: Vec<KeyedMessage>,
        missed: &Missed,
        now: Instant,
        limits: &PeerLimits,
    ) -> Inheritance {
        let mut inheritance = Inheritance::default();
        // The old gateway may have forgotten the key of a message that is still in the replay.
        let keyed_tails = missed.tails.iter().filter(|tail| tail.is_keyed());
        let mut replay: BTreeMap<_, _> = keyed_tails
            .map(|tail| (id_digest(tail.id()), now + limits.remembered_for))
            .collect();

        for message in earlier {
            let id = message.id;
            let key = CopyKey::new(serial, id);
            let expiry =
                now + Duration::from_millis(message.left_ms.into()).min(limits.remembered_for);
            if !self.adopt_body(&message, expiry, now, limits) {
                continue;
            }

            if let Some(of_replay) = replay.get_mut(&message.id) {
                *of_replay = expiry;
            } else if let Some(progress) = progress_if_received(message, missed.complete) {
                if self.taken.get(&key, now).is_some() {
                    inheritance.repeated.insert(id, Arc::clone(&progress));
                }
                self.taken.insert(key, progress, expiry);
            }
        }

        for (id, expiry) in replay {
            let key = CopyKey::new(serial, id);
            // The replayed copy takes over the ticket of a repetition that is queued.
            if self.taken.get(&key, now).is_none() {
                let progress = Arc::<Progress>::default();
                self.taken.insert(key, Arc::clone(&progress), expiry);
                inheritance.replayed.insert(id, progress);
            }
        }

        // No further entry needs a place, so all of `remembered_max` may stay.
        self.taken.make_room(now, limits.remembered_max + 1);
        inheritance
    }

    fn body(&self, id: &ShortId, now: Instant) -> Option<u64> {
        let body = self.bodies.get(id)?;
        (body.expiry > now).then_some(body.digest)
    }

    /// Learns the body of a message from another gateway. Returns `false` if its key stands for
    /// another body here.
    fn adopt_body(
        &mut self,
        message: &KeyedMessage,
        expiry: Instant,
        now: Instant,
        limits: &PeerLimits,
    ) -> bool {
        let Some(digest) = message.body else {
            return true;
        };
        if let Some(known) = self.body(&message.id, now) {
            return known == digest;
        }

        make_room(&mut self.bodies, now, limits);
        self.bodies
            .insert(message.id, Body { digest, expiry }, expiry);
        true
    }
}

/// Final progress of a message outside of the replay, if the client has it. After an incomplete
/// replay only the client's own word counts, so that a repetition can fill the gap.
fn progress_if_received(message: KeyedMessage, is_complete: bool) -> Option<Arc<Progress>> {
    match message.status {
        TargetStatus::Acked | TargetStatus::Refused => {
            Some(Progress::settled(message.status, message.reply))
        }
        TargetStatus::Written if is_complete => {
            Some(Progress::settled(TargetStatus::Written, None))
        }
        // The `seq` of the resume acknowledges the message. Its reply was lost with the socket.
        TargetStatus::Timeout if is_complete => Some(Progress::settled(
            TargetStatus::Acked,
            Some(Err(ReplyError::Missing)),
        )),
        _ => None,
    }
}

impl Copies {
    fn len(&self) -> usize {
        self.by_connection.len()
    }

    /// Progress of a copy that the client has, or may still get.
    fn get(&self, key: &CopyKey, now: Instant) -> Option<&Arc<Progress>> {
        let copy = self.by_connection.get(key)?;
        (copy.expiry > now && !copy.progress.is_gone()).then_some(&copy.progress)
    }

    fn insert(&mut self, key: CopyKey, progress: Arc<Progress>, expiry: Instant) {
        let copy = MessageCopy { progress, expiry };
        if let Some(former) = self.by_connection.insert(key, copy) {
            self.by_expiry.remove(&(former.expiry, key));
        }
        self.by_expiry.insert((expiry, key));
    }

    fn remove(&mut self, key: &CopyKey) {
        if let Some(copy) = self.by_connection.remove(key) {
            self.by_expiry.remove(&(copy.expiry, *key));
        }
    }

    /// Removes and returns the entries of a connection.
    fn take_of(&mut self, serial: Serial) -> Vec<(ShortId, MessageCopy)> {
        let of_connection = CopyKey::new(serial, [0; 16])..=CopyKey::new(serial, [u8::MAX; 16]);
        let mut copies = Vec::new();
        for (key, copy) in self.by_connection.extract_if(of_connection, |_, _| true) {
            self.by_expiry.remove(&(copy.expiry, key));
            copies.push((key.id, copy));
        }
        copies
    }

    /// Removes expired entries, and the oldest ones until fewer than `max` are left.
    fn make_room(&mut self, now: Instant, max: usize) {
        while let Some(&(expiry, key)) = self.by_expiry.first()
            && (expiry <= now || self.len() >= max)
        {
            self.by_expiry.pop_first();
            self.by_connection.remove(&key);
        }
    }
}

/// Removes expired entries, and makes room for one more.
fn make_room<V>(entries: &mut ExpiringMap<ShortId, V, Instant>, now: Instant, limits: &PeerLimits) {
    let max = limits.remembered_max;
    while entries.pop_expired(now).is_some() || entries.pop_if_full(max).is_some() {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery_results::PendingResults;
    use switchboard_push::key::digest;
    use switchboard_wire::peer::{Ack, Payload};

    fn message(data: &'static str) -> Message {
        let data = Payload::Json(data.into());
        Message {
            id: "m-k-a".into(),
            data,
            is_keyed: true,
            ..Message::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_keyed_message_is_new_once_until_it_is_forgotten() {
        let limits = PeerLimits {
            remembered_max: 2,
            ..PeerLimits::default()
        };
        let mut keyed = KeyedMessages::default();
        let [a, b, c] = ["m-k-a", "m-k-b", "m-k-c"].map(MessageId::from);
        let mut is_new = |id: &MessageId, serial, forgotten: bool| {
            if forgotten {
                keyed.forget(id, serial);
            }
            let is_new = keyed
                .enter(id, serial, &Arc::default(), Instant::now(), &limits)
                .is_none();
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
    async fn a_withdrawn_message_is_new_again_unless_it_stays_for_the_client() {
        let limits = PeerLimits::default();
        let id = MessageId::from("m-k-a");
        let now = Instant::now();

        for is_broadcast in [false, true] {
            let mut keyed = KeyedMessages::default();
            let progress = Arc::default();
            keyed.enter(&id, 1, &progress, now, &limits);
            let ticket = PendingResults::new(1).ticket(0);
            ticket.with_progress(Some(progress)).withdraw(is_broadcast);

            let first = keyed.enter(&id, 1, &Arc::default(), now, &limits);
            assert_eq!(first.is_some(), is_broadcast);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_resume_moves_what_the_client_has_and_keeps_its_expiry() {
        use TargetStatus::{Acked, Gone, Queued, Timeout, Written};
        let limits = PeerLimits {
            remembered_max: 5,
            ..PeerLimits::default()
        };
        let statuses = [Acked, Written, Timeout, Queued, Gone];
        let id = |status| MessageId::from(format!("m-k-{status:?}"));

        for (complete, received) in [(true, 3), (false, 1)] {
            let mut keyed = KeyedMessages::default();
            for status in statuses {
                keyed.enter(
                    &id(status),
                    1,
                    &Progress::settled(status, None),
                    Instant::now(),
                    &limits,
                );
            }
            tokio::time::advance(limits.remembered_for / 2).await;

            for serial in 1..9 {
                let earlier = keyed.hand_over(serial, Instant::now());
                let missed = Missed {
                    complete,
                    ..Missed::default()
                };
                keyed.inherit(serial + 1, earlier, &missed, Instant::now(), &limits);
            }
            let has = |status| {
                keyed
                    .taken
                    .get(&CopyKey::new(9, id_digest(&id(status))), Instant::now())
                    .is_some()
            };
            assert!(statuses[..received].iter().copied().all(has));
            assert_eq!(
                (keyed.taken.len(), keyed.taken.by_expiry.len()),
                (received, received)
            );

            tokio::time::advance(limits.remembered_for / 2).await;
            assert!(!has(Acked));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_messages_of_busy_apps_displace_none_of_a_quiet_one() {
        let limits = PeerLimits {
            remembered_max: 16,
            ..PeerLimits::default()
        };
        let mut apps = KeyedMessagesOfApps::default();
        let mut is_new = |app: &str, serial| {
            let now = Instant::now();
            apps.of(Some(app), now, &limits)
                .enter(&"m-k-a".into(), serial, &Arc::default(), now, &limits)
                .is_none()
        };
        assert!(is_new("quiet", 0));
        assert!((1..1000_u64).all(|serial| is_new(&(serial % 10).to_string(), serial)));
        tokio::time::advance(SWEEP_EVERY).await;
        assert!(!is_new("quiet", 0));
        assert!(
            apps.apps
                .values()
                .map(|keyed| keyed.taken.len())
                .sum::<usize>()
                <= SHARES * 16
        );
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
        assert!(claims(
            r#"{ "b": {"d":true, "c":1.50}, "a": [1, "\u0078", null] }"#
        ));
        for other in [
            "{}",
            "1",
            r#"{"a":[1,"x",null],"b":{"d":1.5,"c":true}}"#,
            r#"{"a":["x",1,null],"b":{"c":1.5,"d":true}}"#,
        ] {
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
        assert_eq!(
            told(&progress, Ack::None, nothing).await,
            TargetStatus::Written
        );
        assert_eq!(
            told(&progress, Ack::Written, nothing).await,
            TargetStatus::Timeout,
            "it is still queued"
        );
        assert_eq!(
            told(&progress, Ack::Written, Progress::written).await,
            TargetStatus::Written
        );
        assert_eq!(
            told(&progress, Ack::Written, nothing).await,
            TargetStatus::Written
        );
        assert_eq!(
            told(&progress, Ack::Client, nothing).await,
            TargetStatus::Timeout
        );
        let acked = told(&progress, Ack::Client, |first| {
            first.settle(TargetStatus::Acked)
        })
        .await;
        assert_eq!(acked, TargetStatus::Acked);
        assert_eq!(
            told(&progress, Ack::Client, nothing).await,
            TargetStatus::Acked
        );
        let unasked = Progress::default();
        unasked.settle(TargetStatus::Written);
        assert_eq!(
            told(&unasked, Ack::Client, nothing).await,
            TargetStatus::Timeout
        );
    }
}
