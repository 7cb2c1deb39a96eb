//! Facts about the cluster, as one process sees them. No read needs a majority.

use std::time::Duration;

use axum::http::StatusCode;
use switchboard_deadline::Deadline;
use switchboard_wire::http::{
    Cluster, Gateway, Gateways, Member, MessageStoreReport, PushResults, ServerList, WebhookList,
};
use switchboard_wire::process_report::StalledPart;

use super::processes::ProcessList;
use super::source::{ReadError, Source, read};

/// Time between two looks at a cluster with a fault. A change of the leader makes nodes silent for
/// a moment, and the report of a dead gateway is missing before its session ends.
const SECOND_LOOK_AFTER: Duration = Duration::from_millis(700);

/// Further reads while a report is missing. A leader shows a node as silent after three heartbeats,
/// and the reads outlast these with `--heartbeat 400ms`.
const REPEATS_MAX: usize = 2;

/// Time from the first read after which further ones are given up. The command line waits 15 s.
const REPEAT_WITHIN: Duration = Duration::from_secs(12);

/// State of a member that does not answer.
const SILENT: &str = "unknown";

/// Time since the last renewal, if half of the lease has passed. A healthy process renews after a
/// fifth.
pub(super) fn silence_ms(session: &Gateway) -> Option<u64> {
    let lease_ms = u64::from(session.lease_ms);
    let passed_ms = lease_ms.saturating_sub(session.lease_remaining_ms?);
    (passed_ms > lease_ms / 2).then_some(passed_ms)
}

/// Input of the diagnosis.
#[derive(Debug)]
pub(crate) struct Facts {
    pub(super) cluster: Result<Cluster, ReadError>,
    pub(super) sessions: Result<Vec<Gateway>, ReadError>,
    /// Empty if the list can't be read.
    pub(super) processes: ProcessList,
    pub(super) pushes: Result<PushResults, ReadError>,
    pub(super) store: Result<MessageStoreReport, ReadError>,
    pub(super) servers: Result<ServerList, ReadError>,
    pub(super) webhooks: Result<WebhookList, ReadError>,
}

impl Facts {
    /// Reads the facts. A process that has just stopped or started seems to run and to send no
    /// report. So it is blamed only if the report stays missing.
    pub(crate) async fn read(source: &dyn Source) -> Self {
        let deadline = Deadline::after(REPEAT_WITHIN);
        let mut pause = Deadline::after(SECOND_LOOK_AFTER);
        let mut facts = Self::read_once(source).await;

        for _ in 0..REPEATS_MAX {
            if !facts.lacks_reports() {
                break;
            }
            pause.passed().await;
            pause = Deadline::after(SECOND_LOOK_AFTER);

            let Ok(newer) = deadline.limit(Self::read_once(source)).await else {
                break;
            };
            facts = newer;
        }
        facts
    }

    async fn read_once(source: &dyn Source) -> Self {
        let second_look = Deadline::after(SECOND_LOOK_AFTER);
        let (earlier_sessions, mut cluster, processes, pushes, store, servers, webhooks) = tokio::join!(
            biased;
            read_sessions(source),
            read::<Cluster>(source, "/v1/cluster"),
            read::<ProcessList>(source, "/v1/cluster/processes"),
            read(source, "/v1/cluster/pushes"),
            read(source, "/v1/message-store?consistency=cached"),
            read(source, "/v1/servers?all_apps=true&consistency=cached"),
            read(source, "/v1/webhooks?consistency=cached"),
        );
        let processes = processes.unwrap_or_default();

        if let Ok(first) = &mut cluster
            && has_fault(first, &processes)
        {
            second_look.passed().await;
            if let Ok(second) = read(source, "/v1/cluster").await {
                *first = of_both_looks(first, second, &processes);
            }
        }

        let mut sessions = read_sessions(source).await;
        if let (Ok(sessions), Ok(earlier)) = (&mut sessions, earlier_sessions) {
            keep_expired(sessions, earlier);
        }

        let mut facts = Self {
            cluster,
            sessions,
            processes,
            pushes,
            store,
            servers,
            webhooks,
        };
        facts.drop_unconfirmed_claims();
        facts
    }

    /// Without a majority a node goes on naming a dead leader, and no lease is renewed.
    pub(super) fn drop_unconfirmed_claims(&mut self) {
        let reports = || self.processes.reports();
        let is_unconfirmed = reports().count() > 0 && reports().all(|(_, it)| !it.is_confirmed);
        if is_unconfirmed && let Ok(group) = &mut self.cluster {
            group.leader = None;
            for member in &mut group.members {
                let process = self.processes.node(member.id);
                let answers = process.is_some_and(|process| process.answers());
                member.state = String::from(if answers { "follower" } else { SILENT });
            }
        }

        if !self.has_majority() {
            for session in self.sessions.iter_mut().flatten() {
                session.lease_remaining_ms = None;
            }
        }
    }

    pub(super) fn members(&self) -> &[Member] {
        self.cluster.as_ref().map_or(&[], |it| &it.members)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members().iter().filter(|it| it.role == "voter")
    }

    pub(super) fn quorum(&self) -> usize {
        self.cluster.as_ref().map_or(1, |it| it.quorum as usize)
    }

