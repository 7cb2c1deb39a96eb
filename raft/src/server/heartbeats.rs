//! Heartbeats on the accepting side: openraft hears every one of them, and none waits for the disk.
//!
//! openraft does not answer while it waits for a truncation, or for the flush of the entry that a
//! heartbeat names. If the disks of its followers stalled, a leader would lose its majority, and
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

use std::io;
use std::pin::pin;

use futures_util::{SinkExt, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use switchboard_deadline::Deadline;

use super::{follower_answer, safeguards};
use crate::apply::OpenRaft;
use crate::entry::TypeConfig;
use crate::log::LogReader;
use crate::net::frame::{self, AppendMessage, FramedStream};
use crate::net::local_member::LocalMember;

type Heartbeat = AppendEntriesRequest<TypeConfig>;

/// openraft may take a heartbeat interval divided by this number, so that the answer is there long
/// before the leader gives up.
const PARTS_OF_INTERVAL: u32 = 4;

/// Heartbeats of one stream.
pub(super) struct Heartbeats<'a> {
    raft: &'a OpenRaft,
    log: &'a LogReader,
    local: &'a LocalMember,
}

impl<'a> Heartbeats<'a> {
    pub(super) fn new(
        raft: &'a OpenRaft,
        log: &'a LogReader,
        local: &'a LocalMember,
    ) -> Heartbeats<'a> {
        Heartbeats { raft, log, local }
    }

    /// Answers heartbeats until the stream ends, or until one was refused.
    pub(super) async fn serve(self, mut wire: FramedStream) -> io::Result<()> {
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

            let answer = follower_answer(self.local, number, result);
            Deadline::after(idle_max)
                .limit(wire.send(frame::encode(&answer)?))
                .await??;
            if refused {
                break;
            }
        }
        Ok(())
    }

    async fn answer(&self, heartbeat: Heartbeat) -> io::Result<AppendResult<TypeConfig>> {
        let within = self.local.heartbeat / PARTS_OF_INTERVAL;
        let vote = heartbeat.vote;

        let mut answer = pin!(self.raft.append_entries(heartbeat));
        match Deadline::after(within).limit(&mut answer).await {
            Ok(answered) => answered.map_err(io::Error::other),
            // openraft's loop waits for the disk, so the vote in memory decides.
            Err(_) if self.log.vote() == Some(vote) => Ok(Ok(None)),
            Err(_) => answer.await.map_err(io::Error::other),
        }
    }
}
