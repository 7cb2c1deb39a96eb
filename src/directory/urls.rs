//! Stored URLs to which the cluster sends requests. The leader encrypts their credentials.

use std::sync::Arc;

use super::command::UrlOwner;
use super::limits::TEXT_BYTES_MAX;
use super::state::Directory;

impl Directory {
    /// URLs of webhooks and of custom gateways. Those of apps change with their app.
    pub fn urls(&self) -> impl Iterator<Item = (UrlOwner, &Arc<str>)> {
        let webhooks = self
            .webhooks()
            .map(|(id, known)| (UrlOwner::Webhook(id), &known.webhook.url));
        let sessions = self.sessions.iter().filter_map(|(epoch, alive)| {
            let url = alive.session.addresses.deliver_url.as_ref()?;
            Some((UrlOwner::Session(*epoch), url))
        });
        webhooks.chain(sessions)
    }

    /// Replaces a URL. Returns whether its owner exists and has the new one.
    pub(super) fn seal_url(&mut self, of: UrlOwner, url: &Arc<str>) -> bool {
        if !(1..=TEXT_BYTES_MAX).contains(&url.len()) {
            return false;
        }

        let stored = match of {
            UrlOwner::Webhook(id) => self
                .webhooks
                .get_mut(&id)
                .map(|known| &mut Arc::make_mut(known).webhook.url),
            UrlOwner::Session(epoch) => {
                let session = self
                    .sessions
                    .get_mut(&epoch)
                    .map(|alive| &mut Arc::make_mut(alive).session);
                session.and_then(|session| Arc::make_mut(session).addresses.deliver_url.as_mut())
            }
        };
        let Some(stored) = stored else {
            return false;
        };

        *stored = Arc::clone(url);
        true
    }
}
