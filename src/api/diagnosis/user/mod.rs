//! Diagnosis of one user: the facts that explain why the user gets no pushes.

mod next_step;
mod record;

use std::collections::BTreeSet;
use std::sync::Arc;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use switchboard_wire::http::{
    EndedServer, Gateway, Gateways, LastEnd, Server, ServerList, UserBody,
};

use super::clients::{CLIENTS_REFUSED, LatestRefusal};
use super::facts::{Facts, silence_ms};
use super::finding::{Finding, NO_WRITES, Subject};
use super::phrases::{listed, processes};
use super::source::{ReadError, Source, read, read_bytes};
use super::{gateways, judge, nodes};
pub use record::UserRecord;

/// Kinds of findings about servers that may have clients, but have no session.
const LOCKOUTS: [&str; 3] = ["refused", "key_revoked", "no_carrier"];

/// Kinds of findings that keep any client from connecting.
const OBSTACLES: [&str; 5] = [
    nodes::NO_MAJORITY,
    NO_WRITES,
    gateways::NO_GATEWAY,
    gateways::ALL_DRAINING,
    CLIENTS_REFUSED,
];

/// Query of the first read, which brings the state of the process up to date for the others.
const EXACT: &str = "?timeout_ms=1000";

/// Query of all other reads.
const CACHED: &str = "?consistency=cached";

/// State of a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GatewayState {
    /// The gateway renews its lease, and takes clients.
    Serving,
    /// The gateway sends its clients away.
    Draining,
    /// Half of the lease has passed. A healthy gateway renews after a fifth.
    Silent,
    /// The gateway renews its lease, but does not answer at its peer address.
    Unreachable,
    /// The gateway has no session.
    Gone,
    /// The leader has not reported the lease.
    #[serde(other)]
    Unknown,
}

/// Gateway through which pushes reach the user.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GatewayOnPath {
    /// Name of the gateway.
    pub name: String,
    /// Whether it carries the stream of the user's server.
    pub is_carrier: bool,
    /// State of the gateway.
    pub state: GatewayState,
}

/// Answer to `GET /v1/users/{user}/diagnosis`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct UserDiagnosis {
    /// Whether the user has a connection. Without a majority, this is the last known state.
    pub online: bool,
    /// Servers with a connection of the user.
    pub servers: Vec<Server>,
    /// Gateways through which pushes reach the user.
    pub gateways: Vec<GatewayOnPath>,
    /// Topics of the user; `null` for an offline user, or if no topic could be read.
    pub topics: Option<Vec<String>>,
    /// Last end, ban and logout.
    #[serde(flatten)]
    pub record: UserRecord,
    /// Server of the last connection, if its session has ended.
    pub ended_server: Option<EndedServer>,
    /// Problems that may concern the user.
    pub findings: Vec<Finding>,
    /// Facts that could not be read, each with the reason.
    pub unknown: Vec<String>,
    /// Whether a fault lies on the way of pushes to an online user.
    pub pushes_may_fail: bool,
    /// Next step for an operator. Commands stand in backticks.
    pub next_step: String,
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

/// Diagnosis that lacks only its conclusion.
#[derive(Debug)]
pub(crate) struct UserFacts {
    diagnosis: UserDiagnosis,
    refusal: Option<LatestRefusal>,
}

impl UserFacts {
    /// Reads all facts that the key allows, beside a `survey` of the cluster.
    ///
    /// # Errors
    /// If not even a last known state of the user can be read.
    pub(crate) async fn read(
        source: &dyn Source,
        user: &str,
        survey: impl Future<Output = Arc<Facts>>,
    ) -> Result<Self, ReadError> {
        let name = utf8_percent_encode(user, NON_ALPHANUMERIC);
        let reader = Reader {
            source,
            path: format!("/v1/users/{name}"),
        };
        let (own, cluster) = tokio::join!(reader.read(), survey);

        let (user, mut diagnosis) = own?;
        diagnosis.add_cluster(&user, &cluster);
        Ok(Self {
            diagnosis,
            refusal: LatestRefusal::of(&cluster),
        })
    }

