//! Parts of a gateway that clients and other processes both reach.

use std::sync::Arc;

use switchboard_api::telemetry;
use switchboard_push::carrier::Carrier;
use switchboard_push::storage::store::MessageStore;
use switchboard_push::{PushTally, QueryLinks};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::log_queue;
use switchboard_store::{SelectedStore, StoreUser};
use switchboard_wire::process_report::ProcessReport;
use tokio::sync::mpsc;

use crate::connection::handle::ConnectionContext;
use crate::lease::Lease;
use crate::metrics::GatewayMetrics;
use crate::presence::topics::Presence;
use crate::readiness::Readiness;
use crate::recovery::event_cache::EventCache;
use crate::recovery::resume::{HandOvers, ResumeTokenKey, SilentGateways};
use crate::recovery::streams::StoredStreams;
use crate::replica::Replica;
use crate::session::registrar::RegistrarCommand;
use crate::settings::Settings;
use crate::table::ConnectionTable;
use crate::transport::sse::mailbox::Mailboxes;

/// Parts of a gateway that answer the requests of clients and the queries of other processes.
#[derive(Debug)]
pub(crate) struct PeerContext {
    pub(crate) settings: Arc<Settings>,
    pub(crate) connection_context: Arc<ConnectionContext>,
    pub(crate) table: Arc<ConnectionTable>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) readiness: Readiness,
    /// Clients that see the subscribers of topics.
    pub(crate) presence: Arc<Presence>,
    /// Issues and checks resume tokens.
    pub(crate) resume_key: ResumeTokenKey,
    pub(crate) hand_overs: HandOvers,
    pub(crate) silent_gateways: SilentGateways,
    pub(crate) event_cache: Lock<EventCache>,
    /// Frames that clients with event streams have posted.
    pub(crate) mailboxes: Arc<Mailboxes>,
    /// Results of the pushes that this gateway took.
    pub(crate) pushes: PushTally,
    /// Queries to other gateways.
    pub(crate) links: QueryLinks,
    pub(crate) commands: mpsc::Sender<RegistrarCommand>,
    pub(crate) store: Arc<dyn MessageStore>,
    /// Stored messages for clients.
    pub(crate) streams: Arc<StoredStreams>,
    /// Session streams of processes with their own clients.
    pub(crate) carrier: Arc<Carrier>,
}

impl PeerContext {
    pub(crate) fn new(
        settings: Arc<Settings>,
        metrics: GatewayMetrics,
        (table, lease, replica): (Arc<ConnectionTable>, Arc<Lease>, Arc<Replica>),
        commands: mpsc::Sender<RegistrarCommand>,
        links: QueryLinks,
        peer_address: Arc<str>,
    ) -> Self {
        let carrier = Arc::new(Carrier::new(
            settings.id.as_str().into(),
            peer_address,
            settings.advertise_api.as_deref().map(Into::into),
            table.draining.follow(),
        ));
        let connection_context = Arc::new(ConnectionContext::new(&settings, &lease, metrics));
        let presence = Arc::new(Presence::new(
            Arc::clone(&table),
            Arc::clone(&replica),
            Arc::clone(&lease),
            &links,
        ));
        let event_cache = Lock::default();
        let resume_key = ResumeTokenKey::default();

        let process = telemetry::process_name("gateway", &settings.id);
        let directory = replica.directory().clone();
        let user = StoreUser {
            process,
            view: Arc::clone(&replica) as _,
            directory,
            node: None,
        };
        let store = Arc::new(SelectedStore::new(&settings.message_store, user));
        let streams = Arc::new(StoredStreams::new(
            Arc::clone(&replica),
            Arc::clone(&table),
            Arc::<SelectedStore>::clone(&store),
            connection_context.metrics.clone(),
        ));

        let pushes = PushTally::default();
        Self {
            readiness: Readiness::new(&settings, &table, &lease, &replica),
            settings,
            connection_context,
            table,
            lease,
            replica,
            presence,
            resume_key,
            hand_overs: HandOvers::default(),
            silent_gateways: SilentGateways::default(),
            event_cache,
            mailboxes: Arc::default(),
            pushes,
            links,
            commands,
            store,
            streams,
            carrier,
        }
    }

    /// State of this gateway, for the diagnosis of the cluster.
    pub(crate) fn report(&self) -> ProcessReport {
        let clients = self.connection_context.metrics.refusals();
        ProcessReport {
            unready: self.readiness.check().err(),
            is_confirmed: self.lease.is_held(),
            dropped_log_lines: log_queue::dropped_lately(),
            welcomed: Some(clients.welcomed()),
            refused: clients.refused(),
            token_secrets: self.token_secrets(),
            ..ProcessReport::default()
        }
    }

    /// Fingerprints of the secrets for tokens, if other gateways should have one of them, too.
    pub(crate) fn token_secrets(&self) -> Vec<u32> {
        match &self.settings.tokens {
            Some(tokens) if self.settings.compares_token_secrets => {
                tokens.keys.current().fingerprints()
            }
            _ => Vec::new(),
        }
    }
}
