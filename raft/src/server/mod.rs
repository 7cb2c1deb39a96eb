//! Accepting side of connections between members.

mod heartbeats;
mod missing_entries;
mod safeguards;

use std::collections::HashSet;
use std::io;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{SinkExt, Stream, StreamExt, stream};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse};
use openraft::{LogIdOptionExt, alias};
use switchboard_deadline::Deadline;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tracing::field::{self, Empty};
use tracing::{Instrument, Span, debug, debug_span, info, warn};

use crate::apply::{OpenRaft, Progress, snapshot_error};
use crate::counters::{ReplicaCounters, count};
use crate::disk::failure::contradiction;
use crate::entry::TypeConfig;
use crate::log::LogReader;
use crate::log_throttle::LogThrottle;
use crate::membership::bootstrap::Bootstrap;
use crate::membership::clearance::Clearance;
use crate::membership::discovery::Discovery;
use crate::membership::old_copy::OldCopyDetector;
use crate::net::discovery::Announcement;
use crate::net::frame::{
    self, Answer, AppendAnswer, AppendMessage, Call, FoundingMessage, FramedStream, Greeting,
    Hello, JoinMessage, Purpose, ReadAnswer, ReadMessage, Refusal, Request, SnapshotAnswer,
    SnapshotHead, VoteAnswer, VoteMessage,
};
use crate::net::local_member::LocalMember;
use crate::net::transfer;
use crate::reads::{LocalRounds, RoundError};
use crate::settings::{Limits, NodeId};
use crate::snapshot::Snapshots;
use crate::stalls::Stall;
use crate::stream::Stream as PeerStream;
use crate::tasks::Tasks;
use heartbeats::Heartbeats;

/// Number of refusals that are logged. Each is logged once, and a peer that tries forever must not
/// fill the log.
const REFUSALS_LOGGED_MAX: usize = 256;
/// Snapshots received at once. With two, a new leader's snapshot need not wait for that of a lost
/// leader.
const SNAPSHOTS_AT_ONCE: usize = 2;

/// Server of accepted streams.
pub(crate) struct Server {
    pub(crate) local: Arc<LocalMember>,
    pub(crate) raft: OpenRaft,
    pub(crate) log: LogReader,
    pub(crate) progress: Arc<Progress>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) bootstrap: Arc<Bootstrap>,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) clearance: Arc<Clearance>,
    pub(crate) detector: Arc<OldCopyDetector>,
    pub(crate) rounds: LocalRounds,
    pub(crate) counters: Arc<ReplicaCounters>,
    pub(crate) accept_limits: AcceptLimits,
}

/// Limits of accepted streams, and the refusals that were logged.
pub(crate) struct AcceptLimits {
    streams: Arc<Semaphore>,
    snapshots: Semaphore,
    refusals: Mutex<HashSet<String>>,
    failed_snapshots: LogThrottle,
}

impl AcceptLimits {
    pub(crate) fn new(limits: &Limits) -> AcceptLimits {
        AcceptLimits {
            streams: Arc::new(Semaphore::new(limits.accepted_streams_max)),
            snapshots: Semaphore::new(SNAPSHOTS_AT_ONCE),
            refusals: Mutex::default(),
            failed_snapshots: LogThrottle::default(),
        }
    }

    /// Logs a refusal, unless the same one was logged before.
    fn log_refusal(&self, reason: String) {
        let mut logged = self
            .refusals
            .lock()
            .expect("nothing panics while it holds the refusals");
        if logged.len() < REFUSALS_LOGGED_MAX && !logged.contains(&reason) {
            warn!(%reason, "refused a peer's connection; this is logged once");
            logged.insert(reason);
        }
    }
}

