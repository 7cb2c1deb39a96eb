//! Removals for the shares of others.
//!
//! A full store takes a record at once if `room` finds an account to pay for it. That account then
//! has a *debt*. The same commit pays a bounded part of the debt, and sweeps pay the rest.

use std::collections::BTreeMap;
use std::sync::Arc;

use metrics::counter;
use redb::Error;
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::survey::app_part;

use super::ledger::{AppAccount, LargeStream, account_of, charge, prefix_of};
use super::records::{Head, KeyRecord, decode, due_key, get, heads, idempotency_key, stream_key};
use super::streams::{NOTHING, StreamWriter, between};

/// Heads that a search looks at for the cost of one removal.
pub(super) const HEADS_PER_RECORD: usize = 16;

/// Removals that every request pays for by itself.
const PROMPT_RECORDS: u64 = 8;

/// Bytes of a request for which it pays for one more removal.
const BYTES_PER_PROMPT_RECORD: u64 = 256;

/// Debts, and the records that have paid for earlier ones.
#[derive(Debug, Default)]
pub(super) struct Evictions {
    debts: BTreeMap<AppAccount, u64>,
    /// Sum of the debts, in bytes.
    pub(super) owed: u64,
    /// Evicted messages, idempotency keys and heads that the metric does not show yet.
    messages: u64,
    keys: u64,
    streams: u64,
    warnings: LogThrottle,
}

impl Evictions {
    pub(super) fn is_due(&self) -> bool {
        !self.debts.is_empty()
    }

    pub(super) fn forget_debts(&mut self) {
        self.debts.clear();
        self.owed = 0;
    }

    /// Adds the latest evictions to the metric.
    pub(super) fn export_metrics(&mut self, process: &Arc<str>) {
        for (kind, count) in [
            ("message", &mut self.messages),
            ("key", &mut self.keys),
            ("stream", &mut self.streams),
        ] {
            let evicted = counter!(
                "switchboard_store_evicted_total",
                "process" => Arc::clone(process),
                "kind" => kind
            );
            evicted.increment(std::mem::take(count));
        }
    }

    fn pay(&mut self, owner: &AppAccount, bytes: u64) {
        let Some(debt) = self.debts.get_mut(owner) else {
            return;
        };

        let paid = bytes.min(*debt);
        *debt -= paid;
        self.owed -= paid;
        if *debt == 0 {
            self.debts.remove(owner);
        }
    }
}

