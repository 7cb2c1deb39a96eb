//! Encryption of the secrets of apps with the cluster secret. The log, snapshots and backups hold
//! the encrypted form; gateways get the plain one over their encrypted watches.

use std::sync::Arc;

use switchboard_directory::{App, AppChange, Apps, Revision, Secret};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::secrets::{ClusterSecrets, is_sealed};

use crate::log::replicated::ReplicatedDirectory;

/// Purpose of the derived encryption keys. A change makes all encrypted secrets unreadable.
pub(crate) const PURPOSE: &str = "app secrets";

/// Cipher for the secrets of apps. Does nothing without a cluster secret.
#[derive(Debug)]
pub(crate) struct AppSecrets {
    cluster: Option<Arc<ClusterSecrets>>,
    state: Arc<ReplicatedDirectory>,
    cache: Lock<AppCache>,
}

/// Apps as stored, and the same apps with plain secrets.
#[derive(Debug, Default)]
struct AppCache {
    stored: Apps,
    plain: Apps,
}

impl AppSecrets {
    pub(crate) fn new(
        cluster: Option<Arc<ClusterSecrets>>,
        state: Arc<ReplicatedDirectory>,
    ) -> Self {
        Self {
            cluster,
            state,
            cache: Lock::default(),
        }
    }

    /// Current apps with plain secrets, and their revision. A secret that no cluster secret
    /// decrypts stays encrypted, and signs nothing.
    pub(crate) fn plain_apps(&self) -> (Apps, Revision) {
        let AppCache { stored, plain } = &mut *self.cache.lock();
        let (apps, revision) = {
            let directory = self.state.read();
            (directory.apps().clone(), directory.revision())
        };
        let Some(cluster) = &self.cluster else {
            return (apps, revision);
        };

        let open = |text: &str| cluster.open(PURPOSE, text).map(|opened| opened.text);
        let changes = apps.changes_since(stored);
        *stored = apps;

        for mut change in changes {
            if let AppChange::Put(app) = &mut change {
                *app = with_secrets(app, open, |url| Some(self.state.urls().plain(url)));
                if is_sealed(app.secret.reveal()) {
                    // A difference makes the next call try again: the cluster secret may be there
                    // then.
                    stored.change(AppChange::Put(Arc::new(App {
                        version: 0,
                        ..App::clone(app)
                    })));
                }
            }
            plain.change(change);
        }
        (plain.clone(), revision)
    }

    /// App to store in place of this one: encrypted with the cluster secret that is in use.
    pub(crate) fn sealed(&self, app: &App) -> Arc<App> {
        let seal = |text: &str| {
            let cluster = self.cluster.as_ref()?;
            if !is_sealed(text) {
                return Some(cluster.seal(PURPOSE, text));
            }

            let outdated = cluster
                .open(PURPOSE, text)
                .filter(|opened| !opened.is_current)?;
            Some(cluster.seal(PURPOSE, &outdated.text))
        };
        with_secrets(app, seal, |url| self.state.urls().sealed(url))
    }
}

/// Copy of an app with the secrets and URLs that the functions return.
fn with_secrets(
    app: &App,
    replace: impl Fn(&str) -> Option<String>,
    replace_url: impl Fn(&Arc<str>) -> Option<Arc<str>>,
) -> Arc<App> {
    let mut app = app.clone();
    for webhook in &mut app.webhooks {
        if let Some(url) = replace_url(&webhook.url) {
            webhook.url = url;
        }
    }

    let previous = app.previous_secret.iter_mut().map(|(secret, _)| secret);
    for secret in previous.chain([&mut app.secret]) {
        if let Some(text) = replace(secret.reveal()) {
            *secret = Secret::new(text);
        }
    }
    Arc::new(app)
}
