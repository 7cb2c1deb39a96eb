//! WebSocket client of a server, the same for all systems.

use std::time::Duration;

use switchboard_test_kit::{Socket, SocketEvent};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use switchboard_test_support::patience;

/// Client of a server. Dropping it closes the socket.
#[derive(Debug)]
pub(crate) struct Client {
    state: watch::Receiver<State>,
    _task: JoinSet<()>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum State {
    Connecting,
    /// The server has sent its welcome, and this number of messages.
    Served(usize),
    Closed,
}

impl Client {
    /// Connects a user, and waits until the server serves or refuses it.
    pub(crate) async fn open(server: &str, user: &str) -> Self {
        let (changes, state) = watch::channel(State::Connecting);
        let (server, path) = (server.to_owned(), format!("/ws?user={user}"));
        let mut task = JoinSet::new();
        task.spawn(async move {
            let socket = Socket::open(&server, &path, patience())
                .await
                .expect("an upgrade");
            follow(socket, &changes).await;
            changes.send_replace(State::Closed);
        });
        let client = Self { state, _task: task };
        client
            .wait(|state| state != State::Connecting, "an answer")
            .await;
        client
    }

    /// Whether the server serves this client.
    pub(crate) fn is_served(&self) -> bool {
        matches!(*self.state.borrow(), State::Served(_))
    }

    /// Waits until the server has closed the connection.
    pub(crate) async fn closed(&self) {
        self.wait(|state| state == State::Closed, "the end").await;
    }

    /// Waits until the client has this number of messages.
    pub(crate) async fn has(&self, messages: usize) {
        self.wait(|state| state == State::Served(messages), "all messages")
            .await;
    }

    async fn wait(&self, is_reached: impl Fn(State) -> bool, what: &str) {
        let (mut state, limit): (_, Duration) = (self.state.clone(), patience());
        let reached = timeout(limit, state.wait_for(|state| is_reached(*state))).await;
        assert!(
            matches!(reached, Ok(Ok(_))),
            "a client waited {limit:?} for {what}"
        );
    }
}

/// Reads until the end of the connection.
async fn follow(mut socket: Socket, changes: &watch::Sender<State>) {
    while let SocketEvent::Frame(frame) = socket.event().await {
        changes.send_if_modified(|state| {
            *state = match (frame["type"].as_str(), *state) {
                (Some("welcome"), _) => State::Served(0),
                (Some("push"), State::Served(messages)) => State::Served(messages + 1),
                _ => return false,
            };
            true
        });
    }
}
