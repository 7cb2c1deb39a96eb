//! Requests of the verbs, which the SDK sends, and the messages and exit codes without an answer.

use std::convert::identity;
use std::future::ready;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use bytes::Bytes;
use switchboard_api::nodes::X_NODE;
use switchboard_client::apis::{
    ApiRequest, NoAnswer, NoAnswerKind, OpenAnswer, RawClient, Response,
};
pub(super) use switchboard_client::apis::{encoded, query};
use switchboard_client::{Client, ClientBuilder};
use switchboard_runtime::net::http::PeerKind;
use switchboard_runtime::net::{self, http};
use switchboard_wire::http::Member;

use super::answer::Answer;
use super::options::Endpoint;
use super::{ApiOptions, CommandError, Exit, transport};

/// Time limit for answers of routes that do not wait for events.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// Time limit of a request that copies the message store. The cluster ends a stuck copy earlier.
pub(super) const COPY_WITHIN: Duration = Duration::from_secs(2 * 3600);

/// Maximum silence of a backup.
pub(super) const BACKUP_SILENCE_MAX: Duration = Duration::from_secs(20);

/// Scheme of an API without one.
const SCHEME: &str = "http";

/// Adds a scheme to an address without one.
fn with_scheme(api: &str, scheme: &str) -> String {
    let api = api.trim_end_matches('/');
    if api.contains("://") {
        api.to_owned()
    } else {
        format!("{scheme}://{api}")
    }
}

/// Whether two texts name the same API.
pub(super) fn is_same_api(one: &str, other: &str) -> bool {
    with_scheme(one.trim(), SCHEME).eq_ignore_ascii_case(&with_scheme(other.trim(), SCHEME))
}

/// Adds an API to the settings of the SDK, which would take a comma for the end of the URL.
fn with_api(settings: ClientBuilder, url: &str) -> ClientBuilder {
    settings.or(&url.replace(',', "%2C"))
}

/// Refuses a URL that is not that of an API.
fn check_api(url: &str) -> Result<(), CommandError> {
    let Err(error) = http::check_url(url) else {
        return Ok(());
    };

    let hint = if url.starts_with("ws") {
        ": this URL is for clients, and the API has the port of --listen-api"
    } else {
        ""
    };
    Err(CommandError::new(
        Exit::Usage,
        format!("--api: {error}{hint}"),
    ))
}

/// Client of the configured APIs.
#[derive(Debug)]
pub(super) struct ApiClient {
    /// URLs of the APIs; at least one.
    apis: Vec<String>,
    client: RawClient,
    /// Key, app and connections, for any API.
    settings: ClientBuilder,
    /// Time limit of each request at all APIs together, if the user names one.
    timeout: Option<Duration>,
    /// Whether the key may go to the configured APIs only.
    is_key_bound: bool,
    /// Exit code after a request that may have taken effect, if the verb has its own.
    exit_after_loss: Option<Exit>,
}

/// Settings of the SDK without its addresses, and the URLs of the APIs. `adapt` changes the client
/// that opens the connections.
fn settings(
    options: &ApiOptions,
    endpoint: Endpoint,
    adapt: impl FnOnce(http::Client) -> http::Client,
) -> Result<(ClientBuilder, Vec<String>), CommandError> {
    let Endpoint { apis, key, .. } = endpoint;
    let has_secrets = key.is_some() || apis.iter().any(|api| api.contains('@'));
    let connections = adapt(if has_secrets {
        http::Client::confidential()
    } else {
        http::Client::new()
    });

    let mut settings = Client::builder("").transport(transport::through(connections));
    if let Some(key) = key {
        HeaderValue::try_from(key.reveal())
            .map_err(|_| CommandError::new(Exit::Usage, "--key: a key is one line of text"))?;
        settings = settings.key(key.reveal());
    }
    if let Some(app) = options.app() {
        settings = settings.app(app);
    }

    let apis = apis
        .iter()
        .map(|api| api.trim())
        .filter(|api| !api.is_empty());
    Ok((settings, apis.map(|api| with_scheme(api, SCHEME)).collect()))
}

fn build(mut settings: ClientBuilder, apis: &[String]) -> Result<Client, CommandError> {
    if apis.is_empty() {
        return Err(CommandError::new(
            Exit::Usage,
            "--api: name at least one URL",
        ));
    }

    for api in apis {
        check_api(api)?;
        settings = with_api(settings, api);
    }
    let refused = |error| CommandError::new(Exit::Usage, format!("--api: {error}"));
    settings.build().map_err(refused)
}

