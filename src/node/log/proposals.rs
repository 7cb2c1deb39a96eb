//! Proposals: commands of many gateways that share log entries.
//!
//! A few entries are in flight, and commands that arrive meanwhile go into the next one. So a lone
//! proposal leaves at once, and entries grow with the load.
//! [`ApplyRate`](super::apply_rate::ApplyRate) limits the operations in flight to what the node
//! applies in a short time.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use metrics::Histogram;
use switchboard_directory::limits::USER_BYTES_MAX;
use switchboard_directory::{
    AppCommand, AttachmentCommand, AuditRecord, Command, DeadLetter, Entry, MemberCommand, Op,
    Outcome, Revision, RuleCommand, WebhookReport,
};
use switchboard_raft::{ProposalReply, ProposeError, Raft, Space};
use switchboard_runtime::clock;
use switchboard_wire::peer::Failure;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::formats::{self, COMMON_FORMAT};
use super::replicated::{ReplicatedDirectory, decode_reply, encode_entry};

/// Maximum entries in flight. A few are enough, because the log shares flushes anyway, and larger
/// entries are cheaper than more entries.
const ENTRIES_IN_FLIGHT_MAX: usize = 8;

/// Longest time that a few commands wait for the entries in flight. An entry costs as much as a
/// hundred operations in it; over long distances, entries still overlap.
const GATHER_MAX: Duration = Duration::from_millis(2);

/// Operations that are worth an entry of their own.
const WORTH_AN_ENTRY: usize = 256;

/// Maximum operations in one entry. Readers wait while an entry is applied.
const ENTRY_OPS_MAX: usize = 1024;

/// Maximum estimated bytes of a shared entry. That is well below the log's limit, so sharing never
/// makes an entry too large.
const ENTRY_BYTES_MAX: usize = 256 << 10;

/// Revision and outcome of a proposal, or the reason of its failure.
pub(crate) type ProposalResult = Result<(Revision, Outcome), Failure>;

/// Handle to submit proposals. Proposals of one task are decided in the order of submission.
#[derive(Debug, Clone)]
pub(crate) struct Proposals {
    raft: Raft,
    state: Arc<ReplicatedDirectory>,
    queue: mpsc::Sender<QueuedProposal>,
}

/// Command that waits for an entry.
#[derive(Debug)]
pub(crate) struct QueuedProposal {
    command: Command,
    decided: oneshot::Sender<ProposalResult>,
}

/// Submitted proposal, which resolves to its result.
#[derive(Debug)]
pub(crate) struct PendingProposal(oneshot::Receiver<ProposalResult>);

impl PendingProposal {
    pub(crate) async fn decided(self) -> ProposalResult {
        // The deciding task ends only when the process stops. Entries that it had proposed may
        // still be committed.
        self.0.await.unwrap_or(Err(Failure::Unknown))
    }
}

impl Proposals {
    /// Creates the handle, and the end of the queue that [`run`] works on.
    pub(crate) fn new(
        raft: Raft,
        state: Arc<ReplicatedDirectory>,
        waiting_max: usize,
    ) -> (Self, mpsc::Receiver<QueuedProposal>) {
        let (queue, waiting) = mpsc::channel(waiting_max);
        (Self { raft, state, queue }, waiting)
    }

    /// Submits a command. While disk space is short, commands that add something are refused here,
    /// so that they never share an entry with one that frees something.
    pub(crate) fn submit(&self, command: Command) -> Result<PendingProposal, Failure> {
        if !is_essential(&command)
            && let Some((node, space)) = self.raft.refuses()
        {
            return Err(no_space(node, &space));
        }
        self.check_format(command.format())?;

        let (decided, pending) = oneshot::channel();
        self.queue
            .try_send(QueuedProposal { command, decided })
            .map_err(|_| Failure::Overloaded)?;
        Ok(PendingProposal(pending))
    }

