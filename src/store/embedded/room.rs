//! Limits of the growth of the embedded store: its maximum size, the disk reserve of the log, and
//! the shares of apps and accounts.
//!
//! Shares matter only near the limit. A party below its share then still gets room, if necessary
//! from the largest party beside it. Every other party is refused, and loses nothing for that.

use switchboard_directory::limits::SHARES;
use switchboard_wire::store_link::DiskSpace;
use switchboard_wire::stored::{StoreError, sender_of};

use super::ledger::{Account, AppAccount, AppUsage, LargeStream, Ledger};
use super::records::FileState;

/// Default of `--message-store-max-size`.
pub const SIZE_MAX_DEFAULT: u64 = 1 << 30;

/// Divisor of the maximum size: heads may exceed the size by that part, so that new clients get
/// positions from a full store.
const HEADS_PART: u64 = 8;

/// Divisor of the maximum size: among several apps, that last part is for those below their share.
const RESERVED_PART: u64 = 8;

/// Divisor of the maximum size: limit of all debts, and of the excess through replacements.
const OVERDRAFT_PART: u64 = 16;

/// Divisor of the size: fewer idle streams don't give way to new ones, because each would last for
/// a moment only.
const IDLE_PART_MIN: u64 = 32;

/// Bytes of disk that one byte of a record may take, in pages that are half full.
const DISK_FACTOR: u64 = 2;

/// Quarters of the disk reserve that stay free: after any write, after a replacement that grows,
/// and after a message that makes the store larger than ever.
const QUARTERS_MIN: u64 = 6;
const QUARTERS_SPARE: u64 = 7;
const QUARTERS_GROWTH: u64 = 8;

/// Remedies that every admin of an app has.
const REMEDIES: &str = "lower the limits of the message rules, or delete streams that `switchboard messages streams` lists";

/// Limits for one transaction.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    pub(super) size_max: u64,
    /// Disk with the least room among all nodes.
    pub(super) disk: DiskSpace,
    /// [`FileState::bytes`] at a time before the disk was measured.
    pub(super) bytes_before: u64,
}

/// Message that does not fit.
#[derive(Debug)]
pub(super) struct Demand<'a> {
    pub(super) app: &'a str,
    pub(super) account: u32,
    /// Account of its stream so far; `None` for an idle or a new stream.
    pub(super) stream_account: Account,
    /// Room of its stream; 0 for a new one.
    pub(super) stream_bytes: u64,
    pub(super) size: u64,
}

/// Room that a party can always get: a quarter of the whole, and at most half as much as the
/// largest party has. So any number of parties get room, and no two take it from each other in
/// turn.
fn share(whole: u64, largest: u64) -> u64 {
    (whole / SHARES as u64).min(largest / 2)
}

/// Whether the idle streams of an app give way to its messages.
fn has_idle_to_spare(app: &AppUsage, size: u64) -> bool {
    app.bytes_of(None) > (app.bytes / SHARES as u64).max(size)
}

/// Account that gives way to a message whose sender is below its share of the app, or else whose
/// account is below its share of the sender. So a sender gains nothing by many rules.
fn larger_account(app: &AppUsage, demand: &Demand<'_>) -> Option<u32> {
    let Demand {
        account,
        stream_account: former,
        stream_bytes,
        size,
        ..
    } = *demand;
    let senders = app.senders();
    let own = senders
        .get(&sender_of(account))
        .copied()
        .unwrap_or_default();
    let top = senders.values().max()?;

    // The message brings its stream along.
    let added = |has_stream: bool| size + if has_stream { 0 } else { stream_bytes };
    let sender_bytes = own.bytes + added(former.map(sender_of) == Some(sender_of(account)));
    let account_bytes = app.bytes_of(Some(account)) + added(former == Some(account));

    // An unknown account may be the same as the other one.
    if account == 0 {
        return None;
    }
    if top.largest.account != 0 && sender_bytes <= share(app.bytes, top.bytes) {
        return Some(top.largest.account);
    }
    (account_bytes <= share(own.bytes, own.largest.bytes)).then_some(own.largest.account)
}