impl Server {
    /// Serves one stream in a task of its own. Above the limit of streams, closes the stream
    /// unread.
    pub(crate) fn accept(self: &Arc<Server>, tasks: &Tasks, stream: Box<dyn PeerStream>) {
        let Ok(permit) = self.accept_limits.streams.clone().try_acquire_owned() else {
            return self.count_refusal("too many streams are open".to_owned());
        };

        let server = self.clone();
        let serve = async move {
            let _permit = permit;
            let error = server.serve(frame::framed(stream)).await.err();
            debug!(
                error = error.map(field::display),
                "a peer's connection ended"
            );
        };
        tasks.spawn(serve.instrument(debug_span!("raft_link", from = Empty, purpose = Empty)));
    }

    fn count_refusal(&self, reason: String) {
        count(&self.counters.peers_refused);
        self.accept_limits.log_refusal(reason);
    }

    async fn serve(&self, mut wire: FramedStream) -> io::Result<()> {
        let first = Deadline::after(self.local.limits.hello_within)
            .limit(wire.next())
            .await?;
        let hello = match first {
            None => return Ok(()),
            Some(Err(e)) if e.kind() == io::ErrorKind::InvalidData => Err(Refusal::Garbage),
            Some(frame) => Hello::decode(&frame?),
        };
        let (hello, version) = match hello {
            Ok(decoded) => decoded,
            Err(refusal) => return self.refuse(&mut wire, refusal).await,
        };

        Span::current()
            .record("from", hello.from)
            .record("purpose", field::debug(hello.purpose));

        // This comes before the checks, which refuse the peer if this node is an old copy.
        self.detector.meet(&hello.membership).await;
        if let Err(refusal) = self.check(&hello) {
            return self.refuse(&mut wire, refusal).await;
        }

        let welcome = async {
            wire.feed(frame::encode(&Greeting::Welcome { version })?)
                .await?;
            wire.feed(frame::encode(&self.local.formats)?).await?;
            wire.feed(frame::encode(&self.local.membership_version())?)
                .await?;
            SinkExt::<Bytes>::flush(&mut wire).await
        };
        Deadline::after(self.local.limits.hello_within)
            .limit(welcome)
            .await??;

        debug!(version, "a peer's connection begins");

        // Until here the peer was unknown, and could send only small frames.
        frame::allow_large(&mut wire, &self.local.limits);
        match hello.purpose {
            Purpose::Append => self.serve_appends(wire).await,
            Purpose::Heartbeat => {
                Heartbeats::new(&self.raft, &self.log, &self.local)
                    .serve(wire)
                    .await
            }
            Purpose::Vote => self.serve_votes(wire, &hello).await,
            Purpose::Read => self.serve_reads(wire, hello.from).await,
            Purpose::Snapshot => self.serve_snapshots(wire).await,
            Purpose::Founding => self.serve_founding(wire, &hello).await,
            Purpose::Join => self.serve_join(wire).await,
            Purpose::Discovery => self.serve_discovery(wire, &hello).await,
        }
    }

    async fn refuse(&self, wire: &mut FramedStream, refusal: Refusal) -> io::Result<()> {
        self.count_refusal(refusal.to_string());
        let greeting = frame::encode(&Greeting::Refused(refusal))?;
        Deadline::after(self.local.limits.hello_within)
            .limit(wire.send(greeting))
            .await??;
        Ok(())
    }

