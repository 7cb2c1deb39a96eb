//! Admission of new clients, for all protocols: readiness, origin, limits, credentials, and other
//! gateways for those that this one does not serve.

pub(crate) mod authenticator;
pub(crate) mod connection_limit;
pub(crate) mod handshake;
pub(crate) mod health;
mod origins;
pub(crate) mod redirects;
pub(crate) mod refusal;

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use switchboard_deadline::Deadline;
use switchboard_directory::DrainPlan;
use switchboard_push::trace::Trace;
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::close::CloseCode;
use switchboard_wire::http::ErrorCode;
use tokio::sync::Semaphore;

use crate::connection::close_reason::CloseReason;
use crate::lease::Lease;
use crate::metrics::GatewayMetrics;
use crate::peers::context::PeerContext;
use crate::readiness::{NotReady, Readiness};
use crate::settings::Settings;
use crate::table::ConnectionTable;
use crate::upstream::RequestAttributes;
use connection_limit::{ConnectionLimit, ConnectionPermit, ExceededLimit};
use redirects::Redirects;
use refusal::Refusal;

/// Headers by which a proxy shows itself.
const PROXY_HEADERS: [&str; 6] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
];

/// Checks that come before the credentials of a client.
#[derive(Debug)]
pub(crate) struct Admission {
    settings: Arc<Settings>,
    metrics: GatewayMetrics,
    table: Arc<ConnectionTable>,
    lease: Arc<Lease>,
    pub(crate) readiness: Readiness,
    pub(crate) connection_limit: Arc<ConnectionLimit>,
    pub(crate) redirects: Redirects,
    lease_waiters: Semaphore,
    /// Throttle of the warning about pages of other origins.
    refused_origins: LogThrottle,
    /// Throttle of the warning about clients that share the address of a proxy.
    shared_address: LogThrottle,
}

impl Admission {
    pub(crate) fn new(context: &PeerContext) -> Self {
        let PeerContext {
            settings,
            connection_context,
            table,
            lease,
            replica,
            ..
        } = context;
        let clients = &settings.clients;

        Self {
            settings: Arc::clone(settings),
            metrics: connection_context.metrics.clone(),
            table: Arc::clone(table),
            lease: Arc::clone(lease),
            readiness: context.readiness.clone(),
            connection_limit: ConnectionLimit::new(
                clients.connections_max,
                clients.per_address_max,
                clients.files.clone(),
            ),
            redirects: Redirects::new(settings, replica),
            lease_waiters: Semaphore::new(clients.lease_waiters_max),
            refused_origins: LogThrottle::default(),
            shared_address: LogThrottle::default(),
        }
    }

    /// Waits for the lease, if the gateway has none: an election may be under way. Returns
    /// immediately if too many clients are waiting already.
    pub(crate) async fn await_lease(&self) {
        if self.lease.is_held() {
            return;
        }
        let Ok(_place) = self.lease_waiters.try_acquire() else {
            return;
        };

        let held = async {
            tokio::select! {
                () = self.lease.held() => {}
                () = self.table.draining.begun() => {}
            }
        };
        // The caller checks the lease next, so the result does not matter.
        let _ = Deadline::after(self.settings.clients.lease_wait)
            .limit(held)
            .await;
    }

    /// Number of clients that wait for the lease.
    #[cfg(test)]
    pub(crate) fn lease_waiters(&self) -> usize {
        self.settings.clients.lease_waiters_max - self.lease_waiters.available_permits()
    }

    /// Refuses web pages of other origins than the configured ones.
    pub(crate) fn check_origin(&self, headers: &HeaderMap, from: IpAddr) -> Result<(), Refusal> {
        if origins::is_allowed(self.settings.origins.as_deref(), headers) {
            return Ok(());
        }

        self.metrics.not_admitted("origin", Some(from));
        if self.refused_origins.is_due() {
            // The client chooses this text, so the log gets only its start.
            let origin = headers
                .get("origin")
                .map(|origin| String::from_utf8_lossy(&origin.as_bytes()[..origin.len().min(200)]));
            tracing::warn!(
                origin = origin.as_deref(),
                "a web page is refused, because its origin is not allowed"
            );
        }

        let why = "web pages of this origin may not connect to this gateway";
        Err(Refusal::new(
            StatusCode::FORBIDDEN,
            ErrorCode::Forbidden,
            why,
            "origin",
        ))
    }

    /// Like [`Self::check_origin`], for a plain request. A page of another origin can send one with
    /// cookies and without `Origin`, as the source of an image or a frame.
    pub(crate) fn check_page(&self, headers: &HeaderMap, from: IpAddr) -> Result<(), Refusal> {
        if !origins::is_hidden(headers) {
            return self.check_origin(headers, from);
        }

        self.metrics.not_admitted("origin", Some(from));
        let why =
            "a page of another origin connects with EventSource or fetch, which name its origin";
        Err(Refusal::new(
            StatusCode::FORBIDDEN,
            ErrorCode::Forbidden,
            why,
            "origin",
        ))
    }

