//! Start of a link of the internal protocol, on both sides: preamble, hello, answer.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_runtime::net::framed::{self, FrameReader, LIVELY_SILENCE_MAX};
use switchboard_runtime::net::http::answer_at_peer_port;
use switchboard_runtime::net::tls::{PeerName, PeerRole, PeerTls, TLS_RECORD};
use switchboard_runtime::net::{AddressLimit, AddressPermit, ReadHalf, Stream, WriteHalf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use switchboard_wire::peer::{
    ClusterMark, FRAME_BYTES_MAX, Hello, HelloAnswer, PREAMBLE, Purpose, VERSION,
};
use switchboard_wire::tagged;

/// First bytes of a link that belongs to `raft/`.
pub const RAFT_PREAMBLE: [u8; 5] = *b"SWBR\x01";

/// First bytes of a link that carries HTTP requests of a gateway to a directory node.
pub const HTTP_PREAMBLE: [u8; 5] = *b"SWBH\x01";

/// Longest time for the start of a link. A slower caller does not speak the protocol.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Largest hello. The process reads nothing larger from an unknown caller.
const HELLO_BYTES_MAX: usize = 4 << 10;

/// Identity of the process that answers on a peer listener.
#[derive(Debug, Clone)]
pub struct Identity {
    /// Name of the cluster. Callers of other clusters are refused.
    pub cluster: String,
    /// Role and name: `node 2`, `gateway gw-1`.
    pub name: String,
    /// Random id of the process, chosen at its start.
    pub nonce: Arc<str>,
    /// Credentials of the process. Without them all links are plain.
    pub tls: Option<Arc<PeerTls>>,
}

/// Limit of callers that have not said who they are, so that strangers take a bounded amount of
/// time and memory, and no place of a known process.
#[derive(Debug)]
pub struct CallerLimit {
    open: Arc<Semaphore>,
    per_address: Arc<AddressLimit>,
}

impl CallerLimit {
    /// Allows `max` callers at once, and `per_address_max` of them from one address.
    pub fn new(max: usize, per_address_max: u32) -> Self {
        Self {
            open: Arc::new(Semaphore::new(max)),
            per_address: Arc::new(AddressLimit::new(per_address_max)),
        }
    }

    /// Takes a permit for a caller. Without one, the connection should be closed at once.
    pub fn take(&self, address: IpAddr) -> Option<CallerPermit> {
        let of_address = self.per_address.take(address)?;
        let open = Arc::clone(&self.open).try_acquire_owned().ok()?;
        Some(CallerPermit {
            _open: open,
            _of_address: of_address,
        })
    }
}

/// Permit for one caller. Drop it when the caller has said who it is.
#[derive(Debug)]
pub struct CallerPermit {
    _open: OwnedSemaphorePermit,
    _of_address: AddressPermit,
}

/// Outgoing link that the other side has accepted.
#[derive(Debug)]
pub struct OutgoingLink {
    /// Frames from the other side.
    pub reader: FrameReader<ReadHalf>,
    /// Frames to the other side.
    pub writer: WriteHalf,
    /// Role and name of the process that answered.
    pub name: String,
    /// Random id of that process.
    pub nonce: Arc<str>,
    /// Cluster id and revision of a directory node. `None` if the node has no state, and for other
    /// processes.
    pub cluster: Option<ClusterMark>,
    /// Whether a directory node relays the link.
    pub relayed: bool,
}

/// Incoming link that was accepted.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "each stream has one, for a moment; streams of simulations are larger"
)]
pub enum IncomingLink {
    /// The link belongs to `raft/`. Only its preamble has been read.
    Raft(Stream),
    /// The link carries HTTP requests of an authenticated process. Only its preamble has been
    /// read.
    Http(Stream),
    /// The link speaks the internal protocol, and its hello has been answered.
    Peer {
        /// Hello of the caller.
        hello: Hello,
        /// Name in the certificate of the caller, on an encrypted link.
        caller: Option<PeerName>,
        /// Frames from the caller.
        reader: FrameReader<ReadHalf>,
        /// Frames to the caller.
        writer: WriteHalf,
    },
}

