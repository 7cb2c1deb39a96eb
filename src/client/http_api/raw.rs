//! Requests to any route, for the command line and the bridges.
//!
//! They share addresses, credentials and streams with the methods of [`Client`]. But an
//! answer with any status is a result here, and the program opens the connections.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use switchboard_deadline::Deadline;

use super::{ApiRequest, Client, NoAnswer, OpenAnswer, Response, Subject, To};

/// Head of an answer, with its unread body.
type PendingAnswer = BoxFuture<'static, Result<hyper::Response<Incoming>, NoAnswer>>;

/// Function that sends a request, and waits at most the given time for the head of its answer.
pub type Transport = Arc<dyn Fn(hyper::Request<Bytes>, Duration) -> PendingAnswer + Send + Sync>;

/// Result of one request to one API.
#[derive(Debug, Clone)]
pub struct Reply {
    /// Turn of the API.
    pub api: usize,
    /// Answer with any status.
    pub answer: Result<Response, NoAnswer>,
}

/// Client whose callers judge the answers themselves. It knows an API by its turn.
#[derive(Debug, Clone)]
pub struct RawClient(Client);

impl From<Client> for RawClient {
    fn from(client: Client) -> Self {
        Self(client)
    }
}

impl RawClient {
    /// Sends a request to the APIs in their given order, until `read` has the answer of one. Also
    /// returns the position of that API. A request that is not repeatable goes on only if it was
    /// not sent.
    ///
    /// `total` replaces the time limit of the request by one for all APIs together. Each API gets
    /// an equal share of the rest, so that one that hangs leaves time for the others.
    ///
    /// # Errors
    /// The failure of each API that was asked.
    pub async fn first_answer<T, F>(
        &self,
        call: &ApiRequest,
        total: Option<Duration>,
        read: impl Fn(OpenAnswer) -> F,
    ) -> Result<(usize, T), Vec<NoAnswer>>
    where
        F: Future<Output = Result<T, NoAnswer>>,
    {
        let deadline = total.map(Deadline::after);
        let read = &read;
        let attempt = |turn, _, apis_left: usize| {
            let within = deadline.map_or(call.within, |deadline| {
                deadline.left() / u32::try_from(apis_left).unwrap_or(u32::MAX)
            });
            let api = self.0.apis.endpoints.at(turn);

            async move {
                let answer = async { read(api.ask(None, call, within).await?).await };
                match answer.await {
                    Err(missing) if call.may_follow(&missing) => ControlFlow::Continue(missing),
                    answer => ControlFlow::Break(answer.map(|answer| (turn, answer))),
                }
            }
        };

        match self.0.apis.endpoints.try_each(0, attempt).await {
            (Some(Ok(answer)), _) => Ok(answer),
            (last, mut failures) => {
                failures.extend(last.and_then(Result::err));
                Err(failures)
            }
        }
    }

    /// Sends a request to the API of a turn, and to no other.
    ///
    /// # Errors
    /// If that API does not answer.
    pub async fn ask_at(&self, turn: usize, call: &ApiRequest) -> Result<OpenAnswer, NoAnswer> {
        self.0
            .apis
            .endpoints
            .at(turn)
            .ask(None, call, call.within)
            .await
    }

    /// Makes one attempt of a push, at the API in use. With `to`, it may travel on a stream.
    pub async fn push(&self, call: &ApiRequest, to: Option<To<'_>>) -> Reply {
        let api = self.turn();
        let subject = to.map(Subject::Push);
        let answer = self.0.apis.attempt(api, subject, call).await;
        Reply { api, answer }
    }

    /// Turn of the API in use.
    pub fn turn(&self) -> usize {
        self.0.apis.first()
    }

    /// One turn for each API, from `first` on.
    pub fn turns(&self, first: usize) -> impl Iterator<Item = usize> + use<> {
        self.0.apis.endpoints.turns(first)
    }

    /// Goes on to the API after this turn, unless another request has done so.
    pub fn avoid(&self, turn: usize) {
        self.0.apis.endpoints.avoid(turn);
    }

    /// URL of the API of a turn, without its credentials.
    pub fn url(&self, turn: usize) -> String {
        self.0.apis.endpoints.at(turn).endpoint.to_string()
    }
}
