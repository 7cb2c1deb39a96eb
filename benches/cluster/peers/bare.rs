//! Floor of a push and of an idle client: a server on the same libraries as the gateway, with a map
//! from names to sockets and nothing else. It parses only batches, and its results are constant.
//! With an exit, it forwards all pushes to that server over one stream, and answers when that one
//! has answered.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::{Arc, RwLock};

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::routing::{get, post};
use axum::serve::ListenerExt;
use futures_util::future::try_join;
use futures_util::{SinkExt, StreamExt, stream};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};

use crate::floors::connect;

/// Argument with which this program runs as that server.
pub(crate) const BARE: &str = "bare-push";

/// The same for a server that answers after its writes.
pub(crate) const BARE_WRITTEN: &str = "bare-push-written";

/// Result of every push.
const RESULT: &str = r#"{"outcome":"delivered","results":[]}"#;

/// Read buffer of a client, in bytes, unless its parameter `buffer` names another size.
const BUFFER: usize = 256;

/// Separator between the address of a server and that of its exit.
pub(super) const EXIT: char = '>';

/// Port of the stream from another server.
const LINK_PORT: u16 = 7200;

/// Moment at which a request is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    /// When its messages are in the queues of their sockets, as in NATS.
    BeforeWrite,
    /// When its messages are in their sockets, as in Switchboard.
    AfterWrite,
}

impl Answer {
    /// Argument with which this program runs as such a server.
    pub(super) fn role(self) -> &'static str {
        match self {
            Self::BeforeWrite => BARE,
            Self::AfterWrite => BARE_WRITTEN,
        }
    }
}

struct Server {
    answer: Answer,
    outboxes: RwLock<HashMap<String, mpsc::UnboundedSender<Queued>>>,
    link: Option<mpsc::UnboundedSender<Forwarded>>,
}

/// Share of a message in the answer to its request. Dropping the last share closes the channel.
type Share = Arc<oneshot::Sender<()>>;

/// Message in an outbox. It has the size of a `String`, because the queue counts in the memory of
/// an idle client.
type Queued = (Box<str>, Option<Share>);

/// Pushes of a request, and the signal that the exit has answered. Each push is a line with the
/// user and the message, and an empty line follows.
type Forwarded = (String, oneshot::Sender<()>);

#[derive(Deserialize)]
struct Batch<'a> {
    #[serde(borrow)]
    items: Vec<Item<'a>>,
}

#[derive(Deserialize)]
struct Item<'a> {
    user: &'a str,
    data: &'a RawValue,
}

impl Server {
    async fn push(&self, pushes: &[(&str, &str)]) {
        let Some(link) = &self.link else {
            let (share, written) = self.begin_request();
            for (user, message) in pushes.iter() {
                self.deliver(user, message, share.clone());
            }
            drop(share);
            return until_written(written).await;
        };
        let lines = pushes
            .iter()
            .flat_map(|(user, message)| [user, " ", message, "\n"])
            .chain(["\n"])
            .collect();
        let (signal, read) = oneshot::channel();
        link.send((lines, signal)).expect("the exit stays");
        read.await.expect("the exit answers");
    }

    /// Share for the messages of a request, and the end that waits for their writes.
    fn begin_request(&self) -> (Option<Share>, Option<oneshot::Receiver<()>>) {
        let channel = (self.answer == Answer::AfterWrite).then(oneshot::channel);
        channel
            .map(|(share, written)| (Arc::new(share), written))
            .unzip()
    }

    fn deliver(&self, user: &str, message: &str, share: Option<Share>) {
        if let Some(outbox) = self.outboxes.read().expect("no handler panics").get(user) {
            // The clients count what arrives.
            let _ = outbox.send((message.into(), share));
        }
    }
}

async fn until_written(written: Option<oneshot::Receiver<()>>) {
    if let Some(written) = written {
        written.await.expect_err("shares are only dropped");
    }
}

fn link_address(address: &str) -> String {
    format!(
        "{}:{LINK_PORT}",
        address.split_once(':').expect("an address has a port").0
    )
}

/// Serves for ever.
pub(crate) async fn serve(address: &str, answer: Answer) {
    let (address, exit) = address
        .split_once(EXIT)
        .map_or((address, None), |(own, exit)| (own, Some(exit)));
    let (link, lines) = mpsc::unbounded_channel();
    let server = Arc::new(Server {
        answer,
        outboxes: RwLock::default(),
        link: exit.map(|_| link),
    });
    match exit {
        Some(exit) => tokio::spawn(forward(link_address(exit), lines)),
        None => tokio::spawn(receive(link_address(address), Arc::clone(&server))),
    };
    let routes = Router::new()
        .route("/ws", get(upgrade))
        .route("/v1/users/{user}/push", post(push))
        .route("/v1/push:batch", post(push_batch));
    let listener = TcpListener::bind(address)
        .await
        .expect("the address is free");
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    axum::serve(listener, routes.with_state(server))
        .await
        .expect("it never ends");
}