/// Sends a hello on a new link, and reads the answer.
pub(super) async fn send_hello(mut stream: Stream, hello: &Hello) -> io::Result<OutgoingLink> {
    if matches!(hello.purpose, Purpose::Watch(_)) {
        // The frames of a node may still arrive when the way to it is broken, but no stamp returns.
        stream.limit_unacknowledged(LIVELY_SILENCE_MAX);
    }

    let (read, mut writer) = stream.into_split();
    let mut start = PREAMBLE.to_vec();
    start.extend_from_slice(&framed::encode(hello));
    writer.write_all(&start).await?;
    writer.flush().await?;

    let mut reader = FrameReader::new(read, FRAME_BYTES_MAX);
    let PeerDetails {
        name,
        nonce,
        cluster,
    } = check_accepted(reader.expect().await?)?;
    reader.set_limit(frame_bytes_max(&hello.purpose));
    reader.set_silence_max(LIVELY_SILENCE_MAX);

    Ok(OutgoingLink {
        reader,
        writer,
        name,
        nonce,
        cluster,
        relayed: false,
    })
}

/// Name, random id and cluster of the process that accepted a link.
pub(super) struct PeerDetails {
    name: String,
    nonce: Arc<str>,
    cluster: Option<ClusterMark>,
}

/// Checks that the other side has accepted the hello, in the version of this process.
pub(super) fn check_accepted(answer: HelloAnswer) -> io::Result<PeerDetails> {
    let refused = |why| Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    match answer {
        HelloAnswer::Accepted {
            name,
            nonce,
            version: VERSION,
            cluster,
        } => Ok(PeerDetails {
            name,
            nonce,
            cluster,
        }),
        HelloAnswer::Accepted { name, version, .. } => refused(format!(
            "{name} wants to speak version {version} of the protocol, this process {VERSION}"
        )),
        HelloAnswer::Refused { why } => refused(why),
    }
}

/// Reads the hello of a caller, and answers it. A directory node also sends its cluster id and
/// revision.
///
/// # Errors
/// If the caller does not speak the protocol, takes too long, or belongs to another cluster. In the
/// last case it is told.
pub async fn greet(
    stream: Stream,
    me: &Identity,
    cluster: Option<ClusterMark>,
) -> io::Result<IncomingLink> {
    Deadline::after(START_TIMEOUT)
        .limit(greet_in_time(stream, me, cluster))
        .await
        .unwrap_or_else(|_| {
            Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the caller did not say hello in time",
            ))
        })
}

