//! Routes to other processes of the cluster: directly, or relayed by a directory node.
//!
//! Networks fail in parts: a gateway may lose the leader and reach all others. As long as one
//! directory node reaches both sides, it relays the link (`node/links/relay`). Relays copy
//! bytes, so a relayed link has the same order, deadlines and heartbeats as a direct one, and no
//! request is repeated on the way. An encrypted link is encrypted between its two ends: relays
//! can't read it.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::Deadline;
use switchboard_runtime::net::Stream;
use switchboard_runtime::net::attempts::{AttemptLimit, HeldBack};
use switchboard_runtime::net::tls::{PeerName, PeerRole, PeerTls};
use switchboard_runtime::{clock, random};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep_until};

use super::greeting::{HTTP_PREAMBLE, OutgoingLink, check_accepted, check_peer, send_hello};
use super::names::Names;
use switchboard_wire::peer::{Hello, HelloAnswer, Purpose};

/// Lead of the direct route over the first relay, and of each relay over the next one. Longer than
/// a round trip between distant sites.
const HEAD_START: Duration = Duration::from_millis(150);

/// Largest number of nodes that relay one link. With two, a process that reaches one node of a
/// majority reaches all of the majority.
const HOPS_MAX: u8 = 2;

/// Time without attempts by relay, after no relay has reached a process. In most cases that process
/// has ended.
const UNREACHABLE_FOR: Duration = Duration::from_secs(1);

/// Time for which a process counts as one without TLS. An upgraded process speaks TLS from then on.
const PLAIN_FOR: Duration = Duration::from_secs(10);

/// Processes that are remembered because the direct route failed. With more the process forgets all
/// of them, which costs an attempt for each.
const NOTES_MAX: usize = 4096;

/// Interval at which a process looks for host names that are new, or due for a lookup.
const NAMES_EVERY: Duration = Duration::from_secs(1);

/// Limit for the attempts to reach processes, by address.
type Attempts = AttemptLimit<Arc<io::Error>>;

/// Routes from this process to others. Cheap to clone; clones share what they learn.
#[derive(Debug, Clone)]
pub struct Routes {
    /// Hello to the directory nodes that relay a link.
    caller: Arc<Hello>,
    known: Arc<Mutex<RouteTable>>,
    names: Arc<Names>,
    /// Credentials of this process. Without them all links are plain.
    tls: Option<Arc<PeerTls>>,
    /// Limit for direct connections, whatever their purpose.
    connects: Arc<Attempts>,
    /// Limit for links with a hello, which also fail if a process is frozen or refuses them.
    dials: Arc<Attempts>,
}

#[derive(Debug, Default)]
struct RouteTable {
    /// Peer addresses of the directory nodes.
    nodes: Vec<String>,
    /// Results for processes that were not reached directly, by address.
    notes: HashMap<String, Reachability>,
    /// Processes without TLS, by address, with the time of the failed handshake.
    plain: HashMap<String, Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reachability {
    Relayed,
    Unreachable(Instant),
}

/// Way to another process.
#[derive(Debug, Clone, Copy)]
enum Way<'a> {
    /// The route that succeeds first.
    Best,
    /// A direct connection.
    Direct,
    /// Relayed by the directory node with this peer address.
    Relay(&'a str),
}

/// Link to another process.
#[derive(Debug)]
pub struct RoutedLink {
    /// The link. Apart from a TLS handshake, no bytes have been sent or received.
    pub stream: Stream,
    /// Name in the certificate of the process, on an encrypted link.
    pub peer: Option<PeerName>,
    /// Whether a directory node relays the link.
    pub relayed: bool,
}

impl Routes {
    /// Time for which a process may fail before the attempts to reach it are limited. An election
    /// is over by then, so the limit delays no change of the leader.
    pub(crate) const LIMITED_AFTER: Duration = Duration::from_millis(1500);

    /// Creates the routes of a process of `cluster` with this `name` (`gateway gw-1`). They are all
    /// direct until the process learns the directory nodes.
    pub fn new(cluster: &str, name: &str) -> Self {
        let caller = Arc::new(Hello::new(cluster, name, Purpose::Identify));
        Self {
            caller,
            known: Arc::default(),
            names: Arc::default(),
            tls: None,
            connects: attempts(),
            dials: attempts(),
        }
    }

    /// Encrypts all links with these credentials, if there are any.
    #[must_use]
    pub fn with_tls(self, tls: Option<Arc<PeerTls>>) -> Self {
        Self { tls, ..self }
    }

    /// Routes with the same credentials, which are all direct.
    #[must_use]
    pub fn without_relays(&self) -> Self {
        // A failure without relays says nothing about links that may use them.
        Self {
            known: Arc::default(),
            dials: attempts(),
            ..self.clone()
        }
    }

