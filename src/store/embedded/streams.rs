//! Appends, reads, deletes and sweeps within one transaction. The caller gives the time.

use bytes::Bytes;
use redb::{AccessGuard, Error, ReadableTable, StorageError};
use switchboard_directory::{Retention, Stream};
use switchboard_runtime::random;
use switchboard_wire::stored::{
    Append, AppendKey, AppendedMessage, Entry, Link, Page, Position, Read, ReadFrom, StoreError,
};
use switchboard_wire::survey::app_part;

use super::ledger::{self, Ledger, MESSAGE_BYTES};
use super::records::{
    DUE_PREFIX, HEAD, Head, HeadExtra, HeadMarks, Inbox, KeyRecord, MessageSummary, OldestMessage,
    Raw, decode, due_key, encode, get, head_key, idempotency_key, message_key,
};
use super::room::{Demand, Room};
use super::transaction::Records;
use super::writes::Write;
use crate::generation::is_inbox;

const DAY_MS: u64 = 24 * 3600 * 1000;

/// Shortest time for which a head outlives the last access.
const HEAD_LIFE_MIN_MS: u64 = 7 * DAY_MS;

/// Maximum size of a page with more than one message, well below the limit of a frame.
pub(super) const PAGE_BYTES_MAX: usize = 3 << 20;

/// Upper bound of the encoded size of an entry without its body.
pub(super) const ENTRY_OVERHEAD: usize = 40;

/// Limits that no message meets.
pub(super) const NOTHING: Retention = Retention {
    count: 0,
    age_s: 0,
    bytes: 0,
};

impl Head {
    /// Whether the oldest message has to go.
    fn exceeds(&self, limits: Retention, now_ms: u64) -> bool {
        self.oldest.is_some_and(|OldestMessage { at_ms, .. }| {
            self.count > limits.count.into()
                || self.bytes > limits.bytes.into()
                || at_ms + ms(limits.age_s) <= now_ms
        })
    }

    /// Whether an access now leaves this head as it is.
    fn is_current(&self, limits: Retention, era: u64, now_ms: u64) -> bool {
        self.era == era
            && self.age_s == limits.age_s
            && self.expires_ms >= now_ms + life_ms(limits)
            && !self.exceeds(limits, now_ms)
    }

    /// Whether the sweeps of expired records leave this head beyond the limits.
    pub(super) fn differs_from(&self, limits: Retention, now_ms: u64) -> bool {
        let is_beyond = self.count > limits.count.into() || self.bytes > limits.bytes.into();
        is_beyond
            || (self.count > 0 && self.age_s != limits.age_s)
            || self.expires_ms > expiry_max_ms(limits, now_ms)
    }

    /// Time at which a sweep has something to remove.
    fn next_expiry_ms(&self) -> u64 {
        self.oldest
            .map_or(self.expires_ms, |oldest| oldest.at_ms + ms(self.age_s))
    }
}

pub(super) fn ms(seconds: u32) -> u64 {
    u64::from(seconds) * 1000
}

fn life_ms(limits: Retention) -> u64 {
    ms(limits.age_s).max(HEAD_LIFE_MIN_MS)
}

/// Latest expiry that an access gives a head.
pub(super) fn expiry_max_ms(limits: Retention, now_ms: u64) -> u64 {
    now_ms + life_ms(limits) + 2 * DAY_MS
}

/// Position with a new tag.
pub(super) fn position_at(offset: u64) -> Position {
    Position {
        offset,
        tag: random::number() as u32,
    }
}

/// Answers a read if that needs no write.
pub(super) fn read_only(
    table: &impl ReadableTable<Raw, Raw>,
    read: &Read,
    era: u64,
    now_ms: u64,
) -> Result<Option<Page>, Error> {
    let head = get::<Head>(table, &head_key(&read.stream.key))?;
    let current = head.filter(|head| head.is_current(read.stream.retention, era, now_ms));
    current.map(|head| page(table, &head, read)).transpose()
}

/// Whether a sweep has work.
pub(super) fn is_sweep_due(
    table: &impl ReadableTable<Raw, Raw>,
    ledger: &Ledger,
    now_ms: u64,
) -> Result<bool, Error> {
    Ok(ledger.evictions.is_due() || ledger.review.is_due() || first_due(table, now_ms)?.is_some())
}