async fn greet_in_time(
    mut stream: Stream,
    me: &Identity,
    cluster: Option<ClusterMark>,
) -> io::Result<IncomingLink> {
    let mut preamble = [0; 5];
    stream.read_exact(&mut preamble).await?;
    answer_at_peer_port(&mut stream, &preamble).await;

    let caller = match &me.tls {
        Some(tls) if preamble[0] == TLS_RECORD => {
            let (encrypted, caller) = tls.accept(stream, &preamble).await?;
            stream = encrypted;
            stream.read_exact(&mut preamble).await?;
            Some(caller)
        }
        Some(tls) if !tls.accepts_plain() => return refuse_plain(stream, me, preamble).await,
        _ => None,
    };

    if preamble == RAFT_PREAMBLE {
        return match caller {
            Some(PeerName {
                role: PeerRole::Gateway,
                ..
            }) => Err(denied("only directory nodes replicate the log")),
            _ => Ok(IncomingLink::Raft(stream)),
        };
    }
    if preamble == HTTP_PREAMBLE && caller.is_some() {
        return Ok(IncomingLink::Http(stream));
    }

    let (read, mut writer) = stream.into_split();
    if preamble[..4] == PREAMBLE[..4] && preamble != PREAMBLE {
        let why = format!(
            "the caller uses handshake version {}, {} uses {}",
            preamble[4], me.name, PREAMBLE[4]
        );
        return refuse(&mut writer, "a caller", why).await;
    }
    if preamble != PREAMBLE {
        let why = format!("the caller speaks another protocol: it began with {preamble:02x?}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }

    let mut reader = FrameReader::new(read, HELLO_BYTES_MAX);
    let hello: Hello = reader.expect().await?;
    if hello.cluster != me.cluster {
        let why = format!(
            "this is {} of cluster {:?}, the caller is of cluster {:?}",
            me.name, me.cluster, hello.cluster
        );
        return refuse(&mut writer, &hello.from, why).await;
    }
    if let Some(caller) = &caller
        && caller.to_string() != hello.from
    {
        let why = format!(
            "the certificate is that of {caller}, and the caller says that it is {}",
            hello.from
        );
        return refuse(&mut writer, &hello.from, why).await;
    }
    if let Err(why) = check_version(&me.name, hello.speaks) {
        return refuse(&mut writer, &hello.from, why).await;
    }

    let answer = HelloAnswer::Accepted {
        name: me.name.clone(),
        nonce: Arc::clone(&me.nonce),
        version: VERSION,
        cluster,
    };
    framed::write(&mut writer, &answer).await?;

    reader.set_limit(frame_bytes_max(&hello.purpose));
    Ok(IncomingLink::Peer {
        hello,
        caller,
        reader,
        writer,
    })
}

/// Checks that a caller speaks the version of the process `me`. The error names the remedy.
fn check_version(me: &str, (oldest, newest): (u8, u8)) -> Result<(), String> {
    if newest < VERSION {
        return Err(format!(
            "{me} speaks version {VERSION} of the protocol, and the caller at most version {newest}; upgrade all \
             processes to Switchboard 0.6.0 first"
        ));
    }
    if oldest > VERSION {
        return Err(format!(
            "{me} speaks version {VERSION} of the protocol, and the caller at least version {oldest}; upgrade {me}"
        ));
    }
    Ok(())
}

/// Maximum length of the frames after the hello.
fn frame_bytes_max(purpose: &Purpose) -> usize {
    match purpose {
        Purpose::Link | Purpose::Ask => tagged::FRAME_BYTES_MAX,
        _ => FRAME_BYTES_MAX,
    }
}

/// Refuses a caller without TLS, and tells it why if it speaks the protocol.
async fn refuse_plain(
    stream: Stream,
    me: &Identity,
    preamble: [u8; 5],
) -> io::Result<IncomingLink> {
    if preamble != PREAMBLE {
        return Err(denied("the caller speaks no TLS"));
    }

    let (_read, mut writer) = stream.into_split();
    let why = format!(
        "{} accepts only encrypted streams; give all processes the same --cluster-secret-file",
        me.name
    );
    refuse(&mut writer, "a caller without TLS", why).await
}

fn denied(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

/// Checks the certificate of a process that has answered a hello: it must belong to the process
/// that the answer names, and only directory nodes answer for the directory.
pub(super) fn check_peer(peer: Option<&PeerName>, purpose: &Purpose, name: &str) -> io::Result<()> {
    let Some(peer) = peer else { return Ok(()) };
    if peer.to_string() != name {
        return Err(denied(&format!(
            "it says that it is {name}, and has the certificate of {peer}"
        )));
    }

    match purpose {
        Purpose::Control | Purpose::Leases | Purpose::Watch(_) | Purpose::Relay { .. }
            if peer.role != PeerRole::Node =>
        {
            Err(denied(&format!("{peer} does not answer for the directory")))
        }
        _ => Ok(()),
    }
}

/// Refuses a caller, and tells it why.
async fn refuse(writer: &mut WriteHalf, caller: &str, why: String) -> io::Result<IncomingLink> {
    framed::write(writer, &HelloAnswer::Refused { why: why.clone() }).await?;
    Err(io::Error::new(
        io::ErrorKind::PermissionDenied,
        format!("{}: {why}", caller.escape_debug()),
    ))
}