    /// Checks that the peer is a member of the same group, looks for this very node and data
    /// directory, and writes a format that this member reads.
    fn check(&self, hello: &Hello) -> Result<(), Refusal> {
        let local = &self.local;
        if hello.cluster != local.cluster {
            return Err(Refusal::Cluster {
                theirs: hello.cluster.clone(),
                ours: local.cluster.clone(),
            });
        }
        // Discovery looks for whichever node is at this address.
        if hello.purpose == Purpose::Discovery {
            return Ok(());
        }

        // A nonce of 0 means that the peer expects no particular data directory.
        if hello.to_nonce != 0 && hello.to_nonce != local.nonce {
            self.discovery.note_sought(hello.from);
        }
        if hello.to != local.id {
            return Err(Refusal::WrongNode {
                wanted: hello.to,
                here: local.id,
            });
        }
        // A founder that knows no members asks nothing else.
        if hello.purpose == Purpose::Founding && self.progress.was_removed(hello.from) {
            return Err(Refusal::Removed(hello.from));
        }
        // With these purposes the peer only learns which directory this node has.
        if matches!(hello.purpose, Purpose::Founding | Purpose::Join) {
            return Ok(());
        }

        let reads = local.formats;
        let writes = hello.formats.writes;
        if !reads.can_read(writes) {
            // Neither its entries nor its snapshots could be applied here, so the peer must not
            // lead this member.
            return Err(Refusal::Format {
                writes,
                oldest: reads.oldest,
                newest: reads.newest,
            });
        }

        if hello.to_nonce != local.nonce {
            self.bootstrap.reject_other_directory(hello.from);
            return Err(Refusal::OtherDirectory(local.id));
        }
        if hello.purpose == Purpose::Append && local.disk_pressure.exhausted().is_some() {
            return Err(Refusal::NoSpace(local.id));
        }

        let members = self
            .raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .clone();
        if members
            .get_node(&hello.from)
            .is_some_and(|record| record.nonce != hello.from_nonce)
        {
            return Err(Refusal::Impostor(hello.from));
        }
        if self.progress.was_removed(hello.from) {
            return Err(Refusal::Removed(hello.from));
        }
        self.check_membership(hello)
    }

    /// Keeps an old copy and the cluster from changing each other's logs and terms.
    fn check_membership(&self, hello: &Hello) -> Result<(), Refusal> {
        if self.detector.has_found() {
            return Err(Refusal::OldCopy(self.local.id));
        }

        let own = self.local.membership_version();
        if hello.purpose != Purpose::Read && hello.membership.lacks(&own) {
            return Err(Refusal::Outdated(hello.from));
        }
        Ok(())
    }

    async fn serve_appends(&self, wire: FramedStream) -> io::Result<()> {
        // The leader gives a silent stream up and opens another one. Each would stay open here
        // until the disk returns.
        if self.local.stalls.of(self.local.id) == Some(Stall::Disk) {
            tokio::time::sleep(self.local.limits.answer_within).await;
            return Ok(());
        }

        let (mut sink, stream) = wire.split();
        // openraft answers in the order of the requests, so a queue pairs each answer with the
        // number of its request.
        let (to_numbers, mut numbers) = mpsc::unbounded_channel();
        let requests = requests(
            stream,
            to_numbers,
            self.local.clone(),
            self.counters.clone(),
        );

        let mut answers = std::pin::pin!(self.raft.stream_append(requests));
        while let Some(answer) = answers.next().await {
            let answer = answer.map_err(io::Error::other)?;
            let number = numbers.recv().await.ok_or(io::ErrorKind::UnexpectedEof)?;
            let is_refusal = answer.is_err();
            let answer = follower_answer(&self.local, number, answer);

            let sent = sink.send(frame::encode(&answer)?);
            Deadline::after(self.local.limits.idle_max)
                .limit(sent)
                .await??;
            if is_refusal {
                break;
            }
        }
        Ok(())
    }

    async fn serve_votes(&self, mut wire: FramedStream, hello: &Hello) -> io::Result<()> {
        let from = hello.from;
        while let Some(Request { number, body }) = self.next_request(&mut wire).await? {
            if self.progress.was_removed(from) || !self.clearance.may_vote_for(&hello.membership) {
                // The next connection tells a removed member the reason, and has the candidate's
                // membership of that time.
                return Ok(());
            }

            let answer = match body {
                VoteMessage::Vote(request) => {
                    let request = safeguards::without_late_transfer(request, self.log.vote());
                    self.raft.vote(request).await.map(VoteAnswer::Vote)
                }
                VoteMessage::PreVote(request) => {
                    self.pass_missing_entries(from, request.last_log_id).await;
                    let mut answered = self.raft.pre_vote(request.clone()).await;
                    if let Ok(answer) = &mut answered {
                        self.local.elections.review(from, &request, answer);
                    }
                    answered.map(VoteAnswer::Vote)
                }
                // The leader may not have heard of the load yet. An election follows.
                VoteMessage::Transfer(request)
                    if *request.to_node_id() == self.local.id && self.local.is_loading() =>
                {
                    Ok(VoteAnswer::Stopped)
                }
                VoteMessage::Transfer(request) => {
                    let transferred = self.raft.handle_transfer_leader(request).await;
                    transferred
                        .map(VoteAnswer::Transfer)
                        .map_err(openraft::errors::RaftError::Fatal)
                }
            };
            let answer = answer.unwrap_or(VoteAnswer::Stopped);
            debug!(?answer, "answered a candidate");
            self.answer::<VoteMessage>(&mut wire, number, answer)
                .await?;
        }
        Ok(())
    }