    /// Last end of an offline user, if only its close code can tell the cause.
    pub(crate) fn unexplained_end(&self) -> Option<&LastEnd> {
        let end = self.diagnosis.record.last_end.as_ref();
        end.filter(|end| end.cause == "left" && !self.diagnosis.online)
    }

    /// Chooses the next step. `close_code` is that of the user's last connection.
    pub(crate) fn diagnose(self, close_code: Option<u16>) -> UserDiagnosis {
        let mut diagnosis = self.diagnosis;
        if let Some(code) = close_code {
            diagnosis.record.note_close_code(code);
        }

        diagnosis.pushes_may_fail = next_step::fault_on_path(&diagnosis).is_some();
        diagnosis.next_step = next_step::of(&diagnosis, self.refusal.as_ref());
        diagnosis
    }
}

/// Reader of the facts about one user.
struct Reader<'a> {
    source: &'a dyn Source,
    path: String,
}

impl Reader<'_> {
    async fn read(&self) -> Result<(UserBody, UserDiagnosis), ReadError> {
        let Self { source, path, .. } = self;
        let user: UserBody = match read(*source, &format!("{path}{EXACT}")).await {
            Ok(user) => user,
            Err(_) => read(*source, &format!("{path}{CACHED}")).await?,
        };

        let mut diagnosis = UserDiagnosis {
            online: user.online,
            ..UserDiagnosis::default()
        };
        if user.online {
            self.read_online(&user, &mut diagnosis).await;
        } else {
            self.read_offline(&mut diagnosis).await;
        }
        Ok((user, diagnosis))
    }

    async fn read_online(&self, user: &UserBody, diagnosis: &mut UserDiagnosis) {
        let topics_path = format!("{}/topics{CACHED}", self.path);
        let sessions_path = format!("/v1/gateways{CACHED}");
        let (record, topics, sessions) = tokio::join!(
            self.record(),
            read::<UserTopics>(self.source, &topics_path),
            read::<Gateways>(self.source, &sessions_path),
        );

        diagnosis.add_record(record);
        if let Some(topics) = diagnosis.known("topics", topics) {
            diagnosis.add_topics(topics);
        }
        if let Some(sessions) = diagnosis.known("gateways and servers", sessions) {
            diagnosis.add_gateways(user, &sessions.gateways);
        }

        if diagnosis.gateways.iter().any(|gateway| gateway.is_carrier) {
            let list = read(self.source, &format!("/v1/servers{CACHED}")).await;
            if let Some(list) = diagnosis.known("servers", list) {
                diagnosis.add_servers(user, list);
            }
        }
    }

    async fn read_offline(&self, diagnosis: &mut UserDiagnosis) {
        diagnosis.add_record(self.record().await);

        let epoch = diagnosis.record.last_end.as_ref().map(|end| end.epoch);
        let filter = epoch.map_or_else(String::new, |epoch| format!("&epoch={epoch}"));
        let list = read(self.source, &format!("/v1/servers{CACHED}{filter}")).await;
        if let Some(list) = diagnosis.known("servers", list) {
            diagnosis.add_former_server(epoch, list);
        }
    }

    async fn record(&self) -> Result<UserRecord, ReadError> {
        let body = read_bytes(self.source, &format!("{}/history{CACHED}", self.path)).await?;
        UserRecord::of_history(&body).map_err(ReadError::unanswered)
    }
}

impl UserDiagnosis {
    /// Returns a fact, or notes why it is missing.
    fn known<T>(&mut self, fact: &str, read: Result<T, ReadError>) -> Option<T> {
        read.map_err(|error| self.unknown.push(format!("{fact}: {}", error.message)))
            .ok()
    }

    fn add_record(&mut self, record: Result<UserRecord, ReadError>) {
        self.record = self
            .known("last end, ban and logout", record)
            .unwrap_or_default();
    }

