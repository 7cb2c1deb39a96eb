//! Routes for gateways and statistics.

use std::collections::HashMap;
use std::time::Duration;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use switchboard_deadline::Deadline;
use switchboard_directory::Role;
use switchboard_directory::{Apps, Directory, Epoch, Session};
use switchboard_push::view::{AtRevision, ConnectionCounts, Drains, SessionLoad, View};
use switchboard_wire::http::{ErrorCode, Gateway, Gateways, ReconnectBackoff, Stats};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

use super::relay::relay;
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::route::{Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Backend, Error};

/// Time limit for reading the remaining leases from the leader. The rest of the answer does not
/// depend on them.
const LEASES_WITHIN: Duration = Duration::from_millis(500);

/// Time limit for reading the number of topics from a node. The rest of the answer does not depend
/// on it.
const TOPICS_WITHIN: Duration = Duration::from_millis(500);

/// Attempts to read counts and sessions at the same revision.
const ONE_REVISION_TRIES: usize = 16;

const BACKOFF: ReconnectBackoff = ReconnectBackoff {
    base_ms: 500,
    max_ms: 30_000,
    factor: 1.8,
    jitter: 0.5,
};

/// Totals of all apps, and the load of each session.
struct ClusterLoad {
    counts: ConnectionCounts,
    sessions: Vec<SessionLoad>,
}

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Read, Reach::All),
        parameters: &[parameter::OF_COUNTS, parameter::OF_READS],
        answers: &[Success::json::<Gateways>(200, "Gateways, ordered by name.")],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/gateways", |request, api| {
            list.call(request, api)
        })
        .named("listGateways", "List gateways")
    },
    Route {
        rule: Rule::of_app(Role::Read, Reach::All),
        parameters: &[
            parameter::OF_COUNTS,
            parameter::OF_NODE,
            parameter::OF_READS,
        ],
        answers: &[Success::json::<Stats>(
            200,
            "Numbers of connections, users and topics.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/stats", |request, api| stats.call(request, api))
            .named("getStats", "Get totals")
    },
];

/// `GET /v1/gateways`: the whole load of each gateway, unless the request or its key names an app.
async fn list(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let wants_all = wants_all_apps(&caller, &query)?;
    let is_of_app = !wants_all && caller.tenant.is_named();
    if is_of_app && !api.holds_state() {
        return api.pass_on(&uri, &fresh).await;
    }

    let view = api.backend.view();
    let look = async {
        Ok(if is_of_app {
            sessions_of(&api.state(), caller.tenant.app())
        } else {
            view.sessions()
        })
    };
    let Some(mut sessions) = fresh.read_whole(view, look).await? else {
        return api.pass_on(&uri, &fresh).await;
    };
    if !is_of_app && !wants_all && !caller.may_select_apps() {
        let apps = api.backend.apps();
        sessions
            .value
            .retain(|live| is_shown(&live.session, None, &apps));
    }

    let drains = api.backend.view().drains();
    let gateways = bodies(&sessions.value, &drains, &leases(&*api.backend).await);
    // The list may leave out live servers of other apps, which are not absent.
    let live = view.sessions().value;
    let absent = drains
        .keys()
        .filter(|name| live.iter().all(|live| live.session.gateway != **name));
    let drained_absent = absent.map(ToString::to_string).collect();

    let list = Gateways {
        gateways,
        backoff: BACKOFF,
        revision: sessions.revision,
        drained_absent,
    };
    Ok(sessions.headers.json(StatusCode::OK, &list))
}

/// `GET /v1/stats`
async fn stats(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let is_of_app = !wants_all_apps(&caller, &query)?;
    if let Some(relayed) = relay(&api, &query, &uri).await? {
        return Ok(relayed);
    }

    let view = api.backend.view();
    let Some(read) = fresh.read_whole(view, async { Ok(count(view)) }).await? else {
        return api.pass_on(&uri, &fresh).await;
    };

    // Checked after the read, which may have brought the first app.
    if is_of_app && (caller.tenant.app().is_some() || !api.backend.apps().is_empty()) {
        let Ok(state) = api.node().map(crate::NodeRole::state) else {
            return api.pass_on(&uri, &fresh).await;
        };
        let stats = stats_of(&*api.backend, &state, caller.tenant.app()).await;
        let headers = read.headers.with_revision(stats.revision);
        return Ok(headers.json(StatusCode::OK, &stats));
    }

    let ClusterLoad { counts, sessions } = read.value;
    let gateways = bodies(&sessions, &view.drains(), &leases(&*api.backend).await);
    let stats = Stats {
        connections: counts.connections,
        // The count includes the users of ended sessions until their memory is freed.
        users: counts.users.min(counts.connections),
        topics: topics(&api).await,
        gateways,
        revision: read.revision,
    };
    Ok(read.headers.json(StatusCode::OK, &stats))
}

