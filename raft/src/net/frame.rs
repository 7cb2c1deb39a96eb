//! Messages between members.
//!
//! ```text
//! connector:  "SWBR" 1           the owner's listener reads this much and hands the stream over
//!             frame(hello)       ends with the connector's membership version
//! acceptor:   frame(greeting)    a welcome, or a refusal that ends the stream
//!             frame(formats)     after a welcome
//!             frame(membership)  after a welcome
//! both:       frames             depending on the purpose
//! ```
//! A frame is a length (u32 LE) and as many bytes of postcard. A hello begins with a byte for its
//! own format, and names the message versions that its sender speaks. The greeting names the
//! version of all further messages. Requests carry a number that their answers repeat, so that a
//! late answer to an abandoned request can be recognised. A message fills its frame, except for a
//! hello, which a later release may extend.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_util::codec::{Framed, LengthDelimitedCodec};

use super::discovery::{Announcement, DiscoveryAnswer};
use crate::disk::space::Space;
use crate::entry::{SnapshotMeta, TypeConfig, Vote};
use crate::layout;
use crate::membership_version::MembershipVersion;
use crate::settings::{Addresses, Formats, Limits, NodeId};
use crate::stalls::Stall;
use crate::stream::Stream;

/// First bytes of every connection between members, written by the connector.
pub const PREAMBLE: &[u8; 5] = b"SWBR\x01";

/// Format of a hello. It is raised only if the fields that lead to a common version change.
const HELLO_FORMAT: u8 = 2;
/// Oldest and newest version of the messages after the greeting that this crate speaks.
pub(crate) const SPEAKS: (u8, u8) = (5, 5);

pub(crate) type FramedStream = Framed<Box<dyn Stream>, LengthDelimitedCodec>;

/// Content of a frame after the hello. Nothing else can be encoded or decoded, so an end can't wrap
/// a message in a type that the other end does not know.
pub(crate) trait Message: Serialize + DeserializeOwned {}

impl Message for Greeting {}
impl Message for Formats {}
impl Message for MembershipVersion {}
impl Message for AppendMessage {}
impl Message for AppendAnswer {}
impl Message for SnapshotHead {}
impl Message for SnapshotAnswer {}
impl<C: Call> Message for Request<C> {}
impl<C: Call> Message for Answer<C> {}

/// Body of a request on a stream with one answer for each request. Both ends take the type of the
/// answer from here.
pub(crate) trait Call: Serialize + DeserializeOwned {
    const PURPOSE: Purpose;
    type Answer: Serialize + DeserializeOwned;
}

impl Call for VoteMessage {
    const PURPOSE: Purpose = Purpose::Vote;
    type Answer = VoteAnswer;
}

impl Call for ReadMessage {
    const PURPOSE: Purpose = Purpose::Read;
    type Answer = ReadAnswer;
}

impl Call for FoundingMessage {
    const PURPOSE: Purpose = Purpose::Founding;
    type Answer = FoundingAnswer;
}

impl Call for JoinMessage {
    const PURPOSE: Purpose = Purpose::Join;
    type Answer = JoinAnswer;
}

impl Call for Announcement {
    const PURPOSE: Purpose = Purpose::Discovery;
    type Answer = DiscoveryAnswer;
}

/// Request of a [`Call`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request<C> {
    pub(crate) number: u64,
    pub(crate) body: C,
}

/// Answer to the [`Request`] with the same number.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct Answer<C: Call> {
    pub(crate) number: u64,
    pub(crate) body: C::Answer,
}

/// Purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// A pipelined stream of entries.
    Append,
    /// Heartbeats, and the rounds that confirm a leader. Apart from `Append`, so that entries never
    /// delay them.
    Heartbeat,
    /// Votes, and leadership transfers.
    Vote,
    /// Read indices.
    Read,
    /// Snapshots.
    Snapshot,
    /// Questions of a founder whose cluster is not founded yet. They need no known nonces.
    Founding,
    /// Questions about the identity of a node, as before it is added. They need no known nonces
    /// either.
    Join,
    /// Announcements of a node to any node at an address.
    Discovery,
}