    /// Version of the credentials of this process; 0 without any.
    pub fn credentials(&self) -> u64 {
        self.tls().map_or(0, |tls| tls.version())
    }

    /// Credentials of this process.
    pub fn tls(&self) -> Option<&Arc<PeerTls>> {
        self.tls.as_ref()
    }

    /// Learns the peer addresses of the directory nodes.
    pub fn learn(&self, nodes: Vec<String>) {
        self.known().nodes = nodes;
    }

    /// Keeps the addresses of the directory nodes and of `others` at hand, for a time in which
    /// names don't resolve. A follower, for one, connects to the other followers only when it needs
    /// their votes.
    pub async fn keep_resolving(self, others: impl Fn() -> Vec<String>) {
        loop {
            let nodes = self.known().nodes.clone();
            self.names.refresh(&[nodes, others()].concat());
            clock::tick(NAMES_EVERY).await;
        }
    }

    /// Connects to `address` and sends a hello.
    ///
    /// # Errors
    /// `PermissionDenied` with the reason of the other side if it refuses; otherwise the network
    /// error of the direct route.
    pub async fn dial(
        &self,
        address: &str,
        hello: &Hello,
        deadline: Deadline,
    ) -> io::Result<OutgoingLink> {
        let attempt =
            || async { greet(self.encrypted(address, Way::Best, deadline).await?, hello).await };
        let dialed = self.at_any_address(address, deadline, attempt);
        deadline
            .limit(limited(&self.dials, address, dialed.boxed()))
            .await?
    }

    /// As [`Self::dial`], relayed by the directory node at `relay`.
    ///
    /// # Errors
    /// As there, and if that node can't or won't relay the link.
    pub async fn dial_through(
        &self,
        relay: &str,
        address: &str,
        hello: &Hello,
        deadline: Deadline,
    ) -> io::Result<OutgoingLink> {
        let connected = deadline
            .limit(self.encrypted(address, Way::Relay(relay), deadline))
            .await??;
        deadline.limit(greet(connected, hello)).await?
    }

    /// Connects to `address` by the route that succeeds first.
    ///
    /// # Errors
    /// The network error of the direct route.
    pub async fn connect(&self, address: &str, deadline: Deadline) -> io::Result<RoutedLink> {
        let attempt = || self.encrypted(address, Way::Best, deadline);
        self.at_any_address(address, deadline, attempt).await
    }

    /// Records that the wrong process has answered an attempt that began at this time. Later links
    /// prefer the other addresses of the name. Returns whether one of them is worth an attempt now.
    pub fn doubt(&self, address: &str, began: Instant) -> bool {
        self.names.doubt(address, began)
    }

    /// Adds to a message the addresses to which its host names lead here.
    pub fn with_addresses(&self, message: String) -> String {
        self.names.with_addresses(message)
    }

    /// Repeats an attempt that fails after its connect, while the name has further addresses.
    async fn at_any_address<T, F: Future<Output = io::Result<T>>>(
        &self,
        address: &str,
        deadline: Deadline,
        attempt: impl Fn() -> F,
    ) -> io::Result<T> {
        loop {
            let began = Instant::now();
            let result = deadline.limit(attempt()).await;
            let result = result.unwrap_or_else(|late| Err(late.into()));
            if result.is_ok() || !self.doubt(address, began) || deadline.left().is_zero() {
                return result;
            }
        }
    }

    /// Opens a link for HTTP requests to the directory node with this id and peer address. They
    /// need no key, because the node knows this process by its certificate.
    ///
    /// # Errors
    /// Those of [`Self::connect`], and `Unsupported` if the link is not encrypted.
    pub async fn connect_http(
        &self,
        node: u64,
        address: &str,
        deadline: Deadline,
    ) -> io::Result<Stream> {
        let attempt = || async {
            let link = self.encrypted(address, Way::Best, deadline).await?;
            let Some(peer) = link.peer.filter(|peer| peer.role == PeerRole::Node) else {
                return Err(io::Error::new(
                    io::ErrorKind::Unsupported,
                    "no directory node proves itself there",
                ));
            };
            if peer != PeerName::node(node) {
                return Err(io::Error::other(format!("{peer} answers at {address}")));
            }
            Ok(link.stream)
        };

        let mut stream = self.at_any_address(address, deadline, attempt).await?;
        stream.write_all(&HTTP_PREAMBLE).await?;
        stream.flush().await?;
        Ok(stream)
    }

