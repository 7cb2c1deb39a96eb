//! Requests that register, remove and resume webhooks.
//!
//! A set-up that runs twice must not double the events of a receiver. So the leader refuses a
//! webhook whose name is taken, or whose URL gets some of its events already. Two names say that
//! the second is intended.

use std::sync::Arc;

use axum::http::Uri;
use switchboard_api::{FeedRequest, webhook_is_over};
use switchboard_directory::{Command, Directory, Outcome, Revision, Webhook, WebhookCommand};
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused, Failure};

use super::Requests;

impl Requests {
    /// Registers a webhook, unless it repeats another one.
    pub(super) async fn put_webhook(
        &self,
        mut webhook: Webhook,
        offline_after_ms: u32,
        name: Option<Arc<str>>,
    ) -> Result<Answer, Failure> {
        // The tick is applied after all earlier registrations, also those that lost their caller.
        let _turn = self.webhook_lock.lock().await;
        self.proposals.propose(Command::tick()).await?;
        if let Some(why) = conflict(&self.state.read(), &webhook, name.as_deref()) {
            let kind = ChangeRefusal::Conflict;
            return Ok(Answer::Changed(Err(ChangeRefused { kind, why })));
        }

        if let Some(sealed) = self.webhook_secrets.sealed(&webhook.secret) {
            webhook.secret = sealed;
        }
        self.seal_url(&mut webhook.url);

        // The oldest format that fits needs no upgrade of the other nodes.
        let command = match (name, offline_after_ms) {
            (None, 0) => Command::PutWebhook(webhook),
            (None, _) => Command::PutPatientWebhook {
                webhook,
                offline_after_ms,
            },
            (Some(name), _) => Command::Webhook(WebhookCommand::PutNamed {
                webhook,
                offline_after_ms,
                name,
            }),
        };
        match self.proposals.propose(command).await? {
            (_, Outcome::WebhookPut(id)) => Ok(Answer::WebhookPut(id)),
            (_, other) => {
                unreachable!("registering a webhook has an outcome of its own, not {other:?}")
            }
        }
    }

    pub(super) async fn remove_webhook(&self, id: Revision) -> Result<Answer, Failure> {
        let command = Command::RemoveWebhook { id };
        match self.proposals.propose(command).await? {
            (revision, Outcome::WebhookRemoved(existed)) => {
                Ok(Answer::WebhookRemoved(existed, revision))
            }
            (_, other) => {
                unreachable!("removing a webhook has an outcome of its own, not {other:?}")
            }
        }
    }

    /// Ends the pause of the webhooks of a restored cluster, if there is one.
    pub(super) async fn resume_webhooks(&self) -> Result<Answer, Failure> {
        self.confirm_leadership().await?;
        if !self.state.read().has_paused_webhooks() {
            return Ok(Answer::Changed(Ok(self.state.read().revision())));
        }

        let command = Command::Webhook(WebhookCommand::Resume);
        let (revision, _) = self.proposals.propose(command).await?;
        Ok(Answer::Changed(Ok(revision)))
    }
}

/// Reason why a new webhook would repeat a registered one.
fn conflict(directory: &Directory, new: &Webhook, name: Option<&str>) -> Option<String> {
    // The directory answers a repeated request with the webhook of its first copy.
    if directory
        .webhooks()
        .any(|(_, known)| known.webhook.key == new.key)
    {
        return None;
    }

    if let Some(name) = name
        && let Some(id) = directory.webhook_named(new.app(), name)
    {
        return Some(format!("the webhook {name} exists already, as w-{id}"));
    }

    let (id, _) = directory.webhooks().find(|(id, known)| {
        let has_two_names = name.is_some() && directory.webhook_name(*id).is_some();
        !has_two_names && !webhook_is_over(&known.report) && doubles(&known.webhook, new)
    })?;
    Some(format!(
        "a webhook for this URL exists already, and w-{id} would post the same events; remove it, \
         or give both webhooks a name"
    ))
}

/// Whether two webhooks can post the same event to the same receiver.
fn doubles(one: &Webhook, other: &Webhook) -> bool {
    one.app() == other.app()
        && receiver(&one.url) == receiver(&other.url)
        && share_a_type(&one.types, &other.types)
        && share_a_user(one, other)
}

/// URL without its credentials, in one spelling.
fn receiver(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let scheme = uri.scheme_str()?;
    let host = uri.host()?.to_ascii_lowercase();
    let port = uri
        .port_u16()
        .unwrap_or(if scheme == "https" { 443 } else { 80 });
    let query = uri.query().unwrap_or_default();
    Some(format!("{scheme}://{host}:{port}{}?{query}", uri.path()))
}

fn share_a_type(one: &[Arc<str>], other: &[Arc<str>]) -> bool {
    let is_default = |name: &Arc<str>| FeedRequest::is_default_type(name);
    match (one, other) {
        ([], []) => true,
        ([], named) | (named, []) => named.iter().any(is_default),
        _ => one.iter().any(|name| other.contains(name)),
    }
}

fn share_a_user(one: &Webhook, other: &Webhook) -> bool {
    let prefix = |webhook: &Webhook| webhook.prefix.clone().unwrap_or_default();
    let [one_prefix, other_prefix] = [one, other].map(prefix);

    match (&one.user, &other.user) {
        (Some(user), Some(other_user)) => user == other_user,
        (Some(user), None) => user.starts_with(&*other_prefix),
        (None, Some(user)) => user.starts_with(&*one_prefix),
        (None, None) => {
            one_prefix.starts_with(&*other_prefix) || other_prefix.starts_with(&*one_prefix)
        }
    }
}
