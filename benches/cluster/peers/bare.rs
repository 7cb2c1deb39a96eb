//! Floor of a push and of an idle client: a server on the same libraries as the gateway, with a map
//! from names to sockets and nothing else. It parses only batches, and answers before it writes.
//! With an exit, it forwards all pushes to that server over one stream, and answers when that
//! one has read them.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::{Arc, RwLock};

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::routing::{get, post};
use axum::serve::ListenerExt;
use futures_util::SinkExt;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use crate::floors::connect;

/// Argument with which this program runs as that server.
pub(crate) const BARE: &str = "bare-push";

/// Read buffer of a client, in bytes, unless its parameter `buffer` names another size.
const BUFFER: usize = 256;

/// Separator between the address of a server and that of its exit.
pub(super) const EXIT: char = '>';

/// Port of the stream from another server.
const LINK_PORT: u16 = 7200;

#[derive(Default)]
struct Server {
    outboxes: RwLock<HashMap<String, mpsc::UnboundedSender<String>>>,
    link: Option<mpsc::UnboundedSender<Forwarded>>,
}

/// Pushes of a request, and the signal that the exit has read them. Each push is a line with the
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
            return pushes.iter().for_each(|(user, message)| self.deliver(user, message));
        };
        let lines = pushes.iter().flat_map(|(user, message)| [user, " ", message, "\n"]).chain(["\n"]).collect();
        let (signal, read) = oneshot::channel();
        link.send((lines, signal)).expect("the exit stays");
        read.await.expect("the exit answers");
    }

    fn deliver(&self, user: &str, message: &str) {
        if let Some(outbox) = self.outboxes.read().expect("no handler panics").get(user) {
            // The clients count what arrives.
            let _ = outbox.send(message.to_owned());
        }
    }
}

fn link_address(address: &str) -> String {
    format!("{}:{LINK_PORT}", address.split_once(':').expect("an address has a port").0)
}

/// Serves for ever.
pub(crate) async fn serve(address: &str) {
    let (address, exit) = address.split_once(EXIT).map_or((address, None), |(own, exit)| (own, Some(exit)));
    let (link, lines) = mpsc::unbounded_channel();
    let server = Arc::new(Server { link: exit.map(|_| link), ..Server::default() });
    match exit {
        Some(exit) => tokio::spawn(forward(link_address(exit), lines)),
        None => tokio::spawn(receive(link_address(address), Arc::clone(&server))),
    };
    let routes = Router::new()
        .route("/ws", get(upgrade))
        .route("/v1/users/{user}/push", post(push))
        .route("/v1/push:batch", post(push_batch));
    let listener = TcpListener::bind(address).await.expect("the address is free");
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    axum::serve(listener, routes.with_state(server)).await.expect("it never ends");
}

async fn forward(exit: String, mut requests: mpsc::UnboundedReceiver<Forwarded>) -> io::Result<()> {
    let (mut stream, mut gathered, mut unread) = (connect(&exit).await, Vec::new(), VecDeque::new());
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
    let (stream, _) = TcpListener::bind(address).await?.accept().await?;
    stream.set_nodelay(true)?;
    let (mut stream, mut line, mut answers) = (BufReader::with_capacity(64 << 10, stream), String::new(), Vec::new());
    while stream.read_line(&mut line).await? > 0 {
        match line.trim_end().split_once(' ') {
            Some((user, message)) => server.deliver(user, message),
            None => answers.push(1),
        }
        line.clear();
        if !stream.buffer().contains(&b'\n') {
            stream.write_all(&std::mem::take(&mut answers)).await?;
        }
    }
    Ok(())
}

async fn push(State(server): State<Arc<Server>>, Path(user): Path<String>, body: String) -> &'static str {
    server.push(&[(&user, &body)]).await;
    "accepted"
}

async fn push_batch(State(server): State<Arc<Server>>, body: String) -> &'static str {
    let Batch { items } = serde_json::from_str(&body).expect("the callers send batches");
    server.push(&items.into_iter().map(|item| (item.user, item.data.get())).collect::<Vec<_>>()).await;
    "accepted"
}

async fn upgrade(
    State(server): State<Arc<Server>>,
    Query(mut query): Query<HashMap<String, String>>,
    upgrade: WebSocketUpgrade,
) -> Response {
    let (outbox, messages) = mpsc::unbounded_channel();
    if query.contains_key("welcome") {
        let _ = outbox.send(String::from(r#"{"type":"welcome"}"#));
    }
    server.outboxes.write().expect("no handler panics").insert(query.remove("user").unwrap_or_default(), outbox);
    let buffer = query.get("buffer").and_then(|bytes| bytes.parse().ok()).unwrap_or(BUFFER);
    upgrade.read_buffer_size(buffer).on_upgrade(|socket| write(socket, messages))
}

async fn write(mut socket: WebSocket, mut messages: mpsc::UnboundedReceiver<String>) {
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
    first: String,
    messages: &mut mpsc::UnboundedReceiver<String>,
) -> Result<(), axum::Error> {
    socket.feed(Message::text(first)).await?;
    while let Ok(text) = messages.try_recv() {
        socket.feed(Message::text(text)).await?;
    }
    socket.flush().await
}
