//! Feeds and histories of changes, served by a directory node: the replica of a gateway has no
//! past.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use switchboard_api::nodes::{NodeApi, NodeClients};
use switchboard_api::{Feed, FeedError, FeedItem, FeedRequest, ForwardedResponse, History, marks};
use switchboard_deadline::Deadline;
use switchboard_directory::limits::DEFAULT_APP;
use switchboard_directory::{Revision, scope};
use switchboard_peer::Directory;
use switchboard_runtime::net::FileShare;
use switchboard_runtime::net::http::{Response, ResponseStream};
use switchboard_runtime::random;
use switchboard_wire::http::HistoryBody;

/// Longest wait for the start of a feed. The node may first have to confirm its state.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Longest wait for the response to a forwarded read.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// A node sends a mark at least every 5 s. Twice that time without data ends the feed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Largest error body that is read, in bytes.
const ERROR_BYTES: usize = 4 << 10;

/// Opens a feed at the first directory node that serves it. The connection to that node takes one
/// of the API's files.
pub(super) async fn open(
    directory: &Directory,
    http: &NodeClients,
    files: Option<&Arc<FileShare>>,
    request: &FeedRequest,
) -> Result<Feed, FeedError> {
    let no_file = || {
        FeedError::Unavailable(String::from(
            "this gateway has reached its limit of open files",
        ))
    };
    let file = files
        .map(|files| files.take().ok_or_else(no_file))
        .transpose()?;

    let feed = first_answer(directory, http, |api| open_at(api, request)).await?;

    // The closure owns the permit of the file, which so lasts as long as the feed.
    Ok(Box::pin(feed.inspect(move |_| {
        let _held = &file;
    })))
}

/// Gets the history of a user from the first directory node that has reached `revision`.
pub(super) async fn history(
    directory: &Directory,
    http: &NodeClients,
    user: &str,
    revision: Revision,
) -> Result<History, FeedError> {
    first_answer(directory, http, |api| history_at(api, user, revision)).await
}

/// Forwards a read to the first directory node that answers it.
pub(super) async fn pass_on(
    directory: &Directory,
    http: &NodeClients,
    path: &str,
) -> Result<ForwardedResponse, FeedError> {
    first_answer(directory, http, |api| async move {
        get(&api, path, READ_TIMEOUT).await
    })
    .await
}

/// Asks the directory nodes in turn, beginning at a random one, until one is available and
/// retains the requested changes.
async fn first_answer<T, F>(
    directory: &Directory,
    http: &NodeClients,
    ask: impl Fn(NodeApi) -> F,
) -> Result<T, FeedError>
where
    F: Future<Output = Result<T, FeedError>>,
{
    let members = http.members(directory).await;
    let mut members = members
        .map_err(|failure| unavailable(format!("no directory node can be reached: {failure}")))?;
    if !members.is_empty() {
        let first = usize::try_from(random::below(members.len() as u64)).unwrap_or(0);
        members.rotate_left(first);
    }

    let mut why = String::from("no directory node can be reached");
    let mut floors = Vec::new();
    let apis: Vec<_> = members.iter().flat_map(|member| http.of(member)).collect();
    for api in apis {
        let url = api.url.clone();
        match ask(api).await {
            Err(FeedError::Unavailable(refused)) => {
                why = format!("the directory node at {url}: {refused}")
            }
            Err(FeedError::Compacted { oldest }) => floors.push(oldest),
            settled => return settled,
        }
    }

    Err(match floors.into_iter().min() {
        Some(oldest) => FeedError::Compacted { oldest },
        None => FeedError::Unavailable(why),
    })
}

fn unavailable(why: impl Display) -> FeedError {
    FeedError::Unavailable(why.to_string())
}

async fn get(
    NodeApi { url, http, reads }: &NodeApi,
    path: &str,
    within: Duration,
) -> Result<ForwardedResponse, FeedError> {
    let deadline = Deadline::after(within);
    let turn = deadline.limit(reads.acquire()).await;
    let _turn = turn.map_err(|_| unavailable("too many reads wait for it"))?;

    let answer = http
        .request(
            Method::GET,
            &format!("{url}{path}"),
            HeaderMap::new(),
            Bytes::new(),
            deadline.left(),
        )
        .await;

    let Response {
        status,
        headers,
        body,
    } = answer.map_err(unavailable)?;
    if status == StatusCode::SERVICE_UNAVAILABLE {
        return Err(unavailable(format!("it answered {status}")));
    }

    Ok(ForwardedResponse {
        status,
        headers,
        body,
    })
}

async fn history_at(api: NodeApi, user: &str, revision: Revision) -> Result<History, FeedError> {
    // The node has to show everything that this process has shown. That also makes the answer as
    // fresh as the request demands.
    let freshness = format!(
        "consistency=cached&min_revision={revision}&timeout_ms={}",
        OPEN_TIMEOUT.as_millis()
    );
    let (app, user) = scope::split(user);
    let app = app.map(|app| format!("&app={app}")).unwrap_or_default();
    let path = format!(
        "/v1/users/{}/history?{freshness}{app}",
        utf8_percent_encode(user, NON_ALPHANUMERIC)
    );

    let answer = get(&api, &path, OPEN_TIMEOUT).await?;
    if answer.status != StatusCode::OK {
        return Err(unavailable(format!("it answered {}", answer.status)));
    }

    let body: HistoryBody = serde_json::from_slice(&answer.body).map_err(unavailable)?;
    let lines = body
        .events
        .into_iter()
        .map(|line| Bytes::from(String::from(Box::<str>::from(line))))
        .collect();
    Ok(History {
        lines,
        oldest_revision: body.oldest_revision,
        causes: body.causes,
    })
}