    /// Checks that no member would be left behind by an entry of this format.
    pub(crate) fn check_format(&self, format: u8) -> Result<(), Failure> {
        if format <= COMMON_FORMAT {
            return Ok(());
        }

        // Only a leader reaches all members.
        if self.raft.leadership().borrow().is_none() {
            return Err(Failure::NotLeader { leader: None });
        }
        let state_format = self.state.read().format();
        formats::check_readers(format, state_format, &self.raft.cannot_read(format))
    }

    /// Submits a command and waits for its result.
    pub(crate) async fn propose(&self, command: Command) -> ProposalResult {
        self.submit(command)?.decided().await
    }

    /// Proposes essential commands as an entry of their own, past the queue. Returns the result of
    /// the first one.
    pub(crate) async fn propose_alone(&self, commands: Vec<Command>) -> ProposalResult {
        let entry = Entry {
            at_ms: clock::wall_ms(),
            commands,
        };
        let proposal = self.raft.propose_essential(encode_entry(&entry).into());

        let ProposalReply { index, reply } = proposal.await.map_err(failure_of)?;
        Ok((index, decode_reply(&reply).swap_remove(0)))
    }
}

type EntryInFlight =
    Pin<Box<dyn Future<Output = (EntryCallers, Result<ProposalReply, ProposeError>)> + Send>>;

/// Callers whose commands share an entry.
#[derive(Debug, Default)]
struct EntryCallers {
    replies: Vec<oneshot::Sender<ProposalResult>>,
    /// Cost of applying the entry, in operations.
    ops: usize,
}

/// Packs waiting commands into entries and proposes the entries in order, until no [`Proposals`]
/// handle is left. Entries for an older state also raise its format.
pub(crate) async fn run(
    raft: Raft,
    state: Arc<ReplicatedDirectory>,
    mut queue: mpsc::Receiver<QueuedProposal>,
    memberships_max: u64,
    process: Arc<str>,
) {
    let commands =
        metrics::histogram!("switchboard_raft_batch_commands", "process" => Arc::clone(&process));
    let duration =
        metrics::histogram!("switchboard_raft_proposal_duration_seconds", "process" => process);

    let mut in_flight: FuturesUnordered<EntryInFlight> = FuturesUnordered::new();
    let mut ops = 0;
    let waiting_max = queue.max_capacity();
    let mut waiting = VecDeque::new();
    let mut arrived = Vec::new();
    let mut gather_until = Instant::now();
    let mut has_common_format = false;

    loop {
        let has_room =
            |entries, ops| entries < ENTRIES_IN_FLIGHT_MAX && ops < state.apply_rate().ops_max();
        // An idle log takes commands at once. A busy one lets them gather into larger entries.
        while !waiting.is_empty()
            && (in_flight.is_empty()
                || (has_room(in_flight.len(), ops)
                    && (Instant::now() >= gather_until || is_worth_an_entry(&waiting))))
        {
            gather_until = Instant::now() + GATHER_MAX;
            let (mut entry, callers) = take_entry(&mut waiting);
            commands.record(entry.commands.len() as f64);

            has_common_format = has_common_format || state.read().format() >= COMMON_FORMAT;
            if !has_common_format {
                // It comes last, because the callers get the outcomes in order.
                entry.commands.push(formats::adoption(memberships_max));
            }

            let of_entry = callers.ops;
            let mut proposal = propose(raft.clone(), entry, callers, duration.clone());

            // The first poll hands the entry to the log, so the entries keep their order.
            match futures_util::poll!(&mut proposal) {
                Poll::Ready((callers, result)) => decide(callers, result),
                Poll::Pending => {
                    in_flight.push(proposal);
                    ops += of_entry;
                }
            }
        }

        // Without room, only a decided entry helps, and an expired timer would spin.
        let is_gathering = !waiting.is_empty() && has_room(in_flight.len(), ops);
        tokio::select! {
            () = tokio::time::sleep_until(gather_until), if is_gathering => {}
            Some((callers, result)) = in_flight.next() => {
                ops -= callers.ops;
                decide(callers, result);
            }
            count = queue.recv_many(&mut arrived, waiting_max), if waiting.len() < waiting_max => {
                if count == 0 {
                    return;
                }
                waiting.extend(arrived.drain(..));
            }
        }
    }
}