    /// A node whose disk hangs may know the leader only from the others.
    pub(super) fn leader(&self) -> Option<u64> {
        let named = self.cluster.as_ref().ok()?.leader;
        let leading = self.members().iter().find(|it| it.state == "leader");
        named.or(leading.map(|member| member.id))
    }

    pub(super) fn is_loading(&self, member: &Member) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.is_ok_and(|it| it.loading.contains(&member.id)) && !is_silent(member)
    }

    /// `false` only if a fact shows the loss. Without the list of the nodes, any confirmed process
    /// proves a majority, and a read that was not answered proves nothing.
    pub(super) fn has_majority(&self) -> bool {
        if let Err(error) = &self.cluster {
            let mut reports = self.processes.reports().peekable();
            if reports.peek().is_none() {
                return error.status != Some(StatusCode::SERVICE_UNAVAILABLE);
            }
            return reports.any(|(_, it)| it.is_confirmed);
        }

        let answering = self.voters().filter(|it| !is_silent(it)).count();
        self.leader().is_some() && answering >= self.quorum()
    }

    /// Sessions of gateways and servers; none if they can't be read.
    pub(super) fn sessions(&self) -> &[Gateway] {
        self.sessions.as_deref().unwrap_or_default()
    }

    /// Our own and custom gateways.
    pub(super) fn gateways(&self) -> impl Iterator<Item = &Gateway> {
        self.sessions().iter().filter(|it| it.carrier.is_none())
    }

    /// Whether one of our gateways renews its lease, and does not answer at its peer address.
    pub(super) fn is_unreachable(&self, gateway: &Gateway) -> bool {
        let process = self.processes.gateway(&gateway.id);
        silence_ms(gateway).is_none() && process.is_some_and(|process| !process.answers())
    }

    /// Whether no gateway is left that could deliver a push of this process.
    pub(super) fn reaches_no_gateway(&self) -> bool {
        self.sessions.is_ok() && self.gateways().all(|it| self.is_unreachable(it))
    }

    /// Whether a process seems to run, and its report of pushes or of servers is missing.
    fn lacks_reports(&self) -> bool {
        let of_pushes = self.pushes.iter().map(|it| &it.stats.unknown);
        let of_servers = self.servers.iter().map(|it| &it.unknown);
        of_pushes
            .chain(of_servers)
            .any(|missing| !self.unexplained(missing).is_empty())
    }

    /// Those of these missing reports that no other finding explains.
    pub(super) fn unexplained<'n>(&self, missing: &'n [String]) -> Vec<&'n str> {
        let should_report = |name: &&str| match name.split_once(' ') {
            Some(("gateway", id)) => self
                .gateways()
                .any(|it| it.id == id && silence_ms(it).is_none() && !self.is_unreachable(it)),
            Some(("node", id)) => self.members().iter().any(|it| {
                id.parse() == Ok(it.id)
                    && !is_silent(it)
                    && !self.is_loading(it)
                    && self.stall_of(it).is_none()
            }),
            _ => true,
        };
        missing
            .iter()
            .map(String::as_str)
            .filter(should_report)
            .collect()
    }

    pub(super) fn stall_of(&self, member: &Member) -> Option<StalledPart> {
        self.processes.stall_of(member.id)
    }
}

async fn read_sessions(source: &dyn Source) -> Result<Vec<Gateway>, ReadError> {
    let list: Gateways = read(source, "/v1/gateways?all_apps=true&consistency=cached").await?;
    Ok(list.gateways)
}

/// Adds the silent gateways whose leases have ended during the survey. The reports of the nodes are
/// older, and lack their loss.
fn keep_expired(sessions: &mut Vec<Gateway>, earlier: Vec<Gateway>) {
    for gateway in earlier {
        let was_silent = gateway.carrier.is_none() && silence_ms(&gateway).is_some();
        if was_silent && sessions.iter().all(|it| it.id != gateway.id) {
            sessions.push(gateway);
        }
    }
}

pub(super) fn is_silent(member: &Member) -> bool {
    member.state == SILENT
}

fn has_fault(cluster: &Cluster, processes: &ProcessList) -> bool {
    cluster.leader.is_none()
        || cluster.members.iter().any(is_silent)
        || processes.processes.iter().any(|process| !process.answers())
}

/// Cluster by two looks. For a node that has not answered the request for its report, one silence
/// is enough.
fn of_both_looks(first: &Cluster, second: Cluster, processes: &ProcessList) -> Cluster {
    let members = first.members.iter().chain(&second.members);
    let down: Vec<u64> = members
        .filter(|member| is_silent(member))
        .map(|member| member.id)
        .filter(|id| processes.node(*id).is_some_and(|it| !it.answers()))
        .collect();

    let mut cluster = lasting(first, second);
    for member in &mut cluster.members {
        if down.contains(&member.id) {
            member.state = SILENT.into();
        }
    }
    cluster
}

/// Second look without the faults that the first one did not have, unless the leader is the same.
fn lasting(first: &Cluster, mut second: Cluster) -> Cluster {
    if second.leader.is_some() && second.leader == first.leader {
        return second;
    }

    second.leader = second.leader.or(first.leader);
    for member in second.members.iter_mut().filter(|it| is_silent(it)) {
        if let Some(before) = first.members.iter().find(|it| it.id == member.id) {
            member.state.clone_from(&before.state);
        }
    }
    second
}
