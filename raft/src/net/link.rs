//! Connecting side of one connection.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{FutureExt, SinkExt, StreamExt};
use switchboard_deadline::Deadline;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use super::decoder::Decoder;
use super::discovery::ANY_NODE;
use super::frame::{
    self, Answer, Call, FramedStream, Greeting, Hello, PREAMBLE, Purpose, Refusal, Request,
};
use super::local_member::LocalMember;
use crate::entry::MemberRecord;
use crate::membership_version::MembershipVersion;
use crate::settings::NodeId;

/// Other end of a connection: a node with its address and its data directory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Destination {
    pub(crate) id: NodeId,
    pub(crate) address: String,
    /// Nonce of the data directory; 0 if it is not known, which is enough for `Founding`, `Join`
    /// and `Discovery` only.
    nonce: u64,
}

impl Destination {
    pub(crate) fn member(id: NodeId, record: &MemberRecord) -> Destination {
        Destination {
            id,
            address: record.addresses.peer.clone(),
            nonce: record.nonce,
        }
    }

    /// A node that need not be a member.
    pub(crate) fn node(id: NodeId, address: &str) -> Destination {
        Destination {
            id,
            address: address.to_owned(),
            nonce: 0,
        }
    }

    /// The same destination, at the current address of a member.
    fn current(&self, local: &LocalMember) -> Destination {
        // Without a nonce, the destination is whichever node is at the given address.
        let address = if self.nonce == 0 {
            None
        } else {
            local.addresses.of(self.id)
        };
        Destination {
            address: address.unwrap_or_else(|| self.address.clone()),
            ..*self
        }
    }
}

/// Reason why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("node {to} at {address:?} can't be reached: {source}")]
    Unreachable {
        to: NodeId,
        address: String,
        source: io::Error,
    },
    #[error("node {to} at {address:?} refuses this connection: {refusal}")]
    Refused {
        to: NodeId,
        address: String,
        refusal: Refusal,
    },
}

impl LinkError {
    fn unreachable(to: &Destination, source: io::Error) -> LinkError {
        LinkError::Unreachable {
            to: to.id,
            address: to.address.clone(),
            source,
        }
    }

    fn refused(to: &Destination, refusal: Refusal) -> LinkError {
        LinkError::Refused {
            to: to.id,
            address: to.address.clone(),
            refusal,
        }
    }
}

/// A connection after the greeting.
pub(crate) struct Link {
    pub(crate) wire: FramedStream,
    /// Number of the next request.
    pub(crate) next: u64,
    /// Start of the silence, while an answer is outstanding.
    pub(crate) silent_since: Option<Instant>,
    /// Membership of the acceptor at the greeting.
    pub(crate) membership: MembershipVersion,
}

impl Link {
    /// Connects and greets, when it is the turn of this attempt.
    pub(crate) async fn open(
        local: &LocalMember,
        to: &Destination,
        purpose: Purpose,
    ) -> Result<Link, LinkError> {
        Link::open_within(local, to, purpose, local.limits.connect_within).await
    }

    /// As [`open`](Link::open), with a shorter limit for the attempt itself.
    pub(super) async fn open_within(
        local: &LocalMember,
        to: &Destination,
        purpose: Purpose,
        within: Duration,
    ) -> Result<Link, LinkError> {
        let to = &to.current(local);
        let pace = local.pacing.of(to.id, &to.address);
        let connect_within = local.limits.connect_within;
        Deadline::after(connect_within)
            .limit(pace.turn())
            .await
            .map_err(|late| LinkError::unreachable(to, late.into()))?;

        let opened = Link::attempt(local, to, purpose, within.min(connect_within)).await;
        match &opened {
            // A member without disk space welcomes every snapshot, and then refuses it.
            Ok(_) if purpose == Purpose::Snapshot => {}
            Ok(_) => pace.welcomed(),
            // Discovery reports its own obstacles.
            Err(_) if to.id == ANY_NODE => {}
            Err(e) => pace.failed(e),
        }
        opened
    }