fn is_worth_an_entry(waiting: &VecDeque<QueuedProposal>) -> bool {
    let first = waiting.iter().take(WORTH_AN_ENTRY);
    let ops: usize = first.map(|next| next.command.size()).sum();
    ops >= WORTH_AN_ENTRY
}

/// Takes as many commands as fit into one entry.
fn take_entry(waiting: &mut VecDeque<QueuedProposal>) -> (Entry, EntryCallers) {
    let mut entry = Entry {
        at_ms: clock::wall_ms(),
        commands: Vec::new(),
    };
    let mut callers = EntryCallers::default();
    let mut bytes = 0;

    while let Some(next) = waiting.front() {
        let alone = needs_own_entry(&next.command);
        let more_bytes = shared_bytes(&next.command);
        let more_ops = next.command.size();
        let full = callers.ops + more_ops > ENTRY_OPS_MAX || bytes + more_bytes > ENTRY_BYTES_MAX;
        // The first command always goes in, or a large one would block the queue.
        if !entry.commands.is_empty() && (alone || full) {
            break;
        }

        let next = waiting.pop_front().expect("it was just seen");
        callers.ops += more_ops;
        bytes += more_bytes;
        entry.commands.push(next.command);
        callers.replies.push(next.decided);
        if alone {
            break;
        }
    }
    (entry, callers)
}

/// Whether a command shares its entry with no other. The revision of a new session is its epoch,
/// and that of a new webhook is its id. The state right after the end of a session lists the
/// connections that the end closed. The events of dropped members can fill a quarter of a frame.
/// Feeds number the events about inboxes from 0.
fn needs_own_entry(command: &Command) -> bool {
    command.is_tick()
        || matches!(
            command,
            Command::OpenSession(_)
                | Command::ReportInboxes(_)
                | Command::Webhook(_)
                | Command::EndSession { .. }
                | Command::Attachment(AttachmentCommand::Lose(_))
                | Command::PutWebhook(_)
                | Command::PutPatientWebhook { .. }
                | Command::App(AppCommand::DropMembers { .. })
        )
}

/// Estimated bytes that a command adds to a shared entry; 0 if it is small or shares none.
fn shared_bytes(command: &Command) -> usize {
    match command {
        Command::App(AppCommand::Put(app)) => app.bytes(),
        Command::Batch(batch) => batch.ops.iter().map(op_bytes).sum(),
        Command::Ban { ban, .. } => ban.reason.as_deref().map_or(0, str::len),
        Command::ReportWebhook {
            report, letters, ..
        } => report_bytes(report, letters),
        Command::App(AppCommand::ReportReceiver(receiver)) => {
            report_bytes(&receiver.progress.report, &receiver.progress.letters)
        }
        Command::PutKey(key) | Command::FirstKey(key) => key.bytes(),
        Command::RecordAudit(records) => records.iter().map(AuditRecord::bytes).sum(),
        Command::Rule(RuleCommand::Put { rule, .. }) => rule.bytes(),
        Command::Member(MemberCommand::PutRule { rule, .. }) => rule.bytes(),
        Command::SealUrl { url, .. } => url.len(),
        Command::Attachment(AttachmentCommand::Attach { attachment, .. }) => {
            attachment.url.as_deref().map_or(0, str::len)
        }
        Command::ForgetGateways { names } => names.iter().map(|name| name.len()).sum(),
        Command::OpenSession(_)
        | Command::EndSession { .. }
        | Command::Attachment(AttachmentCommand::Lose(_))
        | Command::PutWebhook(_)
        | Command::PutPatientWebhook { .. }
        | Command::Reclaim { .. }
        | Command::ReleaseClaims { .. }
        | Command::Disconnect(_)
        | Command::Unban { .. }
        | Command::Drain(_)
        | Command::Undrain { .. }
        | Command::RemoveWebhook { .. }
        | Command::AdoptForm4
        | Command::RevokeTokens { .. }
        | Command::ForgetRevocation { .. }
        | Command::AdoptForm5
        | Command::AdoptForm8
        | Command::AdoptForm10
        | Command::RemoveKey { .. }
        | Command::ForgetAudit { .. }
        | Command::SealWebhook { .. }
        | Command::Rule(_)
        | Command::Member(_)
        | Command::WriteStore(_)
        | Command::ReportInboxes(_)
        | Command::Webhook(_)
        | Command::App(_) => 0,
    }
}

