//! Groups: the servers, ends and refusals of one application in one app.

use std::collections::{BTreeMap, BTreeSet};

use switchboard_directory::Epoch;
use switchboard_push::view::SessionLoad;
use switchboard_wire::http::{
    EndedServer, RefusedStream, Server, ServerApplication, ServerEndCause, ServerEndCounts,
    ServerState,
};
use switchboard_wire::server_ends::ServerEnd;
use switchboard_wire::stream_report::{StreamEnd, StreamOrigin, StreamReport};

use super::facts::Facts;

/// Name of the group of servers with neither an application nor a key.
pub(super) const UNNAMED: &str = "unnamed";

/// Facts about one application.
#[derive(Debug, Default)]
pub(super) struct Group<'f> {
    pub(super) name: String,
    pub(super) app: Option<String>,
    pub(super) servers: Vec<WithStream<'f, Server>>,
    /// The newest first.
    pub(super) ends: Vec<WithStream<'f, EndedServer>>,
    pub(super) end_counts: ServerEndCounts,
    pub(super) refused: Vec<&'f RefusedStream>,
}

/// Row of a session, with its latest stream if a carrier has reported one.
#[derive(Debug)]
pub(super) struct WithStream<'f, T> {
    pub(super) body: T,
    pub(super) stream: Option<&'f StreamReport>,
}

/// Latest stream of each session, by app, name and epoch.
struct Streams<'f>(BTreeMap<(Option<&'f str>, &'f str, Epoch), &'f StreamReport>);

#[derive(Default)]
struct Groups<'f>(BTreeMap<(String, Option<String>), Group<'f>>);

/// Sorts the facts into groups, ordered by name.
pub(super) fn of(facts: &Facts) -> Vec<Group<'_>> {
    let streams = Streams::new(&facts.streams);
    let mut groups = Groups::default();

    let ended: BTreeSet<Epoch> = facts.ends.ends.iter().map(|end| end.epoch).collect();
    for live in &facts.servers {
        if !ended.contains(&live.epoch)
            && let Some(server) = server(facts, &streams, live)
        {
            let group = groups.named(&server.body.group, server.body.app.as_deref());
            group.servers.push(server);
        }
    }

    for end in &facts.ends.ends {
        let end = ended_server(facts, &streams, end);
        let group = groups.named(&end.body.group, end.body.app.as_deref());
        if end.body.age_ms <= facts.ends.window_ms {
            group.count(end.body.cause, 1);
        }
        group.ends.push(end);
    }
    for ends in &facts.ends.omitted {
        let group = groups.named(UNNAMED, ends.app.as_deref());
        group.count(ends.cause, ends.count);
    }

    for refusal in &facts.refused {
        let name = group_name(refusal.application.as_deref(), refusal.key.as_deref());
        let group = groups.named(&name, refusal.app.as_deref());
        group.refused.push(refusal);
    }

    groups.0.into_values().collect()
}

impl<'f> Groups<'f> {
    fn named(&mut self, name: &str, app: Option<&str>) -> &mut Group<'f> {
        let key = (name.to_owned(), app.map(str::to_owned));
        self.0.entry(key).or_insert_with_key(|(name, app)| Group {
            name: name.clone(),
            app: app.clone(),
            ..Group::default()
        })
    }
}

impl<'f> Streams<'f> {
    fn new(reports: &'f [StreamReport]) -> Self {
        let mut sorted: Vec<_> = reports.iter().collect();
        sorted.sort_by_key(|stream| stream.id);

        let mut latest = BTreeMap::new();
        for stream in sorted {
            let app = stream.origin.app.as_deref();
            latest.insert((app, &*stream.name, stream.id.epoch), stream);
        }
        Self(latest)
    }