impl StreamWriter<'_> {
    /// Makes an account give up this many bytes.
    pub(super) fn take_room(&mut self, payer: &AppAccount, bytes: u64) -> Result<(), Error> {
        if bytes == 0 {
            return Ok(());
        }

        let ledger = &mut *self.records.ledger;
        if ledger.evictions.warnings.is_due() {
            let evicts = if payer.account.is_some() {
                "oldest messages"
            } else {
                "streams without messages"
            };
            tracing::warn!(
                app = %ledger.review.app_id(&payer.app),
                evicts,
                "the message store is full, and evicts from its largest user to make room for others; clients see \
                 gaps. Raise --message-store-max-size, or find the cause with `switchboard messages streams`"
            );
        }

        *ledger.evictions.debts.entry(payer.clone()).or_default() += bytes;
        ledger.evictions.owed += bytes;
        self.pay_debt(payer, PROMPT_RECORDS + bytes / BYTES_PER_PROMPT_RECORD)?;
        Ok(())
    }

    /// Pays debts with about `budget` records. Returns whether debts remain.
    pub(super) fn evict(&mut self, mut budget: u64) -> Result<bool, Error> {
        while budget > 0
            && let Some(owner) = self.records.ledger.evictions.debts.keys().next().cloned()
        {
            budget = self.pay_debt(&owner, budget)?;
        }
        Ok(self.records.ledger.evictions.is_due())
    }

    /// Pays the debt of an account, and returns the rest of the budget.
    fn pay_debt(&mut self, owner: &AppAccount, mut budget: u64) -> Result<u64, Error> {
        while budget > 0
            && let Some(&debt) = self.records.ledger.evictions.debts.get(owner)
        {
            let bytes_before = self.records.state.bytes;
            let floor = bytes_before.saturating_sub(debt);
            let removed = match owner.account {
                None => self.evict_idle(owner, floor)?,
                Some(_) => self.evict_largest(owner, floor, budget)?,
            };

            // An account without streams has nothing left to pay with.
            let is_gone = self.records.ledger.account(owner).is_none();
            let paid = if is_gone {
                debt
            } else {
                bytes_before.saturating_sub(self.records.state.bytes)
            };
            self.records.ledger.evictions.pay(owner, paid);
            // A search that removes nothing costs budget too, so that this loop ends.
            budget = budget.saturating_sub(removed.max(1));
        }
        Ok(budget)
    }

    /// Heads of an account among the next ones of its app. The search goes round and round.
    fn search(&mut self, owner: &AppAccount) -> Result<Vec<(Vec<u8>, Head)>, Error> {
        let Some(used) = self.records.ledger.account(owner) else {
            return Ok(Vec::new());
        };

        let next = heads(
            &self.records.table,
            &prefix_of(&owner.app),
            &used.search_cursor,
        )?
        .take(HEADS_PER_RECORD + 1);
        let mut found = next.collect::<Result<Vec<_>, Error>>()?;
        // The extra head begins the next search. Without one, that search starts over.
        used.search_cursor = found
            .split_off(found.len().min(HEADS_PER_RECORD))
            .pop()
            .map(|(name, _)| name)
            .unwrap_or_default();

        found.retain(|(name, head)| {
            account_of(head) == owner.account && app_part(stream_key(name)) == &*owner.app
        });
        Ok(found)
    }

    /// Removes idle streams of the younger half. So a flood of new names displaces its own streams,
    /// and not those that clients have followed for long.
    fn evict_idle(&mut self, owner: &AppAccount, floor: u64) -> Result<u64, Error> {
        let mean = self
            .records
            .ledger
            .account(owner)
            .map_or(0, |used| used.mean_number());

        let mut removed = 0;
        for (name, head) in self.search(owner)? {
            if head.number >= mean && self.records.state.bytes > floor {
                self.remove_head(&name, &head)?;
                removed += 1;
            }
        }

        self.records.ledger.evictions.streams += removed;
        Ok(removed)
    }

    /// Shrinks the largest known stream: by its oldest messages, or without any by its keys.
    fn evict_largest(&mut self, owner: &AppAccount, floor: u64, budget: u64) -> Result<u64, Error> {
        let found = self.search(owner)?;
        let Some(used) = self.records.ledger.account(owner) else {
            return Ok(0);
        };
        for (name, head) in &found {
            used.note_stream(name, charge(name, head));
        }

        let Some(LargeStream { name, .. }) = used.largest_stream().cloned() else {
            return Ok(0);
        };
        let Some(mut head) = get::<Head>(&self.records.table, &name)? else {
            return Ok(0);
        };

        let mut removed = 0;
        if head.count > 0 {
            while head.count > 0 && removed < budget && self.records.state.bytes > floor {
                removed += self.trim(&mut head, NOTHING, 1)?;
            }
            self.records.ledger.evictions.messages += removed;
        } else {
            removed = self.forget_keys(&mut head, floor, budget)?;
            self.records.ledger.evictions.keys += removed;
        }

        self.save(&name, &mut head)?;
        Ok(removed)
    }

    /// Removes up to `count_max` idempotency keys, until the store has shrunk to `floor`. A
    /// repeated push is then stored again, so the stream goes on after a gap.
    pub(super) fn forget_keys(
        &mut self,
        head: &mut Head,
        floor: u64,
        count_max: u64,
    ) -> Result<u64, Error> {
        let first = idempotency_key(head.number, "");
        let last = idempotency_key(head.number + 1, "");

        let mut removed = 0;
        while removed < count_max && self.records.state.bytes > floor {
            let found = between(&self.records.table, &first, &last)?
                .next()
                .transpose()?;
            let found = found.map(|(record, value)| {
                (record.value().to_vec(), decode::<KeyRecord>(value.value()))
            });
            let Some((record, key)) = found.filter(|(record, _)| record.starts_with(&first)) else {
                head.extra.key_bytes = 0;
                break;
            };

            let bytes_before = self.records.state.bytes;
            self.records.remove(&due_key(key?.expires_ms, &record))?;
            self.records.remove(&record)?;
            let freed = bytes_before - self.records.state.bytes;
            head.extra.key_bytes = head.extra.key_bytes.saturating_sub(freed);

            // No file has this era, so the next access moves the head.
            head.era = u64::MAX;
            removed += 1;
        }
        Ok(removed)
    }

    /// Removes a stream without messages.
    pub(super) fn remove_head(&mut self, name: &[u8], head: &Head) -> Result<(), Error> {
        self.records.remove(&due_key(head.due_ms, name))?;
        self.records.remove(name)
    }
}
