//! Facts that explain why a user gets no pushes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use switchboard_wire::http::{
    EndedServer, FindingLevel, Gateway, Server, ServerFinding, ServerList, UserBody,
};

use crate::cli::CommandError;
use crate::cli::details::Details;
use crate::cli::history::{History, UserRecord};
use crate::cli::http::encoded;
use crate::cli::phrases::listed;
use crate::cli::servers::report;
use crate::cli::sessions::Sessions;

/// Kinds of findings about servers that may have clients, but have no session.
const LOCKOUTS: [&str; 3] = ["refused", "key_revoked", "no_carrier"];

/// State of a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum GatewayState {
    Serving,
    Draining,
    /// Half of the lease has passed. A healthy gateway renews after a fifth.
    Silent,
    /// The gateway has no session.
    Gone,
    /// The leader has not reported the lease.
    Unknown,
}

impl GatewayState {
    fn of(gateway: &Gateway) -> Self {
        match gateway.lease_remaining_ms {
            None => Self::Unknown,
            Some(left) if left < u64::from(gateway.lease_ms) / 2 => Self::Silent,
            Some(_) if gateway.draining => Self::Draining,
            Some(_) => Self::Serving,
        }
    }
}

/// Gateway through which pushes reach the user.
#[derive(Debug, Serialize)]
pub(super) struct GatewayOnPath {
    pub(super) name: String,
    pub(super) is_carrier: bool,
    pub(super) state: GatewayState,
}

/// Answer to `GET /v1/users/{user}/topics`.
#[derive(Deserialize)]
struct UserTopics {
    topics: Vec<UserTopic>,
    unknown: Vec<String>,
}

#[derive(Deserialize)]
struct UserTopic {
    topic: String,
}

/// Facts about a user beside the connections.
#[derive(Debug, Default, Serialize)]
pub(super) struct Diagnosis {
    /// Servers with a connection of the user.
    pub(super) servers: Vec<Server>,
    pub(super) gateways: Vec<GatewayOnPath>,
    /// `None` for an offline user, or if no topic could be read.
    pub(super) topics: Option<Vec<String>>,
    #[serde(flatten)]
    pub(super) record: UserRecord,
    /// Server of the last connection, if its session has ended.
    pub(super) ended_server: Option<EndedServer>,
    /// Problems of servers that may concern the user.
    pub(super) findings: Vec<ServerFinding>,
    /// Facts that could not be read, each with the reason.
    pub(super) unknown: Vec<String>,
}

impl Diagnosis {
    /// Reads all facts that the key and the release of the API allow.
    pub(super) async fn of(user: &UserBody, details: Details<'_>) -> Self {
        let mut diagnosis = Self::default();
        if user.online {
            diagnosis.read_online(user, details).await;
        } else {
            diagnosis.read_offline(user, details).await;
        }
        diagnosis
    }

    async fn read_online(&mut self, user: &UserBody, details: Details<'_>) {
        let topics_path = format!("/v1/users/{}/topics", encoded(&user.user));
        let (history, topics, sessions) = tokio::join!(
            History::read(&user.user, details),
            details.read::<UserTopics>("topics", &topics_path),
            details.read::<Sessions>("gateways and servers", "/v1/gateways"),
        );

        if let Some(history) = self.known(history) {
            self.record = history.record;
        }
        if let Some(topics) = self.known(topics) {
            self.add_topics(topics);
        }
        if let Some(sessions) = self.known(sessions) {
            self.add_gateways(user, &sessions);
        }

        // This read asks every carrier, which a client of a gateway does not need.
        if self.gateways.iter().any(|gateway| gateway.is_carrier)
            && let Some(list) = self.known(report::read(details, "").await)
        {
            self.add_servers(user, list);
        }
    }

    async fn read_offline(&mut self, user: &UserBody, details: Details<'_>) {
        if let Some(history) = self.known(History::read(&user.user, details).await) {
            self.record = history.record;
            if !history.reports_bans {
                self.unknown.push(String::from(
                    "ban and logout: an earlier release has answered; see `switchboard bans`",
                ));
            }
        }

        let epoch = self.record.last_end.as_ref().map(|end| end.epoch);
        let query = epoch.map_or_else(String::new, |epoch| format!("?epoch={epoch}"));
        let Some(list) = self.known(report::read(details, &query).await) else {
            return;
        };

        self.unknown.extend(report::gap(&list));
        self.ended_server = list.ended.into_iter().find(|end| Some(end.epoch) == epoch);
        self.findings = list.findings;
        self.findings.retain(|finding| {
            let Some(end) = &self.ended_server else {
                return is_lockout(finding);
            };

            // The refusal of an unknown key has no app.
            let may_share_app = finding.app.is_none() || finding.app == end.app;
            (is_lockout(finding) && may_share_app)
                || concerns(finding, end.app.as_deref(), &end.group)
        });
    }

    /// Returns a fact, or notes why it is missing.
    fn known<T>(&mut self, read: Result<T, CommandError>) -> Option<T> {
        match read {
            Ok(fact) => Some(fact),
            Err(error) => {
                self.unknown.push(error.message);
                None
            }
        }
    }

    fn add_topics(&mut self, UserTopics { topics, unknown }: UserTopics) {
        if let Some(processes) = listed(&unknown) {
            self.unknown
                .push(format!("topics: no answer from {processes}"));
        }
        if unknown.is_empty() || !topics.is_empty() {
            self.topics = Some(topics.into_iter().map(|topic| topic.topic).collect());
        }
    }

    fn add_gateways(&mut self, user: &UserBody, sessions: &Sessions) {
        let mut seen = BTreeSet::new();
        for connection in &user.connections {
            let session = sessions.named(&connection.gateway);
            let carrier = session.and_then(|session| session.carrier.as_ref());
            let name = carrier.unwrap_or(&connection.gateway);
            let is_carrier = carrier.is_some();
            if !seen.insert((name, is_carrier)) {
                continue;
            }

            let gateway = sessions.named(name).map(|session| &session.process);
            self.gateways.push(GatewayOnPath {
                name: name.clone(),
                is_carrier,
                state: gateway.map_or(GatewayState::Gone, GatewayState::of),
            });
        }
    }

    fn add_servers(&mut self, user: &UserBody, list: ServerList) {
        let epochs: BTreeSet<_> = user.connections.iter().map(|open| open.epoch).collect();
        self.servers = list.servers;
        self.servers.retain(|server| epochs.contains(&server.epoch));

        self.findings = list.findings;
        self.findings.retain(|finding| {
            let mut servers = self.servers.iter();
            servers.any(|server| concerns(finding, server.app.as_deref(), &server.group))
        });
    }
}

/// Whether a finding is about servers whose clients count as offline.
pub(super) fn is_lockout(finding: &ServerFinding) -> bool {
    finding.level == FindingLevel::Bad && LOCKOUTS.contains(&finding.kind.as_str())
}

/// Whether a finding is about this group of servers, or about all.
fn concerns(finding: &ServerFinding, app: Option<&str>, group: &str) -> bool {
    let named = finding.group.as_deref();
    named.is_none_or(|name| name == group && finding.app.as_deref() == app)
}
