//! Room that each app and account takes. The ledger is a sum over the heads, and only in memory.
//!
//! An *account* is a pair of a rule and a service key. A stream counts for the account of its
//! latest message. The *idle* streams of an app, which hold nothing but a head, form an account of
//! their own. Apps go by the [`app_part`] of their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redb::{Error, ReadableTable};
use switchboard_wire::stored::sender_of;
use switchboard_wire::survey::app_part;

use super::eviction::Evictions;
use super::records::{HEAD, Head, Raw, decode, heads, stream_key};
use super::review::{ConfirmedRules, Review};

/// Bytes of a message's record beside the body.
pub(super) const MESSAGE_BYTES: u64 = 60;

/// Bytes of a head and of its due key beside the name.
const HEAD_BYTES: u64 = 110;

/// Bytes of the confirmations in the head of an inbox.
const INBOX_BYTES: u64 = 20;

/// Bytes of a timer beside the name.
const TIMER_BYTES: u64 = 44;

/// Bytes of an idempotency key and of its due key beside the id and the name of the stream.
const KEY_BYTES: u64 = 96;

/// Large streams that an account remembers. A list of all would grow with the number of streams.
const LARGE_STREAMS: usize = 4;

/// Account within an app; `None` for its idle streams.
pub(super) type Account = Option<u32>;

/// Account with its app.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AppAccount {
    pub(super) app: Arc<str>,
    pub(super) account: Account,
}

impl AppAccount {
    pub(super) fn new(app: &Arc<str>, account: Account) -> Self {
        Self {
            app: Arc::clone(app),
            account,
        }
    }
}

/// Account of a stream.
pub(super) fn account_of(head: &Head) -> Account {
    (head.count > 0 || head.extra.key_bytes > 0).then_some(head.extra.account)
}

/// Room of an idle stream with this head key.
pub(super) fn head_charge(name: &[u8]) -> u64 {
    2 * name.len() as u64 + HEAD_BYTES
}

/// Room of an idempotency key.
pub(super) fn key_charge(stream: &str, id: &str) -> u64 {
    (stream.len() + 2 * id.len()) as u64 + KEY_BYTES
}

/// Room of a stream with all its records, exact up to a few bytes for each.
pub(super) fn charge(name: &[u8], head: &Head) -> u64 {
    let of_inbox = match head.marks.inbox {
        Some(inbox) if inbox.due_ms.is_some() => INBOX_BYTES + TIMER_BYTES + name.len() as u64,
        Some(_) => INBOX_BYTES,
        None => 0,
    };
    head_charge(name) + head.bytes + head.count * MESSAGE_BYTES + head.extra.key_bytes + of_inbox
}

/// Start of the keys of an app's streams.
pub(super) fn prefix_of(app: &str) -> String {
    if app.is_empty() {
        String::new()
    } else {
        format!("{app}:")
    }
}

/// Candidate for eviction, ordered by its room.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LargeStream {
    pub(super) bytes: u64,
    /// Key of its head.
    pub(super) name: Vec<u8>,
}

/// Room of an account.
#[derive(Debug, Default)]
pub(super) struct AccountUsage {
    pub(super) bytes: u64,
    streams: u64,
    /// Sum of the numbers of the streams.
    numbers: u128,
    /// Largest streams that were written or seen lately.
    large: Vec<LargeStream>,
    /// Head key at which the search for streams to evict goes on.
    pub(super) search_cursor: Vec<u8>,
}

impl AccountUsage {
    /// Notes the charge of a stream of this account.
    pub(super) fn note_stream(&mut self, name: &[u8], charge: u64) {
        let stream = || LargeStream {
            bytes: charge,
            name: name.to_vec(),
        };

        if let Some(known) = self.large.iter_mut().find(|known| known.name == name) {
            known.bytes = charge;
        } else if self.large.len() < LARGE_STREAMS {
            self.large.push(stream());
        } else if let Some(smallest) = self.large.iter_mut().min()
            && smallest.bytes < charge
        {
            *smallest = stream();
        }
    }

    /// Largest stream that is known.
    pub(super) fn largest_stream(&self) -> Option<&LargeStream> {
        self.large.iter().max()
    }

    /// Mean of the numbers of the streams. Numbers grow with time, so it divides old from young.
    pub(super) fn mean_number(&self) -> u64 {
        (self.numbers / u128::from(self.streams.max(1))) as u64
    }
}

/// Room of a service key within an app.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SenderUsage {
    pub(super) bytes: u64,
    pub(super) largest: AccountSize,
}

/// Account of a sender, ordered by its room.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AccountSize {
    pub(super) bytes: u64,
    pub(super) account: u32,
}

/// Room of an app.
#[derive(Debug)]
pub(super) struct AppUsage {
    pub(super) app: Arc<str>,
    pub(super) bytes: u64,
    accounts: BTreeMap<Account, AccountUsage>,
}

impl AppUsage {
    pub(super) fn bytes_of(&self, account: Account) -> u64 {
        self.accounts.get(&account).map_or(0, |used| used.bytes)
    }

    pub(super) fn largest_account(&self) -> (Account, &AccountUsage) {
        let largest = self.accounts.iter().max_by_key(|(_, used)| used.bytes);
        largest
            .map(|(account, used)| (*account, used))
            .expect("an app in the ledger has a stream")
    }

