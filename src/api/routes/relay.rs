//! Relay of reads to one directory node. With `?directory_node=N`, any process relays a read of
//! that node's own state, so an operator needs only one address.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use switchboard_runtime::net::http::{ClientError, ResponseStream};
use switchboard_wire::http::ErrorCode;

use super::process;
use crate::extract::request::Query;
use crate::nodes::{NodeApi, X_NODE};
use crate::{Api, Error, KeyPolicy, answer};

/// Longest wait for the start of a relayed answer, and for each part. A node may take a snapshot
/// first.
const RELAYED_WITHIN: Duration = Duration::from_secs(320);

/// Answer of the node that the query names; `None` if it names none.
pub(crate) async fn relay(api: &Api, query: &Query, uri: &Uri) -> Result<Option<Response>, Error> {
    let Some(id) = query.parsed::<u64>("directory_node")? else {
        return Ok(None);
    };

    if api.limits.access.keys != KeyPolicy::Ignored {
        // A node that has just started accepts the keys on its disk, which may be revoked. The
        // other node would trust it.
        api.backend
            .keys()
            .map_err(|why| Error::new(ErrorCode::Unavailable, why))?;
    }

    let members = process::cluster_of(api).await?.members;
    let member = members.iter().find(|member| member.id == id);
    let member = member.ok_or_else(|| {
        Error::bad_request(format!("directory_node: there is no directory node {id}"))
    })?;

    let others = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
        .filter(|(name, _)| name != "directory_node");
    let others = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(others)
        .finish();

    let ways = api.backend.nodes().map(|nodes| nodes.of(member));
    let mut why = String::from("it has no address");
    for NodeApi { url, http, .. } in ways.unwrap_or_default() {
        let url = format!("{url}{}?{others}", uri.path());
        match http
            .stream(&url, HeaderMap::new(), RELAYED_WITHIN, RELAYED_WITHIN)
            .await
        {
            Ok(answer) => return Ok(Some(relayed(answer, id))),
            Err(error) => why = error.to_string(),
        }
    }

    Err(Error::new(
        ErrorCode::Unavailable,
        format!("node {id} does not answer: {why}"),
    ))
}

fn relayed(answer: ResponseStream, id: u64) -> Response {
    let status = answer.status;
    let mut headers = HeaderMap::new();
    for name in [
        header::CONTENT_TYPE,
        header::CONTENT_LENGTH,
        header::CONTENT_DISPOSITION,
        header::RETRY_AFTER,
        answer::X_REVISION,
        answer::X_STALENESS,
    ] {
        if let Some(value) = answer.headers.get(&name) {
            headers.insert(name, value.clone());
        }
    }
    headers.insert(X_NODE, id.into());

    let next = async |mut answer: ResponseStream| {
        Ok::<_, ClientError>(answer.chunk().await?.map(|part| (part, answer)))
    };
    let body = Body::from_stream(stream::try_unfold(answer, next));
    (status, headers, body).into_response()
}