/// Creates the SDK's client for a bridge, which limits its attempts at an API that keeps failing.
pub(super) fn for_bridge(options: &ApiOptions) -> Result<Client, CommandError> {
    let limited = |connections: http::Client| connections.limit_attempts(PeerKind::Process);
    let (settings, apis) = settings(options, options.endpoint()?, limited)?;
    build(settings, &apis)
}

impl ApiClient {
    pub(super) fn new(options: &ApiOptions) -> Result<Self, CommandError> {
        let endpoint = options.endpoint()?;
        let is_key_bound = endpoint.is_key_bound;
        let (settings, apis) = settings(options, endpoint, identity)?;

        Ok(Self {
            is_key_bound,
            client: build(settings.clone(), &apis)?.into(),
            apis,
            settings,
            timeout: options.timeout,
            exit_after_loss: None,
        })
    }

    /// Changes the time limit that replaces those of the verbs.
    pub(super) fn with_timeout(self, timeout: Option<Duration>) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the exit code after a request whose answer is lost.
    pub(super) fn with_exit_after_loss(self, exit: Exit) -> Self {
        Self {
            exit_after_loss: Some(exit),
            ..self
        }
    }

    /// URL of an API. The addresses that nodes announce have the scheme of the given API.
    fn url(&self, api: &str) -> String {
        let given = self.apis().first().and_then(|api| api.split_once("://"));
        with_scheme(api, given.map_or(SCHEME, |(scheme, _)| scheme))
    }

    /// Sends a `GET`. If an API does not answer, the next one is tried.
    pub(super) async fn get(&self, path: &str) -> Result<Answer, CommandError> {
        let request = ApiRequest::get(path.to_owned(), ANSWER_TIMEOUT);
        let answer = self
            .client
            .first_answer(&request, self.timeout, OpenAnswer::read);
        match answer.await {
            Ok((api, answer)) => Ok(Answer::new(&self.apis[api], answer)),
            Err(failures) => Err(self.no_answer_error(&failures).await),
        }
    }

    /// Sends a `POST`, see [`Self::send`].
    pub(super) async fn post(
        &self,
        path: &str,
        body: Bytes,
        extra: Option<(HeaderName, HeaderValue)>,
        within: Duration,
    ) -> Result<Answer, CommandError> {
        self.send(Method::POST, path, body, extra, within).await
    }

    /// Sends a `DELETE`, see [`Self::send`].
    pub(super) async fn delete(&self, path: &str) -> Result<Answer, CommandError> {
        self.send(Method::DELETE, path, Bytes::new(), None, ANSWER_TIMEOUT)
            .await
    }