    /// Room of each sender with all its accounts, by [`sender_of`].
    pub(super) fn senders(&self) -> BTreeMap<u32, SenderUsage> {
        let mut senders = BTreeMap::<u32, SenderUsage>::new();
        for (account, used) in &self.accounts {
            let Some(account) = *account else { continue };

            let sender = senders.entry(sender_of(account)).or_default();
            sender.bytes += used.bytes;
            sender.largest = sender.largest.max(AccountSize {
                bytes: used.bytes,
                account,
            });
        }
        senders
    }

    /// Replaces a head. The new one comes first, so an account with one stream keeps its state.
    fn replace(&mut self, name: &[u8], former: Option<&Head>, new: Option<&Head>) {
        if let Some(head) = new {
            let used = self.accounts.entry(account_of(head)).or_default();
            let charge = charge(name, head);
            self.bytes += charge;
            used.bytes += charge;
            used.streams += 1;
            used.numbers += u128::from(head.number);
            used.note_stream(name, charge);
        }

        let Some(head) = former else { return };
        let account = account_of(head);
        let charge = charge(name, head);
        let used = self
            .accounts
            .get_mut(&account)
            .expect("the ledger has counted every head");
        self.bytes -= charge;
        used.bytes -= charge;
        used.streams -= 1;
        used.numbers -= u128::from(head.number);

        if used.streams == 0 {
            self.accounts.remove(&account);
        } else if new.map(account_of) != Some(account) {
            used.large.retain(|known| known.name != name);
        }
    }
}

/// Apps in the order of a size. Those of size 0 are left out.
#[derive(Debug, Default)]
struct Ranking(BTreeSet<(u64, Arc<str>)>);

impl Ranking {
    fn change(&mut self, app: &Arc<str>, former: u64, new: u64) {
        if former != new {
            self.0.remove(&(former, Arc::clone(app)));
            if new > 0 {
                self.0.insert((new, Arc::clone(app)));
            }
        }
    }

    fn largest(&self) -> Option<&Arc<str>> {
        self.0.last().map(|(_, app)| app)
    }
}

/// Room of all apps, and the removals that are due for other reasons than age.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    apps: BTreeMap<Arc<str>, AppUsage>,
    by_bytes: Ranking,
    by_idle_bytes: Ranking,
    /// Room of all idle streams.
    pub(super) idle_bytes: u64,
    /// Largest stamp of a head.
    pub(super) stamp: u64,
    pub(super) evictions: Evictions,
    pub(super) review: Review,
}

impl Ledger {
    /// Sums up a file.
    pub(super) fn of(table: &impl ReadableTable<Raw, Raw>) -> Result<Self, Error> {
        let mut ledger = Self::default();
        for found in heads(table, "", &[])? {
            let (name, head) = found?;
            ledger.replace_head(&name, None, Some(&head));
        }
        Ok(ledger)
    }

    /// Notes the change of a record of any kind.
    pub(super) fn replace(
        &mut self,
        key: &[u8],
        former: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<(), Error> {
        if key.starts_with(&[HEAD]) {
            let former = former.map(decode::<Head>).transpose()?;
            let new = new.map(decode::<Head>).transpose()?;
            self.replace_head(key, former.as_ref(), new.as_ref());
        }
        Ok(())
    }

    fn replace_head(&mut self, name: &[u8], former: Option<&Head>, new: Option<&Head>) {
        let part = app_part(stream_key(name));
        let app = self
            .apps
            .get(part)
            .map_or_else(|| part.into(), |used| Arc::clone(&used.app));
        let empty = || AppUsage {
            app: Arc::clone(&app),
            bytes: 0,
            accounts: BTreeMap::new(),
        };
        let used = self.apps.entry(Arc::clone(&app)).or_insert_with(empty);

        let bytes = used.bytes;
        let idle_bytes = used.bytes_of(None);
        used.replace(name, former, new);

        self.by_bytes.change(&app, bytes, used.bytes);
        self.by_idle_bytes
            .change(&app, idle_bytes, used.bytes_of(None));
        self.idle_bytes = self.idle_bytes + used.bytes_of(None) - idle_bytes;
        self.stamp = self.stamp.max(new.map_or(0, |head| head.extra.stamp));

        if used.accounts.is_empty() {
            self.apps.remove(part);
        }
    }

    /// Takes the current rules, and plans the removals that they call for.
    pub(super) fn follow(&mut self, rules: Option<ConfirmedRules>) {
        self.review.follow(rules, &self.apps, self.stamp);
    }

    /// Forgets the removals that are due. Only the leader plans them, and only on its own commits.
    pub(super) fn forget_plans(&mut self) {
        self.review = Review::default();
        self.evictions.forget_debts();
    }

    pub(super) fn app(&self, app: &str) -> Option<&AppUsage> {
        self.apps.get(app)
    }

    pub(super) fn apps(&self) -> impl Iterator<Item = &AppUsage> {
        self.apps.values()
    }

    pub(super) fn largest_app(&self) -> Option<&AppUsage> {
        self.app(self.by_bytes.largest()?)
    }

    /// Largest account of idle streams.
    pub(super) fn most_idle(&self) -> Option<AppAccount> {
        self.by_idle_bytes
            .largest()
            .map(|app| AppAccount::new(app, None))
    }

    pub(super) fn account(&mut self, owner: &AppAccount) -> Option<&mut AccountUsage> {
        self.apps
            .get_mut(&owner.app)?
            .accounts
            .get_mut(&owner.account)
    }
}