async fn forward(exit: String, mut requests: mpsc::UnboundedReceiver<Forwarded>) -> io::Result<()> {
    let (mut stream, mut gathered, mut unread) =
        (connect(&exit).await, Vec::new(), VecDeque::new());
    let mut answers = [0; 256];
    loop {
        tokio::select! {
            1.. = requests.recv_many(&mut gathered, usize::MAX) => {
                let (lines, signals): (String, Vec<_>) = gathered.drain(..).unzip();
                unread.extend(signals);
                stream.write_all(lines.as_bytes()).await?;
            }
            count = stream.read(&mut answers) => {
                let count @ 1.. = count? else { return Ok(()) };
                // The caller may be gone.
                unread.drain(..count).for_each(|signal| signal.send(()).unwrap_or_default());
            }
        }
    }
}

async fn receive(address: String, server: Arc<Server>) -> io::Result<()> {
    let (mut stream, _) = TcpListener::bind(address).await?.accept().await?;
    stream.set_nodelay(true)?;
    let ((reader, writer), (requests, unanswered)) = (stream.split(), mpsc::unbounded_channel());
    try_join(
        read_requests(reader, &server, requests),
        answer_requests(writer, unanswered),
    )
    .await
    .map(drop)
}

async fn read_requests(
    reader: ReadHalf<'_>,
    server: &Server,
    requests: mpsc::UnboundedSender<Option<oneshot::Receiver<()>>>,
) -> io::Result<()> {
    let (mut reader, mut line) = (BufReader::with_capacity(64 << 10, reader), String::new());
    let mut request = server.begin_request();
    while reader.read_line(&mut line).await? > 0 {
        match line.trim_end().split_once(' ') {
            Some((user, message)) => server.deliver(user, message, request.0.clone()),
            None => {
                let (_, written) = std::mem::replace(&mut request, server.begin_request());
                requests
                    .send(written)
                    .expect("the answers end after the requests");
            }
        }
        line.clear();
    }
    Ok(())
}

/// Answers each request with a byte, in order. All answers that are due share a write.
async fn answer_requests(
    mut writer: WriteHalf<'_>,
    mut unanswered: mpsc::UnboundedReceiver<Option<oneshot::Receiver<()>>>,
) -> io::Result<()> {
    let answers = [1; 256];
    let due = stream::poll_fn(|context| unanswered.poll_recv(context)).then(until_written);
    let mut due = std::pin::pin!(due.ready_chunks(answers.len()));
    while let Some(requests) = due.next().await {
        writer.write_all(&answers[..requests.len()]).await?;
    }
    Ok(())
}

async fn push(
    State(server): State<Arc<Server>>,
    Path(user): Path<String>,
    body: String,
) -> &'static str {
    server.push(&[(&user, &body)]).await;
    RESULT
}

async fn push_batch(State(server): State<Arc<Server>>, body: String) -> String {
    let Batch { items } = serde_json::from_str(&body).expect("the callers send batches");
    server
        .push(
            &items
                .iter()
                .map(|item| (item.user, item.data.get()))
                .collect::<Vec<_>>(),
        )
        .await;
    format!(r#"{{"results":[{}]}}"#, vec![RESULT; items.len()].join(","))
}

async fn upgrade(
    State(server): State<Arc<Server>>,
    Query(mut query): Query<HashMap<String, String>>,
    upgrade: WebSocketUpgrade,
) -> Response {
    let (outbox, messages) = mpsc::unbounded_channel();
    if query.contains_key("welcome") {
        let _ = outbox.send((r#"{"type":"welcome"}"#.into(), None));
    }
    server
        .outboxes
        .write()
        .expect("no handler panics")
        .insert(query.remove("user").unwrap_or_default(), outbox);
    let buffer = query
        .get("buffer")
        .and_then(|bytes| bytes.parse().ok())
        .unwrap_or(BUFFER);
    upgrade
        .read_buffer_size(buffer)
        .on_upgrade(|socket| write(socket, messages))
}

async fn write(mut socket: WebSocket, mut messages: mpsc::UnboundedReceiver<Queued>) {
    loop {
        let goes_on = tokio::select! {
            Some(first) = messages.recv() => write_waiting(&mut socket, first, &mut messages).await.is_ok(),
            frame = socket.recv() => frame.is_some_and(|frame| frame.is_ok()),
        };
        if !goes_on {
            return;
        }
    }
}

/// Writes a message and all that wait behind it in one piece.
async fn write_waiting(
    socket: &mut WebSocket,
    (first, _share): Queued,
    messages: &mut mpsc::UnboundedReceiver<Queued>,
) -> Result<(), axum::Error> {
    let mut shares = Vec::new();
    socket.feed(Message::text(first.into_string())).await?;
    while let Ok((text, share)) = messages.try_recv() {
        shares.extend(share);
        socket.feed(Message::text(text.into_string())).await?;
    }
    socket.flush().await
}