async fn open_at(
    NodeApi {
        url: node, http, ..
    }: NodeApi,
    request: &FeedRequest,
) -> Result<Feed, FeedError> {
    let url = format!("{node}/v1/watch{}", query(request));
    let mut headers = HeaderMap::new();
    headers.insert(
        header::ACCEPT,
        HeaderValue::from_static("application/x-ndjson"),
    );

    let answer = http
        .stream(&url, headers, OPEN_TIMEOUT, IDLE_TIMEOUT)
        .await
        .map_err(unavailable)?;
    match answer.status {
        StatusCode::OK => Ok(lines(answer)),
        StatusCode::GONE => {
            let body = answer.rest(ERROR_BYTES).await.map_err(unavailable)?;
            let refused: CompactedBody = serde_json::from_slice(&body).map_err(unavailable)?;
            let oldest = refused.oldest_revision;
            Err(match (refused.revision, request.from) {
                (Some(now), Some((asked, _))) => FeedError::Ahead { asked, now, oldest },
                _ => FeedError::Compacted { oldest },
            })
        }
        StatusCode::BAD_REQUEST if request.wants_members() => Err(unavailable(
            "its release has no events about members; upgrade the directory nodes",
        )),
        status => Err(unavailable(format!("it answered {status}"))),
    }
}

#[derive(Deserialize)]
struct CompactedBody {
    oldest_revision: u64,
    /// Revision of the cluster. Present only if the requested mark is newer.
    revision: Option<u64>,
}

/// Position of a line in the feed.
#[derive(Deserialize)]
struct Mark {
    revision: u64,
    #[serde(default)]
    n: Option<u32>,
    /// Complete mark. Present if a reader can't resume with revision and number alone.
    #[serde(default)]
    mark: Option<Box<str>>,
}

fn lines(answer: ResponseStream) -> Feed {
    Box::pin(stream::unfold(answer, |mut answer| async move {
        loop {
            let line = answer.line().await.ok()??;
            let json = line
                .strip_suffix(b"\r")
                .map_or_else(|| line.clone(), |cut| line.slice_ref(cut));
            if json.is_empty() {
                // An empty line only keeps the connection alive.
                continue;
            }

            let Mark {
                revision,
                n,
                mark: resume,
            } = serde_json::from_slice(&json).ok()?;
            let mark = match &resume {
                Some(text) => marks::read(text)?.0,
                None => (revision, n),
            };
            return Some((FeedItem { mark, resume, json }, answer));
        }
    }))
}

fn query(request: &FeedRequest) -> String {
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();

    let mut pairs = Vec::new();
    match (request.from, request.settled) {
        (Some(from), None) => pairs.push(format!("from_revision={}", marks::text(from))),
        (Some(from), settled) => pairs.push(format!(
            "from_revision={}",
            marks::text_with_absences(from, settled)
        )),
        (None, _) => {}
    }
    if !request.offline_after.is_zero() {
        pairs.push(format!(
            "offline_after_ms={}",
            request.offline_after.as_millis()
        ));
    }
    if !request.types.is_empty() {
        pairs.push(format!("types={}", encode(&request.types.join(","))));
    }

    // A gateway asks as an administrator, who gets all servers unless the request names an app.
    let default_app = (!request.has_all_servers).then_some(DEFAULT_APP);
    let user = request.user.as_deref().map(scope::bare);
    let topic = request.topic.as_ref().map(ToString::to_string);
    for (name, value) in [
        ("app", request.app().or(default_app)),
        ("user", user),
        ("prefix", request.bare_prefix()),
        ("topic", topic.as_deref()),
    ] {
        if let Some(value) = value {
            pairs.push(format!("{name}={}", encode(value)));
        }
    }

    if pairs.is_empty() {
        String::new()
    } else {
        format!("?{}", pairs.join("&"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_asked_for_is_asked_of_the_node() {
        assert_eq!(query(&FeedRequest::default()), "?app=default");
        let request = FeedRequest {
            from: Some((9, Some(2))),
            types: vec![String::from("user.online"), String::from("user.offline")],
            user: Some(String::from("a&b")),
            has_all_servers: true,
            ..FeedRequest::default()
        };
        assert_eq!(
            query(&request),
            "?from_revision=9.2&types=user%2Eonline%2Cuser%2Eoffline&user=a%26b"
        );
        let offline_after = Duration::from_secs(30);
        let request = FeedRequest {
            from: Some((9, None)),
            settled: Some((8, Some(1))),
            offline_after,
            ..request
        };
        assert!(
            query(&request).starts_with("?from_revision=9~8.1&offline_after_ms=30000&"),
            "{}",
            query(&request)
        );
    }
}