/// Whether a command ends or frees something. Such a command may use the reserved disk space.
fn is_essential(command: &Command) -> bool {
    match command {
        Command::EndSession { .. }
        | Command::ReleaseClaims { .. }
        | Command::Reclaim { .. }
        | Command::Disconnect(_)
        | Command::Unban { .. }
        | Command::Drain(_)
        | Command::Undrain { .. }
        | Command::RemoveWebhook { .. }
        | Command::ForgetRevocation { .. }
        | Command::RemoveKey { .. }
        | Command::App(AppCommand::Remove(_) | AppCommand::DropMembers { .. })
        | Command::Rule(
            RuleCommand::Remove(_)
            | RuleCommand::ChooseStore { .. }
            | RuleCommand::MoveStore { .. },
        )
        | Command::ForgetGateways { .. }
        | Command::WriteStore(_)
        | Command::ForgetAudit { .. } => true,
        // A session that can't leave a lost carrier gets no pushes.
        Command::Attachment(_) => true,
        Command::Member(command) => !matches!(command, MemberCommand::PutRule { .. }),
        Command::Batch(batch) => batch.ops.iter().all(|op| {
            matches!(
                op,
                Op::Unregister { .. } | Op::Leave { .. } | Op::MembersReported { .. }
            )
        }),
        Command::OpenSession(_)
        | Command::Ban { .. }
        | Command::PutWebhook(_)
        | Command::PutPatientWebhook { .. }
        | Command::Webhook(_)
        | Command::AdoptForm4
        | Command::RevokeTokens { .. }
        | Command::AdoptForm5
        | Command::AdoptForm8
        | Command::AdoptForm10
        | Command::SealUrl { .. }
        | Command::Rule(RuleCommand::Put { .. })
        | Command::PutKey(_)
        | Command::FirstKey(_)
        | Command::RecordAudit(_)
        | Command::ReportInboxes(_)
        | Command::SealWebhook { .. }
        | Command::App(
            AppCommand::Put(_) | AppCommand::ReportWebhooks { .. } | AppCommand::ReportReceiver(_),
        ) => false,
        // Without a report, the next leader only repeats more deliveries.
        Command::ReportWebhook { .. } => false,
    }
}

fn report_bytes(report: &WebhookReport, letters: &[DeadLetter]) -> usize {
    report.behind.len() * USER_BYTES_MAX + letters.iter().map(DeadLetter::bytes).sum::<usize>()
}

/// Upper estimate of the bytes of an operation in an entry.
fn op_bytes(op: &Op) -> usize {
    const NUMBERS: usize = 40;
    let text = |text: &Option<Arc<str>>| text.as_ref().map_or(0, |text| text.len());
    NUMBERS
        + match op {
            Op::Register(r) => r.user.len() + r.device.len() + text(&r.remote) + text(&r.meta),
            Op::Unregister { .. } => 0,
            Op::MembersReported { except_apps, .. } => {
                except_apps.iter().map(|app| app.len() + 1).sum()
            }
            Op::Meta { meta, .. } => meta.len(),
            Op::Join { topics } | Op::Leave { topics } => {
                topics.iter().map(|topic| topic.len() + 2).sum()
            }
        }
}

