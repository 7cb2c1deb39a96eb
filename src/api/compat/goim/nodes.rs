//! Gateways where clients of goim can connect.

use std::sync::Arc;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::Uri;
use axum::response::Response;
use schemars::JsonSchema;
use serde::Serialize;
use switchboard_directory::Epoch;
use switchboard_directory::Role;
use switchboard_push::view::SessionLoad;
use switchboard_runtime::{clock, random};

use super::envelope::Envelope;
use super::envelope::{Refusal, done, unanswered};
use super::online::{GatewayClients, clients};
use super::parameters;
use crate::GoimNodes;
use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::extract::tenant::Tenant;
use crate::route::{Route, Success, failure};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

/// Maximum gateways in `nodes/weighted`, as in goim.
const NODES_MAX: usize = 5;

/// Weight of a gateway without connections. Others have the share of one more client among theirs.
const WEIGHT_MAX: u64 = 1 << 32;

/// Pauses between connection attempts, from goim's own configuration, which its clients know.
const BACKOFF: Backoff = Backoff {
    max_delay: 300,
    base_delay: 3,
    factor: 1.8,
    jitter: 0.3,
};

/// Weight of every gateway in `nodes/instances`, as in goim's own configuration. Services compare
/// gateways by the numbers of clients beside it.
const INSTANCE_WEIGHT: &str = "10";

/// Pauses between connection attempts, in seconds.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "GoimBackoff")]
struct Backoff {
    max_delay: u32,
    base_delay: u32,
    factor: f32,
    jitter: f32,
}

/// Answer to `nodes/weighted`. goim leaves out fields without a value.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "GoimNodes")]
pub(crate) struct Weighted {
    #[serde(skip_serializing_if = "String::is_empty")]
    domain: String,
    #[serde(skip_serializing_if = "is_zero")]
    tcp_port: u16,
    #[serde(skip_serializing_if = "is_zero")]
    ws_port: u16,
    #[serde(skip_serializing_if = "is_zero")]
    wss_port: u16,
    /// Interval between heartbeats, in seconds.
    heartbeat: u64,
    heartbeat_max: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<String>,
    backoff: Backoff,
}

/// Gateway in `nodes/instances`.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "GoimInstance")]
pub(crate) struct Instance {
    region: &'static str,
    zone: &'static str,
    env: &'static str,
    appid: &'static str,
    hostname: String,
    addrs: [String; 1],
    version: &'static str,
    /// Time of these facts, in ns since 1970.
    latest_timestamp: u64,
    metadata: Metadata,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "GoimMetadata")]
struct Metadata {
    weight: &'static str,
    offline: String,
    addrs: String,
    conn_count: String,
    ip_count: String,
}

/// Gateway that announces an address for clients.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Gateway {
    epoch: Epoch,
    name: Arc<str>,
    connections: u64,
    is_draining: bool,
    address: ClientAddress,
}

/// Address for clients, taken from the WebSocket URL of a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ClientAddress {
    host: String,
    port: u16,
    is_encrypted: bool,
}

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Read, Reach::All),
        parameters: &[parameters::OF_NODES],
        answers: &[Success::json::<Envelope<'_, Weighted>>(
            200,
            "Addresses for a client.",
        )],
        failures: &[failure::UNAVAILABLE],
        ..Route::new("GET", "/goim/nodes/weighted", |request, api| {
            weighted.call(request, api)
        })
        .named("goimChooseNodes", "Choose gateways for a client")
    },
    Route {
        rule: Rule::of_app(Role::Read, Reach::All),
        answers: &[Success::json::<Envelope<'_, Option<Vec<Instance>>>>(
            200,
            "All gateways; `null` without any.",
        )],
        failures: &[failure::UNAVAILABLE],
        ..Route::new("GET", "/goim/nodes/instances", |request, api| {
            instances.call(request, api)
        })
        .named("goimListNodes", "List all gateways")
    },
];

