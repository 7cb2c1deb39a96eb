//! Webhooks: URLs that get changes as HTTP requests, with their filters and progress. The directory
//! only stores them. The leader sends the requests and reports its progress from time to time, so
//! that the next leader continues from there and repeats little.
//!
//! A webhook may refuse the changes of one user for long while it accepts those of all others. So a
//! report has a common position for all users, and the few users who are behind it.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::FORMAT_15;
use super::ids::Revision;
use super::limits::{
    DEAD_LETTER_BYTES_MAX, DEAD_LETTERS_MAX, OFFLINE_AFTER_MS_MAX, TEXT_BYTES_MAX,
    WEBHOOK_BEHIND_MAX, WEBHOOK_SECRET_BYTES_MAX, WEBHOOK_TYPES_MAX, WEBHOOKS_MAX, is_name,
    is_user,
};
use super::outcome::Outcome;
use super::scope;
use super::state::Directory;

/// Secret that signs requests. It is stored and never shown.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(Arc<str>);

impl Secret {
    /// Creates a secret from a text.
    pub fn new(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    /// Text of the secret, for signing.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Webhook as requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    /// Random key from the caller, so that a repeated request registers only one webhook.
    pub key: u64,
    /// URL that gets the requests.
    pub url: Arc<str>,
    /// Secret that signs the requests.
    pub secret: Secret,
    /// Only events of these types; empty: all. The directory does not know the types, which may
    /// differ between releases.
    pub types: Vec<Arc<str>>,
    /// Only events of this user.
    pub user: Option<Arc<str>>,
    /// Only events of users whose id starts with this prefix. The scope of an app alone selects
    /// all events of the app.
    pub prefix: Option<Arc<str>>,
}

impl Webhook {
    /// App of the webhook; `None` for the default app.
    pub fn app(&self) -> Option<&str> {
        scope::app_of(self.user.as_ref().or(self.prefix.as_ref())?)
    }

    fn is_within_limits(&self, is_user: impl Fn(&str) -> bool) -> bool {
        let secret = self.secret.reveal().len();
        let is_prefix = |prefix: &str| match scope::split(prefix) {
            (app, _) if app != self.app() => false,
            (Some(_), "") => true,
            _ => is_user(prefix),
        };

        (1..=TEXT_BYTES_MAX).contains(&self.url.len())
            && (1..=WEBHOOK_SECRET_BYTES_MAX).contains(&secret)
            && self.types.len() <= WEBHOOK_TYPES_MAX
            && self.types.iter().all(|name| is_name(name))
            && self.user.as_deref().is_none_or(&is_user)
            && self.prefix.as_deref().is_none_or(is_prefix)
    }
}

/// Position in the feed of changes, right before line `n` of a revision. Lines are numbered within
/// each revision.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct FeedPlace {
    /// Revision of the next line.
    pub revision: Revision,
    /// Number of the next line within the revision.
    pub n: u32,
}

impl FeedPlace {
    /// Position after line `n` of a revision, or after the whole revision.
    pub fn after((revision, n): (Revision, Option<u32>)) -> Self {
        match n.and_then(|n| n.checked_add(1)) {
            Some(n) => Self { revision, n },
            None => Self {
                revision: revision + 1,
                n: 0,
            },
        }
    }

    /// Mark of the line before this position, or of the whole revision before it.
    pub fn mark(self) -> (Revision, Option<u32>) {
        match self.n.checked_sub(1) {
            Some(n) => (self.revision, Some(n)),
            None => (self.revision.saturating_sub(1), None),
        }
    }
}

/// Progress of a webhook.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookReport {
    /// Every change before this position was delivered or is a dead letter, except for the users in
    /// `behind`.
    pub next: FeedPlace,
    /// Users behind `next`, each with their own position. `None` stands for changes without a user.
    pub behind: Vec<(Option<Arc<str>>, FeedPlace)>,
    /// Number of delivered changes.
    pub delivered: u64,
    /// Number of dead letters.
    pub dead: u64,
    /// Current failure, if any.
    pub failing: Option<Failing>,
}