/// Record that tells a sweep to look at a head or an idempotency key.
struct DueRecord {
    /// Its [`due_key`].
    due: Vec<u8>,
    /// For an idempotency key, the [`head_key`] of the stream.
    name: Vec<u8>,
}

fn first_due(
    table: &impl ReadableTable<Raw, Raw>,
    now_ms: u64,
) -> Result<Option<DueRecord>, Error> {
    let first = between(table, &due_key(0, &[]), &due_key(now_ms + 1, &[]))?
        .next()
        .transpose()?;
    Ok(first.map(|(key, value)| DueRecord {
        due: key.value().to_vec(),
        name: value.value().to_vec(),
    }))
}

pub(super) fn between<'t>(
    table: &'t impl ReadableTable<Raw, Raw>,
    first: &[u8],
    last: &[u8],
) -> Result<redb::Range<'t, Raw, Raw>, Error> {
    Ok(table.range(first..=last)?)
}

/// Messages of a stream from an offset on.
pub(super) fn messages<'t>(
    table: &'t impl ReadableTable<Raw, Raw>,
    head: &Head,
    from: u64,
) -> Result<redb::Range<'t, Raw, Raw>, Error> {
    between(
        table,
        &message_key(head.number, from),
        &message_key(head.number, u64::MAX),
    )
}

fn page(table: &impl ReadableTable<Raw, Raw>, head: &Head, read: &Read) -> Result<Page, Error> {
    let mut page = Page {
        deletions: head.marks.deletions,
        confirmed: is_inbox(&read.stream.key).then(|| head.confirmed()),
        ..Page::empty(head.start(), head.position)
    };
    if read.count_max == 0 || head.count == 0 {
        return Ok(page);
    }

    let from = match read.from {
        ReadFrom::After(offset) => offset.saturating_add(1),
        ReadFrom::Confirmed => head.confirmed().position.offset + 1,
        ReadFrom::Before(offset) => {
            let first = message_key(head.number, 0);
            let last = message_key(head.number, offset.saturating_sub(1));
            page.entries = take_page(between(table, &first, &last)?.rev(), read)?;
            page.entries.reverse();
            return Ok(page);
        }
        ReadFrom::Last(0) => return Ok(page),
        ReadFrom::Last(count) if u64::from(count) >= head.count => 0,
        // Offsets have holes where an era began.
        ReadFrom::Last(count) => {
            let first = messages(table, head, 0)?.nth_back(count as usize - 1);
            match first.transpose()? {
                Some((_, value)) => decode::<Entry>(value.value())?.link.position.offset,
                None => 0,
            }
        }
    };

    page.entries = take_page(messages(table, head, from)?, read)?;
    Ok(page)
}