    async fn attempt(
        local: &LocalMember,
        to: &Destination,
        purpose: Purpose,
        within: Duration,
    ) -> Result<Link, LinkError> {
        let began = Instant::now();
        let greeted = Deadline::after(within).limit(Link::greet(local, to, purpose));
        let greeted = greeted
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));

        if let Err(_) | Ok(Err(Refusal::WrongNode { .. } | Refusal::Cluster { .. })) = greeted {
            local.connect.doubt(&to.address, began);
        }

        match greeted.map_err(|source| LinkError::unreachable(to, source))? {
            Ok(mut link) => {
                frame::allow_large(&mut link.wire, &local.limits);
                Ok(link)
            }
            Err(refusal) => {
                if refusal == Refusal::Removed(local.id) {
                    local.removed.send_replace(true);
                }
                Err(LinkError::refused(to, refusal))
            }
        }
    }

    async fn greet(
        local: &LocalMember,
        to: &Destination,
        purpose: Purpose,
    ) -> io::Result<Result<Link, Refusal>> {
        let mut stream = local.connect.connect(&to.address).await?;
        // Only the greeting is measured, which is one round trip: connecting may have waited for a
        // lost machine or network.
        let connected = Instant::now();
        stream.write_all(PREAMBLE).await?;

        let mut wire = frame::framed(stream);
        let hello = Hello {
            cluster: local.cluster.clone(),
            from: local.id,
            from_nonce: local.nonce,
            to: to.id,
            to_nonce: to.nonce,
            purpose,
            speaks: frame::SPEAKS,
            formats: local.formats,
            membership: local.membership_version(),
        };
        wire.send(hello.encode()).await?;

        let greeting = wire.next().await.ok_or(io::ErrorKind::UnexpectedEof)??;
        if to.id != ANY_NODE {
            local
                .elections
                .round_trips
                .measured(to.id, connected.elapsed());
        }

        let welcome = match local.decoder.decode(Ok(greeting))? {
            Greeting::Welcome { version } => frame::common_version((version, version)),
            Greeting::Refused(refusal) => Err(refusal),
        };
        if let Err(refusal) = welcome {
            return Ok(Err(refusal));
        }

        let formats = local.decoder.next(&mut wire).await?;
        local.peer_formats.record(to.id, formats);
        let membership = local.decoder.next(&mut wire).await?;

        let link = Link {
            wire,
            next: 1,
            silent_since: None,
            membership,
        };
        Ok(Ok(link))
    }

    /// Whether the peer has not closed the connection, and has not left an answer open for
    /// `within`. Drops late answers to abandoned requests on the way.
    pub(crate) fn is_open(&mut self, within: Duration) -> bool {
        loop {
            match self.wire.next().now_or_never() {
                None => {
                    return self
                        .silent_since
                        .is_none_or(|since| since.elapsed() < within);
                }
                Some(Some(Ok(_stale))) => self.silent_since = None,
                Some(Some(Err(_)) | None) => return false,
            }
        }
    }

    /// Sends a request and waits for the answer. Dropping the future is safe, because a late answer
    /// is recognised by its number.
    pub(crate) async fn call<C: Call>(
        &mut self,
        decoder: &Decoder,
        body: C,
    ) -> io::Result<C::Answer> {
        let number = self.next;
        self.next += 1;
        let request = frame::encode(&Request { number, body })?;
        self.wire.send(request).await?;

        loop {
            let answer: Answer<C> = decoder.next(&mut self.wire).await?;
            if answer.number == number {
                return Ok(answer.body);
            }
        }
    }
}

type PooledLink = Arc<tokio::sync::Mutex<Option<Link>>>;

/// Connections that stay open between calls: one for each destination and purpose.
#[derive(Default)]
pub(crate) struct LinkPool {
    links: Mutex<HashMap<(Destination, Purpose), PooledLink>>,
}

impl LinkPool {
    fn link(&self, to: &Destination, purpose: Purpose) -> PooledLink {
        let mut links = self
            .links
            .lock()
            .expect("nothing panics while it holds the links");
        let key = (to.clone(), purpose);
        if !links.contains_key(&key) {
            // No call ever finds the closed connections to a former member.
            links.retain(|_, pooled| match Arc::get_mut(pooled) {
                Some(idle) => idle
                    .get_mut()
                    .as_mut()
                    .is_some_and(|link| link.is_open(Duration::MAX)),
                None => true,
            });
        }
        links.entry(key).or_default().clone()
    }

    /// Drops the connection to a destination, so that the next call looks its name up again.
    pub(crate) fn close(&self, to: &Destination, purpose: Purpose) {
        self.links
            .lock()
            .expect("nothing panics while it holds the links")
            .remove(&(to.clone(), purpose));
    }

    /// Sends a request and waits for the answer, on an open connection or a new one. An error or a
    /// timeout ends the connection.
    pub(crate) async fn call<C: Call>(
        &self,
        local: &LocalMember,
        to: &Destination,
        request: C,
        within: Duration,
    ) -> Result<C::Answer, LinkError> {
        self.call_within(local, to, request, within, within).await
    }

    /// As `call`, with one limit for everything, and one for the answer alone once there is a
    /// connection.
    pub(crate) async fn call_within<C: Call>(
        &self,
        local: &LocalMember,
        to: &Destination,
        request: C,
        within: Duration,
        answer_within: Duration,
    ) -> Result<C::Answer, LinkError> {
        let pooled = self.link(to, C::PURPOSE);
        let answered = Deadline::after(within).limit(async {
            let mut pooled = pooled.lock().await;
            // Taken out, so that a call that is dropped half-way leaves no connection in an unknown
            // state.
            let idle = pooled.take();
            let mut link = match idle.and_then(|mut link| link.is_open(within).then_some(link)) {
                Some(link) => link,
                None => Link::open(local, to, C::PURPOSE).await?,
            };

            let answer = Deadline::after(answer_within)
                .limit(link.call(&local.decoder, request))
                .await;
            let answer = answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            let answer = answer.map_err(|source| LinkError::unreachable(to, source))?;

            *pooled = Some(link);
            Ok(answer)
        });
        answered
            .await
            .unwrap_or_else(|_| Err(LinkError::unreachable(to, io::ErrorKind::TimedOut.into())))
    }
}