    /// Sends a request that may change something. The next API is tried only if the previous one
    /// can't have received the request.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        extra: Option<(HeaderName, HeaderValue)>,
        within: Duration,
    ) -> Result<Answer, CommandError> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if let Some((name, value)) = extra {
            headers.insert(name, value);
        }
        let request = ApiRequest {
            method,
            path: path.to_owned(),
            body,
            headers,
            within: self.timeout.unwrap_or(within),
            extra_wait: Duration::ZERO,
            is_repeatable: false,
        };

        let failures = match self
            .client
            .first_answer(&request, None, OpenAnswer::read)
            .await
        {
            Ok((api, answer)) => return Ok(Answer::new(&self.apis[api], answer)),
            Err(failures) => failures,
        };
        let Some(lost) = failures.last().filter(|last| last.was_sent) else {
            return Err(self.no_answer_error(&failures).await);
        };

        let why = explain(lost).await;
        Err(CommandError::new(
            self.exit_after_loss.unwrap_or_else(|| self.exit_of(lost)),
            format!("{why}. The request may have taken effect: check that before you repeat it"),
        ))
    }

    /// Asks the first API that answers for a stream of lines. Also returns the address of that API.
    pub(super) async fn lines(&self, path: &str) -> Result<(&str, OpenAnswer), CommandError> {
        self.open(&ApiRequest::lines(path.to_owned(), ANSWER_TIMEOUT))
            .await
    }

    async fn open(&self, request: &ApiRequest) -> Result<(&str, OpenAnswer), CommandError> {
        let unread = |answer| ready(Ok(answer));
        match self
            .client
            .first_answer(request, self.timeout, unread)
            .await
        {
            Ok((api, answer)) => Ok((self.apis[api].as_str(), answer)),
            Err(failures) => Err(self.no_answer_error(&failures).await),
        }
    }

    /// Exit code for a missing answer.
    fn exit_of(&self, failure: &NoAnswer) -> Exit {
        match failure.kind {
            NoAnswerKind::Url => Exit::Usage,
            NoAnswerKind::Timeout if self.timeout.is_some() => Exit::Timeout,
            _ => Exit::Failed,
        }
    }

    /// Creates the error for the case that no API answers, with the reason and the remedy for each.
    async fn no_answer_error(&self, failures: &[NoAnswer]) -> CommandError {
        let last = failures.last().expect("there is at least one API");

        let mut why = Vec::with_capacity(failures.len());
        for failure in failures {
            why.push(explain(failure).await);
        }

        let timeout = failures
            .iter()
            .find(|failure| self.exit_of(failure) == Exit::Timeout);
        let exit = self.exit_of(timeout.unwrap_or(last));
        let advice = match exit {
            _ if last.kind == NoAnswerKind::WrongPort => "correct the port in --api",
            Exit::Usage => "correct --api",
            Exit::Timeout => "give it more time with --timeout, or name another API with --api",
            _ => "name a running cluster with --api, or start one with `switchboard dev`",
        };
        CommandError::new(
            exit,
            format!("no API answers: {}; {advice}", why.join("; ")),
        )
    }

    /// Configured APIs, in order. There is at least one.
    pub(super) fn apis(&self) -> &[String] {
        &self.apis
    }

    /// Sends a `GET` to one API, which need not be a configured one, and waits for the head of its
    /// answer.
    pub(super) async fn open_at(
        &self,
        api: &str,
        path: &str,
        within: Duration,
    ) -> Result<OpenAnswer, NoAnswer> {
        let url = self.url(api);
        if self.is_key_bound && !self.apis.iter().any(|own| is_same_api(own, &url)) {
            let why = format!("the profile does not list {url}, and its key goes nowhere else");
            return Err(NoAnswer::new(NoAnswerKind::Other, why));
        }

        let client = with_api(self.settings.clone(), &url).build();
        let client = client.map_err(|error| NoAnswer::new(NoAnswerKind::Url, error.to_string()))?;

        let request = ApiRequest::get(path.to_owned(), self.timeout.unwrap_or(within));
        RawClient::from(client).ask_at(0, &request).await
    }

    /// Like [`Self::open_at`], and reads the whole answer.
    pub(super) async fn get_at(
        &self,
        api: &str,
        path: &str,
        within: Duration,
    ) -> Result<Response, NoAnswer> {
        self.open_at(api, path, within).await?.read().await
    }

    /// Sends a `GET` to a directory node. If the address that the node announces does not work from
    /// here, the given APIs relay the request, and the answer has the header [`X_NODE`].
    pub(super) async fn get_at_node(
        &self,
        node: &Member,
        path: &str,
        within: Duration,
    ) -> Result<Response, NoAnswer> {
        let direct = self.get_at(&node.api, path, within).await;
        match &direct {
            // A listener with TLS answers plain HTTP with 400.
            Ok(answer) if answer.status != StatusCode::BAD_REQUEST => return direct,
            Err(failure) if failure.kind == NoAnswerKind::Timeout => return direct,
            Ok(_) | Err(_) => {}
        }

        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}directory_node={}", node.id);
        let node_url = self.url(&node.api);
        for api in self.apis().iter().filter(|api| **api != node_url) {
            match self.get_at(api, &path, within).await {
                Ok(answer) if answer.headers.contains_key(X_NODE) => return Ok(answer),
                // This API has not relayed the request, so its answer says nothing about the node.
                Ok(_) => break,
                Err(_) => {}
            }
        }

        direct
    }
}

/// Text of a failure, with the remedy. The failure itself names the address.
pub(super) async fn explain(failure: &NoAnswer) -> String {
    let remedy = match &failure.kind {
        NoAnswerKind::Connect { address } if net::is_loopback(address).await.is_err() => {
            "no host has this name, so correct it"
        }
        NoAnswerKind::Connect { .. } => {
            "start the process there, or correct the address to that of --listen-api"
        }
        NoAnswerKind::Timeout => "the process hangs, or the port speaks no HTTP",
        NoAnswerKind::Broken => "if this goes on, the port is not the one of --listen-api",
        NoAnswerKind::Url | NoAnswerKind::WrongPort | NoAnswerKind::Other => {
            return failure.to_string();
        }
    };
    format!("{failure}: {remedy}")
}
