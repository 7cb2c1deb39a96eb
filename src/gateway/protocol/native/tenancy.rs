//! App of a client of our own protocol.

use std::sync::Arc;

use switchboard_directory::App;
use switchboard_directory::limits::{DEFAULT_APP, is_app_id};
use switchboard_push::view::View;

use super::context::SocketContext;
use crate::upstream::AdmissionError;

impl SocketContext {
    /// Finds the app that a new client names; `None` for the default app.
    pub(crate) async fn find_app(&self, named: Option<&str>) -> Result<Option<Arc<App>>, AdmissionError> {
        if named.is_some_and(|id| is_app_id(id) && self.replica.directory().apps().current().get(id).is_none()) {
            let unknown = |_| AdmissionError::for_now("app", "the app can't be looked up now; try again");
            self.replica.linearize().await.map_err(unknown)?;
        }
        self.known_app(named)
    }

    /// Like [`Self::find_app`], from memory.
    pub(super) fn known_app(&self, named: Option<&str>) -> Result<Option<Arc<App>>, AdmissionError> {
        let Some(id) = named.filter(|id| *id != DEFAULT_APP) else { return Ok(None) };
        let replica = self.replica.directory().apps();
        let (apps, is_in_use) = (replica.current(), replica.is_in_use());
        match apps.get(id) {
            Some(app) if app.settings.enabled => Ok(Some(Arc::clone(app))),
            Some(_) => Err(AdmissionError::of_app(format!("the app {id} is disabled"))),
            // Before the first app of a cluster, tokens and URLs may use `app` for something else.
            None if !is_in_use => Ok(None),
            None => Err(AdmissionError::of_app(String::from("the app of this client does not exist"))),
        }
    }

    /// Like [`Self::find_app`], at a gateway without client authentication.
    pub(super) async fn find_open_app(&self, named: &str) -> Result<Option<Arc<App>>, AdmissionError> {
        match self.find_app(Some(named)).await? {
            Some(app) if !app.settings.clients_without_token => {
                Err(AdmissionError::of_app(format!("the app {named} admits no clients without a token")))
            }
            app => Ok(app),
        }
    }
}
