//! WebSocket server that holds its session over a session stream, for real and simulated runs.
//!
//! The server follows `docs/reference/session-stream.md`, and uses no code of the product for it.
//! Its clients speak a part of the native protocol, so the clients and checkers of gateways apply.
//!
//! | module | content |
//! |---|---|
//! | `carriers` | streams, and the change from one carrier to the next |
//! | `session` | lease and batches; the reaction to each frame of a carrier |
//! | `table` | sockets of clients, and their topics |
//! | `deliveries` | pushes, calls, notices and releases |
//! | `pushes` | pushes of the server itself |
//! | `program` | verb that runs the server as a real process |

mod carriers;
mod deliveries;
mod program;
mod pushes;
mod session;
mod table;

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use serde_json::Value;
use switchboard::directory::{Epoch, Policy};
use switchboard::gateway::probe::ServedConnection;
use switchboard::net::{self, Listener};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::{Request, Response};

use crate::sockets::{Socket, upgrade};
use carriers::Dial;
pub(crate) use program::{Arguments, BROKEN_PROMISE, run};
use session::Session;

/// Longest time between two checks of all timers.
const TICK: Duration = Duration::from_millis(20);

/// Settings of a server.
pub(crate) struct Settings {
    /// Name in the cluster. It is taken until the session ends, so each start needs a new one.
    pub(crate) name: String,
    /// HTTP APIs of the gateways, each as `host:port`.
    pub(crate) carriers: Vec<String>,
    /// Whether a load balancer stands between the server and its carriers.
    pub(crate) has_balancer: bool,
    pub(crate) policy: Policy,
    pub(crate) lease: Duration,
    /// Serial after which the server begins to count.
    pub(crate) used_serials: u64,
    pub(crate) seed: u64,
    pub(crate) report: Box<dyn Fn(Report) + Send>,
}

/// Observation of a server.
#[derive(Debug)]
pub(crate) enum Report {
    /// Kind of an event, under which a simulation counts it, and its details.
    Event(&'static str, String),
    /// Promise that the cluster has broken, and the evidence.
    BrokenPromise(&'static str, String),
}

/// Running server. Clones share its state.
#[derive(Clone)]
pub(crate) struct Server(Arc<Mutex<Session>>);

impl Server {
    /// Creates a server, and the future that runs it.
    pub(crate) fn new(
        settings: Settings,
        listener: Listener,
    ) -> (Self, impl Future<Output = Infallible>) {
        let (dialer, dials) = unbounded_channel();
        let server = Self(Arc::new(Mutex::new(Session::new(settings, dialer))));
        (server.clone(), server.run(listener, dials))
    }

    /// Epoch of the session that the server believes to have.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.session().table.epoch
    }

    /// Time for which the server may still serve exclusive connections, by its own clock.
    pub(crate) fn lease_left(&self) -> Duration {
        self.session()
            .table
            .serve_until
            .saturating_duration_since(Instant::now())
    }

    /// Connections that the server would write a push to now.
    pub(crate) fn served(&self) -> Vec<ServedConnection> {
        self.session().table.served()
    }

    /// Address of the carrier, unless the server has asked another one to attach since.
    pub(crate) fn carrier(&self) -> Option<String> {
        self.session().carriers.latest_address().map(str::to_owned)
    }

    /// Restarts the load balancer of the server. Returns `false` if there is none.
    pub(crate) fn restart_balancer(&self) -> bool {
        self.act(Session::restart_balancer)
    }

    fn session(&self) -> MutexGuard<'_, Session> {
        self.0
            .lock()
            .expect("nothing panics while it holds the session")
    }

    /// Changes the state, and sends everything that is due afterwards.
    fn act<T>(&self, change: impl FnOnce(&mut Session) -> T) -> T {
        let mut session = self.session();
        let result = change(&mut session);
        session.advance();
        result
    }

    async fn run(self, listener: Listener, mut dials: UnboundedReceiver<Dial>) -> Infallible {
        let mut tasks = JoinSet::new();
        loop {
            self.act(|_| {});
            tokio::select! {
                biased;
                Some(dial) = dials.recv() => drop(tasks.spawn(self.clone().hold_stream(dial))),
                (stream, _) = listener.accept() => drop(tasks.spawn(self.clone().serve_client(stream))),
                Some(ended) = tasks.join_next() => ended.expect("no socket panics"),
                () = sleep(TICK) => {}
            }
        }
    }

    async fn hold_stream(
        self,
        Dial {
            stream,
            address,
            frames,
        }: Dial,
    ) {
        let code = match upgrade(&address, "/v1/sessions:stream").await {
            Some(socket) => {
                relay(socket, frames, |frame| {
                    self.act(|session| session.read(stream, &frame))
                })
                .await
            }
            None => None,
        };
        self.act(|session| session.closed(stream, code));
    }

    #[expect(
        clippy::result_large_err,
        reason = "the library chooses the type of the refusal"
    )]
    async fn serve_client(self, stream: net::Stream) {
        let mut query = String::new();
        let read_query = |request: &Request, response: Response| {
            query.push_str(request.uri().query().unwrap_or_default());
            Ok(response)
        };
        let Ok(socket) = tokio_tungstenite::accept_hdr_async(stream, read_query).await else {
            return;
        };
        let (outbox, frames) = unbounded_channel();
        let serial = self.act(|session| session.table.open(&query, outbox));
        relay(socket, frames, |frame| {
            self.act(|session| session.read_client(serial, &frame))
        })
        .await;
        self.act(|session| session.table.remove(serial));
    }
}

/// Writes `frames` and passes received ones to `take`, until the socket or the queue ends. Returns
/// the close code of the other side.
async fn relay(
    mut socket: Socket,
    mut frames: UnboundedReceiver<Value>,
    take: impl Fn(Value),
) -> Option<u16> {
    let code = loop {
        tokio::select! {
            biased;
            frame = frames.recv() => match frame {
                Some(frame) => socket.send(Message::text(frame.to_string())).await.ok()?,
                None => break None,
            },
            message = socket.next() => match message?.ok()? {
                Message::Text(text) => take(serde_json::from_str(&text).expect("a text frame is JSON")),
                Message::Close(close) => break close.map(|close| close.code.into()),
                _ => {}
            },
        }
    };
    // The socket ends with or without this frame.
    let _ = socket.close(None).await;
    code
}

/// Items of a JSON array; none for any other value.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Texts in a JSON array.
fn texts(list: &Value) -> impl Iterator<Item = &str> {
    items(list).filter_map(Value::as_str)
}

/// Duration of a JSON number of milliseconds.
fn millis(number: &Value) -> Duration {
    Duration::from_millis(number.as_u64().unwrap_or_default())
}