/// `GET /goim/nodes/weighted?platform=`: the answer does not depend on the platform, because a
/// gateway announces either a name or an address.
async fn weighted(State(api): State<Api>, uri: Uri) -> Result<Response, Refusal> {
    let fresh = freshness(&api)?;
    Ok(match gateways(&api, &fresh).await {
        Ok(None) => api.pass_on(&uri, &fresh).await.unwrap_or_else(unanswered),
        Ok(Some(mut gateways)) => {
            gateways.retain(|gateway| !gateway.is_draining);
            done(Some(nodes(choose(gateways), api.limits.goim)))
        }
        Err(error) => unanswered(error),
    })
}

/// `GET /goim/nodes/instances`
async fn instances(State(api): State<Api>, tenant: Tenant, uri: Uri) -> Result<Response, Refusal> {
    let fresh = freshness(&api)?;
    let gateways = match gateways(&api, &fresh).await {
        Ok(Some(gateways)) => gateways,
        Ok(None) => return Ok(api.pass_on(&uri, &fresh).await.unwrap_or_else(unanswered)),
        Err(error) => return Ok(unanswered(error)),
    };

    let mut clients = clients(&api, &tenant).await;
    let instance = |gateway: Gateway| {
        let of_gateway = clients.remove(&gateway.epoch).unwrap_or_default();
        instance(&gateway, &of_gateway)
    };
    let instances: Vec<Instance> = gateways.into_iter().map(instance).collect();

    // goim has `null` in place of an empty list.
    let data = (!instances.is_empty()).then_some(instances);
    Ok(done(Some(data)))
}

/// Clients need gateways also while the directory has no majority.
fn freshness(api: &Api) -> Result<Freshness, Error> {
    Freshness::of_own_state(&Query::default(), &api.limits)
}

/// Gateways that announce an address, without custom gateways, which do not speak goim's protocol.
/// `None` if this process does not know their loads.
async fn gateways(api: &Api, fresh: &Freshness) -> Result<Option<Vec<Gateway>>, Error> {
    let view = api.backend.view();
    let Some(sessions) = fresh
        .read_whole(view, async { Ok(view.sessions()) })
        .await?
    else {
        return Ok(None);
    };

    let drains = view.drains();
    let gateway = |live: SessionLoad| {
        let addresses = &live.session.addresses;
        let is_custom = addresses.peer.is_none();
        if is_custom {
            return None;
        }
        let url = addresses.url.as_ref()?;

        Some(Gateway {
            address: ClientAddress::of_url(url)?,
            epoch: live.epoch,
            name: Arc::clone(&live.session.gateway),
            connections: live.connections,
            is_draining: drains.contains_key(&live.session.gateway),
        })
    };

    let gateways = sessions.value.into_iter().filter_map(gateway).collect();
    Ok(Some(gateways))
}

impl ClientAddress {
    fn of_url(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        let is_encrypted = uri.scheme_str()?.eq_ignore_ascii_case("wss");
        let port = uri
            .port_u16()
            .unwrap_or(if is_encrypted { 443 } else { 80 });

        Some(Self {
            host: uri.host()?.to_owned(),
            port,
            is_encrypted,
        })
    }
}

/// Chooses gateways at random, those with few connections more often. So clients that ask at the
/// same time spread over the gateways.
///
/// The answer has one port for all gateways. So the first one decides, and those with another port
/// are left out.
fn choose(mut gateways: Vec<Gateway>) -> Vec<ClientAddress> {
    let weight = |gateway: &Gateway| (WEIGHT_MAX / gateway.connections.saturating_add(1)).max(1);
    let mut chosen: Vec<ClientAddress> = Vec::new();
    while chosen.len() < NODES_MAX && !gateways.is_empty() {
        // A weighted draw: each gateway owns a stretch of the sum as long as its weight.
        let mut point = random::below(gateways.iter().map(weight).sum());
        let mut place = 0;
        while point >= weight(&gateways[place]) {
            point -= weight(&gateways[place]);
            place += 1;
        }
        let address = gateways.swap_remove(place).address;

        // Several gateways can have the name of one load balancer.
        gateways.retain(|Gateway { address: other, .. }| {
            other.port == address.port
                && other.is_encrypted == address.is_encrypted
                && other.host != address.host
        });
        chosen.push(address);
    }

    chosen
}

