//! Sender of openraft's messages to other members.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Sink, Stream, StreamExt, stream};
use openraft::alias;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{LogIdOptionExt, OptionalSend};
use tokio::time::{Instant, Sleep, sleep_until};
use tracing::Instrument;

use super::frame::{self, AppendAnswer, AppendMessage, Purpose, VoteAnswer, VoteMessage};
use super::link::{Destination, Link, LinkError, LinkPool};
use super::local_member::LocalMember;
use super::transfer;
use crate::entry::{MemberRecord, NOBODY, TypeConfig, Vote};
use crate::log_throttle::LogThrottle;
use crate::settings::NodeId;
use crate::snapshot::SnapshotFile;

/// Appends on the way to one member at once. openraft on the accepting side takes as many.
const PIPELINE_MAX: usize = 64;
/// Pauses of openraft before it repeats an append or a snapshot that failed. They do not limit
/// attempts to connect, which `pacing` does.
const BACKOFF: [Duration; 4] = [
    Duration::from_millis(20),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(200),
];

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// Factory of the senders, for openraft.
pub(crate) struct Peers {
    local: Arc<LocalMember>,
    links: Arc<LinkPool>,
}

impl Peers {
    pub(crate) fn new(local: Arc<LocalMember>, links: Arc<LinkPool>) -> Peers {
        Peers { local, links }
    }

