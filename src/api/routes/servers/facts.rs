//! Facts about servers, from the directory, the nodes and the carriers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::{join_all, join4};
use switchboard_deadline::Deadline;
use switchboard_directory::Epoch;
use switchboard_push::carrier::REFUSAL_RETENTION;
use switchboard_push::view::SessionLoad;
use switchboard_runtime::clock::millis;
use switchboard_wire::http::{RefusedStream, ServerList};
use switchboard_wire::peer::{Answer, GatewayAnswer, GatewayAsk};
use switchboard_wire::request::DirectoryRequest;
use switchboard_wire::server_ends::ServerEnds;
use switchboard_wire::stream_report::{CarrierReport, StreamReport};

use crate::Api;
use crate::routes::gateways::leases;
use crate::routes::reports::{self, ALL_NODES, Report};

/// Input of the list. The reports are newer than the sessions.
#[derive(Debug, Default)]
pub(super) struct Facts {
    /// Sessions with an attachment.
    pub(super) servers: Vec<SessionLoad>,
    /// Our own gateways with a session, and whether each has reported.
    pub(super) carriers: BTreeMap<Arc<str>, bool>,
    /// Names of the drained gateways and servers.
    pub(super) drained: BTreeSet<Arc<str>>,
    /// Rest of each lease, in ms. Empty without a leader.
    pub(super) leases: HashMap<Epoch, u64>,
    pub(super) streams: Vec<StreamReport>,
    pub(super) ends: ServerEnds,
    pub(super) refused: Vec<RefusedStream>,
    /// Sources that have not answered.
    pub(super) unknown: Vec<String>,
}

impl Facts {
    /// Asks all sources at once. The end of the session `epoch` is wanted at any age.
    pub(super) async fn collect(
        api: &Api,
        sessions: Vec<SessionLoad>,
        epoch: Option<Epoch>,
    ) -> Self {
        let (servers, mut gateways): (Vec<_>, Vec<_>) = sessions
            .into_iter()
            .partition(|live| live.session.attachment.is_some());
        gateways.retain(|live| live.session.addresses.peer.is_some());

        let (leases, ends, of_nodes, of_carriers) = join4(
            leases(&*api.backend),
            ends(api, epoch),
            of_nodes(api),
            join_all(gateways.iter().map(|live| of_carrier(api, live))),
        )
        .await;

        let mut facts = Self {
            servers,
            drained: api.backend.view().drains().keys().cloned().collect(),
            leases,
            ..Self::default()
        };
        facts.add_ends(ends);
        facts.add_nodes(of_nodes);
        for (live, report) in gateways.iter().zip(of_carriers) {
            facts.add_carrier(&live.session.gateway, report);
        }
        let own_name = api.carrier().map(|carrier| &carrier.name);
        if own_name.is_none_or(|name| !facts.carriers.contains_key(name)) {
            let own = api.stream_refusals.list(&api.audit.name);
            facts.refused.extend(own);
        }

        facts.unknown.sort();
        facts.unknown.dedup();
        facts
    }

    fn add_ends(&mut self, ends: Option<ServerEnds>) {
        if let Some(ends) = ends {
            self.ends = ends;
        } else {
            self.ends.window_ms = millis(REFUSAL_RETENTION);
            self.unknown.push(ALL_NODES.to_owned());
        }
    }

    fn add_nodes(&mut self, reports: Option<Vec<Report<ServerList>>>) {
        let Some(reports) = reports else {
            if !self.unknown.iter().any(|name| name == ALL_NODES) {
                self.unknown.push("some directory nodes".to_owned());
            }
            return;
        };

        for Report { name, results } in reports {
            match results {
                Some(list) => self.refused.extend(list.refused),
                None => self.unknown.push(name),
            }
        }
    }

    fn add_carrier(&mut self, name: &Arc<str>, report: Option<CarrierReport>) {
        self.carriers.insert(Arc::clone(name), report.is_some());

        if let Some(report) = report {
            self.streams.extend(report.streams);
            self.refused.extend(report.refused);
        } else {
            self.unknown.push(format!("gateway {name}"));
        }
    }

    /// Drops all facts about the apps that the caller does not see.
    pub(super) fn retain_apps(&mut self, is_shown: impl Fn(Option<&str>) -> bool) {
        self.servers.retain(|live| {
            let attachment = live.session.attachment.as_ref();
            attachment.is_some_and(|attachment| is_shown(attachment.app.as_deref()))
        });
        self.streams
            .retain(|stream| is_shown(stream.origin.app.as_deref()));
        self.ends.ends.retain(|end| is_shown(end.app.as_deref()));
        self.ends
            .omitted
            .retain(|ends| is_shown(ends.app.as_deref()));
        self.refused
            .retain(|refusal| is_shown(refusal.app.as_deref()));
    }

    /// Whether a gateway runs that takes new streams.
    pub(super) fn has_open_carrier(&self) -> bool {
        self.carriers
            .keys()
            .any(|name| !self.drained.contains(name))
    }
}

async fn ends(api: &Api, epoch: Option<Epoch>) -> Option<ServerEnds> {
    let asked = api.backend.ask(DirectoryRequest::ServerEnds { epoch });
    let deadline = Deadline::after(api.limits.gateway_timeout);
    match deadline.limit(asked).await {
        Ok(Ok(Answer::ServerEnds(ends))) => Some(ends),
        _ => None,
    }
}

/// Refusals at the other nodes. A gateway would otherwise search for a node for several seconds.
async fn of_nodes(api: &Api) -> Option<Vec<Report<ServerList>>> {
    let asked = reports::of_nodes(api, "/v1/servers?local=true");
    let deadline = Deadline::after(api.limits.gateway_timeout * 3 / 2);
    deadline.limit(asked).await.ok()
}

async fn of_carrier(api: &Api, live: &SessionLoad) -> Option<CarrierReport> {
    match reports::of_gateway(api, live, GatewayAsk::Streams).await? {
        GatewayAnswer::Streams(report) => Some(report),
        _ => None,
    }
}
