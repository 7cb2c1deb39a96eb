//! Relay for links between processes that can't reach each other directly.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use switchboard_deadline::Deadline;
use switchboard_peer::links::{Identity, Routes};
use switchboard_raft::Raft;
use switchboard_runtime::net::framed::{self, FrameReader};
use switchboard_runtime::net::{ReadHalf, WriteHalf};
use switchboard_wire::peer::{HelloAnswer, VERSION};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::log::replicated::ReplicatedDirectory;
use crate::requests::members;

/// Maximum relayed links. Each process that lost another one needs a handful.
const LINKS_MAX: usize = 2048;

/// Longest time to reach the other process, whatever the caller asks for.
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// Silence in both directions after which a link is closed. All protocols on relayed links send
/// more often than that.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// Bytes of the buffer for each direction.
const BUFFER_BYTES: usize = 16 << 10;

/// Request of a caller for a relayed link.
#[derive(Debug)]
pub(crate) struct RelayRequest {
    /// Peer address of the other process.
    pub(crate) to: String,
    /// Further nodes that may relay the link.
    pub(crate) hops: u8,
    /// Time that the caller allows for reaching the other process.
    pub(crate) within: Duration,
}

/// Relay that copies bytes between two links.
#[derive(Debug, Clone)]
pub(crate) struct Relay {
    raft: Raft,
    state: Arc<ReplicatedDirectory>,
    routes: Routes,
    identity: Arc<Identity>,
    permits: Arc<Semaphore>,
}

impl Relay {
    pub(crate) fn new(
        raft: Raft,
        state: Arc<ReplicatedDirectory>,
        routes: Routes,
        identity: Arc<Identity>,
    ) -> Self {
        Self {
            raft,
            state,
            routes,
            identity,
            permits: Arc::new(Semaphore::new(LINKS_MAX)),
        }
    }

    /// Connects the caller to the requested process, and copies data between them until both have
    /// ended.
    pub(crate) async fn serve(
        &self,
        request: &RelayRequest,
        reader: FrameReader<ReadHalf>,
        mut writer: WriteHalf,
    ) -> io::Result<()> {
        let to = request.to.as_str();
        let name = &self.identity.name;
        let permit = self.permits.try_acquire();

        let reached = if permit.is_err() {
            Err(format!("{name} passes on {LINKS_MAX} streams already"))
        } else if self.is_ours(to) {
            let deadline = Deadline::after(request.within.min(CONNECT_MAX));
            let reached = self.routes.connect_within(to, request.hops, deadline).await;
            reached.map_err(|error| format!("{name} can't reach {to}: {error}"))
        } else {
            Err(format!("{name} knows no process at {to}"))
        };
        let reached = match reached {
            Ok(reached) => reached,
            Err(why) => return framed::write(&mut writer, &HelloAnswer::Refused { why }).await,
        };
        framed::write(&mut writer, &self.accept()).await?;

        let (from_target, to_target) = reached.stream.into_split();
        let (from_caller, early) = reader.into_parts();
        let last_active = Mutex::new(Instant::now());
        let both = async {
            tokio::join!(
                forward(early, from_caller, to_target, &last_active),
                forward(Bytes::new(), from_target, writer, &last_active)
            )
        };

        tokio::select! {
            (there, back) = both => there.and(back),
            () = idle(&last_active) => {
                let why = "a relayed stream was idle for too long";
                Err(io::Error::new(io::ErrorKind::TimedOut, why))
            }
        }
    }

    /// Whether the address belongs to a directory node or a gateway of this cluster. The relay
    /// connects to nothing else on behalf of others.
    fn is_ours(&self, to: &str) -> bool {
        let is_gateway = || {
            let directory = self.state.read();
            directory
                .sessions()
                .any(|live| live.session.addresses.peer.as_deref() == Some(to))
        };

        members::addresses(&self.raft)
            .iter()
            .any(|member| member == to)
            || is_gateway()
    }

    fn accept(&self) -> HelloAnswer {
        let Identity { name, nonce, .. } = &*self.identity;
        HelloAnswer::Accepted {
            name: name.clone(),
            nonce: Arc::clone(nonce),
            version: VERSION,
            cluster: None,
        }
    }
}

/// Keeps the addresses of nodes and gateways at hand. While names don't resolve, two gateways that
/// have never met reach each other through a node.
pub(crate) async fn keep_resolving(routes: Routes, state: Arc<ReplicatedDirectory>) {
    let gateways = move || {
        let directory = state.read();
        directory
            .sessions()
            .filter_map(|live| live.session.addresses.peer.as_deref().map(str::to_owned))
            .collect()
    };
    routes.keep_resolving(gateways).await;
}

/// Copies `early`, then everything that comes `from` one side, and then its end.
async fn forward(
    early: Bytes,
    mut from: ReadHalf,
    mut to: WriteHalf,
    last_active: &Mutex<Instant>,
) -> io::Result<()> {
    to.write_all(&early).await?;
    to.flush().await?;

    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let read = from.read(&mut buffer).await?;
        *last_active
            .lock()
            .expect("no code panics while holding this lock") = Instant::now();
        if read == 0 {
            return to.shutdown().await;
        }

        to.write_all(&buffer[..read]).await?;
        to.flush().await?;
    }
}

/// Resolves after [`IDLE_MAX`] without data in either direction.
async fn idle(last_active: &Mutex<Instant>) {
    loop {
        let last = *last_active
            .lock()
            .expect("no code panics while holding this lock");
        let deadline = Deadline::since(last, IDLE_MAX);
        if deadline.has_passed() {
            return;
        }
        deadline.passed().await;
    }
}
