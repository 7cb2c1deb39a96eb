//! State that queries between gateways need.

use std::sync::Arc;

use switchboard_push::QueryLinks;
use switchboard_runtime::lock::Lock;
use tokio::sync::mpsc;

use super::event_cache::EventCache;
use super::resume::ResumeTokenKey;
use crate::connection::handle::ConnectionContext;
use crate::lease::Lease;
use crate::presence::topics::Presence;
use crate::replica::Replica;
use crate::session::registrar::RegistrarCommand;
use crate::settings::Settings;
use crate::table::ConnectionTable;

/// State that queries between gateways need: to answer those of other processes, and to send those
/// of this one.
#[derive(Debug)]
pub(crate) struct PeerContext {
    pub(crate) settings: Arc<Settings>,
    pub(crate) common: Arc<ConnectionContext>,
    pub(crate) table: Arc<ConnectionTable>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) replica: Arc<Replica>,
    /// Clients that see the subscribers of topics.
    pub(crate) presence: Arc<Presence>,
    /// Issues and checks resume tokens.
    pub(crate) resume_key: ResumeTokenKey,
    pub(crate) event_cache: Lock<EventCache>,
    /// Queries to other gateways.
    pub(crate) links: QueryLinks,
    pub(crate) commands: mpsc::Sender<RegistrarCommand>,
}