    fn of(&self, app: Option<&'f str>, name: &'f str, epoch: Epoch) -> Option<&'f StreamReport> {
        self.0.get(&(app, name, epoch)).copied()
    }

    /// Origin of a session. If its carrier is gone, a later session of the same process tells.
    fn origin(&self, app: Option<&'f str>, name: &'f str, epoch: Epoch) -> Option<StreamOrigin> {
        let mut streams = self.0.range((app, name, epoch)..=(app, name, Epoch::MAX));
        let (_, stream) = streams.next()?;
        Some(StreamOrigin::clone(&stream.origin))
    }
}

fn group_name(application: Option<&str>, key: Option<&str>) -> String {
    match (application, key) {
        (Some(application), _) => application.to_owned(),
        (None, Some(key)) => format!("key {key}"),
        (None, None) => UNNAMED.to_owned(),
    }
}

fn server<'f>(
    facts: &Facts,
    streams: &Streams<'f>,
    live: &'f SessionLoad,
) -> Option<WithStream<'f, Server>> {
    let session = &live.session;
    let attachment = session.attachment.as_ref()?;
    let app = attachment.app.as_deref();

    // An earlier stream describes the process, but says nothing about its state.
    let origin = streams.origin(app, &session.gateway, live.epoch);
    let stream = streams
        .of(app, &session.gateway, live.epoch)
        .filter(|stream| stream.id.number >= attachment.number);

    let remote = origin.as_ref().map(|origin| origin.remote.clone());
    let origin = origin.unwrap_or_default();
    let mut body = Server {
        name: session.gateway.to_string(),
        epoch: live.epoch,
        group: group_name(origin.application.as_deref(), origin.key.as_deref()),
        app: app.map(str::to_owned),
        application: origin.application,
        host: origin.host,
        pid: origin.pid,
        library: origin.library,
        version: origin.version,
        key: origin.key,
        remote,
        carrier: attachment.carrier.to_string(),
        connections: live.connections,
        draining: facts.drained.contains(&session.gateway),
        lease_ms: session.lease_ms.into(),
        lease_remaining_ms: facts.leases.get(&live.epoch).copied(),
        state: ServerState::Unknown,
    };
    body.state = state(facts, &body, stream);
    Some(WithStream { body, stream })
}

fn state(facts: &Facts, server: &Server, stream: Option<&StreamReport>) -> ServerState {
    // A server renews after a fifth of its lease, so it has then missed two renewals.
    let is_late = server
        .lease_remaining_ms
        .is_some_and(|left| left < server.lease_ms / 2);
    let lacks_report = facts.carriers.get(&*server.carrier) == Some(&false);

    match stream {
        Some(stream) if stream.close.is_some() => ServerState::Detached,
        Some(stream) if stream.is_stalled => ServerState::Stalled,
        None if !lacks_report => ServerState::Detached,
        _ if is_late => ServerState::Silent,
        Some(_) => ServerState::Serving,
        None => ServerState::Unknown,
    }
}

/// Origin of a process whose carrier has forgotten it, if that process is refused now. The
/// libraries name a process `HOST-PID-RANDOM`.
fn refused_origin(facts: &Facts, end: &ServerEnd) -> Option<StreamOrigin> {
    let name = match end.app {
        Some(_) => end.name.split_once(':')?.1,
        None => &end.name,
    };
    let (process, _) = name.rsplit_once('-')?;
    let (host, pid) = process.rsplit_once('-')?;
    let pid: u64 = pid.parse().ok()?;

    let refusal = facts.refused.iter().find(|refusal| {
        refusal.app.as_deref() == end.app.as_deref()
            && refusal.host.as_deref() == Some(host)
            && refusal.pids.contains(&pid)
    })?;
    Some(StreamOrigin {
        application: refusal.application.clone(),
        host: refusal.host.clone(),
        key: refusal.key.clone(),
        ..StreamOrigin::default()
    })
}