impl Room {
    /// Checks that a message of this size fits. Messages leave twice the reserve free, unless they
    /// take the place of removed ones: the file seldom shrinks, so the disk hides that room.
    pub(super) fn for_message(&self, state: &FileState, size: u64) -> Result<(), StoreError> {
        let bytes = state.bytes + size;
        self.check_size(bytes, self.size_max)?;
        self.check_disk_for_message(state, bytes)
    }

    /// Checks that a message of a backup fits. The saved store may have used the room that is
    /// reserved for shares, and the excess through replacements.
    pub(super) fn for_saved_message(
        &self,
        state: &FileState,
        ledger: &Ledger,
        size: u64,
    ) -> Result<(), StoreError> {
        self.check_overdraft(state, ledger, size)?;
        self.check_disk_for_message(state, state.bytes + size)
    }

    /// Checks that a message of an app fits, also beside the room that is reserved for others.
    pub(super) fn for_message_of(
        &self,
        app: &str,
        state: &FileState,
        ledger: &Ledger,
        size: u64,
    ) -> Result<(), StoreError> {
        let is_reserved = ledger.review.is_shared && state.bytes + size > self.unreserved();
        if is_reserved && !self.is_within_share(app, state, ledger, size) {
            return Err(StoreError::Full(format!(
                "the message store is nearly full, and this app has used up its share with {} bytes; {REMEDIES}, or \
                 raise --message-store-max-size",
                ledger.app(app).map_or(0, |used| used.bytes)
            )));
        }

        self.for_message(state, size)
    }

    /// Ids of the apps whose shares refuse a message of this size, ordered.
    pub(super) fn apps_without_room(
        &self,
        state: &FileState,
        ledger: &Ledger,
        size: u64,
    ) -> Vec<String> {
        if !ledger.review.is_shared || state.bytes + size <= self.unreserved() {
            return Vec::new();
        }

        let refused = ledger
            .apps()
            .filter(|used| !self.finds_room(used, state, ledger, size));
        let mut ids: Vec<String> = refused
            .map(|used| ledger.review.app_id(&used.app).to_string())
            .collect();
        ids.sort();
        ids
    }

    /// Whether idle streams fill the store, so that every app still finds room for a message.
    pub(super) fn has_idle_room(&self, state: &FileState, ledger: &Ledger, size: u64) -> bool {
        self.may_lend(state, ledger)
            && ledger
                .largest_app()
                .is_some_and(|largest| has_idle_to_spare(largest, size))
            && ledger
                .apps()
                .all(|used| self.finds_room(used, state, ledger, size))
    }

    fn finds_room(&self, app: &AppUsage, state: &FileState, ledger: &Ledger, size: u64) -> bool {
        self.is_within_share(&app.app, state, ledger, size) || has_idle_to_spare(app, size)
    }

    /// Whether a message is taken that removes older ones of its stream, and leaves this growth.
    pub(super) fn takes_replacement(
        &self,
        state: &FileState,
        ledger: &Ledger,
        growth: u64,
    ) -> bool {
        let fits = self.check_overdraft(state, ledger, growth).is_ok();
        if growth == 0 {
            self.check_disk(state.bytes, QUARTERS_MIN).is_ok()
        } else {
            fits && self.has_spare_disk(state)
        }
    }

    /// Account that has to make room for a message that does not fit, if any.
    pub(super) fn payer(
        &self,
        state: &FileState,
        ledger: &Ledger,
        demand: &Demand<'_>,
    ) -> Option<AppAccount> {
        let Demand {
            app,
            stream_bytes,
            size,
            ..
        } = *demand;
        if !self.may_lend(state, ledger) {
            return None;
        }

        if self.is_within_share(app, state, ledger, size) {
            let largest = ledger.largest_app()?;
            let (account, _) = largest.largest_account();
            return Some(AppAccount::new(&largest.app, account));
        }

        let own = ledger.app(app)?;
        if has_idle_to_spare(own, size) {
            return Some(AppAccount::new(&own.app, None));
        }
        if let Some(larger) = larger_account(own, demand) {
            return Some(AppAccount::new(&own.app, Some(larger)));
        }

        // Anybody can create streams, so only a huge one gives way to others.
        let (account, used) = own.largest_account();
        let LargeStream { bytes, .. } = *used.largest_stream()?;
        let is_huge =
            bytes > own.bytes / SHARES as u64 && stream_bytes + size <= share(own.bytes, bytes);
        is_huge.then(|| AppAccount::new(&own.app, account))
    }