    fn peer(&self, id: NodeId, record: &MemberRecord, purpose: Purpose) -> Peer {
        let to = Destination::member(id, record);
        Peer {
            local: self.local.clone(),
            links: self.links.clone(),
            to,
            purpose,
            link: Mutex::new(None),
            acknowledged: None,
            failed_snapshots: LogThrottle::default(),
            reversions: LogThrottle::default(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, node: &MemberRecord) -> Peer {
        self.peer(target, node, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &MemberRecord) -> Peer {
        self.peer(target, node, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &MemberRecord) -> Peer {
        self.peer(target, node, Purpose::Snapshot)
    }
}

/// Sender to one member, for one purpose. Votes use the shared connections, whatever the purpose.
pub(crate) struct Peer {
    local: Arc<LocalMember>,
    links: Arc<LinkPool>,
    to: Destination,
    purpose: Purpose,
    /// Connection that is kept between sessions. The lock is never contended; it is there because
    /// streams need not be `Sync`.
    link: Mutex<Option<Link>>,
    /// Index of the last entry that the member has acknowledged to this sender.
    acknowledged: Option<u64>,
    failed_snapshots: LogThrottle,
    reversions: LogThrottle,
}

/// Error for a member that can't be reached or refuses: openraft pauses before its next request.
/// After a [`broken`] connection it does not, unless that happens again and again.
fn unreachable(e: &LinkError) -> Unreachable<TypeConfig> {
    tracing::debug!(error = %e, "no connection");
    Unreachable::from_string(e)
}

fn broken(to: NodeId, e: &io::Error) -> RPCError<TypeConfig> {
    tracing::debug!(to, error = %e, "a connection broke");
    RPCError::Network(NetworkError::from_string(format!(
        "the connection to node {to} broke: {e}"
    )))
}

impl Peer {
    /// Takes the idle link, or opens one. Opening takes no longer than an answer may, so that
    /// heartbeats to an absent member are soon tried again.
    async fn take_link(&mut self, within: Duration) -> Result<Link, LinkError> {
        let idle = self.idle_link().take();
        match idle.and_then(|mut link| link.is_open(within).then_some(link)) {
            Some(link) => Ok(link),
            None => Link::open_within(&self.local, &self.to, self.purpose, within).await,
        }
    }

    fn idle_link(&mut self) -> &mut Option<Link> {
        self.link
            .get_mut()
            .expect("nothing panics while it holds a link")
    }

    /// Sends a request for `Vote`. openraft's time to live is not used: it is a part of an election
    /// timeout, and considers neither disks nor distance.
    async fn call(&self, request: VoteMessage, within: Duration) -> RpcResult<VoteAnswer> {
        let total = self.local.limits.connect_within + within;
        let answer = self
            .links
            .call_within(&self.local, &self.to, request, total, within)
            .await;
        answer.map_err(|e| RPCError::Unreachable(unreachable(&e)))
    }

    /// Logs an answer that shows that the member lacks an entry that it has acknowledged. A
    /// heartbeat names only such entries.
    fn check_for_reversion(&mut self, answer: &AppendResult<TypeConfig>) {
        match answer {
            Ok(matched) => self.acknowledged = self.acknowledged.max(matched.index()),
            Err(AppendError::Conflict {
                log_id: missing, ..
            }) => {
                let was_acknowledged = self.acknowledged.take() >= Some(missing.index);
                if (was_acknowledged || self.purpose == Purpose::Heartbeat)
                    && self.reversions.is_due()
                {
                    tracing::error!(
                        node = self.to.id,
                        index = missing.index,
                        "a node has lost entries that it acknowledged, and gets them again. It runs on an old copy of its \
                         data directory, which can lose acknowledged changes; give such a node an empty one instead"
                    );
                }
            }
            Err(AppendError::HigherVote(_)) => {}
        }
    }

    /// Makes a leader or a candidate step down for a later vote that names this member. This
    /// member never cast it, and openraft would take it and go on. A vote for nobody in that term
    /// elects no member, so it is safe.
    fn disown(&self, vote: &mut Vote) {
        if !vote.committed && vote.leader_id.node_id == self.local.id {
            vote.leader_id.node_id = NOBODY;
        }
    }

    fn stopped(&self) -> RPCError<TypeConfig> {
        RPCError::Unreachable(Unreachable::from_string(format!(
            "node {} is stopping",
            self.to.id
        )))
    }
}

impl NetBackoff<TypeConfig> for Peer {
    fn backoff(&self) -> Option<Backoff> {
        let last = BACKOFF[BACKOFF.len() - 1];
        Some(Backoff::new(
            BACKOFF.into_iter().chain(std::iter::repeat(last)),
        ))
    }
}

impl NetVote<TypeConfig> for Peer {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        // A snapshot may have arrived since this member was asked to take over.
        if self.local.is_loading() {
            return Err(RPCError::Unreachable(Unreachable::from_string(
                "this member loads its state",
            )));
        }

        let within = self.local.limits.vote_within;
        let asked = rpc.vote;
        match self.call(VoteMessage::Vote(rpc), within).await? {
            VoteAnswer::Vote(mut answer) => {
                if answer.vote > asked {
                    self.disown(&mut answer.vote);
                }
                Ok(answer)
            }
            VoteAnswer::Transfer(_) | VoteAnswer::Stopped => Err(self.stopped()),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let within = self.local.elections.pre_vote_within();
        match self.call(VoteMessage::PreVote(rpc), within).await? {
            VoteAnswer::Vote(answer) if answer.vote_granted && self.local.elections.gave_way() => {
                Err(RPCError::Unreachable(Unreachable::from_string(
                    "another candidate comes first",
                )))
            }
            VoteAnswer::Vote(answer) => Ok(answer),
            VoteAnswer::Transfer(_) | VoteAnswer::Stopped => Err(self.stopped()),
        }
    }
}

impl NetTransferLeader<TypeConfig> for Peer {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let within = self.local.limits.vote_within;
        match self.call(VoteMessage::Transfer(req), within).await? {
            VoteAnswer::Transfer(answer) => Ok(answer),
            VoteAnswer::Vote(_) | VoteAnswer::Stopped => Err(self.stopped()),
        }
    }
}

impl NetSnapshot<TypeConfig> for Peer {
    type SnapshotData = SnapshotFile;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: alias::SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        if snapshot.snapshot.is_damaged() {
            self.local.lagging.ask_for_new_snapshot();
            return Err(Unreachable::from_string("the snapshot is damaged").into());
        }

        let index = snapshot.meta.last_log_id.index();
        let span = tracing::debug_span!("send_snapshot", to = self.to.id, index);
        let send = async {
            let within = self.local.limits.idle_max;
            let mut link = self.take_link(within).await.map_err(|e| unreachable(&e))?;

            tracing::debug!("the transfer begins");
            let _in_transit = self.local.lagging.sending();
            let sent = transfer::send(&mut link.wire, vote, snapshot.snapshot, &self.local).await;
            let answer = sent.map_err(|e| {
                if self.failed_snapshots.is_due() {
                    tracing::warn!(to = self.to.id, error = %e, "a snapshot could not be sent");
                }
                // `Unreachable` makes openraft pause. Otherwise the whole file would travel again
                // and again.
                Unreachable::from_string(format!("a snapshot for node {}: {e}", self.to.id))
            })?;
            tracing::debug!("the member has installed the snapshot");
            Ok::<_, StreamingError<TypeConfig>>((answer, link))
        };

        let (mut answer, link) = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            sent = send.instrument(span) => sent?,
        };
        *self.idle_link() = Some(link);

        self.disown(&mut answer.vote);
        Ok(answer)
    }
}

impl NetStreamAppend<TypeConfig> for Peer {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            // openraft's time to live is that of a heartbeat. A follower's disk may stall for
            // longer, which is no reason to send everything again. A silence beyond this limit is.
            let within = match self.purpose {
                Purpose::Heartbeat if self.local.elections.heartbeats_paused() => {
                    let why =
                        "this leader has no majority, and leaves the others time to elect one";
                    return Err(RPCError::Unreachable(Unreachable::from_string(why)));
                }
                Purpose::Heartbeat => self.local.silence_of(3),
                _ => self.local.limits.answer_within.max(option.soft_ttl()),
            };
            let link = self
                .take_link(within)
                .await
                .map_err(|e| RPCError::Unreachable(unreachable(&e)))?;

