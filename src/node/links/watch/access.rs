//! Revocations, keys, apps and rules on a watch. The node remembers the copy that the watcher has,
//! and sends the difference to its own state. The copies share their memory with that state.

use std::io;
use std::sync::Arc;

use switchboard_directory::{
    ApiKey, ApiKeys, Apps, MemberRules, MessageRules, Revision, Revocation, RevokedUsers,
};
use switchboard_wire::frames::WatchMessage;
use switchboard_wire::watch::{
    AppChanges, KeyChange, KeyChanges, MemberRuleChanges, Revocations, RuleChanges,
};

use super::writer::WatchWriter;
use crate::app_secrets::AppSecrets;
use crate::log::replicated::ReplicatedDirectory;

/// Maximum changes in one frame. With the longest texts, they take at most a quarter of the largest
/// frame.
const REVOCATIONS_CHUNK: usize = 1024;
const KEYS_CHUNK: usize = 64;
const APPS_CHUNK: usize = 32;

/// Maximum changes of rules in one frame. One has all rules of an app, which take up to 1.7 MB.
const RULES_CHUNK: usize = 1;

/// Revocation that is over.
const NO_REVOCATION: Revocation = Revocation {
    issued_before_ms: 0,
    until_ms: 0,
};

/// Revocations, keys, apps and rules that a watcher has.
#[derive(Default)]
pub(super) struct SentAccess {
    has_begun: bool,
    revoked: RevokedUsers,
    keys: ApiKeys,
    /// `None` while the cluster never had an app.
    apps: Option<Apps>,
    rules: Arc<MessageRules>,
    member_rules: Arc<MemberRules>,
    has_paused_webhooks: bool,
}

impl SentAccess {
    /// Brings the watcher's copy up to the state.
    pub(super) async fn update(
        &mut self,
        state: &ReplicatedDirectory,
        secrets: &AppSecrets,
        to: &mut WatchWriter,
    ) -> io::Result<()> {
        // Keys and rules are read after apps and sent before them, so that an app that was made
        // again never meets those of its predecessor.
        let has_apps = state.read().has_had_apps();
        let apps = has_apps.then(|| secrets.plain_apps());
        let (revoked, keys, member_rules, rules, is_paused) = {
            let directory = state.read();
            (
                directory.revoked_users(),
                directory.api_keys(),
                Arc::clone(directory.member_rules()),
                Arc::clone(directory.message_rules()),
                has_apps && directory.has_paused_webhooks(),
            )
        };

        self.send_revocations(revoked, to).await?;
        self.send_keys(keys, to).await?;
        self.send_member_rules(member_rules, to).await?;
        self.send_rules(rules, to).await?;
        if is_paused != self.has_paused_webhooks {
            to.send(WatchMessage::WebhooksPaused(is_paused)).await?;
            self.has_paused_webhooks = is_paused;
        }
        self.send_apps(apps, to).await?;

        self.has_begun = true;
        Ok(())
    }

    async fn send_revocations(
        &mut self,
        revoked: RevokedUsers,
        to: &mut WatchWriter,
    ) -> io::Result<()> {
        let changes = revoked.changes_since(&self.revoked);
        let changes = changes
            .map(|(user, revocation)| (Arc::clone(user), revocation.unwrap_or(NO_REVOCATION)));

        let message = |anew, _, users| WatchMessage::Revocations(Revocations { anew, users });
        send_chunks(
            changes.collect(),
            REVOCATIONS_CHUNK,
            !self.has_begun,
            message,
            to,
        )
        .await?;
        self.revoked = revoked;
        Ok(())
    }

    async fn send_keys(&mut self, keys: ApiKeys, to: &mut WatchWriter) -> io::Result<()> {
        let change = |(name, key): (&Arc<str>, Option<&Arc<ApiKey>>)| match key {
            Some(key) => KeyChange::Put(Arc::clone(key)),
            None => KeyChange::Removed(Arc::clone(name)),
        };
        let changes = keys.changes_since(&self.keys).map(change).collect();

        let message = |anew, more, changes| {
            WatchMessage::Keys(KeyChanges {
                anew,
                more,
                changes,
            })
        };
        send_chunks(changes, KEYS_CHUNK, !self.has_begun, message, to).await?;
        self.keys = keys;
        Ok(())
    }

    async fn send_member_rules(
        &mut self,
        rules: Arc<MemberRules>,
        to: &mut WatchWriter,
    ) -> io::Result<()> {
        if self.has_begun && Arc::ptr_eq(&rules, &self.member_rules) {
            return Ok(());
        }

        let changes = rules.changes_since(&self.member_rules);
        let message = |anew, more, changes| {
            WatchMessage::MemberRules(MemberRuleChanges {
                anew,
                more,
                changes,
            })
        };
        send_chunks(changes, RULES_CHUNK, !self.has_begun, message, to).await?;
        self.member_rules = rules;
        Ok(())
    }

    async fn send_rules(
        &mut self,
        rules: Arc<MessageRules>,
        to: &mut WatchWriter,
    ) -> io::Result<()> {
        let message = |anew, more, changes| {
            WatchMessage::Rules(RuleChanges {
                anew,
                more,
                changes,
            })
        };

        send_chunks(
            rules.changes_since(&self.rules),
            RULES_CHUNK,
            !self.has_begun,
            message,
            to,
        )
        .await?;
        self.rules = rules;
        Ok(())
    }

    async fn send_apps(
        &mut self,
        apps: Option<(Apps, Revision)>,
        to: &mut WatchWriter,
    ) -> io::Result<()> {
        let anew = !self.has_begun || (self.apps.is_none() && apps.is_some());
        let (apps, revision) = apps.unzip();
        let former = std::mem::replace(&mut self.apps, apps).unwrap_or_default();
        let changes = self
            .apps
            .as_ref()
            .map(|apps| apps.changes_since(&former))
            .unwrap_or_default();

        let revision = revision.unwrap_or(0);
        let message = |anew, more, changes| {
            WatchMessage::Apps(AppChanges {
                anew,
                more,
                revision,
                changes,
            })
        };
        send_chunks(changes, APPS_CHUNK, anew, message, to).await
    }
}

/// Sends changes in frames of at most `chunk`, and at least one frame if the list begins `anew`.
/// `message` gets whether a frame begins the list, and whether more frames follow.
async fn send_chunks<T>(
    changes: Vec<T>,
    chunk: usize,
    mut anew: bool,
    message: impl Fn(bool, bool, Vec<T>) -> WatchMessage,
    to: &mut WatchWriter,
) -> io::Result<()> {
    let mut changes = changes.into_iter();
    while anew || changes.len() > 0 {
        let part = changes.by_ref().take(chunk).collect();
        to.send(message(anew, changes.len() > 0, part)).await?;
        anew = false;
    }
    Ok(())
}