/// First messages that fit into the page of a read.
fn take_page<'t>(
    messages: impl Iterator<Item = Result<(AccessGuard<'t, Raw>, AccessGuard<'t, Raw>), StorageError>>,
    read: &Read,
) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for found in messages.take(read.count_max as usize) {
        let entry: Entry = decode(found?.1.value())?;
        bytes += entry.body.len();
        let fits = bytes <= read.bytes_max as usize
            && bytes + entries.len() * ENTRY_OVERHEAD <= PAGE_BYTES_MAX;
        // The first message is always taken, or a reader could never get past a large one.
        if !fits && !entries.is_empty() {
            break;
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// Streams within a write transaction. Outer errors are those of the file.
pub(super) struct StreamWriter<'a> {
    pub(super) records: Records<'a>,
    pub(super) room: Room,
    pub(super) now_ms: u64,
}

impl StreamWriter<'_> {
    pub(super) fn append(
        &mut self,
        append: &Append,
    ) -> Result<Result<AppendedMessage, StoreError>, Error> {
        let Append {
            stream,
            body,
            key,
            account,
            ..
        } = append;
        let name = head_key(&stream.key);
        let stored = get::<Head>(&self.records.table, &name)?;

        // A repeated push needs no room, so even a full store answers it.
        if let (Some(head), Some(key)) = (&stored, key)
            && let Some(first) =
                get::<KeyRecord>(&self.records.table, &idempotency_key(head.number, &key.id))?
            && first.expires_ms > self.now_ms
        {
            return Ok(if first.digest == key.digest {
                Ok(self.repetition(head, first.link)?)
            } else {
                Err(StoreError::KeyReused)
            });
        }

        let app = app_part(&stream.key);
        let size = (body.len() + ENTRY_OVERHEAD) as u64;
        let fits = self
            .room
            .for_message_of(app, self.records.state, self.records.ledger, size);
        // A full store still takes a message that replaces older ones, or that an account makes
        // room for.
        let mut payer = None;
        if let Err(full) = fits
            && !self.is_replacement(stored.as_ref(), append)?
        {
            let demand = Demand {
                app,
                account: *account,
                stream_account: stored.as_ref().and_then(ledger::account_of),
                stream_bytes: stored
                    .as_ref()
                    .map_or(0, |head| ledger::charge(&name, head)),
                size,
            };
            payer = self
                .room
                .payer(self.records.state, self.records.ledger, &demand);
            if payer.is_none() {
                return Ok(Err(full));
            }
        }

        let bytes_before = self.records.state.bytes;
        let mut head = self.accessed(stored, stream.retention);
        // Account 0 is unknown, and does not replace a known one.
        if *account != 0 {
            head.extra.account = *account;
        }

        let link = self.add_message(&name, &mut head, append)?;
        if let Some(key) = key {
            self.remember(&name, &mut head, key, link)?;
        }

        self.trim(&mut head, stream.retention, u64::MAX)?;
        self.save(&name, &mut head)?;
        if let Some(payer) = payer {
            let growth = self.records.state.bytes.saturating_sub(bytes_before);
            self.take_room(&payer, growth)?;
        }
        let at_ms = Some(self.now_ms);
        Ok(Ok(AppendedMessage { link, at_ms }))
    }

    /// Result of a repeated push, whose message may be gone.
    fn repetition(&self, head: &Head, link: Link) -> Result<AppendedMessage, Error> {
        let key = message_key(head.number, link.position.offset);
        let found = self.records.table.get(&*key)?;
        let first = found.map(|record| MessageSummary::of(record.value()));
        let at_ms = first.transpose()?.map(|first| first.at_ms);
        Ok(AppendedMessage { link, at_ms })
    }

    fn add_message(
        &mut self,
        name: &[u8],
        head: &mut Head,
        append: &Append,
    ) -> Result<Link, Error> {
        let link = Link {
            position: position_at(head.position.offset + 1),
            previous_tag: head.position.tag,
        };
        let entry = Entry {
            link,
            at_ms: self.now_ms,
            body: append.body.clone(),
        };
        let offset = link.position.offset;
        self.records
            .put(&message_key(head.number, offset), &encode(&entry))?;

        if is_inbox(&append.stream.key) {
            head.marks.inbox.get_or_insert(Inbox::at(head.position));
        }
        head.oldest.get_or_insert(OldestMessage::of(&entry));
        head.position = link.position;
        head.count += 1;
        head.bytes += entry.body.len() as u64;
        head.note_added(offset, &entry.body);

        if let Some(delay_s) = append.unconfirmed_after_s {
            self.await_confirmation(name, head, delay_s)?;
        }
        Ok(link)
    }

    /// Whether a message pushes enough older ones out of its stream for a full store to take it.
    fn is_replacement(&self, stored: Option<&Head>, append: &Append) -> Result<bool, Error> {
        let Some(head) = stored else { return Ok(false) };
        let limits = append.stream.retention;
        let body = append.body.len() as u64;
        let key = append
            .key
            .as_ref()
            .map_or(0, |key| ledger::key_charge(&append.stream.key, &key.id));
        let size = body + MESSAGE_BYTES + key;
        let mut freed = 0;

        // A dry run of `trim` on the stream with the new message.
        let mut after = Head {
            count: head.count + 1,
            bytes: head.bytes + body,
            ..head.clone()
        };
        for found in messages(&self.records.table, head, 0)? {
            let entry: Entry = decode(found?.1.value())?;
            after.oldest = Some(OldestMessage::of(&entry));
            if freed >= size || !after.exceeds(limits, self.now_ms) {
                break;
            }

            after.count -= 1;
            after.bytes -= entry.body.len() as u64;
            freed += entry.body.len() as u64 + MESSAGE_BYTES;
        }

        Ok(freed > 0
            && self.room.takes_replacement(
                self.records.state,
                self.records.ledger,
                size.saturating_sub(freed),
            ))
    }

    /// Stores an idempotency key.
    fn remember(
        &mut self,
        name: &[u8],
        head: &mut Head,
        key: &AppendKey,
        link: Link,
    ) -> Result<(), Error> {
        let record = idempotency_key(head.number, &key.id);
        let expires_ms = self.now_ms + ms(key.memory_s);
        let bytes_before = self.records.state.bytes;

        let value = KeyRecord {
            digest: key.digest,
            link,
            expires_ms,
        };
        self.records.put(&record, &encode(&value))?;
        self.records.put(&due_key(expires_ms, &record), name)?;
        head.extra.key_bytes += self.records.state.bytes.saturating_sub(bytes_before);
        Ok(())
    }

    pub(super) fn read(&mut self, read: &Read) -> Result<Result<Page, StoreError>, Error> {
        let name = head_key(&read.stream.key);
        let stored = get::<Head>(&self.records.table, &name)?;
        // The first read creates a head, which needs room, so that its position stays valid.
        if stored.is_none() {
            match self.room.for_head(self.records.state, self.records.ledger) {
                Ok(None) => {}
                Ok(Some(payer)) => self.take_room(&payer, ledger::head_charge(&name))?,
                Err(full) => return Ok(Err(full)),
            }
        }

        let mut head = self.accessed(stored, read.stream.retention);
        self.trim(&mut head, read.stream.retention, u64::MAX)?;
        self.save(&name, &mut head)?;
        page(&self.records.table, &head, read).map(Ok)
    }

    /// Returns the number of messages that a read would have shown.
    pub(super) fn delete(&mut self, stream: &Stream, only: Option<Position>) -> Result<u64, Error> {
        let name = head_key(&stream.key);
        let Some(stored) = get::<Head>(&self.records.table, &name)? else {
            return Ok(0);
        };

        // A stream without a rule comes with the widest limits, which must not prolong its life.
        let life = Retention {
            age_s: stored.age_s.min(stream.retention.age_s),
            ..stream.retention
        };
        let mut head = self.accessed(Some(stored), life);

        // Messages beyond the limits go first, because they do not count as deleted.
        self.trim(&mut head, stream.retention, u64::MAX)?;
        let deleted = match only {
            Some(position) => self.delete_body(&mut head, position)?.into(),
            None => {
                let deleted = self.trim(&mut head, NOTHING, u64::MAX)?;
                let end = head.position;
                self.confirm_up_to(&name, &mut head, end)?;
                deleted
            }
        };
        self.save(&name, &mut head)?;
        Ok(deleted)
    }

    /// Returns whether there was a message at this position.
    fn delete_body(&mut self, head: &mut Head, position: Position) -> Result<bool, Error> {
        let key = message_key(head.number, position.offset);
        let found = get::<Entry>(&self.records.table, &key)?;
        let Some(entry) = found.filter(|it| it.link.position == position && !it.is_deleted())
        else {
            return Ok(false);
        };

        head.bytes -= entry.body.len() as u64;
        head.marks.deletions = head.marks.deletions.wrapping_add(1);
        head.note_removed(position.offset, &entry.body);

        let body = Bytes::new();
        self.records.put(&key, &encode(&Entry { body, ..entry }))?;
        Ok(true)
    }

    /// Removes about `budget` records for each cause: expiry, changed rules and apps, and the
    /// shares of others. Returns whether more are due.
    pub(super) fn sweep(&mut self, budget: u64) -> Result<bool, Error> {
        let has_reviews = self.review(budget)?;
        let has_expired = self.expire(budget)?;
        let has_debts = self.evict(budget)?;
        Ok(has_reviews || has_expired || has_debts)
    }

    fn expire(&mut self, mut budget: u64) -> Result<bool, Error> {
        while let Some(DueRecord { due, name }) = first_due(&self.records.table, self.now_ms)? {
            if budget == 0 {
                return Ok(true);
            }

            let record = &due[DUE_PREFIX..];
            if record.starts_with(&[HEAD]) {
                self.records.remove(&due)?;
                budget -= self.sweep_stream(record, budget)?;
            } else {
                self.sweep_key(&due, &name)?;
            }
            budget = budget.saturating_sub(1);
        }
        Ok(false)
    }

    fn sweep_key(&mut self, due: &[u8], name: &[u8]) -> Result<(), Error> {
        let record = &due[DUE_PREFIX..];
        let bytes_before = self.records.state.bytes;
        self.records.remove(due)?;

        // An expired key may have been used again, and then has a later expiry.
        if get::<KeyRecord>(&self.records.table, record)?
            .is_some_and(|key| key.expires_ms <= self.now_ms)
        {
            self.records.remove(record)?;
        }

        // A stream that was created anew has another number, and was never charged for this key.
        let head = get::<Head>(&self.records.table, name)?;
        if let Some(mut head) =
            head.filter(|head| record.starts_with(&idempotency_key(head.number, "")))
        {
            let freed = bytes_before - self.records.state.bytes;
            head.extra.key_bytes = head.extra.key_bytes.saturating_sub(freed);
            self.save(name, &mut head)?;
        }
        Ok(())
    }

    fn sweep_stream(&mut self, name: &[u8], budget: u64) -> Result<u64, Error> {
        let Some(mut head) = get::<Head>(&self.records.table, name)? else {
            return Ok(0);
        };

        let by_age = Retention {
            count: u32::MAX,
            age_s: head.age_s,
            bytes: u32::MAX,
        };
        let removed = self.trim(&mut head, by_age, budget)?;

        // The caller has removed the due key, so `save` has to write another one.
        head.due_ms = u64::MAX;
        if head.oldest.is_none() && head.expires_ms <= self.now_ms {
            self.records.remove(name)?;
        } else {
            self.save(name, &mut head)?;
        }
        Ok(removed)
    }

    /// Head after an access: it exists, belongs to this era, and lives long enough.
    pub(super) fn accessed(&mut self, stored: Option<Head>, limits: Retention) -> Head {
        let state = &mut *self.records.state;
        let clock = self.now_ms * 1000;
        let mut head = stored.unwrap_or_else(|| {
            state.streams += 1;
            Head {
                number: state.streams,
                position: position_at(clock),
                era: state.era,
                oldest: None,
                count: 0,
                bytes: 0,
                age_s: limits.age_s,
                expires_ms: 0,
                due_ms: u64::MAX,
                extra: HeadExtra::default(),
                marks: HeadMarks::default(),
            }
        });

        if head.era != state.era {
            head.era = state.era;
            head.position = position_at(clock.max(head.position.offset + 1));
        }

        let needed_ms = self.now_ms + life_ms(limits);
        if head.expires_ms < needed_ms {
            // With this margin, reads write a head at most once a day, and not all heads at once.
            head.expires_ms = needed_ms + DAY_MS + random::below(DAY_MS);
        }

        head.age_s = limits.age_s;
        head.extra.stamp = self.records.ledger.stamp + 1;
        head
    }

    /// Removes up to `count_max` messages that exceed the limits, and returns their number.
    pub(super) fn trim(
        &mut self,
        head: &mut Head,
        limits: Retention,
        count_max: u64,
    ) -> Result<u64, Error> {
        if !head.exceeds(limits, self.now_ms) {
            return Ok(0);
        }

        let mut removed = 0;
        let mut latest = None;
        let mut first = self.first_message(head)?;
        while let Some(entry) = first
            && removed < count_max
            && head.exceeds(limits, self.now_ms)
        {
            let key = latest.insert(message_key(head.number, entry.link.position.offset));
            self.records.remove_here(key)?;
            head.count -= 1;
            head.bytes -= entry.body.len() as u64;
            head.note_removed(entry.link.position.offset, &entry.body);

            first = self.first_message(head)?;
            head.oldest = first.as_ref().map(OldestMessage::of);
            removed += 1;
        }

        if let Some(key) = &latest {
            self.records.note(Write::RemoveMessages { key });
        }
        Ok(removed)
    }

    fn first_message(&self, head: &Head) -> Result<Option<Entry>, Error> {
        let first = messages(&self.records.table, head, 0)?.next().transpose()?;
        first.map(|(_, value)| decode(value.value())).transpose()
    }

    /// Writes a head. Its sweep only moves forward here, so most appends leave the due key alone.
    pub(super) fn save(&mut self, name: &[u8], head: &mut Head) -> Result<(), Error> {
        let due_ms = head.next_expiry_ms();
        if due_ms < head.due_ms {
            self.records.remove(&due_key(head.due_ms, name))?;
            self.records.put(&due_key(due_ms, name), &[])?;
            head.due_ms = due_ms;
        }
        self.records.put(name, &encode(head))
    }
}