    /// Opens an encrypted link to `address`. A process without TLS closes the first one. If such
    /// processes are accepted, the next one stays plain.
    async fn encrypted(
        &self,
        address: &str,
        way: Way<'_>,
        deadline: Deadline,
    ) -> io::Result<RoutedLink> {
        let routed = self.open(address, way, deadline).await?;
        let Some(tls) = self
            .tls
            .as_ref()
            .filter(|tls| !tls.accepts_plain() || !self.is_plain(address))
        else {
            return Ok(routed);
        };

        match tls.connect(routed.stream).await {
            Ok((stream, peer)) => Ok(RoutedLink {
                stream,
                peer: Some(peer),
                relayed: routed.relayed,
            }),
            Err(error) if tls.accepts_plain() && is_closed(&error) => {
                tracing::debug!(%address, "a process speaks no TLS yet");
                self.known()
                    .plain
                    .insert(address.to_owned(), Instant::now());
                self.open(address, way, deadline).await
            }
            Err(error) if is_closed(&error) => {
                let advice = "if this lasts, it speaks no TLS: give all processes the same --cluster-secret-file";
                Err(io::Error::new(
                    error.kind(),
                    format!("it closed the stream; {advice}"),
                ))
            }
            Err(error) => Err(error),
        }
    }

    /// Opens a link without encryption.
    fn open<'a>(
        &'a self,
        address: &'a str,
        way: Way<'a>,
        deadline: Deadline,
    ) -> BoxFuture<'a, io::Result<RoutedLink>> {
        match way {
            Way::Best => self.connect_within(address, HOPS_MAX, deadline).boxed(),
            Way::Direct => self.direct(address).boxed(),
            Way::Relay(relay) => self.through(relay.to_owned(), address, 0, deadline).boxed(),
        }
    }

    /// Whether the process at `address` spoke no TLS a moment ago.
    fn is_plain(&self, address: &str) -> bool {
        let plain = &mut self.known().plain;
        plain.retain(|_, at| at.elapsed() < PLAIN_FOR);
        plain.contains_key(address)
    }

    /// Connects as [`Self::connect`] does, through at most `hops` nodes and without encryption: the
    /// bytes that a relay passes on are encrypted already.
    ///
    /// # Errors
    /// As there.
    pub async fn connect_within(
        &self,
        address: &str,
        hops: u8,
        deadline: Deadline,
    ) -> io::Result<RoutedLink> {
        let (mut relays, head_start) = self.relays_to(address, hops);
        let tries_relays = !relays.is_empty();
        let direct: BoxFuture<'_, Attempt> = self
            .direct(address)
            .map(|result| Attempt {
                result,
                directly: true,
            })
            .boxed();
        let mut attempts = FuturesUnordered::from_iter([direct]);
        let mut next = Instant::now() + head_start;
        let mut why: Option<io::Error> = None;

        let first = deadline.limit(async {
            loop {
                tokio::select! {
                    Some(Attempt { result, directly }) = attempts.next() => match result {
                        Ok(connected) => return Some(connected),
                        Err(error) => {
                            tracing::debug!(
                                %address,
                                directly,
                                %error,
                                "a process is not reached this way"
                            );
                            // The machine refuses the direct connection because the process has
                            // ended. Other nodes would get the same answer.
                            let is_refused = error.kind() == io::ErrorKind::ConnectionRefused;
                            if hops < HOPS_MAX && directly && is_refused {
                                relays.clear();
                            }
                            // An error of a relay says nothing about the target.
                            if directly {
                                why = Some(error);
                            }
                            next = Instant::now();
                        }
                    },
                    () = sleep_until(next), if !relays.is_empty() => {
                        let relay = relays.pop().expect("it was just seen");
                        let relayed = self
                            .through(relay, address, hops - 1, deadline)
                            .map(|result| Attempt { result, directly: false });
                        attempts.push(relayed.boxed());
                        next = Instant::now() + HEAD_START;
                    }
                    else => return None,
                }
            }
        });
        let connected = first.await;
        drop(attempts);
        let mut connected = connected.ok().flatten();

        // The process may have started since the direct attempt. A relayed link would break when
        // its relay is the next one to restart.
        if connected.is_some()
            && why.is_some()
            && let Ok(Ok(stream)) = Deadline::after(HEAD_START.min(deadline.left() / 2))
                .limit(self.names.connect(address))
                .await
        {
            connected = Some(RoutedLink {
                stream,
                peer: None,
                relayed: false,
            });
        }

        // A failure of the direct route alone must not prolong the time without relays.
        if tries_relays || connected.is_some() {
            self.note(address, connected.as_ref());
        }
        connected.ok_or_else(|| why.unwrap_or_else(|| io::ErrorKind::TimedOut.into()))
    }

    async fn direct(&self, address: &str) -> io::Result<RoutedLink> {
        let stream = limited(&self.connects, address, self.names.connect(address)).await?;
        Ok(RoutedLink {
            stream,
            peer: None,
            relayed: false,
        })
    }

    /// Asks the directory node at `relay` to relay a link to `to`, through at most `hops` further
    /// nodes.
    async fn through(
        &self,
        relay: String,
        to: &str,
        hops: u8,
        deadline: Deadline,
    ) -> io::Result<RoutedLink> {
        let within_ms = u32::try_from(deadline.left().as_millis()).unwrap_or(u32::MAX);
        let purpose = Purpose::Relay {
            to: to.to_owned(),
            hops,
            within_ms,
        };
        let hello = Hello {
            purpose,
            ..Hello::clone(&self.caller)
        };

        let connected = self.encrypted(&relay, Way::Direct, deadline).await?;
        let OutgoingLink {
            mut reader, writer, ..
        } = greet(connected, &hello).await?;
        check_accepted(reader.expect::<HelloAnswer>().await?)?;

        let (read, early) = reader.into_parts();
        if !early.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the other side spoke first",
            ));
        }
        Ok(RoutedLink {
            stream: read.reunite(writer)?,
            peer: None,
            relayed: true,
        })
    }

    /// Nodes that may relay a link, in random order, and the lead of the direct route.
    fn relays_to(&self, address: &str, hops: u8) -> (Vec<String>, Duration) {
        let known = self.known();
        let note = known.notes.get(address);
        if hops == 0
            || matches!(note, Some(Reachability::Unreachable(at)) if at.elapsed() < UNREACHABLE_FOR)
        {
            return (Vec::new(), Duration::ZERO);
        }

        let mut relays: Vec<String> = known
            .nodes
            .iter()
            .filter(|node| *node != address)
            .cloned()
            .collect();
        random::shuffle(&mut relays);

        let head_start = if note == Some(&Reachability::Relayed) {
            Duration::ZERO
        } else {
            HEAD_START
        };
        (relays, head_start)
    }

    fn note(&self, address: &str, connected: Option<&RoutedLink>) {
        let note = match connected {
            Some(RoutedLink { relayed: false, .. }) => None,
            Some(RoutedLink { relayed: true, .. }) => Some(Reachability::Relayed),
            None => Some(Reachability::Unreachable(Instant::now())),
        };

        let mut known = self.known();
        let before = match note {
            Some(note) => {
                if known.notes.len() >= NOTES_MAX {
                    known.notes.clear();
                }
                known.notes.insert(address.to_owned(), note)
            }
            None => known.notes.remove(address),
        };
        drop(known);

        match (note, before) {
            (Some(Reachability::Relayed), before) if before != note => {
                tracing::warn!(
                    %address,
                    "a process can't be reached directly; a directory node passes the stream on"
                );
            }
            (None, Some(Reachability::Relayed)) => {
                tracing::info!(%address, "a process is reached directly again")
            }
            _ => {}
        }
    }

    fn known(&self) -> MutexGuard<'_, RouteTable> {
        self.known
            .lock()
            .expect("no code panics while holding this lock")
    }
}