/// Failure of a webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failing {
    /// Start of the failure by the wall clock of the leader, in ms since 1970. For display only.
    pub since_ms: u64,
    /// Result of the latest attempt.
    pub error: Arc<str>,
}

/// Change that a webhook refused until its deadline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// Number of the letter within the webhook, from 1.
    pub number: u64,
    /// Time at which the change was given up, by the wall clock of the leader, in ms since 1970.
    pub at_ms: u64,
    /// Number of attempts.
    pub attempts: u32,
    /// Result of the last attempt.
    pub error: Arc<str>,
    /// Change as it was sent: a JSON object.
    pub event: Arc<str>,
}

impl DeadLetter {
    /// Size that counts towards [`DEAD_LETTER_BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        self.error.len() + self.event.len()
    }
}

/// Drops the oldest letters beyond the limits.
pub fn trim_letters(letters: &mut Vec<DeadLetter>) {
    let mut bytes = 0;
    let mut kept = 0;
    for letter in letters.iter().rev().take(DEAD_LETTERS_MAX) {
        bytes += letter.bytes();
        if bytes > DEAD_LETTER_BYTES_MAX {
            break;
        }
        kept += 1;
    }

    letters.drain(..letters.len() - kept);
}

/// Registered webhook with its progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registered {
    /// Webhook as requested.
    pub webhook: Webhook,
    /// Latest report.
    pub report: WebhookReport,
    /// Newest dead letters, in order.
    pub letters: Vec<DeadLetter>,
}

/// Reason why a webhook was not registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum WebhookRefused {
    /// The maximum number of webhooks is registered.
    #[error(
        "64 webhooks of this app, or 256 of all apps, are registered already; remove one first"
    )]
    TooMany,
    /// The entry has a second new webhook, which the proposer must prevent. Safe to propose again.
    #[error("two webhooks can't be registered by one log entry")]
    NotAlone,
    /// A field is outside its limits.
    #[error(
        "the URL has 1 to 4,096 bytes, the secret 1 to 256, each type 1 to 128, and a user or prefix 1 to 255"
    )]
    Invalid,
}

/// Change of webhooks that needs format 15.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookCommand {
    /// Registers a webhook with a name that no other one of its app has.
    PutNamed {
        /// Webhook to register.
        webhook: Webhook,
        /// Time that a user has to stay offline, in ms.
        offline_after_ms: u32,
        /// Name of the webhook.
        name: Arc<str>,
    },
    /// Ends the pause of the webhooks of a restored cluster.
    Resume,
}

impl Directory {
    pub(super) fn change_webhooks(&mut self, command: &WebhookCommand) -> Outcome {
        match command {
            WebhookCommand::PutNamed {
                webhook,
                offline_after_ms,
                name,
            } => Outcome::WebhookPut(self.put_named_webhook(webhook, *offline_after_ms, name)),
            WebhookCommand::Resume => {
                self.webhooks_paused_at = 0;
                Outcome::WebhooksResumed
            }
        }
    }

    fn put_named_webhook(
        &mut self,
        webhook: &Webhook,
        offline_after_ms: u32,
        name: &Arc<str>,
    ) -> Result<Revision, WebhookRefused> {
        let owner = self.webhook_named(webhook.app(), name);
        let is_taken = owner.is_some_and(|id| self.webhooks[&id].webhook.key != webhook.key);
        if is_taken || !is_name(name) {
            return Err(WebhookRefused::Invalid);
        }

        let known = self.webhooks.len();
        let id = self.put_delayed_webhook(webhook, offline_after_ms)?;
        if self.webhooks.len() > known {
            self.webhook_names.insert(id, Arc::clone(name));
        }
        Ok(id)
    }

    /// Name of a webhook, if it has one.
    pub fn webhook_name(&self, id: Revision) -> Option<&Arc<str>> {
        self.webhook_names.get(&id)
    }

