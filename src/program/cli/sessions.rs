//! Sessions in the answers of the API, which lists gateways and servers together.

use serde::Deserialize;
use switchboard_wire::http::Gateway;

/// Sessions in the answer to `GET /v1/gateways` or `GET /v1/stats`.
#[derive(Debug, Deserialize)]
pub(super) struct Sessions {
    #[serde(rename = "gateways")]
    pub(super) all: Vec<Gateway>,
    #[serde(default)]
    pub(super) drained_absent: Vec<String>,
    pub(super) revision: u64,
}

impl Sessions {
    pub(super) fn named(&self, name: &str) -> Option<&Gateway> {
        self.all.iter().find(|session| session.id == name)
    }

    /// Our own and custom gateways.
    pub(super) fn gateways(&self) -> impl Iterator<Item = &Gateway> {
        self.with_carrier(None)
    }

    /// Gateways that can carry streams. A custom gateway has no API.
    pub(super) fn carriers(&self) -> impl Iterator<Item = &Gateway> {
        self.gateways().filter(|gateway| gateway.api.is_some())
    }

    /// Servers whose streams this gateway carries.
    pub(super) fn carried_by(&self, gateway: &str) -> impl Iterator<Item = &Gateway> {
        self.with_carrier(Some(gateway))
    }

    pub(super) fn server_count(&self) -> u64 {
        (self.all.len() - self.gateways().count()) as u64
    }

    fn with_carrier(&self, carrier: Option<&str>) -> impl Iterator<Item = &Gateway> {
        self.all
            .iter()
            .filter(move |session| session.carrier.as_deref() == carrier)
    }
}
