//! Client that follows the protocol: after a goodbye it connects to the given gateway, and keeps
//! the old socket until the new one is welcomed.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{Socket, eventually, pause};

/// Client of one user that stays connected.
pub struct Follower {
    seen: Arc<Mutex<FollowerEvents>>,
    task: JoinHandle<()>,
}

/// Frames that reached the client on any socket.
#[derive(Debug, Default)]
pub struct FollowerEvents {
    /// Data of the pushes that are numbers.
    pub pushes: HashSet<u64>,
    pub welcomes: usize,
    pub goodbyes: Vec<Value>,
    /// Sockets that ended without a goodbye, or before the client had to reconnect.
    pub losses: Vec<String>,
}

impl Follower {
    /// Connects to the first of these addresses that accepts the client, and stays connected.
    pub fn start(user: &str, addresses: Vec<String>) -> Self {
        let seen = Arc::<Mutex<FollowerEvents>>::default();
        let task = tokio::spawn(follow(user.to_owned(), addresses, Arc::clone(&seen)));
        Self { seen, task }
    }

    /// Fails the test if the client has panicked, which is its only way to end.
    pub fn assert_runs(&self) {
        assert!(!self.task.is_finished(), "the client has panicked");
    }

    /// Reads the frames so far.
    pub fn seen<T>(&self, look: impl FnOnce(&FollowerEvents) -> T) -> T {
        self.assert_runs();
        look(&self.seen.lock().unwrap())
    }

    pub async fn welcomed(&self) {
        eventually("a client is welcomed", async || {
            self.seen(|seen| seen.welcomes > 0).then_some(())
        })
        .await;
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn follow(user: String, addresses: Vec<String>, seen: Arc<Mutex<FollowerEvents>>) {
    let mut socket = connect(&user, &addresses, None, &seen).await;
    loop {
        let Some(goodbye) = read(&mut socket, false, &seen).await else {
            seen.lock()
                .unwrap()
                .losses
                .push(format!("{} ended without a goodbye", socket.id));
            socket = connect(&user, &addresses, None, &seen).await;
            continue;
        };
        seen.lock().unwrap().goodbyes.push(goodbye.clone());
        let come_back =
            Instant::now() + Duration::from_millis(goodbye["after_ms"].as_u64().unwrap());
        // The old gateway must serve the client until the reconnect.
        let until = async {
            tokio::time::sleep_until(come_back).await;
            connect(&user, &addresses, goodbye["redirect"].as_str(), &seen).await
        };
        tokio::pin!(until);
        let next = tokio::select! {
            next = &mut until => next,
            () = async { while read(&mut socket, true, &seen).await.is_some() {} } => {
                if Instant::now() < come_back {
                    seen.lock().unwrap().losses.push(format!("{} was closed before it was to come back", socket.id));
                }
                until.await
            }
        };
        // Pushes in transit still count.
        let mut old = std::mem::replace(&mut socket, next);
        old.begin_close().await;
        while read(&mut old, true, &seen).await.is_some() {}
    }
}

/// Records pushes until a goodbye arrives, or until the end of the socket if there was a goodbye
/// already.
async fn read(socket: &mut Socket, was_said: bool, seen: &Mutex<FollowerEvents>) -> Option<Value> {
    loop {
        let frame = socket.next_or_end().await?;
        match frame["type"].as_str() {
            Some("push") => seen.lock().unwrap().pushes.extend(frame["data"].as_u64()),
            Some("goodbye") if !was_said => return Some(frame),
            _ => {}
        }
    }
}

async fn connect(
    user: &str,
    addresses: &[String],
    redirect: Option<&str>,
    seen: &Mutex<FollowerEvents>,
) -> Socket {
    let redirect = redirect.map(|url| {
        url.trim_start_matches("ws://")
            .trim_end_matches("/ws")
            .to_owned()
    });
    // Generated requests can put any text into a goodbye.
    let redirect = redirect.filter(|address| {
        address
            .parse::<SocketAddr>()
            .is_ok_and(|to| to.ip().is_loopback())
    });
    for address in redirect.iter().chain(addresses.iter().cycle()) {
        if let Ok(mut socket) =
            Socket::try_open_at(address, &format!("/ws?user={user}&device=web")).await
            && socket.try_welcome().await
        {
            seen.lock().unwrap().welcomes += 1;
            return socket;
        }
        pause().await;
    }
    unreachable!("there is at least one address")
}