    /// Checks that another head fits, and names the idle streams whose place it has to take. A
    /// reader never displaces a message.
    pub(super) fn for_head(
        &self,
        state: &FileState,
        ledger: &Ledger,
    ) -> Result<Option<AppAccount>, StoreError> {
        self.check_disk(state.bytes, QUARTERS_MIN)?;
        let fits = self.check_size(
            state.bytes,
            self.size_max.saturating_add(self.size_max / HEADS_PART),
        );

        let is_tight = fits.is_err() || !self.has_spare_disk(state);
        if is_tight
            && ledger.idle_bytes > state.bytes / IDLE_PART_MIN
            && self.may_lend(state, ledger)
        {
            return Ok(ledger.most_idle());
        }
        fits.map(|()| None)
    }

    fn unreserved(&self) -> u64 {
        self.size_max - self.size_max / RESERVED_PART
    }

    fn is_within_share(&self, app: &str, state: &FileState, ledger: &Ledger, size: u64) -> bool {
        // A store that is full below its limit has filled its disk.
        let whole = if state.bytes + size > self.unreserved() {
            self.size_max
        } else {
            state.bytes
        };

        let own = ledger.app(app).map_or(0, |used| used.bytes);
        let largest = ledger.largest_app().map_or(0, |used| used.bytes);
        own + size <= share(whole, largest)
    }

    /// Whether a record may come before its room is free.
    fn may_lend(&self, state: &FileState, ledger: &Ledger) -> bool {
        ledger.evictions.owed <= self.size_max / OVERDRAFT_PART
            && self.check_disk(state.bytes, QUARTERS_MIN).is_ok()
    }

    /// Whether the file may grow, and still leaves disk for the records that replace others.
    fn has_spare_disk(&self, state: &FileState) -> bool {
        self.check_disk(state.bytes, QUARTERS_SPARE).is_ok()
    }

    fn check_size(&self, bytes: u64, bytes_max: u64) -> Result<(), StoreError> {
        if bytes > bytes_max {
            return Err(StoreError::Full(format!(
                "the message store has reached its --message-store-max-size of {} bytes; raise that, {REMEDIES}",
                self.size_max
            )));
        }
        Ok(())
    }

    /// Checks that the records, with this growth, stay within the excess through replacements.
    fn check_overdraft(
        &self,
        state: &FileState,
        ledger: &Ledger,
        growth: u64,
    ) -> Result<(), StoreError> {
        let counted = (state.bytes + growth)
            .saturating_sub(ledger.idle_bytes.min(self.size_max / HEADS_PART));
        self.check_size(
            counted,
            self.size_max.saturating_add(self.size_max / OVERDRAFT_PART),
        )
    }

    fn check_disk_for_message(&self, state: &FileState, bytes: u64) -> Result<(), StoreError> {
        let quarters = if bytes <= state.bytes_peak {
            QUARTERS_MIN
        } else {
            QUARTERS_GROWTH
        };
        self.check_disk(bytes, quarters)
    }

    /// Checks that a store of this size leaves this many quarters of the reserve free.
    fn check_disk(&self, bytes: u64, quarters: u64) -> Result<(), StoreError> {
        let unmeasured = bytes.saturating_sub(self.bytes_before) * DISK_FACTOR;
        let needed = (self.disk.reserve / 4)
            .saturating_mul(quarters)
            .saturating_add(unmeasured);
        if self.disk.free < needed {
            return Err(StoreError::Full(format!(
                "the disk of a directory node has {} bytes free, and the message store leaves twice the --disk-reserve \
                 to the log; free some space there",
                self.disk.free
            )));
        }
        Ok(())
    }
}