    /// Parts of a request for the authorization service, without credentials from a foreign page.
    pub(crate) fn attributes_of(
        &self,
        request: &Request,
        remote: Option<Arc<str>>,
        trace: Option<Arc<Trace>>,
    ) -> RequestAttributes {
        let mut attributes = RequestAttributes::of(request, &self.settings.upstream, remote, trace);
        if origins::is_foreign(&self.settings, request.headers()) {
            attributes.withhold_credentials();
        }
        attributes
    }

    /// Refuses a client without credentials that comes through a proxy, unless the operator admits
    /// such clients from other machines.
    pub(crate) fn check_anonymous(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        let is_proxied = PROXY_HEADERS.iter().any(|name| headers.contains_key(*name));
        if self.settings.anonymous_clients || !(is_proxied || origins::has_public_host(headers)) {
            return Ok(());
        }

        self.metrics.not_admitted("not_configured", None);
        let why = "this gateway authenticates no clients, so it serves none through a proxy; its operator can \
                   set --client-token-hmac-secret-file, --connect-url or --anonymous-clients";
        Err(Refusal::new(
            StatusCode::UNAUTHORIZED,
            ErrorCode::Unauthorized,
            why,
            "unauthorized",
        ))
    }

    /// Takes the permit for a socket, unless the gateway accepts no clients or has reached a limit.
    pub(crate) fn take_permit(
        &self,
        headers: &HeaderMap,
        address: IpAddr,
    ) -> Result<ConnectionPermit, Refusal> {
        let others = || self.redirects.urls(&[]);
        let refuse = |why: NotReady| Refusal::unavailable(&why.to_string()).alternatives(others());
        self.readiness.takes_clients().map_err(refuse)?;

        self.connection_limit
            .take(address)
            .map_err(|exceeded| match exceeded {
                ExceededLimit::Gateway => {
                    let why = "the gateway has reached its connection limit; try another one";
                    let full = Refusal::new(
                        StatusCode::SERVICE_UNAVAILABLE,
                        ErrorCode::Unavailable,
                        why,
                        "gateway_full",
                    );
                    full.temporary().alternatives(others())
                }
                ExceededLimit::Address => self.address_full(headers, address),
            })
    }

    /// Logs that an address has reached its connection limit, and returns the remedy. The limit is
    /// meant for each client address, but a balancer for TCP adds no header that would reveal it.
    pub(crate) fn note_full_address(&self, headers: &HeaderMap, address: IpAddr) -> String {
        let proxies = &self.settings.proxies;
        let remedy = proxies.ignored_header_reason(address, headers);
        let remedy = remedy.unwrap_or_else(|| {
            format!(
                "if {address} is a load balancer, name it in --trusted-proxies, and let it name its \
                 clients in X-Forwarded-For or with --proxy-protocol"
            )
        });

        if self.shared_address.is_due() {
            let limit = self.settings.clients.per_address_max;
            tracing::warn!(
                "a client was refused because its address has {limit} connections \
                 (--connections-per-address-max): {remedy}"
            );
        }
        remedy
    }

    fn address_full(&self, headers: &HeaderMap, address: IpAddr) -> Refusal {
        let remedy = self.note_full_address(headers, address);
        let why = format!("this address has reached its connection limit; {remedy}");
        Refusal::new(
            StatusCode::TOO_MANY_REQUESTS,
            ErrorCode::RateLimited,
            &why,
            "address_full",
        )
        .temporary()
    }

    /// Refuses new clients from now on, as the plan says.
    pub(crate) fn refuse_clients(&self, plan: &DrainPlan) {
        self.redirects.follow(plan);
        self.table.draining.set_draining(true);
    }

    /// Accepts new clients again. Clients that were already told to leave still do so.
    pub(crate) fn take_clients_again(&self) {
        self.table.draining.set_draining(false);
    }

    /// Refuses new clients and closes all connections. Each client gets its own random delay for
    /// the reconnect.
    pub(crate) fn close_all(&self, code: CloseCode) {
        self.table.draining.set_draining(true);
        self.close_rest(code);
    }

    /// Closes all open connections.
    pub(crate) fn close_rest(&self, code: CloseCode) {
        let plan = self.redirects.reconnect_plan();
        self.table.close_all(|| {
            self.redirects
                .close_reason(code, plan.jitter, &plan.targets)
        });
    }

    /// Close reason with a random delay for the reconnect and, if there are other gateways, a
    /// redirect.
    pub(crate) fn close_reason(&self, code: CloseCode) -> CloseReason {
        let plan = self.redirects.reconnect_plan();
        self.redirects
            .close_reason(code, plan.jitter, &plan.targets)
    }
}
