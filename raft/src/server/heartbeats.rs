//! Heartbeats on the accepting side: openraft hears every one of them, and none waits for the disk.
//!
//! openraft answers an append, even one without entries, only when everything that it accepted
//! before is on disk. If the disks of its followers stalled, a leader would lose its majority, and
//! with that reads and lease renewals, although every member is alive. So a heartbeat that openraft
//! does not answer within a part of the heartbeat interval is answered here.
//!
//! *What an answer means.* The leader ignores the value of an `Ok` heartbeat. The answer says that
//! after the leader sent the heartbeat, the follower had still not taken part in the election of
//! another leader. That confirms reads (ReadIndex) and the leader's hold on a majority. It says
//! nothing about entries, which have a stream of their own whose answers do wait for the disk.
//!
//! *Why it is true.* Assume that a leader of a later term existed before the heartbeat was sent. A
//! majority granted it their votes, and one of these members is among those that answer now. There
//! are two cases:
//!
//! - openraft answers. It compares the heartbeat's vote with its own, which it raises before it
//!   grants anything.
//! - openraft's loop waits for the disk and can't answer. Then the vote that the log holds in
//!   memory decides. That vote is set before it is written, a grant is sent only after the write,
//!   and votes only grow.
//!
//! In both cases the member finds a later vote and does not answer `Ok`. The comparison must come
//! after the arrival of the heartbeat: openraft's answer to an earlier heartbeat never counts for
//! this one.
//!
//! *How openraft hears heartbeats.* One heartbeat at most waits for the disk inside openraft.
//! Meanwhile the ones behind it are turned into a request that openraft answers at once: an append
//! behind an entry that nobody has. openraft notes that its leader is alive, finds no such entry,
//! and says so without touching the log.

use std::io;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, SinkExt, StreamExt};
use openraft::errors::RaftError;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, StreamAppendError, StreamAppendResult,
};
use switchboard_deadline::Deadline;

use super::safeguards;
use crate::apply::OpenRaft;
use crate::entry::{LogId, TypeConfig};
use crate::log::LogReader;
use crate::net::frame::{self, AppendAnswer, AppendMessage, FramedStream};
use crate::net::local_member::LocalMember;

type Heartbeat = AppendEntriesRequest<TypeConfig>;
type AppendOutcome = Result<AppendEntriesResponse<TypeConfig>, RaftError<TypeConfig>>;

/// Each of the two requests to openraft may take a heartbeat interval divided by this number, so
/// that the answer is there long before the leader gives up.
const PARTS_OF_INTERVAL: u32 = 4;

/// Heartbeats of one stream.
pub(super) struct Heartbeats<'a> {
    raft: &'a OpenRaft,
    log: &'a LogReader,
    local: &'a LocalMember,
    /// Heartbeat that openraft answers once the disk has caught up.
    awaiting_disk: Option<BoxFuture<'static, AppendOutcome>>,
}

impl<'a> Heartbeats<'a> {
    pub(super) fn new(
        raft: &'a OpenRaft,
        log: &'a LogReader,
        local: &'a LocalMember,
    ) -> Heartbeats<'a> {
        Heartbeats {
            raft,
            log,
            local,
            awaiting_disk: None,
        }
    }

    /// Answers heartbeats until the stream ends, or until one was refused.
    pub(super) async fn serve(mut self, mut wire: FramedStream) -> io::Result<()> {
        let idle_max = self.local.limits.idle_max;
        while let Some(frame) = Deadline::after(idle_max).limit(wire.next()).await? {
            let AppendMessage::Append(number, heartbeat) = self.local.decoder.decode(frame)? else {
                // A ping only keeps the connection open.
                continue;
            };

            let result = self
                .answer(safeguards::without_foreign_commit(heartbeat))
                .await?;
            let refused = result.is_err();
            if !refused {
                self.local.disk_pressure.record_leader_contact();
            }

            let answer = AppendAnswer {
                number,
                short: self.local.disk_pressure.own_shortage(),
                result,
            };
            Deadline::after(idle_max)
                .limit(wire.send(frame::encode(&answer)?))
                .await??;
            if refused {
                break;
            }
        }
        Ok(())
    }

    async fn answer(&mut self, heartbeat: Heartbeat) -> io::Result<StreamAppendResult<TypeConfig>> {
        let within = self.local.heartbeat / PARTS_OF_INTERVAL;
        let vote = heartbeat.vote;
        let sign = sign_of_life(&heartbeat);

        if let Some(answer) = &mut self.awaiting_disk
            && answer.now_or_never().is_some()
        {
            self.awaiting_disk = None;
        }

        if self.awaiting_disk.is_none() {
            let conflict = match heartbeat.prev_log_id {
                Some(prev) => Err(StreamAppendError::Conflict(prev)),
                None => Ok(None),
            };
            let mut answer = self.append(heartbeat);
            match Deadline::after(within).limit(&mut answer).await {
                Ok(answered) => return stream_result(answered, conflict),
                Err(_) => self.awaiting_disk = Some(answer),
            }
        }

        let mut answer = self.append(sign);
        match Deadline::after(within).limit(&mut answer).await {
            // A conflict is the expected answer here, and shows that the vote was accepted.
            Ok(answered) => stream_result(answered, Ok(None)),
            // openraft's loop waits for the disk, so the vote in memory decides.
            Err(_) if self.log.vote() == Some(vote) => Ok(Ok(None)),
            Err(_) => stream_result(answer.await, Ok(None)),
        }
    }

    fn append(&self, append: Heartbeat) -> BoxFuture<'static, AppendOutcome> {
        let raft = self.raft.clone();
        async move { raft.append_entries(append).await }.boxed()
    }
}

/// Heartbeat that needs no disk: an append behind an entry that nobody has.
fn sign_of_life(heartbeat: &Heartbeat) -> Heartbeat {
    let nonexistent = LogId {
        leader_id: heartbeat.vote.leader_id,
        index: u64::MAX,
    };
    Heartbeat {
        prev_log_id: Some(nonexistent),
        ..heartbeat.clone()
    }
}

/// Translates openraft's answer into the one that the leader reads.
fn stream_result(
    answered: AppendOutcome,
    conflict: StreamAppendResult<TypeConfig>,
) -> io::Result<StreamAppendResult<TypeConfig>> {
    Ok(match answered.map_err(io::Error::other)? {
        AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_) => Ok(None),
        AppendEntriesResponse::Conflict => conflict,
        AppendEntriesResponse::HigherVote(vote) => Err(StreamAppendError::HigherVote(vote)),
    })
}