fn propose(raft: Raft, entry: Entry, callers: EntryCallers, duration: Histogram) -> EntryInFlight {
    Box::pin(async move {
        let began = Instant::now();
        // The log keeps the bytes, and counts no spare capacity.
        let bytes = encode_entry(&entry).into_boxed_slice().into();

        let essential = entry.commands.iter().all(is_essential);
        let result = if essential {
            raft.propose_essential(bytes).await
        } else {
            raft.propose(bytes).await
        };

        duration.record(began.elapsed());
        (callers, result)
    })
}

fn decide(callers: EntryCallers, result: Result<ProposalReply, ProposeError>) {
    match result {
        Ok(ProposalReply { index, reply }) => {
            for (caller, outcome) in callers.replies.into_iter().zip(decode_reply(&reply)) {
                // The caller may have stopped waiting.
                let _ = caller.send(Ok((index, outcome)));
            }
        }
        Err(error) => {
            let failure = failure_of(error);
            for caller in callers.replies {
                let _ = caller.send(Err(failure.clone()));
            }
        }
    }
}

/// Translates the error of a proposal for its caller. Only [`Failure::Unknown`] leaves open whether
/// the proposal is applied.
pub(super) fn failure_of(error: ProposeError) -> Failure {
    match error {
        ProposeError::NotLeader { leader } => Failure::NotLeader {
            leader: leader.map(|(id, addresses)| (id, addresses.peer)),
        },
        ProposeError::NoQuorum => Failure::NoQuorum,
        ProposeError::Overloaded => Failure::Overloaded,
        ProposeError::NoSpace { node, space } => no_space(node, &space),
        ProposeError::TooLarge { .. } => Failure::Refused {
            why: error.to_string(),
        },
        ProposeError::Stopped => Failure::NotLeader { leader: None },
        ProposeError::Unknown => Failure::Unknown,
    }
}

fn no_space(node: u64, space: &Space) -> Failure {
    let dir = space.dir.display().to_string();
    Failure::NoSpace {
        node,
        dir,
        free_bytes: space.free,
        reserve_bytes: space.reserve,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use switchboard_directory::{Batch, Reason};

    fn waiting(command: Command) -> QueuedProposal {
        QueuedProposal {
            command,
            decided: oneshot::channel().0,
        }
    }

    fn batch(ops: usize) -> Command {
        let ops = (0..ops as u64)
            .map(|serial| Op::Unregister {
                serial,
                reason: Reason::Closed,
            })
            .collect();
        Command::Batch(Batch {
            epoch: 1,
            seq: None,
            ops,
        })
    }

    #[test]
    fn batches_share_an_entry_up_to_its_limit_and_session_commands_stand_alone() {
        let end = Command::EndSession {
            epoch: 1,
            reason: Reason::Closed,
            fenced: true,
        };
        let commands = [
            batch(2),
            batch(3),
            end,
            batch(1),
            batch(ENTRY_OPS_MAX),
            batch(ENTRY_OPS_MAX + 1),
        ];
        let mut queue: VecDeque<_> = commands.into_iter().map(waiting).collect();
        let sizes: Vec<usize> = std::iter::from_fn(|| {
            (!queue.is_empty()).then(|| take_entry(&mut queue).0.commands.len())
        })
        .collect();
        assert_eq!(sizes, [2, 1, 1, 1, 1]);
    }

    #[test]
    fn topics_take_room_like_operations() {
        let join = |count: usize| Op::Join {
            topics: vec!["t".into(); count],
        };
        let batch = |ops| {
            Command::Batch(Batch {
                epoch: 1,
                seq: None,
                ops,
            })
        };
        let half = ENTRY_OPS_MAX / 2;
        let commands = [
            batch(vec![join(half), join(half)]),
            batch(vec![join(1)]),
            batch(vec![join(half)]),
        ];
        let mut queue: VecDeque<_> = commands.into_iter().map(waiting).collect();
        assert_eq!(
            (
                take_entry(&mut queue).0.commands.len(),
                take_entry(&mut queue).0.commands.len()
            ),
            (1, 2)
        );
    }
}