    /// Number of the webhook of an app with this name.
    pub fn webhook_named(&self, app: Option<&str>, name: &str) -> Option<Revision> {
        let is_meant = |(id, known): &(&Revision, &Arc<str>)| {
            ***known == *name && self.webhook(**id).is_some_and(|it| it.webhook.app() == app)
        };
        self.webhook_names.iter().find(is_meant).map(|(id, _)| *id)
    }

    /// Pauses all webhooks that a new cluster has inherited. It may be a copy for a test, whose
    /// events must not reach the receivers of the original.
    pub(super) fn pause_webhooks(&mut self) {
        if !self.webhooks.is_empty() || self.apps.iter().any(|app| !app.webhooks.is_empty()) {
            self.raise_format(FORMAT_15);
            self.webhooks_paused_at = self.revision;
        }
    }

    /// Whether the webhooks from before a restore, and all webhooks of apps, are paused.
    pub fn has_paused_webhooks(&self) -> bool {
        self.webhooks_paused_at > 0
    }

    /// Whether the webhook with this number is paused.
    pub fn is_webhook_paused(&self, id: Revision) -> bool {
        id <= self.webhooks_paused_at
    }

    /// Registers a webhook for the changes after this revision, and returns its number.
    pub(super) fn put_webhook(&mut self, webhook: &Webhook) -> Result<Revision, WebhookRefused> {
        let has_app = webhook.app().is_none_or(|id| self.apps.get(id).is_some());
        if !webhook.is_within_limits(|name| self.is_user(name)) || !has_app {
            return Err(WebhookRefused::Invalid);
        }

        // A repeated request gets the webhook that its first copy has registered.
        for (id, known) in &self.webhooks {
            if known.webhook.key == webhook.key {
                return Ok(*id);
            }
        }

        let own = self
            .webhooks
            .values()
            .filter(|known| known.webhook.app() == webhook.app())
            .count();
        if !self.has_room(own, self.webhooks.len(), WEBHOOKS_MAX) {
            return Err(WebhookRefused::TooMany);
        }
        // The revision is the id of the webhook, so an entry can register only one.
        if self.webhooks.contains_key(&self.revision) {
            return Err(WebhookRefused::NotAlone);
        }

        let report = WebhookReport {
            next: FeedPlace::after((self.revision, None)),
            ..WebhookReport::default()
        };
        let registered = Registered {
            webhook: webhook.clone(),
            report,
            letters: Vec::new(),
        };
        self.webhooks.insert(self.revision, Arc::new(registered));
        Ok(self.revision)
    }

    /// Like [`Self::put_webhook`], with a delay of `user.offline` for users who may return in time.
    pub(super) fn put_delayed_webhook(
        &mut self,
        webhook: &Webhook,
        offline_after_ms: u32,
    ) -> Result<Revision, WebhookRefused> {
        let id = self.put_webhook(webhook)?;
        // An older id answers a repeated request, which changes nothing.
        if id == self.revision && offline_after_ms > 0 {
            self.offline_delays
                .insert(id, offline_after_ms.min(OFFLINE_AFTER_MS_MAX));
        }
        Ok(id)
    }

    /// Replaces the secret of a webhook. Returns whether the webhook exists and has the new one.
    pub(super) fn seal_webhook(&mut self, id: Revision, secret: &Secret) -> bool {
        if !(1..=WEBHOOK_SECRET_BYTES_MAX).contains(&secret.reveal().len()) {
            return false;
        }
        let Some(known) = self.webhooks.get_mut(&id) else {
            return false;
        };

        Arc::make_mut(known).webhook.secret = secret.clone();
        true
    }

    /// Removes a webhook, and returns whether it existed.
    pub(super) fn remove_webhook(&mut self, id: Revision) -> bool {
        self.offline_delays.remove(&id);
        self.webhook_names.remove(&id);
        self.webhooks.remove(&id).is_some()
    }

