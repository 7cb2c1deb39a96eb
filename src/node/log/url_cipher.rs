//! Encryption of the credentials in stored URLs with the cluster secret. The log, snapshots and
//! backups hold the encrypted form; gateways get the plain one over their encrypted watches.

use std::sync::Arc;

use switchboard_directory::Session;
use switchboard_directory::limits::TEXT_BYTES_MAX;
use switchboard_runtime::net::http::{open_url, seal_url};
use switchboard_runtime::secrets::ClusterSecrets;

/// Cipher for URLs. Does nothing without a cluster secret.
#[derive(Debug, Clone, Default)]
pub(crate) struct UrlCipher(pub(crate) Option<Arc<ClusterSecrets>>);

impl UrlCipher {
    /// URL to store in place of this one, if any. It needs a state of format 8.
    pub(crate) fn sealed(&self, url: &str) -> Option<Arc<str>> {
        seal_url(self.0.as_deref()?, url)
            .filter(|sealed| sealed.len() <= TEXT_BYTES_MAX)
            .map(Into::into)
    }

    /// URL with plain credentials. Those that no secret decrypts stay, and fail every request.
    pub(crate) fn plain(&self, url: &Arc<str>) -> Arc<str> {
        open_url(self.0.as_deref(), url).map_or_else(|| Arc::clone(url), Into::into)
    }

    /// Session with a plain `deliver_url`.
    pub(crate) fn plain_session(&self, session: &Arc<Session>) -> Arc<Session> {
        let mut session = Arc::clone(session);
        if let Some(stored) = &session.addresses.deliver_url {
            let url = self.plain(stored);
            Arc::make_mut(&mut session).addresses.deliver_url = Some(url);
        }
        session
    }
}