fn attempts() -> Arc<Attempts> {
    Arc::new(AttemptLimit::after(Routes::LIMITED_AFTER))
}

/// Makes an attempt within a limit. A caller that is held back gets the error of another's attempt.
async fn limited<T>(
    limit: &Attempts,
    address: &str,
    attempt: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let held_back = |HeldBack::<Arc<io::Error>>(error)| {
        error.map_or(io::ErrorKind::TimedOut.into(), |it| copy(&it))
    };
    let permission = limit.begin(address).await.map_err(held_back)?;
    let result = attempt.await;
    permission.end(result.as_ref().err().map(|error| Arc::new(copy(error))));
    result
}

/// Error with the same kind, number and text.
fn copy(error: &io::Error) -> io::Error {
    error.raw_os_error().map_or_else(
        || io::Error::new(error.kind(), error.to_string()),
        io::Error::from_raw_os_error,
    )
}

async fn greet(connected: RoutedLink, hello: &Hello) -> io::Result<OutgoingLink> {
    let RoutedLink {
        stream,
        peer,
        relayed,
    } = connected;
    let greeted = send_hello(stream, hello).await?;
    check_peer(peer.as_ref(), &hello.purpose, &greeted.name)?;
    Ok(OutgoingLink { relayed, ..greeted })
}

/// Whether the other side has closed the link, as processes without TLS do.
fn is_closed(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
    )
}

/// Result of an attempt, and whether it was the direct one.
struct Attempt {
    result: io::Result<RoutedLink>,
    directly: bool,
}