/// First message of the connector: both ends, and the purpose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) cluster: String,
    pub(crate) from: NodeId,
    pub(crate) from_nonce: u64,
    pub(crate) to: NodeId,
    /// Nonce of the acceptor in the connector's membership; 0 if there is none.
    pub(crate) to_nonce: u64,
    pub(crate) purpose: Purpose,
    /// Oldest and newest version of the messages that the connector speaks.
    pub(crate) speaks: (u8, u8),
    /// Formats that the connector's application reads and writes.
    pub(crate) formats: Formats,
    /// Membership of the connector.
    pub(crate) membership: MembershipVersion,
}

/// Start of a [`Hello`], which all versions share: cluster, ids and nonces, purpose, and versions.
type HelloStart = (String, [u64; 4], Purpose, (u8, u8));

/// The answer to a hello.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Greeting {
    /// All messages that follow have this version.
    Welcome {
        version: u8,
    },
    Refused(Refusal),
}

/// Reason why a stream is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("it does not speak this protocol")]
    Garbage,
    #[error("it uses handshake version {theirs}, this node {ours}; upgrade the older node")]
    HelloForm { theirs: u8, ours: u8 },
    #[error(
        "it speaks versions {theirs:?} of the protocol, this member {ours:?}; upgrade the older \
         node, and take a release before 0.6.0 through 0.6.0 as the step between"
    )]
    Version { theirs: (u8, u8), ours: (u8, u8) },
    #[error(
        "it writes log format {writes}, this member reads formats {oldest} to {newest}; upgrade this member first"
    )]
    Format { writes: u8, oldest: u8, newest: u8 },
    #[error("it belongs to cluster {theirs:?}, this member to {ours:?}")]
    Cluster { theirs: String, ours: String },
    #[error("it looks for node {wanted}, this is node {here}")]
    WrongNode { wanted: NodeId, here: NodeId },
    #[error(
        "it looks for another data directory of node {0}: the one that the group knows was lost. Start the node with an \
         empty directory, --join and a new id, or with --nodes"
    )]
    OtherDirectory(NodeId),
    #[error("node {0} comes with another data directory than the one that the group knows")]
    Impostor(NodeId),
    #[error("too many streams of this kind are open")]
    Busy,
    #[error("node {0} has no space for entries; free some in its data directory")]
    NoSpace(NodeId),
    #[error(
        "node {0} was removed from the cluster; its id and its data directory are never used again. Start it with an empty \
         directory, --join and a new id, or with --nodes"
    )]
    Removed(NodeId),
    #[error("node {0} has missed a change of the members, so it can't lead")]
    Outdated(NodeId),
    #[error("node {0} runs on an old copy of its data directory; start it with an empty one")]
    OldCopy(NodeId),
}

/// Newest version of the messages that both sides speak.
pub(crate) fn common_version(theirs: (u8, u8)) -> Result<u8, Refusal> {
    let oldest = theirs.0.max(SPEAKS.0);
    let newest = theirs.1.min(SPEAKS.1);
    if newest < oldest {
        return Err(Refusal::Version {
            theirs,
            ours: SPEAKS,
        });
    }
    Ok(newest)
}

impl Hello {
    pub(crate) fn encode(&self) -> Bytes {
        let frame = postcard::to_extend(self, vec![HELLO_FORMAT]);
        frame.expect("a hello is plain data").into()
    }

    /// Decodes the hello of a connector. Also returns the version of the messages to speak.
    pub(crate) fn decode(frame: &[u8]) -> Result<(Hello, u8), Refusal> {
        let (&format, fields) = frame.split_first().ok_or(Refusal::Garbage)?;
        if format != HELLO_FORMAT {
            return Err(Refusal::HelloForm {
                theirs: format,
                ours: HELLO_FORMAT,
            });
        }

        // The version comes first, because the hello of another version may lack the later fields.
        let (.., speaks) =
            postcard::from_bytes::<HelloStart>(fields).map_err(|_| Refusal::Garbage)?;
        let version = common_version(speaks)?;
        let hello = postcard::from_bytes(fields).map_err(|_| Refusal::Garbage)?;
        Ok((hello, version))
    }
}

/// Message to the acceptor, for `Append` and `Heartbeat`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendMessage {
    /// Keeps the connection open.
    Ping,
    Append(
        u64,
        #[serde(with = "layout")] AppendEntriesRequest<TypeConfig>,
    ),
}

/// Answer for `Append` and `Heartbeat`: one for each request, in order.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendAnswer {
    pub(crate) number: u64,
    /// Space left on the acceptor, if it is short of space.
    pub(crate) short: Option<Space>,
    #[serde(with = "layout")]
    pub(crate) result: AppendResult<TypeConfig>,
    /// Whether the acceptor loads its state.
    pub(crate) loading: bool,
    /// Part of the acceptor that stands still, if any.
    pub(crate) stall: Option<Stall>,
}