            let session = AppendStream::new(self, link, input, within);
            let answers = stream::unfold(session, |mut session| async move {
                let answer = std::future::poll_fn(|cx| session.poll_answer(cx)).await?;
                Some((answer, session))
            });
            Ok(answers.boxed())
        })
    }
}

/// One stream of appends. Reads and writes make progress independently, and answers come in the
/// order of the requests.
struct AppendStream<'s, S> {
    peer: &'s mut Peer,
    link: Option<Link>,
    input: S,
    input_ended: bool,
    /// Numbers of the requests that are not answered yet.
    outstanding: VecDeque<u64>,
    unflushed: bool,
    within: Duration,
    /// End of the longest allowed silence or, with no answer outstanding, time of the next ping.
    timer: Pin<Box<Sleep>>,
}

/// Keeps the link for the next session, even if openraft drops this one half-way: the link has
/// received only whole frames, and late answers are recognised by their numbers.
impl<S> Drop for AppendStream<'_, S> {
    fn drop(&mut self) {
        *self.peer.idle_link() = self.link.take();
    }
}

impl<'s, S> AppendStream<'s, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    fn new(peer: &'s mut Peer, link: Link, input: S, within: Duration) -> AppendStream<'s, S> {
        let timer = Box::pin(sleep_until(Instant::now() + peer.local.limits.idle_max / 3));
        AppendStream {
            peer,
            link: Some(link),
            input,
            input_ended: false,
            outstanding: VecDeque::new(),
            unflushed: false,
            within,
            timer,
        }
    }

    /// Restarts the timer, after something was sent or received.
    fn restart_timer(&mut self) {
        let now = Instant::now();
        let waiting = !self.outstanding.is_empty();
        if let Some(link) = &mut self.link {
            link.silent_since = waiting.then_some(now);
        }

        let pause = if waiting {
            self.within
        } else {
            // The ping comes well before the other side closes an idle connection.
            self.peer.local.limits.idle_max / 3
        };
        self.timer.as_mut().reset(now + pause);
    }

    /// Starts to wait for an answer, after the first request was sent. If the link has been silent
    /// since an earlier session, that silence goes on.
    fn wait_for_answer(&mut self) {
        let since = self.link.as_ref().and_then(|link| link.silent_since);
        self.restart_timer();
        if let (Some(link), Some(since)) = (&mut self.link, since) {
            link.silent_since = Some(since);
        }
    }

    fn poll_answer(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<RpcResult<AppendResult<TypeConfig>>>> {
        if self.link.is_none() {
            return Poll::Ready(None);
        }

        let mut answer = match self.poll_io(cx) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Ok(None)) => return Poll::Ready(None),
            Poll::Ready(Ok(Some(answer))) => answer,
            Poll::Ready(Err(e)) => {
                self.link = None;
                return Poll::Ready(Some(Err(broken(self.peer.to.id, &e))));
            }
        };

        self.peer.check_for_reversion(&answer);
        if let Err(AppendError::HigherVote(vote)) = &mut answer {
            self.peer.disown(vote);
        }
        if answer.is_err() {
            // After a conflict or a higher vote, the other side reads no further on this stream.
            self.link = None;
        }
        Poll::Ready(Some(Ok(answer)))
    }

    fn poll_io(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Option<AppendResult<TypeConfig>>>> {
        loop {
            if let Poll::Ready(answer) = self.poll_receive(cx)? {
                return Poll::Ready(Ok(Some(answer)));
            }

            self.poll_send(cx)?;
            if self.input_ended && self.outstanding.is_empty() && !self.unflushed {
                return Poll::Ready(Ok(None));
            }

            ready!(self.timer.as_mut().poll(cx));
            if !self.outstanding.is_empty() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            self.ping(cx)?;
        }
    }

    fn wire(&mut self) -> Pin<&mut frame::FramedStream> {
        Pin::new(&mut self.link.as_mut().expect("checked before every poll").wire)
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<AppendResult<TypeConfig>>> {
        loop {
            let frame = ready!(self.wire().poll_next(cx)).ok_or(io::ErrorKind::UnexpectedEof)?;
            let Peer { local, to, .. } = &*self.peer;
            let AppendAnswer {
                number,
                short,
                result: answer,
                loading,
                stall,
            } = local.decoder.decode(frame)?;
            local.loading_peers.record(to.id, loading);
            local.stalls.record(to.id, stall);
            local.disk_pressure.record(to.id, short);

            match self.outstanding.front() {
                Some(expected) if *expected == number => {
                    self.outstanding.pop_front();
                    self.restart_timer();
                    return Poll::Ready(Ok(answer));
                }
                Some(expected) if *expected < number => {
                    return Poll::Ready(Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "answers out of order",
                    )));
                }
                // A late answer for an earlier session. After a refusal the other side reads no
                // further, so the link is lost.
                _ if answer.is_err() => {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                }
                _ => {}
            }
        }
    }

    /// Sends the available requests, as far as the pipeline and the stream take them.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while !self.input_ended && self.outstanding.len() < PIPELINE_MAX {
            if Sink::<Bytes>::poll_ready(self.wire(), cx)?.is_pending() {
                break;
            }
            match self.input.poll_next_unpin(cx) {
                Poll::Pending => break,
                Poll::Ready(None) => self.input_ended = true,
                Poll::Ready(Some(request)) => self.start_send(request)?,
            }
        }

        if self.unflushed && Sink::<Bytes>::poll_flush(self.wire(), cx)?.is_ready() {
            self.unflushed = false;
        }
        Ok(())
    }

    /// Puts a request into the buffer of the link, which must be ready for it.
    fn start_send(&mut self, request: AppendEntriesRequest<TypeConfig>) -> io::Result<()> {
        let local = &self.peer.local;
        // A later leader may have changed the log or the commit while the request was read.
        if local.elections.is_superseded(request.vote) {
            let why = "this member leads no more";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, why));
        }
        if !local.lagging.may_stream(request.prev_log_id.index()) {
            let why = "the entries that it needs are given up; it gets a snapshot";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, why));
        }

        let link = self.link.as_mut().expect("checked before every poll");
        let number = link.next;
        link.next += 1;
        let frame = frame::encode(&AppendMessage::Append(number, request))?;
        Pin::new(&mut link.wire).start_send(frame)?;

        self.outstanding.push_back(number);
        self.unflushed = true;
        if self.outstanding.len() == 1 {
            self.wait_for_answer();
        }
        Ok(())
    }

    fn ping(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.restart_timer();
        if Sink::<Bytes>::poll_ready(self.wire(), cx)?.is_ready() {
            let ping = frame::encode(&AppendMessage::Ping)?;
            self.wire().start_send(ping)?;
            self.unflushed = true;
        }
        Ok(())
    }
}