fn nodes(chosen: Vec<ClientAddress>, goim: GoimNodes) -> Weighted {
    let port = |is_encrypted| {
        let first = chosen
            .first()
            .filter(|address| address.is_encrypted == is_encrypted);
        first.map_or(0, |address| address.port)
    };

    Weighted {
        domain: chosen
            .first()
            .map(|address| address.host.clone())
            .unwrap_or_default(),
        tcp_port: goim.tcp_port,
        ws_port: port(false),
        wss_port: port(true),
        heartbeat: goim.heartbeat.as_secs(),
        heartbeat_max: goim.heartbeat_max,
        nodes: chosen.into_iter().map(|address| address.host).collect(),
        backoff: BACKOFF,
    }
}

fn instance(gateway: &Gateway, clients: &GatewayClients) -> Instance {
    let ClientAddress {
        host,
        port,
        is_encrypted,
    } = &gateway.address;
    let scheme = if *is_encrypted { "wss" } else { "ws" };

    Instance {
        region: "",
        zone: "",
        env: "",
        appid: "goim.comet",
        hostname: gateway.name.to_string(),
        addrs: [format!("{scheme}://{host}:{port}")],
        version: "",
        latest_timestamp: clock::wall_ms() * 1_000_000,
        metadata: Metadata {
            weight: INSTANCE_WEIGHT,
            offline: gateway.is_draining.to_string(),
            addrs: host.clone(),
            conn_count: clients.count.to_string(),
            ip_count: clients.addresses.len().to_string(),
        },
    }
}

fn is_zero(port: &u16) -> bool {
    *port == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gateway(url: &str, connections: u64) -> Gateway {
        let address = ClientAddress::of_url(url).unwrap();
        Gateway {
            epoch: 1,
            name: url.into(),
            connections,
            is_draining: false,
            address,
        }
    }

    fn weighted(gateways: &[Gateway]) -> Weighted {
        nodes(choose(gateways.to_vec()), GoimNodes::default())
    }

    #[test]
    fn an_announced_url_has_a_host_and_a_port() {
        for (url, host, port, is_encrypted) in [
            ("ws://10.0.0.1:8001/ws", "10.0.0.1", 8001, false),
            ("wss://gw.example.com/ws", "gw.example.com", 443, true),
            ("WSS://gw.example.com:8443", "gw.example.com", 8443, true),
            ("ws://[2001:db8::1]/ws?a=b", "[2001:db8::1]", 80, false),
        ] {
            let address = ClientAddress {
                host: host.to_owned(),
                port,
                is_encrypted,
            };
            assert_eq!(ClientAddress::of_url(url), Some(address), "{url}");
        }
        assert_eq!(ClientAddress::of_url("/ws"), None);
    }

    #[test]
    fn clients_learn_five_gateways_with_one_port_and_mostly_the_idle_ones() {
        let many: Vec<_> = (0..9)
            .map(|n| gateway(&format!("ws://10.0.0.{n}:8001/ws"), 1000))
            .collect();
        let mut hosts = weighted(&many).nodes;
        hosts.sort();
        hosts.dedup();
        assert_eq!(hosts.len(), 5);

        let idle = gateway("wss://idle.example.com/ws", 0);
        let firsts =
            (0..1000).map(|_| weighted(&[&many[..], std::slice::from_ref(&idle)].concat()));
        let idle_first = firsts.filter(|weighted| match (weighted.ws_port, weighted.wss_port) {
            (0, 443) => {
                weighted.nodes == ["idle.example.com"] && weighted.domain == "idle.example.com"
            }
            (8001, 0) => false,
            ports => panic!("{ports:?}"),
        });
        let idle_first = idle_first.count();
        assert!(idle_first > 900, "{idle_first} of 1000");

        let balanced = [
            gateway("wss://gw.example.com/ws", 5),
            gateway("wss://gw.example.com/ws", 9),
        ];
        assert_eq!(
            weighted(&balanced).nodes,
            ["gw.example.com"],
            "one load balancer for all"
        );
    }

    #[test]
    fn without_a_gateway_there_is_no_address() {
        let body = serde_json::to_string(&weighted(&[])).unwrap();
        let backoff = r#""backoff":{"max_delay":300,"base_delay":3,"factor":1.8,"jitter":0.3}"#;
        assert_eq!(
            body,
            format!(r#"{{"heartbeat":240,"heartbeat_max":2,{backoff}}}"#)
        );
    }
}