    async fn serve_reads(&self, mut wire: FramedStream, from: NodeId) -> io::Result<()> {
        while let Some(request) = self.next_request::<ReadMessage>(&mut wire).await? {
            if self.progress.was_removed(from) {
                return Ok(());
            }

            let answer = match self.rounds.confirm_for(from, request.body.vote).await {
                Ok(index) => ReadAnswer::Index(index),
                Err(RoundError::NotLeader) => ReadAnswer::NotLeader,
                Err(RoundError::NoQuorum) => ReadAnswer::NoQuorum,
                Err(RoundError::Stopped) => return Ok(()),
            };
            self.answer::<ReadMessage>(&mut wire, request.number, answer)
                .await?;
        }
        Ok(())
    }

    async fn serve_founding(&self, mut wire: FramedStream, hello: &Hello) -> io::Result<()> {
        while let Some(Request { number, body }) = self.next_request(&mut wire).await? {
            let answer = self.bootstrap.answer(&self.raft, hello, &body).await?;
            self.answer::<FoundingMessage>(&mut wire, number, answer)
                .await?;
        }
        Ok(())
    }

    async fn serve_join(&self, mut wire: FramedStream) -> io::Result<()> {
        while let Some(request) = self.next_request::<JoinMessage>(&mut wire).await? {
            let cluster_id = self.progress.history().cluster_id;
            let answer = self.bootstrap.introduce(&self.raft, cluster_id).await?;
            self.answer::<JoinMessage>(&mut wire, request.number, answer)
                .await?;
        }
        Ok(())
    }

    async fn serve_discovery(&self, mut wire: FramedStream, hello: &Hello) -> io::Result<()> {
        while let Some(Request { number, body }) = self.next_request(&mut wire).await? {
            let answer = self
                .discovery
                .answer(hello.from, hello.from_nonce, &body)
                .await;
            self.answer::<Announcement>(&mut wire, number, answer)
                .await?;
        }
        Ok(())
    }

    async fn serve_snapshots(&self, mut wire: FramedStream) -> io::Result<()> {
        let idle_max = self.local.limits.idle_max;
        while let Some(frame) = Deadline::after(idle_max).limit(wire.next()).await? {
            let head: SnapshotHead = self.local.decoder.decode(frame)?;
            let answer = self.take_snapshot(&mut wire, head).await;
            let failed = answer.is_err();
            let answer = match answer {
                Ok(response) => SnapshotAnswer::Installed(response),
                Err(e) => {
                    if self.accept_limits.failed_snapshots.is_due() {
                        warn!(error = %e, "a snapshot could not be received");
                    }
                    SnapshotAnswer::Failed(e.to_string())
                }
            };

            Deadline::after(idle_max)
                .limit(wire.send(frame::encode(&answer)?))
                .await??;
            if failed {
                // Chunks of the failed snapshot may still arrive, and would be read as a head.
                break;
            }
        }
        Ok(())
    }

