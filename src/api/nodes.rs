//! Requests to the API of a directory node from another process. With `?directory_node=N`, any
//! process relays a read of one node's own state, so an operator needs only one address.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, Uri, header};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use switchboard_deadline::Deadline;
use switchboard_peer::streams::Routes;
use switchboard_runtime::net::CONNECT_TIMEOUT;
use switchboard_runtime::net::http::{Client, ClientError, PeerKind, ResponseStream};
use switchboard_wire::http::{ErrorCode, Member};

use crate::extract::request::Query;
use crate::routes::process;
use crate::{Api, Error, KeyPolicy, answer};

/// Header of a relayed answer, with the id of its node. Earlier releases ignore the parameter and
/// answer for themselves, without this header.
pub const X_NODE: HeaderName = HeaderName::from_static("x-node");

/// Longest wait for the start of a relayed answer, and for each part. A node may take a snapshot
/// first.
const RELAYED_WITHIN: Duration = Duration::from_secs(320);

/// HTTP clients for directory nodes.
#[derive(Debug)]
pub struct NodeClients {
    /// Client for the API listeners of nodes, which may want a key.
    plain: Client,
    /// Client over the authenticated streams between processes, if this process has credentials.
    trusted: Option<Client>,
    accepts_plain: bool,
}

/// HTTP API of a directory node.
#[derive(Debug)]
pub struct NodeApi {
    /// URL without a path.
    pub url: String,
    /// Client that reaches it.
    pub http: Client,
}

impl NodeClients {
    /// Creates the clients of a process with these routes to others.
    pub fn new(routes: &Routes) -> Self {
        let trusted = routes.tls().map(|_| {
            let routes = routes.clone();
            Client::dialing(Arc::new(move |address: String| {
                let routes = routes.clone();
                Box::pin(async move { routes.connect_http(&address, Deadline::after(CONNECT_TIMEOUT)).await })
            }))
            .limit_attempts(PeerKind::Process)
        });
        let accepts_plain = routes.tls().is_none_or(|tls| tls.accepts_plain());
        Self { plain: Client::new().limit_attempts(PeerKind::Process), trusted, accepts_plain }
    }

    /// Ways to the API of a node, in the order in which they should be tried.
    pub fn of(&self, member: &Member) -> Vec<NodeApi> {
        let trusted = self.trusted.iter().map(|http| (&member.peer, http));
        let plain = self.accepts_plain.then_some((&member.api, &self.plain));
        let ways = trusted.chain(plain).filter(|(address, _)| !address.is_empty());
        ways.map(|(address, http)| {
            let host = address.strip_prefix("http://").unwrap_or(address);
            NodeApi { url: format!("http://{host}"), http: http.clone() }
        })
        .collect()
    }
}

/// Answer of the node that the query names; `None` if it names none.
pub(crate) async fn relay(api: &Api, query: &Query, uri: &Uri) -> Result<Option<Response>, Error> {
    let Some(id) = query.parsed::<u64>("directory_node")? else { return Ok(None) };
    if api.limits.access.keys != KeyPolicy::Ignored {
        // A node that has just started accepts the keys on its disk, which may be revoked. The
        // other node would trust it.
        api.backend.keys().map_err(|why| Error::new(ErrorCode::Unavailable, why))?;
    }
    let members = process::cluster_of(api).await?.members;
    let member = members.iter().find(|member| member.id == id);
    let member =
        member.ok_or_else(|| Error::bad_request(format!("directory_node: there is no directory node {id}")))?;
    let others =
        form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).filter(|(name, _)| name != "directory_node");
    let others = form_urlencoded::Serializer::new(String::new()).extend_pairs(others).finish();
    let mut why = String::from("it has no address");
    for NodeApi { url, http } in api.backend.nodes().map(|nodes| nodes.of(member)).unwrap_or_default() {
        let url = format!("{url}{}?{others}", uri.path());
        match http.stream(&url, HeaderMap::new(), RELAYED_WITHIN, RELAYED_WITHIN).await {
            Ok(answer) => return Ok(Some(relayed(answer, id))),
            Err(error) => why = error.to_string(),
        }
    }
    Err(Error::new(ErrorCode::Unavailable, format!("node {id} does not answer: {why}")))
}

fn relayed(answer: ResponseStream, id: u64) -> Response {
    let names = [header::CONTENT_TYPE, header::CONTENT_LENGTH, header::CONTENT_DISPOSITION, header::RETRY_AFTER];
    let names = names.into_iter().chain([answer::X_REVISION, answer::X_STALENESS]);
    let headers = names.filter_map(|name| answer.headers.get(&name).cloned().map(|value| (name, value)));
    let (status, headers) = (answer.status, headers.chain([(X_NODE, id.into())]).collect::<HeaderMap>());
    let next =
        async |mut answer: ResponseStream| Ok::<_, ClientError>(answer.chunk().await?.map(|part| (part, answer)));
    (status, headers, Body::from_stream(stream::try_unfold(answer, next))).into_response()
}
