//! Means to identify clients: tokens or an authorization service, and the apps that they name.

use std::sync::Arc;

use switchboard_api::telemetry;
use switchboard_directory::App;
use switchboard_directory::limits::{DEFAULT_APP, is_app_id};
use switchboard_push::view::View;
use tokio_util::sync::CancellationToken;

use crate::metrics::GatewayMetrics;
use crate::replica::Replica;
use crate::settings::Settings;
use crate::tokens::Verifier;
use crate::upstream::{AdmissionError, AuthService};

/// Tokens contain their time of issue in whole seconds. A token from the second of the revocation
/// counts as newer.
const SECOND_MS: u64 = 1000;

/// Whether a token of this user with this time of issue is revoked.
pub(crate) fn is_revoked(replica: &Replica, user: &str, issued_ms: Option<u64>) -> bool {
    let revoked = replica.directory().revoked().issued_before_ms(user);
    revoked.is_some_and(|before_ms| issued_ms.unwrap_or(0) < before_ms / SECOND_MS * SECOND_MS)
}

/// Means to identify clients.
#[derive(Debug)]
pub(crate) struct Authenticator {
    /// Checks the tokens of clients. `None`: the gateway accepts any user that a client names.
    pub(crate) tokens: Option<Verifier>,
    /// Authorization service, which replaces tokens.
    pub(crate) auth_service: Option<AuthService>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) metrics: GatewayMetrics,
}

impl Authenticator {
    pub(crate) fn new(settings: &Settings, replica: Arc<Replica>, metrics: GatewayMetrics) -> Self {
        let process = telemetry::process_name("gateway", &settings.id);
        let tokens = settings
            .tokens
            .clone()
            .map(|tokens| Verifier::new(tokens, &process));

        Self {
            tokens,
            auth_service: AuthService::new(&settings.upstream, &settings.id, &metrics),
            replica,
            metrics,
        }
    }

    /// Refreshes the keys that verify tokens, until `end`.
    pub(crate) async fn keep_keys(self: Arc<Self>, end: CancellationToken) {
        if let Some(tokens) = &self.tokens {
            end.run_until_cancelled(tokens.keep_keys()).await;
        }
        end.cancelled().await;
    }

    /// Finds the app that a new client names; `None` for the default app.
    pub(crate) async fn find_app(
        &self,
        named: Option<&str>,
    ) -> Result<Option<Arc<App>>, AdmissionError> {
        // An app that the replica lacks may have been created a moment ago.
        let is_missing = |id: &str| self.replica.directory().apps().current().get(id).is_none();
        if named.is_some_and(|id| is_app_id(id) && is_missing(id)) {
            let unknown =
                |_| AdmissionError::temporary("app", "the app can't be looked up now; try again");
            self.replica.linearize().await.map_err(unknown)?;
        }

        self.known_app(named)
    }

    /// Like [`Self::find_app`], from memory.
    pub(crate) fn known_app(
        &self,
        named: Option<&str>,
    ) -> Result<Option<Arc<App>>, AdmissionError> {
        let Some(id) = named.filter(|id| *id != DEFAULT_APP) else {
            return Ok(None);
        };

        let replica = self.replica.directory().apps();
        let apps = replica.current();
        let is_in_use = replica.is_in_use();
        match apps.get(id) {
            Some(app) if app.settings.enabled => Ok(Some(Arc::clone(app))),
            Some(_) => Err(AdmissionError::of_app(format!("the app {id} is disabled"))),
            // Before the first app of a cluster, tokens and URLs may use `app` for something else.
            None if !is_in_use => Ok(None),
            None => Err(AdmissionError::of_app(String::from(
                "the app of this client does not exist",
            ))),
        }
    }

    /// Like [`Self::find_app`], at a gateway without client authentication.
    pub(crate) async fn find_open_app(
        &self,
        named: &str,
    ) -> Result<Option<Arc<App>>, AdmissionError> {
        match self.find_app(Some(named)).await? {
            Some(app) if !app.settings.clients_without_token => Err(AdmissionError::of_app(
                format!("the app {named} admits no clients without a token"),
            )),
            app => Ok(app),
        }
    }
}
