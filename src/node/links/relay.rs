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
use switchboard_wire::peer::HelloAnswer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::log::replicated::ReplicatedDirectory;
use crate::requests::members;

/// Maximum relayed links. Each process that lost another one needs a handful.
const STREAMS_MAX: usize = 2048;

/// Longest time to reach the other process, whatever the caller asks for.
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// Silence in both directions after which a link is closed. All protocols on relayed links send
/// more often than that.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// Bytes of the buffer for each direction.
const BUFFER: usize = 16 << 10;

/// Relay that copies bytes between two links.
#[derive(Debug, Clone)]
pub(crate) struct Relay {
    raft: Raft,
    state: Arc<ReplicatedDirectory>,
    routes: Routes,
    identity: Arc<Identity>,
    places: Arc<Semaphore>,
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
            places: Arc::new(Semaphore::new(STREAMS_MAX)),
        }
    }

    /// Connects the caller to the process at `to`, and copies data between them until both have
    /// ended.
    pub(crate) async fn serve(
        &self,
        (to, hops, within): (&str, u8, Duration),
        version: u8,
        reader: FrameReader<ReadHalf>,
        mut writer: WriteHalf,
    ) -> io::Result<()> {
        let refuse = |why: String| HelloAnswer::Refused { why };
        let _place = self.places.try_acquire();
        let reached = match &_place {
            Ok(_) if self.is_ours(to) => {
                let deadline = Deadline::after(within.min(CONNECT_MAX));
                let reached = self.routes.connect_within(to, hops, deadline).await;
                reached.map_err(|error| {
                    refuse(format!("{} can't reach {to}: {error}", self.identity.name))
                })
            }
            Ok(_) => Err(refuse(format!(
                "{} knows no process at {to}",
                self.identity.name
            ))),
            Err(_) => Err(refuse(format!(
                "{} passes on {STREAMS_MAX} streams already",
                self.identity.name
            ))),
        };
        let (answer, reached) = match reached {
            Ok(reached) => (self.accept(version), Some(reached)),
            Err(refused) => (refused, None),
        };
        framed::write(&mut writer, &answer).await?;
        let Some(reached) = reached else {
            return Ok(());
        };
        let (from_them, to_them) = reached.stream.into_split();
        let (from_caller, early) = reader.into_parts();
        let spoke = Mutex::new(Instant::now());
        let both = async {
            tokio::join!(
                pass_on(early, from_caller, to_them, &spoke),
                pass_on(Bytes::new(), from_them, writer, &spoke)
            )
        };
        tokio::select! {
            (there, back) = both => there.and(back),
            () = idle(&spoke) => Err(io::Error::new(io::ErrorKind::TimedOut, "a relayed stream was idle for too long")),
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

    fn accept(&self, version: u8) -> HelloAnswer {
        let Identity { name, nonce, .. } = &*self.identity;
        HelloAnswer::Accepted {
            name: name.clone(),
            nonce: Arc::clone(nonce),
            version,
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
async fn pass_on(
    early: Bytes,
    mut from: ReadHalf,
    mut to: WriteHalf,
    spoke: &Mutex<Instant>,
) -> io::Result<()> {
    to.write_all(&early).await?;
    to.flush().await?;
    let mut buffer = vec![0; BUFFER];
    loop {
        let read = from.read(&mut buffer).await?;
        *spoke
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
async fn idle(spoke: &Mutex<Instant>) {
    loop {
        let last = *spoke
            .lock()
            .expect("no code panics while holding this lock");
        let deadline = Deadline::since(last, IDLE_MAX);
        if deadline.has_passed() {
            return;
        }
        deadline.passed().await;
    }
}
