//! Listening WebSocket clients of a gateway.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use switchboard_test_kit::{Socket, TlsClient};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::floors::connect;

/// Maximum wait until all clients are welcome.
const WELCOME: Duration = Duration::from_secs(30);

/// Number of clients that connect at the same time.
const ARRIVING: usize = 64;

/// Host name that clients with TLS ask for.
pub(crate) const SERVER: &str = "gateway.test";

/// Open sockets. Dropping them closes all.
#[derive(Debug)]
pub(crate) struct Sockets {
    _tasks: JoinSet<()>,
}

impl Sockets {
    /// Connects one client per user, and waits until all are registered. `heard` gets every later
    /// text frame.
    pub(crate) async fn open<F>(clients: &str, users: Vec<String>, heard: F) -> Self
    where
        F: Fn(&str) + Clone + Send + 'static,
    {
        Self::open_with(clients, None, users, heard).await
    }

    /// Like [`Self::open`], over TLS if there is such a client.
    pub(crate) async fn open_with<F>(
        clients: &str,
        tls: Option<&TlsClient>,
        users: Vec<String>,
        heard: F,
    ) -> Self
    where
        F: Fn(&str) + Clone + Send + 'static,
    {
        let (mut tasks, welcome, all) =
            (JoinSet::new(), Arc::new(AtomicUsize::new(0)), users.len());
        let give_up = Instant::now() + WELCOME;
        for (n, user) in users.into_iter().enumerate() {
            while n - welcome.load(Ordering::Acquire) >= ARRIVING {
                assert!(
                    Instant::now() < give_up,
                    "the clients do not get their welcome"
                );
                sleep(Duration::from_millis(1)).await;
            }
            tasks.spawn(listen(
                clients.to_owned(),
                tls.cloned(),
                user,
                Arc::clone(&welcome),
                heard.clone(),
            ));
        }
        while welcome.load(Ordering::Acquire) < all {
            assert!(
                Instant::now() < give_up,
                "the clients do not get their welcome"
            );
            sleep(Duration::from_millis(1)).await;
        }
        Self { _tasks: tasks }
    }
}

async fn listen<F: Fn(&str)>(
    clients: String,
    tls: Option<TlsClient>,
    user: String,
    welcome: Arc<AtomicUsize>,
    heard: F,
) {
    let (stream, path) = (connect(&clients).await, format!("/ws?user={user}"));
    match tls {
        Some(tls) => {
            let stream = tls.handshake(stream, SERVER).await.expect("a handshake");
            hear(
                Socket::upgrade(stream, &clients, &path, &[])
                    .await
                    .expect("an upgrade"),
                &welcome,
                heard,
            )
            .await;
        }
        None => {
            hear(
                Socket::open_on(stream, &clients, &path, &[])
                    .await
                    .expect("an upgrade"),
                &welcome,
                heard,
            )
            .await
        }
    }
}

/// Reads until the end of the socket, and answers pings.
async fn hear<S, F>(mut socket: Socket<S>, welcome: &AtomicUsize, heard: F)
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Fn(&str),
{
    let mut is_welcome = false;
    // Frames stay texts, because parsing them would cost this driver as much as the gateway.
    while let Ok(text) = socket.text().await {
        if !is_welcome && text.contains("\"type\":\"welcome\"") {
            is_welcome = true;
            welcome.fetch_add(1, Ordering::Release);
        } else if text.contains("\"type\":\"ping\"") {
            // If the gateway is gone, the next read reports it.
            let _ = socket.pong().await;
        } else {
            heard(&text);
        }
    }
}