    fn add_topics(&mut self, UserTopics { topics, unknown }: UserTopics) {
        if !unknown.is_empty() {
            let names = listed(unknown.iter().map(String::as_str));
            self.unknown.push(format!("topics: no answer from {names}"));
        }
        if unknown.is_empty() || !topics.is_empty() {
            self.topics = Some(topics.into_iter().map(|topic| topic.topic).collect());
        }
    }

    fn add_gateways(&mut self, user: &UserBody, sessions: &[Gateway]) {
        let named = |name: &str| sessions.iter().find(|session| session.id == name);
        let mut seen = BTreeSet::new();

        for connection in &user.connections {
            let carrier = named(&connection.gateway).and_then(|session| session.carrier.as_ref());
            let name = carrier.unwrap_or(&connection.gateway);
            let is_carrier = carrier.is_some();
            if seen.insert((name, is_carrier)) {
                self.gateways.push(GatewayOnPath {
                    name: name.clone(),
                    is_carrier,
                    state: named(name).map_or(GatewayState::Gone, state_of),
                });
            }
        }
    }

    fn add_servers(&mut self, user: &UserBody, list: ServerList) {
        let epochs: BTreeSet<_> = user.connections.iter().map(|open| open.epoch).collect();
        self.servers = list.servers;
        self.servers.retain(|server| epochs.contains(&server.epoch));

        self.findings = list.findings.iter().map(Finding::from).collect();
        self.findings.retain(|finding| {
            let mut servers = self.servers.iter();
            servers.any(|server| finding.concerns(server.app.as_deref(), &server.group))
        });
    }

    fn add_former_server(&mut self, epoch: Option<u64>, list: ServerList) {
        if !list.applications.is_empty() && !list.unknown.is_empty() {
            let names = processes(list.unknown.iter().map(String::as_str));
            self.unknown
                .push(format!("there is no report about servers from {names}"));
        }

        self.ended_server = list.ended.into_iter().find(|end| Some(end.epoch) == epoch);
        self.findings = list.findings.iter().map(Finding::from).collect();
        self.findings.retain(|finding| {
            let Some(end) = &self.ended_server else {
                return is_lockout(finding);
            };

            // The refusal of an unknown key has no app.
            let may_share_app = finding.app.is_none() || finding.app == end.app;
            (is_lockout(finding) && may_share_app)
                || finding.concerns(end.app.as_deref(), &end.group)
        });
    }

    /// Adds the findings of the cluster that lie on the way to the user.
    fn add_cluster(&mut self, user: &UserBody, cluster: &Facts) {
        // A key that may not read the nodes proves no lack of a majority.
        if cluster.cluster.as_ref().is_err_and(ReadError::is_withheld) {
            return;
        }

        for gateway in &mut self.gateways {
            let is_it = |session: &Gateway| session.id == gateway.name;
            if cluster
                .gateways()
                .any(|it| is_it(it) && cluster.is_unreachable(it))
            {
                gateway.state = GatewayState::Unreachable;
            }
        }

        let is_on_path = |name: &String| {
            self.gateways.iter().any(|gateway| gateway.name == *name)
                || user.connections.iter().any(|open| open.gateway == *name)
        };
        let concerns = |finding: &Finding| {
            if user.online {
                let is_named = finding.name.as_ref().is_some_and(is_on_path);
                (is_named && finding.is_bad()) || finding.kind == nodes::NO_MAJORITY
            } else {
                OBSTACLES.contains(&&*finding.kind)
            }
        };
        let found: Vec<_> = judge(cluster).into_iter().filter(concerns).collect();
        self.findings.extend(found);
    }
}

fn state_of(gateway: &Gateway) -> GatewayState {
    if gateway.lease_remaining_ms.is_none() {
        GatewayState::Unknown
    } else if silence_ms(gateway).is_some() {
        GatewayState::Silent
    } else if gateway.draining {
        GatewayState::Draining
    } else {
        GatewayState::Serving
    }
}

/// Whether a finding is about servers whose clients count as offline.
fn is_lockout(finding: &Finding) -> bool {
    finding.subject == Subject::Servers && finding.is_bad() && LOCKOUTS.contains(&&*finding.kind)
}