/// Whether an operator asks for the numbers of all apps together.
pub(super) fn wants_all_apps(caller: &Caller, query: &Query) -> Result<bool, Error> {
    let wants = query.parsed("all_apps")?.unwrap_or(false);
    if wants && caller.has_key_of_app() {
        return Err(Error::new(
            ErrorCode::Forbidden,
            "all_apps: the key belongs to one app",
        ));
    }
    Ok(wants)
}

/// Totals of one app. Only directory nodes count by app.
async fn stats_of(backend: &dyn Backend, state: &Directory, app: Option<&str>) -> Stats {
    let counts = state.stats_of(app);
    let sessions = sessions_of(state, app);
    let drains = backend.view().drains();
    let gateways = bodies(&sessions.value, &drains, &leases(backend).await);
    let topics = Some(state.topic_count_of(app));

    Stats {
        connections: counts.connections,
        users: counts.users.min(counts.connections),
        topics,
        gateways,
        revision: sessions.revision,
    }
}

/// Whether a session is that of a shared gateway, or of a process of this app.
fn is_shown(session: &Session, app: Option<&str>, apps: &Apps) -> bool {
    session
        .owner(apps)
        .is_none_or(|owner| owner == app.unwrap_or_default())
}

/// Live sessions without the processes of other apps, each with the number of its connections in
/// one app.
fn sessions_of(state: &Directory, app: Option<&str>) -> AtRevision<Vec<SessionLoad>> {
    let shown = state
        .sessions()
        .filter(|live| is_shown(live.session, app, state.apps()));
    let loads = shown.map(|live| SessionLoad {
        connections: state.connections_in(app, live.epoch),
        ..live.into()
    });
    AtRevision {
        value: loads.collect(),
        revision: state.revision(),
    }
}

/// Number of topics according to a directory node; `None` if none answers in time.
async fn topics(api: &Api) -> Option<u64> {
    if let Ok(state) = api.node().map(crate::NodeRole::state) {
        return Some(state.topic_count());
    }

    let asked = api.forward("/v1/stats?consistency=cached&all_apps=true");
    let answer = Deadline::after(TOPICS_WITHIN)
        .limit(asked)
        .await
        .ok()?
        .ok()?;
    let stats: Stats = serde_json::from_slice(&answer.body).ok()?;
    stats.topics
}

/// Reads counts and sessions at the same revision. If changes are too frequent, their revisions may
/// differ slightly, and the older one is returned.
fn count(view: &dyn View) -> AtRevision<ClusterLoad> {
    let mut tries = 0;
    loop {
        tries += 1;
        let counts = view.counts();
        let sessions = view.sessions();
        if counts.revision == sessions.revision || tries == ONE_REVISION_TRIES {
            let revision = counts.revision.min(sessions.revision);
            return AtRevision {
                value: ClusterLoad {
                    counts: counts.value,
                    sessions: sessions.value,
                },
                revision,
            };
        }
    }
}

/// Rest of each lease, in ms. Empty if no leader answers.
pub(super) async fn leases(backend: &dyn Backend) -> HashMap<Epoch, u64> {
    match Deadline::after(LEASES_WITHIN)
        .limit(backend.ask(DirectoryRequest::Leases))
        .await
    {
        Ok(Ok(Answer::Leases(leases))) => leases.into_iter().collect(),
        _ => HashMap::new(),
    }
}

fn bodies(sessions: &[SessionLoad], drains: &Drains, leases: &HashMap<Epoch, u64>) -> Vec<Gateway> {
    let draining = |session: &Session| drains.contains_key(&session.gateway);
    // The weight of a gateway is higher with fewer clients. Adding one gives an empty gateway a
    // finite weight. Drained gateways have none, and neither have servers, which list no URL.
    let inverse = |session: &Session, connections: u64| {
        if draining(session) || session.attachment.is_some() {
            0.0
        } else {
            1.0 / (connections as f64 + 1.0)
        }
    };
    let sum: f64 = sessions
        .iter()
        .map(|live| inverse(&live.session, live.connections))
        .sum();

    let mut gateways = Vec::with_capacity(sessions.len());
    for live in sessions {
        let session = &live.session;
        // The sum is 0 if all gateways are drained.
        let weight = if sum > 0.0 {
            inverse(session, live.connections) / sum
        } else {
            0.0
        };

        gateways.push(Gateway {
            id: session.gateway.to_string(),
            url: session.addresses.url.as_deref().map(str::to_owned),
            epoch: live.epoch,
            connections: live.connections,
            draining: draining(session),
            weight,
            lease_remaining_ms: leases.get(&live.epoch).copied(),
            lease_ms: session.lease_ms,
            api: session.addresses.api.as_deref().map(str::to_owned),
            carrier: session.attachment.as_ref().map(|it| it.carrier.to_string()),
        });
    }

    gateways.sort_by(|a, b| a.id.cmp(&b.id));
    gateways
}