/// Request for `Vote`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum VoteMessage {
    Vote(#[serde(with = "layout")] VoteRequest<TypeConfig>),
    PreVote(#[serde(with = "layout")] VoteRequest<TypeConfig>),
    Transfer(#[serde(with = "layout")] TransferLeaderRequest<TypeConfig>),
}

/// Answer for `Vote`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum VoteAnswer {
    Vote(#[serde(with = "layout")] VoteResponse<TypeConfig>),
    Transfer(#[serde(with = "layout")] TransferLeaderResponse<TypeConfig>),
    /// The acceptor is stopping, or can't take over because it loads its state.
    Stopped,
}

/// Request for `Read`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ReadMessage {
    /// Vote of the connector after its readers have asked, if the acceptor may rely on it.
    #[serde(with = "layout")]
    pub(crate) vote: Option<Vote>,
}

/// Answer for `Read`: the index up to which a reader must have applied, or the reason why there is
/// none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadAnswer {
    Index(u64),
    NotLeader,
    NoQuorum,
}

/// First message to the acceptor, for `Snapshot`. Chunks follow, each with a checksum (crc32, u32
/// LE) and its bytes. They have `bytes` bytes in all.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    #[serde(with = "layout")]
    pub(crate) vote: Vote,
    #[serde(with = "layout")]
    pub(crate) meta: SnapshotMeta,
    pub(crate) bytes: u64,
}

/// Only answer for `Snapshot`: after the installation, or as soon as the snapshot is refused.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotAnswer {
    Installed(#[serde(with = "layout")] SnapshotResponse<TypeConfig>),
    Failed(String),
}

/// Request for `Founding`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FoundingMessage {
    /// Founders in the settings of the asking one, itself included.
    pub(crate) founders: BTreeSet<NodeId>,
}

/// Answer for `Founding`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FoundingAnswer {
    /// Nothing was ever stored in the acceptor's directory, which has this nonce.
    Empty { nonce: u64, addresses: Addresses },
    /// The cluster is founded. `is_member` says whether the asking directory belongs to a member.
    Founded { is_member: bool },
    /// The acceptor has voted or received something, but has no membership yet.
    Underway,
    /// The acceptor has other founders in its settings, or is to join.
    OtherFounders { founders: BTreeSet<NodeId> },
}

/// Request for `Join`. It is empty, because the hello names the wanted node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct JoinMessage;

/// Answer for `Join`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum JoinAnswer {
    /// The acceptor waits to be added. Nothing was ever stored in its directory, which has this
    /// nonce.
    Waiting { nonce: u64, addresses: Addresses },
    /// The acceptor's directory is empty, but the acceptor is to found a cluster of its own.
    Founder,
    /// The acceptor's directory holds the state of this cluster; 0 where that is not known yet.
    /// `process` is a random number that the acceptor draws anew for every start.
    Stored {
        nonce: u64,
        process: u64,
        cluster_id: u64,
        addresses: Addresses,
    },
}

/// Splits a stream into frames. Before the greeting, nothing larger than a greeting is read.
pub(crate) fn framed(stream: Box<dyn Stream>) -> FramedStream {
    let codec = LengthDelimitedCodec::builder()
        .little_endian()
        .max_frame_length(Limits::HELLO_BYTES_MAX)
        .new_codec();
    Framed::new(stream, codec)
}

/// Allows full-sized frames, after the greeting.
pub(crate) fn allow_large(wire: &mut FramedStream, limits: &Limits) {
    wire.codec_mut()
        .set_max_frame_length(limits.frame_bytes_max);
}

pub(crate) fn encode(message: &impl Message) -> io::Result<Bytes> {
    postcard::to_allocvec(message)
        .map(Bytes::from)
        .map_err(io::Error::other)
}

pub(crate) fn decode<T: Message>(frame: &[u8]) -> io::Result<T> {
    let why = match postcard::take_from_bytes(frame) {
        Ok((message, [])) => return Ok(message),
        Ok((_, rest)) => format!("{} bytes are left over", rest.len()),
        Err(e) => e.to_string(),
    };
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{}: {why}", std::any::type_name::<T>()),
    ))
}