fn ended_server<'f>(
    facts: &Facts,
    streams: &Streams<'f>,
    end: &'f ServerEnd,
) -> WithStream<'f, EndedServer> {
    let app = end.app.as_deref();
    let stream = streams.of(app, &end.name, end.epoch);
    let origin = streams
        .origin(app, &end.name, end.epoch)
        .or_else(|| refused_origin(facts, end))
        .unwrap_or_default();

    // The request of the carrier may have reached no leader.
    let stream_end = stream.and_then(|stream| Some(stream.close?.end));
    let cause = match stream_end {
        Some(StreamEnd::KeyRevoked) => ServerEndCause::KeyRevoked,
        _ => end.cause,
    };

    let body = EndedServer {
        name: end.name.to_string(),
        epoch: end.epoch,
        group: group_name(origin.application.as_deref(), origin.key.as_deref()),
        app: app.map(str::to_owned),
        application: origin.application,
        host: origin.host,
        key: origin.key,
        carrier: end.carrier.to_string(),
        cause,
        connections: end.connections,
        age_ms: end.age_ms,
        advice: advice(cause, stream_end).to_owned(),
    };
    WithStream { body, stream }
}

/// The end of the stream tells the causes of an expired lease apart.
fn advice(cause: ServerEndCause, stream_end: Option<StreamEnd>) -> &'static str {
    match stream_end.filter(|_| cause == ServerEndCause::CutOff) {
        Some(StreamEnd::Lost) => {
            "The stream closed, and the server did not return within its lease. Behind a proxy, a \
             crash looks like a cut: read the log and the exit status of the process, and then \
             the log of the proxy."
        }
        Some(StreamEnd::SessionOver) => {
            "The lease ran out while the stream was open. Look for a blocked or paused process, a \
             lost host or network, or a carrier that did not reach the directory."
        }
        Some(StreamEnd::Violation) => {
            "The carrier closed the stream because the server broke the protocol, and the server \
             did not return. The log of the carrier names the violation."
        }
        Some(StreamEnd::Closed) => {
            "The server stopped in order, but its carrier did not reach the directory, so the \
             lease ran out. Check the directory with `switchboard status`."
        }
        _ => cause.advice(),
    }
}

impl Group<'_> {
    fn count(&mut self, cause: ServerEndCause, count: u64) {
        let counts = &mut self.end_counts;
        match cause {
            ServerEndCause::Closed => counts.closed += count,
            ServerEndCause::Crashed => counts.crashed += count,
            ServerEndCause::CutOff => counts.cut_off += count,
            ServerEndCause::KeyRevoked => counts.key_revoked += count,
        }
    }

    /// A restarted carrier has forgotten the application of a deploy's ends. Their row would look
    /// like another application that is gone.
    fn has_notable_ends(&self) -> bool {
        let mut counts = self.end_counts;
        if self.name == UNNAMED && self.ends.iter().all(|end| end.stream.is_none()) {
            counts.closed = 0;
        }
        counts != ServerEndCounts::default()
    }

    /// Row of the group, if it has servers or recent ends.
    pub(super) fn row(&self) -> Option<ServerApplication> {
        if self.servers.is_empty() && !self.has_notable_ends() {
            return None;
        }

        let servers = || self.servers.iter().map(|live| &live.body);
        let distinct = |value: fn(&Server) -> Option<String>| {
            Vec::from_iter(servers().filter_map(value).collect::<BTreeSet<_>>())
        };
        let unwell = servers().filter(|server| server.state != ServerState::Serving);

        Some(ServerApplication {
            name: self.name.clone(),
            app: self.app.clone(),
            servers: self.servers.len() as u64,
            connections: servers().map(|server| server.connections).sum(),
            unwell: unwell.count() as u64,
            hosts: distinct(|server| server.host.clone().or_else(|| server.remote.clone())),
            libraries: distinct(library),
            keys: distinct(|server| server.key.clone()),
            carriers: distinct(|server| Some(server.carrier.clone())),
            ends: self.end_counts,
        })
    }
}

fn library(server: &Server) -> Option<String> {
    let name = server.library.as_ref()?;
    Some(match &server.version {
        Some(version) => format!("{name} {version}"),
        None => name.clone(),
    })
}