    async fn take_snapshot(
        &self,
        wire: &mut FramedStream,
        head: SnapshotHead,
    ) -> io::Result<SnapshotResponse<TypeConfig>> {
        let began = Instant::now();
        let _permit = self
            .accept_limits
            .snapshots
            .try_acquire()
            .map_err(|_| io::Error::other(Refusal::Busy))?;

        debug!(bytes = head.bytes, "a snapshot of the leader arrives");
        let on_disk_error = |error: io::Error| match error.kind() {
            // The snapshot is refused, and the leader sends it again.
            io::ErrorKind::StorageFull => error,
            _ => snapshot_error(&self.counters, &self.snapshots, error),
        };
        let file =
            transfer::receive(wire, &head, &self.snapshots, &self.local, on_disk_error).await?;

        let index = head.meta.last_log_id.index();
        let bytes = head.bytes;
        let snapshot = alias::SnapshotOf::<TypeConfig, _> {
            meta: head.meta,
            snapshot: file,
        };
        let installed = self.raft.install_full_snapshot(head.vote, snapshot).await;
        let installed = installed.map_err(io::Error::other)?;

        let took = began.elapsed();
        self.counters.snapshots_installed.add(took);
        info!(
            index,
            bytes,
            ?took,
            "this member was too far behind for the log, and installed a snapshot of the leader"
        );
        Ok(installed)
    }

    async fn next_request<C: Call>(
        &self,
        wire: &mut FramedStream,
    ) -> io::Result<Option<Request<C>>> {
        let idle_max = self.local.limits.idle_max;
        match Deadline::after(idle_max).limit(wire.next()).await? {
            None => Ok(None),
            Some(frame) => self.local.decoder.decode(frame).map(Some),
        }
    }

    async fn answer<C: Call>(
        &self,
        wire: &mut FramedStream,
        number: u64,
        body: C::Answer,
    ) -> io::Result<()> {
        let answer = frame::encode(&Answer::<C> { number, body })?;
        Deadline::after(self.local.limits.idle_max)
            .limit(wire.send(answer))
            .await??;
        Ok(())
    }
}

fn follower_answer(
    local: &LocalMember,
    number: u64,
    result: AppendResult<TypeConfig>,
) -> AppendAnswer {
    AppendAnswer {
        number,
        short: local.disk_pressure.own_shortage(),
        result,
        loading: local.is_loading(),
        stall: local.stalls.of(local.id),
    }
}

/// Whether a leader lacks an applied entry. Only a deposed one may.
fn is_from_other_history(local: &LocalMember, append: &AppendEntriesRequest<TypeConfig>) -> bool {
    let applied = local.last_committed();
    applied.is_some_and(|applied| safeguards::contradicts(append, applied))
        && !local.elections.is_superseded(append.vote)
}

/// Requests of a stream, for openraft. Passes their numbers to `numbers`. Ends with the stream, on
/// garbage or a gap, when the other side has been silent for too long, and when there is no
/// space for entries.
fn requests(
    stream: impl Stream<Item = io::Result<bytes::BytesMut>> + Send + Unpin + 'static,
    numbers: mpsc::UnboundedSender<u64>,
    local: Arc<LocalMember>,
    counters: Arc<ReplicaCounters>,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static {
    stream::unfold(
        (stream, numbers, local, counters),
        move |(mut stream, numbers, local, counters)| async move {
            loop {
                let frame = Deadline::after(local.limits.idle_max)
                    .limit(stream.next())
                    .await
                    .ok()??;
                let AppendMessage::Append(number, request) = local.decoder.decode(frame).ok()?
                else {
                    // A ping only keeps the connection open.
                    continue;
                };

                if local.disk_pressure.exhausted().is_some() {
                    return None;
                }
                if !safeguards::is_contiguous(&request) {
                    warn!(
                        after = request.prev_log_id.index(),
                        "refused an append whose entries have a gap"
                    );
                    return None;
                }
                if is_from_other_history(&local, &request) {
                    counters.log.fail(&contradiction());
                    return None;
                }

                numbers.send(number).ok()?;
                let request = safeguards::without_foreign_commit(request);
                return Some((request, (stream, numbers, local, counters)));
            }
        },
    )
}
