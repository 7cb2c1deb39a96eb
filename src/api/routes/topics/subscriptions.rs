//! Change of a user's subscriptions by a service, at the gateways of the user's clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use switchboard_directory::{ConnectionId, Epoch, Revision, Session};
use switchboard_push::view::{LINEARIZE_MAX, LocatedConnection, SessionLoad};
use switchboard_wire::http::{Applied, ErrorCode, SubscribeAnswer, SubscribeRefused};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk, Subscribed, Who};

use crate::{Api, Error};

/// Largest number of moves of one client that a change follows.
const MOVES_MAX: usize = 3;

/// Topics that begin or end.
pub(super) struct SubscriptionChange {
    pub(super) topics: Vec<Arc<str>>,
    pub(super) begins: bool,
}

/// Connections by the present session of their gateway.
type Groups = BTreeMap<Epoch, Group>;

/// Connections that one gateway is asked to change.
struct Group {
    session: Arc<Session>,
    ids: Vec<ConnectionId>,
}

/// Changes the subscriptions of the connections that were `found` at this revision, and of the
/// user's detached clients, which would otherwise resume with their former topics.
pub(super) async fn change(
    api: &Api,
    user: &str,
    mut found: Vec<LocatedConnection>,
    change: &SubscriptionChange,
    revision: Revision,
) -> Result<SubscribeAnswer, Error> {
    let mut answer = SubscribeAnswer {
        connections: 0,
        refused: Vec::new(),
        unanswered: Vec::new(),
        revision,
    };
    let view = api.backend.view();
    let mut asked = BTreeSet::new();
    let mut is_unknown = false;

    for _ in 0..=MOVES_MAX {
        let former = former_connections(api, user, &mut answer.unanswered).await;
        let groups = groups(api, &found, former, &mut asked);
        let asks = groups
            .iter()
            .map(|(epoch, group)| ask(api, *epoch, group, change));

        let mut has_moved = false;
        for (Group { session, ids }, results) in groups.values().zip(join_all(asks).await) {
            let Some(results) = results else {
                is_unknown |= found.iter().any(|found| ids.contains(&found.id));
                answer.unanswered.push(session.gateway.to_string());
                continue;
            };
            has_moved |= results.contains(&Subscribed::Gone);
            for (id, result) in ids.iter().zip(results) {
                add(&mut answer, *id, result);
            }
        }

        // The client of a connection that is gone may have resumed at another gateway.
        if !has_moved || view.refresh(LINEARIZE_MAX).await.is_err() {
            break;
        }
        found = view.user(user).await.map(|at| at.value).unwrap_or_default();
    }

    answer.unanswered.sort();
    answer.unanswered.dedup();
    if answer.connections == 0 && is_unknown {
        let why = format!(
            "{} did not answer; the request may have taken effect there",
            answer.unanswered.join(", ")
        );
        return Err(Error::new(ErrorCode::Unavailable, why).applied(Applied::Unknown));
    }
    Ok(answer)
}

/// Former connections of a user, with the names of their gateways. Adds the gateways that may have
/// further ones to `unanswered`.
async fn former_connections(
    api: &Api,
    user: &str,
    unanswered: &mut Vec<String>,
) -> Vec<(ConnectionId, Arc<str>)> {
    let known = api
        .backend
        .view()
        .former_connections()
        .of_user(user)
        .into_iter()
        .map(|former| (former.id, former.gateway));

    let searched = api.backend.search_detached(&Who::User(user.into())).await;
    unanswered.extend(searched.unanswered.iter().map(ToString::to_string));

    let found = searched.found.into_iter();
    known
        .chain(found.map(|ended| (ended.id, ended.gateway)))
        .collect()
}

/// Groups the live and the former connections of a user that were not `asked` yet.
fn groups(
    api: &Api,
    found: &[LocatedConnection],
    former: Vec<(ConnectionId, Arc<str>)>,
    asked: &mut BTreeSet<ConnectionId>,
) -> Groups {
    let view = api.backend.view();
    let live = found
        .iter()
        .map(|found| (found.id, found.id.epoch, Arc::clone(&found.session)));
    let former = former.into_iter().filter_map(|(id, gateway)| {
        let is_its =
            |session: &Session| session.gateway == gateway && session.addresses.peer.is_some();
        let SessionLoad { epoch, session, .. } = view
            .sessions()
            .value
            .into_iter()
            .find(|live| is_its(&live.session))?;
        Some((id, epoch, session))
    });

    let mut groups = Groups::new();
    for (id, epoch, session) in live.chain(former) {
        if asked.insert(id) {
            let empty = Group {
                session,
                ids: Vec::new(),
            };
            groups.entry(epoch).or_insert(empty).ids.push(id);
        }
    }
    groups
}

/// Asks one gateway. Returns a result for each connection; `None` without an answer.
async fn ask(
    api: &Api,
    epoch: Epoch,
    Group { session, ids }: &Group,
    SubscriptionChange { topics, begins }: &SubscriptionChange,
) -> Option<Vec<Subscribed>> {
    // The same as for a push, because an entry has to be committed.
    let within = api.limits.push_timeout;
    let timeout_ms = u32::try_from(within.as_millis()).unwrap_or(u32::MAX);
    let ask = GatewayAsk::Subscribe {
        connections: ids.to_vec(),
        topics: topics.clone(),
        begins: *begins,
        timeout_ms,
    };

    // Longer than `timeout_ms`, so that the gateway can report its own timeout.
    match api
        .backend
        .ask_gateway(epoch, session, ask, within + api.limits.gateway_timeout)
        .await
    {
        Some(GatewayAnswer::Subscribed(results)) if results.len() == ids.len() => Some(results),
        None if session.addresses.peer.is_none() && session.attachment.is_none() => {
            let why = format!(
                "{} is a custom gateway, which keeps the topics of its clients itself",
                session.gateway
            );
            let refused = Subscribed::Refused {
                code: String::from("unsupported"),
                why,
                temporary: false,
            };
            Some(vec![refused; ids.len()])
        }
        _ => None,
    }
}

fn add(answer: &mut SubscribeAnswer, id: ConnectionId, result: Subscribed) {
    match result {
        Subscribed::At(revision) => {
            answer.connections += 1;
            answer.revision = answer.revision.max(revision);
        }
        Subscribed::Gone => {}
        Subscribed::Refused {
            code,
            why,
            temporary,
        } => {
            answer.refused.push(SubscribeRefused {
                connection: id.to_string(),
                code,
                message: why,
                temporary,
            });
        }
    }
}