    /// Time that a user has to stay offline before the webhook gets `user.offline`, in ms.
    pub fn offline_after_ms(&self, webhook: Revision) -> u32 {
        self.offline_delays.get(&webhook).copied().unwrap_or(0)
    }

    /// Stores the progress and the new dead letters of a webhook, unless the report is older than
    /// the stored one. Returns whether it was stored.
    pub(super) fn report_webhook(
        &mut self,
        id: Revision,
        report: &WebhookReport,
        letters: &[DeadLetter],
    ) -> bool {
        let Some(known) = self.webhooks.get_mut(&id) else {
            return false;
        };

        let known = Arc::make_mut(known);
        record_report(&mut known.report, &mut known.letters, report, letters)
    }

    /// All webhooks, ordered by number.
    pub fn webhooks(&self) -> impl Iterator<Item = (Revision, &Arc<Registered>)> {
        self.webhooks.iter().map(|(id, known)| (*id, known))
    }

    /// A webhook.
    pub fn webhook(&self, id: Revision) -> Option<&Arc<Registered>> {
        self.webhooks.get(&id)
    }

    /// Checks that all webhooks could have been registered and reported.
    pub(super) fn check_webhooks(&self) -> Result<(), String> {
        let is_wrong = |(id, known): &(&Revision, &Arc<Registered>)| {
            let Registered {
                webhook,
                report,
                letters,
            } = &***known;
            **id > self.revision
                || !webhook.is_within_limits(is_stored_user)
                || !is_within_limits(report, letters)
        };

        for (id, name) in &self.webhook_names {
            let owner = self.webhook(*id).map(|known| known.webhook.app());
            if !is_name(name) || owner.and_then(|app| self.webhook_named(app, name)) != Some(*id) {
                return Err(format!("the name of webhook {id} is invalid or taken"));
            }
        }
        if self.webhooks_paused_at > self.revision {
            return Err(String::from("webhooks are paused in the future"));
        }

        match self.webhooks.iter().find(is_wrong) {
            Some((id, known)) => Err(format!("webhook {id} is invalid: {known:?}")),
            None if self.webhooks.len() > self.limit_of_all_apps(WEBHOOKS_MAX) => {
                Err(format!("there are {} webhooks", self.webhooks.len()))
            }
            None => Ok(()),
        }
    }
}

fn is_stored_user(name: &str) -> bool {
    scope::is_valid(name, is_user)
}

/// Replaces a report and adds the new letters, unless the report goes back or exceeds a limit.
pub(super) fn record_report(
    before: &mut WebhookReport,
    known: &mut Vec<DeadLetter>,
    report: &WebhookReport,
    letters: &[DeadLetter],
) -> bool {
    let goes_back = report.next < before.next
        || report.delivered < before.delivered
        || report.dead < before.dead;
    if goes_back || !is_within_limits(report, letters) {
        return false;
    }

    // A repeated report brings letters that are stored already.
    let new_letters = letters.iter().filter(|letter| letter.number > before.dead);
    known.extend(new_letters.cloned());
    trim_letters(known);
    *before = report.clone();
    true
}

/// Whether a report is within the limits that a leader keeps.
pub(super) fn is_within_limits(report: &WebhookReport, letters: &[DeadLetter]) -> bool {
    let error = report
        .failing
        .as_ref()
        .map_or(0, |failing| failing.error.len());

    report.behind.len() <= WEBHOOK_BEHIND_MAX
        && report
            .behind
            .iter()
            .filter_map(|(user, _)| user.as_ref())
            .all(|user| is_stored_user(user))
        && error <= TEXT_BYTES_MAX
        && letters.len() <= DEAD_LETTERS_MAX
        && letters.iter().map(DeadLetter::bytes).sum::<usize>() <= DEAD_LETTER_BYTES_MAX
        && letters.is_sorted_by(|one, next| one.number < next.number)
        && letters.last().is_none_or(|last| last.number <= report.dead)
}
